/** NBD through the admin port: `volume attach` with only a login, and tokens that open only volumes. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { isLaterBundle } from "../../src/engine/client/login/authority.ts";
import { laneOfName } from "../../src/engine/volume/lanes.ts";
import { NBD_KNOCK, OPTION, OPTION_REPLY } from "../../src/engine/volume/nbd/protocol.ts";
import { eventually } from "../cluster/eventually.ts";
import { SECRET } from "../cluster/from-settings.ts";
import { TlsCluster } from "../node/tls/cluster.ts";
import { attachTo } from "./attached.ts";
import { BLOCK, Closed, CMD, OPT, RawNbd } from "./raw-nbd.ts";

setDefaultTimeout(240_000);

function dial(to: { path: string } | { port: number }): RawNbd {
  const socket = connect({ host: "127.0.0.1", ...to });
  const client = new RawNbd({
    write: (bytes) => void socket.write(bytes),
    setReading() {},
    destroy: () => void socket.destroy(),
    endWriting: () => void socket.end(),
  });
  if ("port" in to) socket.write(Buffer.of(NBD_KNOCK));
  socket.on("data", (chunk: Buffer) => client.receive(chunk));
  socket.on("error", () => {}).on("close", () => client.end());
  return client;
}

const block = (fill: number): Buffer => Buffer.alloc(BLOCK, fill);

test("a machine with only a login attaches over TLS, and rides out the loss of its node", async () => {
  await using live = await new TlsCluster().reserve([..."abc"]);
  for (const name of "abc") live.secure(name);
  await live.formed([..."abc"]);
  await live.logIn();
  await live.ok("volume", "create", "disk", "--size", "4M");

  // The token is never taken in clear text.
  using plain = dial({ port: live.port("a", 1) });
  await plain.greet();
  const [reply] = await plain.option(OPTION.cairnToken, Buffer.from(SECRET));
  expect(reply?.type).toBe(OPTION_REPLY.tlsRequired);

  const units = await live.ok("volume", "attach", "disk", "--units", "/srv/disk");
  expect(units).toMatch(/ExecStart=.* --cluster prod\n.*XDG_STATE_HOME=/s);
  expect(units).not.toContain(SECRET);

  const { bench } = live;
  await using attached = await attachTo({ bench, data: "prod" }, "disk");
  using client = await dial({ path: attached.socket }).attach("disk", false);
  await client.write(0, block(1));
  const { clients, owner } = JSON.parse(await live.ok("volume", "status", "disk", "--json"));
  await live.signal(/via (\w+)/.exec(clients[0].id)?.[1] ?? owner, "SIGKILL");
  await client.write(BLOCK, block(2));
  await client.flush();
  expect(attached.notes()).toContain("https://");
  expect(await client.read(0, 2 * BLOCK)).toEqual(Buffer.concat([block(1), block(2)]));
});

test("a login with an application's token follows a new authority, or is told how to", async () => {
  await using live = await new TlsCluster().reserve([..."abc"]);
  for (const name of "abc") live.secure(name);
  await live.formed([..."abc"]);
  await live.logIn();
  const { bench } = live;
  const admin = (...words: string[]) => live.ok(...words, "--cluster", "prod");
  const [tokenFile, caFile] = [join(bench.folder, "web.token"), join(bench.folder, "ca.pem")];
  const logIn = (name: string, ...words: string[]) =>
    live.ok("login", live.admin("a"), "--name", name, "--token-file", tokenFile, ...words);
  const savedBy = (name: string): string => {
    const [path = ""] = new Bun.Glob(`**/logins/${name}/*.{pem,crt}`).scanSync({
      cwd: String(bench.env["XDG_STATE_HOME"]),
      absolute: true,
    });
    return readFileSync(path, "utf8").trim();
  };
  const authority = async (): Promise<string> => (await admin("tls", "ca")).trim();
  const first = await authority();
  writeFileSync(caFile, first);
  writeFileSync(tokenFile, await admin("token", "create", "web", "--grant", "volume:web-*:rw"));
  for (const name of ["attached", "used", "idle"]) await logIn(name, "--ca", caFile);
  await admin("volume", "create", "web-1", "--size", "4M");
  await using attached = await attachTo({ bench, data: "attached" }, "web-1");
  using client = await dial({ path: attached.socket }).attach("web-1", false);
  await client.write(0, block(1));
  await admin("volume", "create", "web-2", "--size", "4M");
  await using asleep = await attachTo({ bench, data: "idle" }, "web-2");
  asleep.signal("SIGSTOP");

  await admin("tls", "rotate");
  const both = await eventually(authority, (pem) => pem !== first);
  await eventually(
    async () => {
      await live.ok("volume", "list", "--cluster", "used");
      return [savedBy("used"), savedBy("attached")];
    },
    (saved) => saved.every((pem) => pem === both),
  );
  await admin("tls", "rotate", "--finish", "--yes");
  await eventually(
    () => live.trustedBy(first),
    (nodes) => nodes === "",
  );
  await live.ok("volume", "list", "--cluster", "used");
  const last = await authority();
  expect(savedBy("used")).toBe(last);
  // A node that lags does not take a login back.
  expect([isLaterBundle(both, first), isLaterBundle(last, both)]).toEqual([false, false]);
  const missed = await bench.run("volume", "list", "--cluster", "idle");
  expect(missed.stderr).toMatch(/TLS_UNTRUSTED.*`cairn login \S+ --name idle --ca FILE`/s);
  asleep.signal("SIGCONT");
  const waiting = dial({ path: asleep.socket }).attach("web-2", false);
  await eventually(asleep.notes, (notes) => /TLS failed.*--name idle --ca FILE/.test(notes));
  writeFileSync(caFile, last);
  await logIn("idle", "--ca", caFile);
  {
    using resumed = await waiting;
    await resumed.write(0, block(3));
  }

  writeFileSync(tokenFile, await admin("token", "create", "next", "--grant", "volume:web-*:rw"));
  await logIn("used");
  await live.ok("volume", "list", "--cluster", "used");

  const { clients, owner } = JSON.parse(await admin("volume", "status", "web-1", "--json"));
  await live.signal(/via (\w+)/.exec(clients[0].id)?.[1] ?? owner, "SIGKILL");
  await client.write(BLOCK, block(2));
  await client.flush();
  expect(attached.notes()).not.toContain("TLS failed");
});

test("a token opens the volumes of its grants and nothing else, until it is deleted", async () => {
  await using live = await new TlsCluster().reserve(["a"]);
  // Without TLS, a client moves to its volume's lane in the middle of its handshake.
  expect(laneOfName("web-4", 4)).not.toBe(0);
  const config = join(live.bench.folder, "lanes.toml");
  writeFileSync(config, "[node]\nlanes = 4\n");
  live.begin("a", "a", { tls: "off", config });
  await live.formed(["a"]);
  const made = await live.run("token", "create", "web", "--grant", "volume:web-*:rw");
  const token = made.stdout.trim();
  expect((await live.run("token", "list")).stdout).toContain("volume:web-*:rw");
  expect((await live.run("volume", "create", "other", "--size", "1M")).status).toBe(0);

  const cluster = live.admin("a").replace("//", `//:${token}@`);
  const run = (line: string) => live.bench.run(...line.split(" "), "--cluster", cluster);
  for (const line of [
    "volume create web-4 --size 1M",
    "volume snapshot create web-4 s",
    "volume clone web-4:s web-2",
    "volume resize web-2 2M",
    "volume delete web-2 --yes",
  ])
    expect(await run(line), line).toMatchObject({ status: 0 });
  expect((await run("volume list")).stdout).toMatch(/^NAME.*\nweb-4 .*\n$/);
  for (const line of [
    "volume create mine --size 1M",
    "volume clone web-4:s mine",
    "volume clone other:s web-3",
    "volume delete other --yes",
    "volume status absent",
    "kv get k",
    "token list",
    "s3 key list",
  ])
    expect((await run(line)).stderr, line).toContain("NOT_ALLOWED");

  async function open(name: string, shown?: string): Promise<RawNbd> {
    const client = dial({ port: live.port("a", 1) });
    await client.greet();
    if (shown !== undefined) {
      const [reply] = await client.option(OPTION.cairnToken, Buffer.from(shown));
      if (reply?.type !== OPTION_REPLY.ack) throw new Error(String(reply?.data));
    }
    expect(await client.option(OPT.list)).toMatchObject([{ type: OPTION_REPLY.ack }]);
    return client.go(name);
  }
  await expect(open("web-4")).rejects.toThrow("the token is wrong");
  await expect(open("web-4", `${SECRET}x`)).rejects.toThrow("the token is wrong");
  for (const name of ["other", "other@a", "absent", ""])
    await expect(open(name, token)).rejects.toThrow("no grant for a volume of this name");
  using _snapshot = await open("web-4:s", token);
  using ofAdmin = await open("other", SECRET);
  using client = await open("web-4", token);
  await client.write(0, block(3));

  await expect(attachTo({ bench: live.bench, data: cluster }, "other")).rejects.toThrow(
    "NOT_ALLOWED",
  );
  const { stdout: checks } = await run("doctor");
  expect(checks).toMatch(/^volumes +unknown$/m);
  expect(checks).not.toMatch(/ ok$/m);

  await live.run("token", "delete", "web");
  await eventually(
    () => client.ask({ type: CMD.flush }).catch((error) => error),
    (answer) => answer instanceof Closed,
  );
  await ofAdmin.write(0, block(4));
  await expect(attachTo({ bench: live.bench, data: cluster }, "web-4")).rejects.toThrow(
    "NOT_ALLOWED",
  );
  expect(live.output("a")).toMatch(/access refused .*operation=NBD token=web/);
  expect(live.output("a")).toMatch(/access refused .*operation="GET \/volumes\/other" token=web/);
  expect(live.output("a").match(/(?<=signed in .*operation=NBD ).*/g)).toEqual([
    "token=web volume=web-4",
    expect.stringMatching(/^token="?\(admin\)"? volume=other$/),
    "token=web volume=web-4",
  ]);

  await using late = await attachTo({ bench: live.bench, data: live.path("a") }, "other");
  expect(await eventually(late.notes, (notes) => notes.includes("read-only here"))).toMatch(
    /127\.0\.0\.1 holds it.*`cairn volume detach other`.*`cairn volume set other --admit 127\.0\.0\.1`/,
  );
});
