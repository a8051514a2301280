/**
 * One round of `debug bench merge` (docs/performance.md). It warms up a fresh cluster and submits entries
 * at full speed until every frontend serves a signed head that covers them. It then submits single
 * entries at a low rate, and finally verifies the disks and the served log. A round that fails
 * verification reports no figures. CPU and memory figures exclude the verification.
 */

import { loadavg } from "node:os";
import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { loadNode } from "../../engine/config/config.ts";
import type { ProcessLayout } from "../../engine/config/process-layout.ts";
import { parseVkey, type Vkey } from "../../engine/log/format/note.ts";
import { LogReader } from "../../engine/log/format/reader.ts";
import { localLogSource } from "../../engine/log/format/reader-source.ts";
import { type LogSource, verifyLog } from "../../engine/log/format/verify.ts";
import { mergeRows } from "../../engine/log/merge/records.ts";
import { openDisk } from "../../engine/node/store/disk.ts";
import { BenchCluster, type BenchLogSizes, type BenchNode } from "./cluster.ts";
import { type MergeLoad, submitAll, timeSingleEntries } from "./merge-load.ts";
import { type LatencyPercentiles, latencyPercentiles, roundToHundredths } from "./statistics.ts";
import { ownCpuMicros, type ProcessUsage, UsageWatch } from "./usage.ts";

export type MergeSettings = {
  readonly entries: number;
  readonly bytes: number;
  readonly k: number;
  readonly storagequorum: number;
  readonly receipts: MergeLoad["receipts"];
  readonly processes: ProcessLayout;
  /**
   * Entries published before the clock starts, so that links are open and code is compiled, as in a
   * cluster that has run for a minute.
   */
  readonly warmUp: number;
  /** How many single entries are timed for each latency figure. */
  readonly singles: number;
};
export type MergeBench = MergeSettings & {
  /** The directory of a stopped cluster, of which a copy is measured. */
  readonly from?: string | undefined;
  readonly signal: AbortSignal;
  /** Prints one progress line. */
  readonly logLine: (text: string) => void;
  /** Called after the cluster stops and before its disks are verified. */
  readonly beforeCheck?: (nodes: readonly BenchNode[]) => Promise<void>;
};

/**
 * Progress at each tenth of the entries: totals so far, and the largest process's peak memory
 * within that tenth.
 */
type Tenth = {
  readonly entries: number;
  readonly seconds: number;
  readonly cpuMicrosPerEntry: number;
  readonly peakMemoryBytes: number;
};

/** The results of one round. The keys that both sides of a comparison share come first. */
export type MergeNumbers = {
  readonly entries: number;
  readonly bytes: number;
  readonly seconds: number;
  readonly signedSeconds: number;
  /**
   * Measured from the first submission until every frontend serves a head that covers all entries.
   */
  readonly entriesPerSecond: number;
  /** The CPU time of all the cluster's processes together, excluding the client. */
  readonly cpuMicrosPerEntry: number;
  /** The peak memory of the largest process. */
  readonly peakMemoryBytes: number;
  readonly copies: number;
  readonly verified: true;
  readonly ratesPerSecond: Readonly<Record<"submitted" | keyof BenchLogSizes, number>>;
  readonly clientCpuMicrosPerEntry: number;
  readonly cpuMicrosPerEntryByPart: Readonly<Record<string, number>>;
  readonly peakMemoryBytesByPart: Readonly<Record<string, number>>;
  readonly writtenBytesPerEntry: number;
  readonly tenths: readonly Tenth[];
  readonly addMs: LatencyPercentiles;
  readonly submitToSignedMs: LatencyPercentiles;
  readonly fsck: Readonly<Record<string, string>>;
  readonly loadBefore: number;
  readonly loadAfter: number;
};
export type MergeRound =
  MergeNumbers | { readonly verified: false; readonly fsck: Readonly<Record<string, string>> };

const POLL_MS = 25;
/** If no entry moves for this long, the cluster is stuck and the round fails. */
const STUCK_SECONDS = 60;

