/** The experiments `volume-scatter` and `volume-idle`: what a large volume costs, and many idle ones. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { nextBelow, prng } from "../../src/engine/base/prng.ts";
import { BLOCK, MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

const SCATTER_BYTES = 2 ** 43;
const DEPTH = 64;
const STALL_MS_MAX = 1_000;
/** Longer than a mirror waits before it checkpoints an idle journal. */
const SETTLE_MS = 40_000;
const IDLE_MS = 30_000;
const CPU_PERCENT_MAX = 1;
const DISK_BYTES_MAX = 2 * MIB;

type Outcome = { readonly isOk: boolean; readonly says: readonly string[] };

/** The CPU time of all threads of each node. Linux only. */
const cpuMsOf = (cluster: VolumeCluster): number[] =>
  cluster.ids.map((id) => {
    const threads = `/proc/${cluster.process(id).pid}/task`;
    const msOf = (thread: string): number =>
      Number.parseInt(readFileSync(join(threads, thread, "schedstat"), "utf8"), 10) / 1e6;
    return readdirSync(threads).reduce((sum, thread) => sum + msOf(thread), 0);
  });

const usedBytesOf = (folder: string): number =>
  readdirSync(folder).reduce((sum, name) => sum + statSync(join(folder, name)).blocks * 512, 0);

/** Random 4 KiB writes over 8 TiB on three mirrors, and the longest that one of them took. */
export async function runScatter(count: number): Promise<Outcome> {
  await using cluster = await VolumeCluster.open();
  await cluster.create("large", SCATTER_BYTES, "abc");
  using client = await cluster.attach("a", "large");
  const [rng, data] = [prng(1), Buffer.alloc(BLOCK, 1)];
  const startedMs = performance.now();
  let [left, longestMs] = [count, 0];
  const write = async (): Promise<void> => {
    while (left-- > 0) {
      const sinceMs = performance.now();
      await client.write(nextBelow(rng, SCATTER_BYTES / BLOCK) * BLOCK, data);
      longestMs = Math.max(longestMs, performance.now() - sinceMs);
    }
  };
  await Promise.all(Array.from({ length: DEPTH }, write));
  await client.flush();
  const perSecond = Math.round((1_000 * count) / (performance.now() - startedMs));
  const { state, counters } = await cluster.status("large");
  const verifiedMs = performance.now();
  const { exit } = await cluster.json("volume", "verify", "large");
  return {
    isOk: longestMs < STALL_MS_MAX && state === "ok" && exit === 0,
    says: [
      `${count} writes at depth ${DEPTH}, ${perSecond} a second; the longest took ${Math.round(longestMs)} ms`,
      `the volume is ${state}, and ${counters.resyncBytes} bytes had to be resynced`,
      `verify took ${Math.round(performance.now() - verifiedMs)} ms and exited with ${exit}`,
    ],
  };
}

/** Volumes on three mirrors that were written once. Their cost is what the nodes use beyond none. */
export async function runIdle(count: number): Promise<Outcome> {
  await using cluster = await VolumeCluster.open();
  const cpuPercents = async (): Promise<number[]> => {
    await Bun.sleep(SETTLE_MS);
    const before = cpuMsOf(cluster);
    await Bun.sleep(IDLE_MS);
    return cpuMsOf(cluster).map((ms, at) => (100 * (ms - before[at]!)) / IDLE_MS);
  };
  const without = await cpuPercents();
  const names = Array.from({ length: count }, (_, at) => `idle${at}`);
  for (const [at, name] of names.entries()) {
    const { owner } = await cluster.create(name, 1_024 * MIB, ["abc", "bca", "cab"][at % 3]!);
    using client = await cluster.attach(owner, name);
    for (let round = 0; round < 32; round++) await client.write(0, Buffer.alloc(16 * BLOCK, 1));
    await client.flush();
  }
  const percents = await cpuPercents();
  const diskBytes = Math.max(
    ...cluster.ids.flatMap((id) =>
      names.map((name) => usedBytesOf(cluster.path(id, "volumes", name))),
    ),
  );
  const addedPercent = Math.max(...percents.map((percent, at) => percent - without[at]!));
  const text = (values: number[]): string => values.map((each) => each.toFixed(2)).join(", ");
  return {
    isOk: addedPercent <= CPU_PERCENT_MAX && diskBytes <= DISK_BYTES_MAX,
    says: [
      `the nodes use ${text(percents)} % of a core with ${count} idle volumes, and ${text(without)} % with none`,
      `the largest mirror takes ${(diskBytes / MIB).toFixed(2)} MiB of disk, with 64 KiB of data`,
    ],
  };
}
