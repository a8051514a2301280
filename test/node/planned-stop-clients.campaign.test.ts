/** Planned stops of real nodes, while clients of the other nodes neither retry nor reconnect. */

import { expect, setDefaultTimeout, test } from "bun:test";
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { LOAD_VOLUME, ServiceLoad } from "../cluster/service-load.ts";
import { mustRun, openNodes } from "./rolling.ts";

setDefaultTimeout(180_000);

test("a drain hands over the leadership, the volumes and the log, and waits for a node that is down", async () => {
  await using cluster = await openNodes((stopped) => {
    for (const id of stopped.ids) {
      const path = stopped.path(id, "config.toml");
      writeFileSync(path, readFileSync(path, "utf8").replace("[merge]\n", '$&failover = "auto"\n'));
      if (id !== "a") copyFileSync(stopped.path("a", "log.key"), stopped.path(id, "log.key"));
    }
  });
  const load = await ServiceLoad.prepare(cluster);
  const duties = async (): Promise<string[]> => {
    const { leader, log, volumes } = JSON.parse((await cluster.run("status", "--json")).stdout);
    const { owner } = volumes.find(({ name }: { name: string }) => name === LOAD_VOLUME);
    return [leader, log.primary, owner];
  };
  const doctorSays = (text: RegExp) =>
    eventually(
      () => cluster.run("doctor"),
      ({ stdout }) => text.test(stdout),
      60_000,
    );
  const edit = (id: string, change: (text: string) => string): void => {
    const path = cluster.path(id, "config.toml");
    writeFileSync(path, change(readFileSync(path, "utf8")));
  };
  await doctorSays(/log primary 1 \(b or c takes over\)/);
  const policy = 'witnessPolicy = "absent"\n';
  edit("b", (text) => text.replace("[merge]\n", `$&${policy}`));
  const secret = readFileSync(cluster.path("a", "cluster.secret"));
  writeFileSync(cluster.path("a", "cluster.secret"), "cut");
  await doctorSays(/\(c takes over.*a: could not start again.*b: could not take over.*absent/s);
  writeFileSync(cluster.path("a", "cluster.secret"), secret);
  await load.start("c");
  await mustRun(cluster, "node", "drain", "a", "--timeout", "60s");
  const [, primary = ""] = await duties();
  expect(await duties()).not.toContain("a");
  expect(primary).toBe("c");
  edit("b", (text) => text.replace(policy, ""));
  await load.stop();

  const second = await cluster.run("node", "drain", "c", "--timeout", "1s");
  expect([second.status, second.stderr]).toEqual([6, expect.stringContaining("a is drained")]);
  expect((await cluster.run("status")).stdout).toContain("a is drained");
  await mustRun(cluster, "node", "drain", "a", "--cancel");
  expect((await cluster.run("status")).stdout).not.toContain("is drained");

  await load.start("a");
  await cluster.signal(primary, "SIGTERM");
  expect(cluster.output(primary)).toContain("log handed over");
  await load.advance();
  await load.stop();
  expect(load.errors).toEqual([]);
  expect(await load.lost("a")).toEqual([]);

  const refused = await cluster.run("node", "drain", "a", "--timeout", "1s");
  expect(refused.status).toBe(6);
  expect(refused.stderr).toContain(`Paxos needs 2 and would have 1 (${primary} not available)`);
  expect(refused.stderr).toContain(`volume ${LOAD_VOLUME} needs 2 and would have 1`);
  expect((await cluster.run("node", "drain", "z")).stderr).toContain("UNKNOWN_NODE");
});

const LISTENER = `import socket, sys
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); s.bind(sys.argv[1]); print("bound", flush=True)
while True: print(repr(s.recv(4096).decode()), flush=True)`;

test.skipIf(Bun.which("python3") === null)(
  "a node tells its supervisor what it waits for, and when it serves (python3)",
  async () => {
    await using cluster = await new Cluster().open();
    await cluster.stopUp();
    const [socket, output] = ["notify", "notified"].map((name) => join(cluster.bench.folder, name));
    await using _ = Bun.spawn(["python3", "-c", LISTENER, socket!], { stdout: Bun.file(output!) });
    const heard = (text: string): Promise<string> =>
      eventually(
        () => readFileSync(output!, "utf8"),
        (all) => all.includes(text),
      );
    await heard("bound");
    cluster.launch("a", ["env", `NOTIFY_SOCKET=${socket}`, ...cluster.bench.program]);
    // Alone it gets no quorum, and must not hold up the start of the others for ever.
    expect(await heard("'READY=1\\nSTATUS=no leader")).toContain("\n'STATUS=no leader");
    await cluster.start("b");
    await heard("'READY=1\\nSTATUS=serving");
  },
);