export async function runMergeRound(bench: MergeBench): Promise<MergeRound> {
  const loadBefore = loadavg()[0] ?? 0;
  const { k, storagequorum } = bench;
  await using cluster = await BenchCluster.startFrom(
    bench.from,
    "--backupquorum",
    String(k),
    "--storagequorum",
    String(storagequorum),
    "--processes",
    bench.processes,
  );
  const { nodes } = cluster;
  const load = { nodes, entryBytes: bench.bytes, receipts: bench.receipts, signal: bench.signal };
  const { sequenced: first } = await cluster.reached();
  const warm = first + bench.warmUp;
  await race(bench, cluster, { ...load, from: first, to: warm }, () => {});
  using watch = new UsageWatch(cluster.pid);
  const end = warm + bench.entries;
  const measured = await measure(bench, cluster, watch, { ...load, from: warm, to: end });
  const loadAfter = loadavg()[0] ?? 0;
  const singles = await timeSingleEntries({ ...load, from: end }, bench.singles);
  bench.logLine("fsck of a frontend, then of each disk");
  const fsck = await checkAll(bench, cluster);
  if (Object.values(fsck).some((verdict) => verdict !== "ok")) return { verified: false, fsck };
  return {
    ...measured,
    addMs: latencyPercentiles(singles.addMs),
    submitToSignedMs: latencyPercentiles(singles.signedMs),
    fsck,
    loadBefore,
    loadAfter,
  };
}

// ------------------------------------------------------------------ the race

type Stage = "submitted" | keyof BenchLogSizes;
type Work = Omit<MergeLoad, "published">;
/** When each stage had all entries, in seconds from the first submit. */
type Times = Readonly<Record<Stage, number>>;
type Measured = Omit<
  MergeNumbers,
  "addMs" | "submitToSignedMs" | "fsck" | "loadBefore" | "loadAfter"
>;

async function measure(
  bench: MergeBench,
  cluster: BenchCluster,
  watch: UsageWatch,
  work: Work,
): Promise<Measured> {
  const before = watch.byPart();
  watch.peakSinceLast();
  const clientBefore = ownCpuMicros();
  const tenths: Tenth[] = [];
  const tenthOf = (count: number): number => Math.floor((count * 10) / bench.entries);
  const seconds = await race(bench, cluster, work, (published, sinceSeconds) => {
    const entries = published - work.from;
    if (tenthOf(entries) === tenthOf(tenths.at(-1)?.entries ?? 0)) return;
    const { cpuMicrosPerEntry } = costs(before, watch.byPart(), entries);
    const { part, bytes: peakMemoryBytes } = watch.peakSinceLast();
    tenths.push({
      entries,
      seconds: roundToHundredths(sinceSeconds),
      cpuMicrosPerEntry,
      peakMemoryBytes,
    });
    bench.logLine(
      `${entries} published after ${sinceSeconds.toFixed(1)} s, ${cpuMicrosPerEntry} µs CPU an entry, largest process ${part} with ${sizeText(peakMemoryBytes)}`,
    );
  });
  const { parts, cpuMicrosPerEntry, peakMemoryBytes, writtenBytesPerEntry } = costs(
    before,
    watch.byPart(),
    bench.entries,
  );
  const rate = (stage: Stage): number => roundToHundredths(bench.entries / seconds[stage]);
  return {
    entries: bench.entries,
    bytes: bench.bytes,
    seconds: seconds.published,
    signedSeconds: seconds.signed,
    entriesPerSecond: rate("published"),
    cpuMicrosPerEntry,
    peakMemoryBytes,
    copies: cluster.nodes.length - 1,
    verified: true,
    ratesPerSecond: {
      submitted: rate("submitted"),
      sequenced: rate("sequenced"),
      verified: rate("verified"),
      signed: rate("signed"),
      published: rate("published"),
    },
    clientCpuMicrosPerEntry: roundToHundredths((ownCpuMicros() - clientBefore) / bench.entries),
    cpuMicrosPerEntryByPart: Object.fromEntries(
      [...parts].map(([part, usage]) => [part, roundToHundredths(usage.cpuMicros / bench.entries)]),
    ),
    peakMemoryBytesByPart: Object.fromEntries(
      [...parts].map(([part, usage]) => [part, usage.peakBytes]),
    ),
    writtenBytesPerEntry,
    tenths,
  };
}

