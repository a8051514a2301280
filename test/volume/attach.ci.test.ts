/** `cairn volume attach` on real nodes, with libnbd's tools as its clients. */
import { afterAll, expect, setDefaultTimeout, test } from "bun:test";
import {
  existsSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { attachTo } from "./attached.ts";
import { MIB } from "./raw-nbd.ts";
import { tool, VolumeCluster } from "./volume-cluster.ts";

setDefaultTimeout(180_000);

const cluster = await VolumeCluster.open();
afterAll(() => cluster[Symbol.asyncDispose]());
const lacksTools = Bun.which("nbdcopy") === null;
const image = join(cluster.bench.folder, "image");

test.skipIf(lacksTools)(
  "a copy through the socket outlives its node, and lets go of the volume (needs nbdcopy)",
  async () => {
    const bytes = Buffer.from(Array.from({ length: 2 * MIB }, (_, at) => at % 251));
    await cluster.create("disk", 4 * MIB, "abc", { exclusive: true });
    await using attached = await attachTo(cluster, "disk");
    expect(statSync(attached.socket).mode & 0o777).toBe(0o600);
    await expect(attachTo(cluster, "disk")).rejects.toThrow("VOLUME_CONFLICT");
    const copy = Bun.spawn(["nbdcopy", "--flush", "-", attached.uri], { stdin: "pipe" });
    copy.stdin.write(bytes);
    await copy.stdin.flush();
    const { clients, owner } = await cluster.until(
      "disk",
      ({ exclusive }) => exclusive?.holder !== "",
    );
    const node = /via (\w+)/.exec(clients[0]!.id)?.[1] ?? owner;
    // Neither of these is a loss.
    expect((await cluster.run("volume", "snapshot", "create", "disk", "s")).status).toBe(0);
    await cluster.moveOwnerAway("disk", owner);
    await cluster.kill(node);
    copy.stdin.write(bytes);
    await copy.stdin.end();
    expect(await copy.exited).toBe(0);
    await cluster.start(node);
    await cluster.until("disk", ({ exclusive }) => exclusive?.holder === "");
    await tool("nbdcopy", attached.uri, image);
    expect(readFileSync(image).equals(Buffer.concat([bytes, bytes]))).toBe(true);
    expect([await attached.stop(), existsSync(attached.socket)]).toEqual([143, false]);
  },
);

test.skipIf(lacksTools)(
  "a volume that is replaced under its client fails it loudly (needs nbdcopy)",
  async () => {
    await cluster.create("gone", 4 * MIB, "abc");
    await using attached = await attachTo(cluster, "gone");
    const copy = Bun.spawn(["nbdcopy", "--flush", "-", attached.uri], {
      stdin: "pipe",
      stderr: "ignore",
    });
    copy.stdin.write(new Uint8Array(MIB).fill(1));
    await eventually(
      () => cluster.content("a", "gone", 1),
      ([byte]) => byte === 1,
    );
    await cluster.run("volume", "delete", "gone", "--yes");
    await copy.stdin.end();
    expect([(await copy.exited) === 0, await attached.stop()]).toEqual([false, 7]);
    expect(attached.notes()).toContain("error[VOLUME_WRITES_LOST]");
  },
);

test.skipIf(lacksTools)(
  "it outlives a terminal that hangs up before it is ready (needs nbdinfo)",
  async () => {
    await cluster.create("hangup", MIB, "abc");
    const { program, folder, env } = cluster.bench;
    const [socket, pid] = [join(folder, "hangup.sock"), await cluster.pidOf("c")];
    const words = ["volume", "attach", "hangup", "--socket", socket, "--nodes", cluster.uri("c")];
    process.kill(pid, "SIGSTOP");
    await using child = Bun.spawn([...program, ...words], { env, terminal: {} });
    await eventually(() => existsSync(socket), Boolean);
    child.terminal?.close();
    child.kill("SIGHUP");
    process.kill(pid, "SIGCONT");
    expect(await tool("nbdinfo", "--size", `nbd+unix:///?socket=${socket}`)).toBe(`${MIB}\n`);
    child.kill();
    expect(await child.exited).toBe(143);
  },
);

test("an unknown volume is refused, and a file at the socket's path is left alone", async () => {
  await expect(attachTo(cluster, "none", "--nodes", cluster.uri("a"))).rejects.toThrow("NOT_FOUND");
  const file = join(cluster.bench.folder, "kept.sock");
  writeFileSync(file, "mine");
  await expect(attachTo(cluster, "kept")).rejects.toThrow("BAD_OPTION");
  expect(readFileSync(file, "utf8")).toBe("mine");
});

test("the units mount at the real path of a directory behind a link", async () => {
  const real = realpathSync(cluster.path("a"));
  symlinkSync(real, cluster.path("a", "link"));
  const words = [
    "volume",
    "attach",
    "disk",
    "--units",
    cluster.path("a", "link/new/data"),
    "--json",
  ];
  const { stdout } = await cluster.bench.run(...words, "--cluster", cluster.admin("a"));
  rmSync(cluster.path("a", "link"));
  expect(JSON.stringify(JSON.parse(stdout).units)).toContain(`Where=${real}/new/data`);
});

test("the units name the mount as systemd does, and hold addresses instead of a token", async () => {
  const words = ["volume", "attach", "disk", "--units", "/srv/my-data", "--json"];
  const { stdout } = await cluster.bench.run(...words, "--cluster", cluster.admin("a"));
  const { units, dropIns } = JSON.parse(stdout);
  expect(dropIns["remote-fs.target.d/cairn-volume-disk.conf"]).toContain(
    "After=srv-my\\x2ddata.mount",
  );
  expect(Object.keys(units)).toEqual([
    "cairn-volume-disk.service",
    "srv-my\\x2ddata.mount",
    "cairn-device-disk.service",
  ]);
  for (const id of cluster.ids)
    expect(units["cairn-volume-disk.service"]).toContain(cluster.uri(id).slice(0, -1));
});

test.skipIf(Bun.spawnSync(["unshare", "-rm", "true"]).exitCode !== 0)(
  "a restart of the service mounts afresh unless the device can be resumed (needs unshare)",
  async () => {
    const words = ["volume", "attach", "disk", "--units", "/srv/data", "--json"];
    const { stdout } = await cluster.bench.run(...words, "--cluster", cluster.admin("a"));
    const service: string = JSON.parse(stdout).units["cairn-volume-disk.service"];
    const execStop = /^ExecStop=-:(.*)$/m.exec(service)?.[1];
    const restartAfter = (change: string): Promise<string> => {
      const script = `mount -t tmpfs none /run; mount -t tmpfs none /sys
mkdir -p /run/cairn-volumes /sys/block/nbd3; cd /run/cairn-volumes
ln -s /dev/nbd3 disk.disk; touch disk.evidence; echo cairn:disk:1 > /sys/block/nbd3/backend
echo '[ $1 = list-jobs ] && echo 1 $2 restart running || echo "$@"' > systemctl
chmod +x systemctl; PATH=$PWD:$PATH
${change}
${execStop}`;
      return tool("unshare", "-rm", "sh", "-ec", script);
    };
    expect(await restartAfter("")).toBe("");
    for (const file of ["disk.evidence", "/sys/block/nbd3/backend"])
      expect(await restartAfter(`rm ${file}`)).toBe("stop /srv/data\nstart --no-block /srv/data\n");
  },
);
