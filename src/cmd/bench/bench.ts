/**
 * `cairn debug bench …`: measures this build on this machine, with real processes and real fsyncs
 * (docs/performance.md). With --beside, another program does the same work in alternating rounds
 * and prints one JSON line with the same keys, since on a busy machine only ratios within one run
 * are meaningful. A round that fails verification reports no figures.
 */

import { availableParallelism } from "node:os";
import { EngineError, errorTable } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { DEFAULT_LAYOUT, PROCESS_LAYOUTS } from "../../engine/config/process-layout.ts";
import { type CommandSpec, type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { nullIfAborted } from "../cli/until-aborted.ts";
import type { MergeNumbers, MergeRound, MergeSettings } from "./merge.ts";
import { s3Bench } from "./s3.ts";
import { fromOption, median, roundsOption, roundToHundredths } from "./statistics.ts";
import { benchVolume } from "./volume.ts";

/** The keys required in the JSON result of the `--beside` program. Further keys are passed through. */
type PeerNumbers = { readonly entries: number; readonly verified: boolean } & Readonly<
  Record<Compared, number>
>;
const COMPARED = [
  "entriesPerSecond",
  "cpuMicrosPerEntry",
  "peakMemoryBytes",
] as const satisfies readonly (keyof MergeNumbers)[];
type Compared = (typeof COMPARED)[number];

/**
 * Entries for a warm-up of a few seconds, in which a dozen processes compile their code. The other
 * program gets the same warm-up.
 */
const WARM_UP_COUNT = 100_000;
const SINGLES_COUNT = 30;

const merge = command({
  name: "debug bench merge",
  summary: "Benchmark the log, from submit until every frontend has published",
  args: [],
  options: [
    {
      name: "entries",
      type: "count",
      value: "N",
      default: "100000",
      description: "entries per round",
    },
    {
      name: "bytes",
      type: "count",
      value: "N",
      default: "200",
      description: "bytes per entry, at least 8",
    },
    { ...roundsOption, default: "4" },
    fromOption,
    {
      name: "k",
      type: "count",
      value: "K",
      default: "2",
      description: "how many of the two secondaries must verify an entry before it is signed",
    },
    {
      name: "storagequorum",
      type: "count",
      value: "N",
      default: "1",
      description:
        "how many storage nodes must store an entry before its receipt; the compared program uses one",
    },
    {
      name: "receipts",
      type: ["batch", "entry"],
      default: "batch",
      description: "ask for one receipt for each signed batch, or for each entry",
    },
    {
      name: "processes",
      type: PROCESS_LAYOUTS,
      default: DEFAULT_LAYOUT,
      description: "the merge loop's process layout, as in `merge run`",
    },
    {
      name: "warm-up",
      type: "count",
      value: "N",
      default: String(WARM_UP_COUNT),
      description: "entries to publish before timing starts, on both sides",
    },
    {
      name: "beside",
      type: "string",
      value: "CMD",
      description:
        "a program to compare with, in alternating rounds; it reads $BENCH_ENTRIES, $BENCH_WARM_UP, $BENCH_BYTES and $BENCH_COPIES",
    },
  ],
  errors: ["BAD_OPTION", "UNAVAILABLE", "TIMEOUT"],
  examples: [
    "cairn debug bench merge",
    "cairn debug bench merge --entries 1000000 --rounds 1 --json",
  ],
  async run(ctx) {
    await nullIfAborted(benchMerge(ctx), ctx.signal);
  },
});

type Options = Readonly<
  Record<"entries" | "bytes" | "rounds" | "k" | "storagequorum" | "warm-up", number>
> &
  Pick<MergeSettings, "processes" | "receipts"> &
  Readonly<Record<"beside" | "from", string | undefined>>;

async function benchMerge(
  ctx: Pick<Context, "signal" | "logLine" | "answer" | "exitWith"> & { readonly options: Options },
): Promise<void> {
  const { entries, bytes, rounds, k, storagequorum, "warm-up": warmUp, beside } = ctx.options;
  await checkOptions({ entries, bytes, k, storagequorum }, rounds);
  const { runMergeRound } = await import("./merge.ts");
  const settings = {
    entries,
    bytes,
    k,
    storagequorum,
    processes: ctx.options.processes,
    warmUp,
    singles: SINGLES_COUNT,
    receipts: ctx.options.receipts,
    cores: availableParallelism(),
    rounds,
  };
  const ours: MergeNumbers[] = [];
  const theirs: PeerNumbers[] = [];
  for (let round = 1; round <= rounds; round++) {
    const result: MergeRound = await runMergeRound({
      ...settings,
      from: ctx.options.from,
      signal: ctx.signal,
      logLine: ctx.logLine,
    });
    await ctx.answer(
      { event: "round", round, who: "cairn", settings, ...result },
      roundText(round, result),
    );
    if (!result.verified) return ctx.exitWith(errorTable.LOG_ROOT_MISMATCH.exit);
    ours.push(result);
    if (beside === undefined) continue;
    const peer = await runPeer(beside, settings, ctx.signal);
    await ctx.answer(
      { event: "round", round, who: "peer", ...peer },
      `${round} peer   ${compareText(peer)}`,
    );
    theirs.push(peer);
  }
  const total = totals(ours, theirs);
  await ctx.answer({ event: "total", settings, ...total }, formatTable(totalRows(total)));
}

async function checkOptions(
  {
    entries,
    bytes,
    k,
    storagequorum,
  }: Pick<MergeSettings, "entries" | "bytes" | "k" | "storagequorum">,
  rounds: number,
): Promise<void> {
  const { ENTRY_BYTES_MIN } = await import("./merge-load.ts");
  const { ENTRY_BYTES_MAX } = await import("../../engine/log/format/entry.ts");
  const bad = (what: string): EngineError => new EngineError("BAD_OPTION", what);
  if (bytes < ENTRY_BYTES_MIN || bytes > ENTRY_BYTES_MAX)
    throw bad(`--bytes ${bytes}: expected ${ENTRY_BYTES_MIN} to ${ENTRY_BYTES_MAX}`);
  if (entries < 1) throw bad(`--entries ${entries}: expected at least 1`);
  if (rounds < 1) throw bad(`--rounds ${rounds}: expected at least 1`);
  if (storagequorum < 1 || storagequorum > 3)
    throw bad(`--storagequorum ${storagequorum}: the bench's cluster has 3 storage nodes`);
  if (k > 2) throw bad(`--k ${k}: the bench's cluster has 2 secondaries`);
}

// ------------------------------------------------------------------ the other program

async function runPeer(
  command: string,
  { entries, bytes, warmUp }: Pick<MergeSettings, "entries" | "bytes" | "warmUp">,
  signal: AbortSignal,
): Promise<PeerNumbers> {
  const { runComparison } = await import("./beside.ts");
  const env = {
    BENCH_ENTRIES: String(entries),
    BENCH_WARM_UP: String(warmUp),
    BENCH_BYTES: String(bytes),
    BENCH_COPIES: "2",
  };
  const peer = await runComparison({
    command,
    env,
    signal,
    wants: `${COMPARED.join(", ")} and verified:true`,
    read: readPeer,
  });
  if (peer.entries !== entries)
    throw new EngineError(
      "BAD_OPTION",
      `--beside ${command}: processed ${peer.entries} entries, expected ${entries}`,
    );
  return peer;
}

function readPeer(value: unknown): PeerNumbers | null {
  const peer = value as PeerNumbers | null; // the fields are validated below
  return peer?.verified === true &&
    [...COMPARED, "entries" as const].every((key) => Number.isFinite(peer[key]))
    ? peer
    : null;
}

// ------------------------------------------------------------------ totals

type Summary = Readonly<Record<Compared, { readonly median: number; readonly best: number }>>;
type Totals = { readonly cairn: Summary; readonly peer?: Summary; readonly ratios?: Summary };

/**
 * Ratios of medians and of bests. Cairn is ahead if entries/s is above 1 or the others are below 1.
 */
function totals(ours: readonly MergeNumbers[], theirs: readonly PeerNumbers[]): Totals {
  const cairn = summary(ours);
  if (theirs.length === 0) return { cairn };
  const peer = summary(theirs);
  const ratio = (key: Compared) => ({
    median: roundToHundredths(cairn[key].median / peer[key].median),
    best: roundToHundredths(cairn[key].best / peer[key].best),
  });
  return { cairn, peer, ratios: byKey(ratio) };
}

function summary(rounds: readonly Readonly<Record<Compared, number>>[]): Summary {
  return byKey((key) => {
    const values = rounds.map((each) => each[key]);
    return {
      median: roundToHundredths(median(values)),
      best: key === "entriesPerSecond" ? Math.max(...values) : Math.min(...values),
    };
  });
}

const byKey = <T>(make: (key: Compared) => T): Readonly<Record<Compared, T>> =>
  Object.fromEntries(COMPARED.map((key) => [key, make(key)])) as Readonly<Record<Compared, T>>;

function totalRows({ cairn, peer, ratios }: Totals): unknown[][] {
  const rowOf = (
    name: string,
    { entriesPerSecond, cpuMicrosPerEntry, peakMemoryBytes }: Summary,
    memoryUnit: number,
  ): unknown[][] =>
    (["median", "best"] as const).map((which) => [
      `${name} ${which}`,
      entriesPerSecond[which],
      cpuMicrosPerEntry[which],
      roundToHundredths(peakMemoryBytes[which] / memoryUnit),
    ]);
  return [
    ["", "entries/s", "CPU µs/entry", "largest MiB"],
    ...rowOf("cairn", cairn, 2 ** 20),
    ...(peer === undefined ? [] : rowOf("peer", peer, 2 ** 20)),
    ...(ratios === undefined ? [] : rowOf("ratio", ratios, 1)),
  ];
}

function roundText(round: number, result: MergeRound): string {
  const verdicts = Object.entries(result.fsck).map(([what, verdict]) => `${what} ${verdict}`);
  if (!result.verified)
    return [
      `${round} cairn failed verification; no figures`,
      ...verdicts.map((each) => `  ${each}`),
    ].join("\n");
  const parts = Object.entries(result.cpuMicrosPerEntryByPart).map(
    ([part, micros]) => `${part} ${micros}`,
  );
  const rates = Object.entries(result.ratesPerSecond).map(
    ([step, rate]) => `${step} ${Math.round(rate)}`,
  );
  return [
    `${round} cairn  ${compareText(result)}, ${result.writtenBytesPerEntry} bytes written an entry, load ${result.loadBefore.toFixed(1)} to ${result.loadAfter.toFixed(1)}`,
    `  entries/s until ${rates.join(", ")}`,
    `  CPU µs/entry ${parts.join(", ")}; client ${result.clientCpuMicrosPerEntry}`,
    `  add p50 ${result.addMs.p50Ms} ms, p99 ${result.addMs.p99Ms} ms; submit to signed p50 ${result.submitToSignedMs.p50Ms} ms, p99 ${result.submitToSignedMs.p99Ms} ms`,
    `  fsck: ${verdicts.join(", ")}`,
  ].join("\n");
}

const compareText = ({
  entriesPerSecond,
  cpuMicrosPerEntry,
  peakMemoryBytes,
}: Readonly<Record<Compared, number>>): string =>
  `${Math.round(entriesPerSecond)} entries/s, ${roundToHundredths(cpuMicrosPerEntry)} µs CPU an entry, largest process ${sizeText(peakMemoryBytes)}`;

const kv = command({
  name: "debug bench kv",
  summary: "Benchmark puts, linearizable reads and leader failover",
  args: [],
  options: [
    {
      name: "seconds",
      type: "count",
      value: "N",
      default: "3",
      description: "how long to measure each of the four workloads, after a warm-up half as long",
    },
    { name: "bytes", type: "count", value: "N", default: "256", description: "bytes per value" },
    { ...roundsOption, default: "4" },
    fromOption,
    {
      name: "kills",
      type: "count",
      value: "N",
      default: "0",
      description: "how many times to kill the leader in the last round",
    },
    {
      name: "via",
      type: "string",
      value: "leader|spread",
      default: "leader",
      description: "send all requests to the leader, or spread clients over the nodes",
    },
    {
      name: "beside",
      type: "string",
      value: "CMD",
      description:
        "a program that supplies the clients for both sides; it loads $BENCH_NODES, or its own store if that is empty",
    },
  ],
  errors: ["BAD_OPTION", "UNAVAILABLE", "TIMEOUT"],
  examples: ["cairn debug bench kv", "cairn debug bench kv --rounds 1 --kills 5 --json"],
  async run(ctx) {
    const { benchKv } = await import("./kv.ts");
    await nullIfAborted(benchKv(ctx), ctx.signal);
  },
});

const sync = command({
  name: "debug bench sync",
  summary: "Benchmark a full store sync while clients write",
  args: [],
  options: [
    {
      name: "keys",
      type: "count",
      value: "N",
      default: "200000",
      description: "number of values in the store",
    },
    { name: "bytes", type: "count", value: "N", default: "1024", description: "bytes per value" },
    { ...roundsOption, default: "1" },
    fromOption,
    {
      name: "seconds",
      type: "count",
      value: "N",
      default: "5",
      description: "how long to measure writes without a sync",
    },
    {
      name: "beside",
      type: "string",
      value: "CMD",
      description:
        "a program to compare with, which copies its own store; it reads $BENCH_KEYS, $BENCH_BYTES and $BENCH_SECONDS",
    },
  ],
  errors: ["BAD_OPTION", "UNAVAILABLE", "TIMEOUT"],
  examples: ["cairn debug bench sync", "cairn debug bench sync --keys 20000 --rounds 3 --json"],
  async run(ctx) {
    const { benchSync } = await import("./sync.ts");
    await nullIfAborted(benchSync(ctx), ctx.signal);
  },
});

export const benchCommands: readonly CommandSpec[] = [merge, kv, sync, benchVolume, s3Bench];
