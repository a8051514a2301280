/** Interrupted resyncs, and checkpoints over thousands of files, on real nodes. */

import { afterAll, beforeAll, beforeEach, expect, setDefaultTimeout, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { canSyncFileSystem } from "../../src/engine/node/host/syncfs.ts";
import { eventually } from "../cluster/eventually.ts";
import { straceInject } from "../faults/strace.ts";
import { COMPILED } from "../node/up-bench.ts";
import { BLOCK, MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

setDefaultTimeout(120_000);
const GIB = 1_024 * MIB;
/** A checkpoint starts when this many table pages have changed. */
const CHECKPOINT_PAGES = 4_096;
const EXTENTS = 512;
const hasStrace = Bun.which("strace") !== null;
const hasSyncfs = canSyncFileSystem(tmpdir());
let cluster: VolumeCluster;

/** A wrapper that hides the machine's dirty pages, since a node avoids syncfs while other programs have many. */
function withoutDirtyPages(): string[] {
  const path = join(cluster.bench.folder, "meminfo");
  const real = readFileSync("/proc/meminfo", "latin1");
  writeFileSync(path, real.replace(/^(Dirty|Writeback): *\d+/gm, "$1: 0"));
  const script = 'mount --bind "$0" /proc/meminfo && exec "$@"';
  return ["unshare", "--mount", "--map-root-user", "sh", "-c", script, path];
}

/** Changes enough pages for a checkpoint, in many extents. */
async function scatter(name: string): Promise<void> {
  using client = await cluster.attach("a", name);
  const offsetOf = (at: number): number => (at % EXTENTS) * GIB + Math.floor(at / EXTENTS) * MIB;
  await Promise.all(
    Array.from({ length: CHECKPOINT_PAGES }, (_, at) =>
      client.write(offsetOf(at), Buffer.alloc(BLOCK, 1)),
    ),
  );
}

beforeAll(async () => {
  cluster = await VolumeCluster.open();
  await cluster.stop(...cluster.ids);
  for (const id of cluster.ids)
    appendFileSync(
      cluster.path(id, "config.toml"),
      `[volumes]\nresyncBytesPerSecond = ${8 * MIB}\n`,
    );
});
beforeEach(() => cluster.startAll());
afterAll(() => cluster[Symbol.asyncDispose]());

test("a resync keeps its progress when every node is killed", async () => {
  const data = randomBytes(48 * MIB);
  await cluster.create("resumed", data.length, "abc");
  await cluster.kill("c");
  using client = await cluster.attach("a", "resumed");
  for (let at = 0; at < data.length; at += MIB) await client.write(at, data.subarray(at, at + MIB));
  await client.flush();
  await cluster.start("c");
  const { counters } = await cluster.until(
    "resumed",
    (now) => now.counters.resyncBytes >= 16 * MIB,
  );
  await cluster.kill(...cluster.ids);
  await cluster.startAll();
  const after = await cluster.whole("resumed");
  expect(after.counters.resyncBytes).toBeLessThanOrEqual(data.length - counters.resyncBytes);
  using mirror = await cluster.attach("c", "resumed@c");
  for (let at = 0; at < data.length; at += MIB)
    expect((await mirror.read(at, MIB)).equals(data.subarray(at, at + MIB))).toBe(true);
});

test.skipIf(!hasStrace)(
  "a checkpoint over many extents takes few sync calls (strace, unshare)",
  async () => {
    const log = join(cluster.bench.folder, "syncs");
    await cluster.stop("a");
    const tracer = ["strace", "-f", "-qq", "--seccomp-bpf", "-y", "-o", log];
    const filter = ["-e", "trace=fsync,fdatasync,syncfs"];
    cluster.launch("a", [...withoutDirtyPages(), ...tracer, ...filter, ...COMPILED]);
    await cluster.serves("a");
    await cluster.create("scattered", EXTENTS * GIB, "a");
    const state = () => cluster.stateFile("a", "scattered");
    const before = await state();
    await scatter("scattered");
    await eventually(state, (now) => now !== before, 90_000);
    await cluster.stop("a");
    const calls = readFileSync(log, "utf8").match(/syncfs\(|(extent|table)\.\d+>/g) ?? [];
    expect(calls.length).toBeGreaterThan(0);
    // Without syncfs, each file is synced once, or twice if a batch ends inside it.
    expect(calls.length).toBeLessThan(hasSyncfs ? 100 : 3 * EXTENTS);
  },
);

test.skipIf(!hasStrace)("a failed sync of many extents stops the node (strace)", async () => {
  await cluster.create("failing", EXTENTS * GIB, "abc");
  await cluster.stop("c");
  const extent = cluster.path("c", "volumes/failing/extent.7");
  const inject = hasSyncfs
    ? straceInject("syncfs", "error=EIO")
    : [...straceInject("fdatasync", "error=EIO"), "-P", extent];
  cluster.launch("c", [...inject, ...COMPILED]);
  await cluster.whole("failing");
  await scatter("failing");
  expect(await cluster.process("c").exited).toBe(1);
  expect(cluster.output("c")).toContain("error[STORE_SYNC_FAILED]");
  await cluster.start("c");
  await cluster.whole("failing");
  expect(await cluster.json("volume", "verify", "failing", "--deep")).toMatchObject({ exit: 0 });
});