/** Submits the work and polls until every frontend serves all of it. */
async function race(
  bench: MergeBench,
  cluster: BenchCluster,
  work: Work,
  onPublished: (count: number, sinceSeconds: number) => void,
): Promise<Times> {
  const startedMs = performance.now();
  const since = (): number => (performance.now() - startedMs) / 1_000;
  const seconds = { submitted: 0, sequenced: 0, verified: 0, signed: 0, published: 0 };
  let published = work.from;
  const submitted = submitAll({ ...work, published: () => published }).then(() => {
    seconds.submitted = since();
  });
  const follow = async (): Promise<void> => {
    let moved = { sum: 0, at: 0 };
    while (published < work.to) {
      bench.signal.throwIfAborted();
      const reached = await cluster.reached();
      for (const stage of ["sequenced", "verified", "signed", "published"] as const)
        if (reached[stage] >= work.to) seconds[stage] ||= since();
      const sum = reached.sequenced + reached.verified + reached.signed + reached.published;
      if (sum > moved.sum) moved = { sum, at: since() };
      if (since() - moved.at > STUCK_SECONDS)
        throw new EngineError(
          "TIMEOUT",
          `nothing moved for ${STUCK_SECONDS} s: ${JSON.stringify(reached)} of ${work.to}, ${cluster.latched()}`,
        );
      if (reached.published > published) onPublished(reached.published, since());
      published = Math.max(published, reached.published);
      await Bun.sleep(POLL_MS);
    }
  };
  await Promise.all([submitted, follow()]);
  return seconds;
}

type Costs = {
  readonly parts: ReadonlyMap<string, ProcessUsage>;
  readonly cpuMicrosPerEntry: number;
  readonly peakMemoryBytes: number;
  readonly writtenBytesPerEntry: number;
};

function costs(
  before: ReadonlyMap<string, ProcessUsage>,
  after: ReadonlyMap<string, ProcessUsage>,
  entries: number,
): Costs {
  const parts = new Map<string, ProcessUsage>();
  let cpuMicros = 0;
  let writtenBytes = 0;
  let peakMemoryBytes = 0;
  for (const [part, usage] of [...after].sort(([a], [b]) => (a < b ? -1 : 1))) {
    const was = before.get(part);
    const spent = {
      ...usage,
      cpuMicros: usage.cpuMicros - (was?.cpuMicros ?? 0),
      writtenBytes: usage.writtenBytes - (was?.writtenBytes ?? 0),
    };
    parts.set(part, spent);
    cpuMicros += spent.cpuMicros;
    writtenBytes += spent.writtenBytes;
    peakMemoryBytes = Math.max(peakMemoryBytes, usage.peakBytes);
  }
  return {
    parts,
    cpuMicrosPerEntry: roundToHundredths(cpuMicros / entries),
    peakMemoryBytes,
    writtenBytesPerEntry: roundToHundredths(writtenBytes / entries),
  };
}

// ------------------------------------------------------------------ the fsck

/** The result for each copy checked: `ok`, or the verification error. */
async function checkAll(bench: MergeBench, cluster: BenchCluster): Promise<Record<string, string>> {
  const vkey = parseVkey(cluster.vkey);
  const last = cluster.nodes[cluster.nodes.length - 1] as BenchNode;
  const fsck: Record<string, string> = {};
  fsck[`frontend ${last.id}`] = await verdict(bench, () =>
    verifyLog(httpSource(last.log), { vkey }),
  );
  await cluster.stop();
  await bench.beforeCheck?.(cluster.nodes);
  for (const [at, node] of cluster.nodes.entries())
    fsck[`${at === 0 ? "primary" : "secondary"} ${node.id}`] = await verdict(bench, () =>
      verifyDisk(node, vkey),
    );
  return fsck;
}

async function verdict(
  bench: MergeBench,
  check: () => ReturnType<typeof verifyLog>,
): Promise<string> {
  bench.signal.throwIfAborted();
  try {
    const { checkpoint } = await check();
    return checkpoint.size >= bench.warmUp + bench.entries
      ? "ok"
      : `the head's size is ${checkpoint.size}, ${bench.warmUp + bench.entries} entries were submitted`;
  } catch (error) {
    if (error instanceof EngineError) return `${error.code}: ${error.message}`;
    throw error;
  }
}

async function verifyDisk({ id, dir }: BenchNode, vkey: Vkey): ReturnType<typeof verifyLog> {
  const { merge } = await loadNode(dir);
  const disk = await openDisk(dir, { create: false });
  try {
    using snap = disk.snapshot();
    const head = mergeRows.published(snap, merge.log);
    if (head === null) throw new EngineError("NOT_FOUND", `${id} has published no head`);
    return await verifyLog(localLogSource(new LogReader(snap, merge.log), head.note), { vkey });
  } finally {
    await disk.close();
  }
}

const httpSource = (address: string): LogSource => ({
  async read(path) {
    const answer = await fetch(`${address}/${path}`);
    const body = new Uint8Array(await answer.arrayBuffer());
    if (answer.ok) return body;
    if (answer.status === 404) return null;
    throw new EngineError("UNAVAILABLE", `${address}/${path} answered ${answer.status}`);
  },
});
