/**
 * `cairn debug bench kv` (docs/performance.md): measures puts and linearizable reads on a fresh cluster
 * with 1 and 64 clients, and how long writes are unavailable after the leader is killed. With
 * --beside, another program supplies a store to compare with and the same client code for both. The
 * two sides alternate, and figures are medians with their spread.
 */
import { EngineError } from "../../engine/base/errors.ts";
import type { Context } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { runComparison } from "./beside.ts";
import { BenchCluster } from "./cluster.ts";
import {
  awaitBenchLeader,
  KV_WORKLOADS,
  type KvNumbers,
  type KvRate,
  type KvWorkloadName,
  runKvWorkloads,
  timeFailover,
} from "./kv-load.ts";
import {
  type LatencyPercentiles,
  latencyPercentiles,
  median,
  roundToHundredths,
} from "./statistics.ts";

export type KvBenchOptions = Readonly<Record<"seconds" | "bytes" | "rounds" | "kills", number>> & {
  readonly via: string;
  readonly beside: string | undefined;
  readonly from: string | undefined;
};
/** One store's results in a round. `peer` names the store and client; `killedMs` has each failover time. */
type Side = KvNumbers & { readonly peer: string; readonly killedMs: readonly number[] };
type KvContext = Pick<Context, "signal" | "logLine" | "answer"> & {
  readonly options: KvBenchOptions;
};

export async function benchKv(ctx: KvContext): Promise<void> {
  const { rounds, beside, ...settings } = ctx.options;
  if (settings.via !== "leader" && settings.via !== "spread")
    throw new EngineError("BAD_OPTION", `--via ${settings.via}: expected leader or spread`);
  if (settings.seconds < 1 || rounds < 1 || settings.bytes < 1)
    throw new EngineError("BAD_OPTION", "--seconds, --rounds and --bytes must be at least 1");
  const ours: Side[] = [];
  const theirs: Side[] = [];
  for (let round = 1; round <= rounds; round++) {
    // Kills change the leader, so they come after all measurements.
    const kills = round === rounds ? settings.kills : 0;
    const notify = async (who: string, side: Side): Promise<void> =>
      ctx.answer(
        { event: "round", round, who, settings: { ...settings, rounds }, ...side },
        `${round} ${who.padEnd(6)} ${sideText(side)}`,
      );
    ctx.logLine(`round ${round} of ${rounds}: our cluster`);
    ours.push(await ownSide(ctx, kills));
    await notify("cairn", ours.at(-1) as Side);
    if (beside === undefined) continue;
    ctx.logLine(`round ${round} of ${rounds}: the other program's`);
    theirs.push(await runProgram(ctx, beside, { BENCH_NODES: "", BENCH_KILLS: String(kills) }));
    await notify("peer", theirs.at(-1) as Side);
  }
  const total = totals(ours, theirs);
  await ctx.answer(
    { event: "total", settings: { ...settings, rounds }, ...total },
    formatTable(totalRows(total)),
  );
}

async function ownSide(ctx: KvContext, kills: number): Promise<Side> {
  const { bytes, seconds, via, beside, from } = ctx.options;
  await using cluster = await BenchCluster.startFrom(from, "--no-merge", "--restart");
  const leader = await awaitBenchLeader(cluster, ctx.signal);
  const others = cluster.nodes.filter(({ id }) => id !== leader.id);
  const urls = [leader, ...(via === "spread" ? others : [])].map(({ admin }) => admin);
  const side =
    beside === undefined
      ? {
          peer: "cairn, its own client",
          ...(await runKvWorkloads({ urls, bytes, seconds, signal: ctx.signal })),
        }
      : await runProgram(ctx, beside, { BENCH_NODES: urls.join(" "), BENCH_KILLS: "0" });
  const killedMs: number[] = [];
  while (killedMs.length < kills) {
    killedMs.push(await timeFailover(cluster, ctx.signal));
    ctx.logLine(
      `leader killed ${killedMs.length} of ${kills}: writes back after ${killedMs.at(-1)} ms`,
    );
  }
  return { ...side, killedMs };
}

// ------------------------------------------------------------------ the other program

/**
 * Runs the other program once. It loads the nodes in $BENCH_NODES if set, otherwise its own store.
 */
async function runProgram(
  { options, signal }: KvContext,
  command: string,
  more: Readonly<Record<string, string>>,
): Promise<Side> {
  const { bytes, seconds, via } = options;
  const env = {
    BENCH_SECONDS: String(seconds),
    BENCH_BYTES: String(bytes),
    BENCH_VIA: via,
    ...more,
  };
  return runComparison({
    command,
    env,
    signal,
    wants: `${KV_WORKLOADS.join(", ")}, peer and killedMs`,
    read: readSide,
  });
}

function readSide(value: unknown): Side | null {
  const side = value as Partial<Side> | null; // the fields are validated below
  const isWhole =
    typeof side?.peer === "string" &&
    Array.isArray(side.killedMs) &&
    KV_WORKLOADS.every((key) => Number.isFinite(side[key]?.perSecond));
  return isWhole ? (side as Side) : null;
}

// ------------------------------------------------------------------ totals

type Spread = { readonly median: number; readonly least: number; readonly most: number };
type Killed = LatencyPercentiles & { readonly times: number };
type Summary = Readonly<Record<KvWorkloadName, Spread>> & {
  readonly peer: string;
  readonly killed: Killed | null;
};
/** The summaries of both sides, and the ratios of Cairn's medians to the other program's. */
type Totals = {
  readonly cairn: Summary;
  readonly peer?: Summary;
  readonly ratios?: Readonly<Record<KvWorkloadName, number>>;
};

function totals(ours: readonly Side[], theirs: readonly Side[]): Totals {
  const cairn = summary(ours);
  if (theirs.length === 0) return { cairn };
  const peer = summary(theirs);
  return {
    cairn,
    peer,
    ratios: byKey((key) => roundToHundredths(cairn[key].median / peer[key].median)),
  };
}

function summary(sides: readonly Side[]): Summary {
  const killedMs = sides.flatMap((side) => side.killedMs);
  const spreadOf = (key: KvWorkloadName): Spread => {
    const rates = sides.map((side) => side[key].perSecond);
    return {
      median: Math.round(median(rates)),
      least: Math.round(Math.min(...rates)),
      most: Math.round(Math.max(...rates)),
    };
  };
  const killed =
    killedMs.length === 0 ? null : { times: killedMs.length, ...latencyPercentiles(killedMs) };
  return { peer: sides[0]?.peer ?? "", ...byKey(spreadOf), killed };
}

const byKey = <T>(make: (key: KvWorkloadName) => T): Readonly<Record<KvWorkloadName, T>> =>
  Object.fromEntries(KV_WORKLOADS.map((key) => [key, make(key)])) as Readonly<
    Record<KvWorkloadName, T>
  >;

const rateText = ({ perSecond, p50Ms, p99Ms }: KvRate): string =>
  `${Math.round(perSecond)}/s (p50 ${p50Ms} ms, p99 ${p99Ms} ms)`;
const sideText = (side: Side): string =>
  KV_WORKLOADS.map((key) => `${key} ${rateText(side[key])}`).join("  ");

function totalRows({ cairn, peer, ratios }: Totals): unknown[][] {
  const rowsOf = (name: string, side: Summary): unknown[][] => [
    [`${name} median`, ...KV_WORKLOADS.map((key) => side[key].median), side.killed?.p99Ms ?? ""],
    [
      `${name} spread`,
      ...KV_WORKLOADS.map((key) => `${side[key].least}..${side[key].most}`),
      side.killed === null ? "" : `p50 ${side.killed.p50Ms}`,
    ],
  ];
  return [
    [
      "",
      "put/s, 1 client",
      "64 clients",
      "read/s, 1 client",
      "64 clients",
      "leader killed: ms to a write, p99",
    ],
    ...rowsOf("cairn", cairn),
    ...(peer === undefined ? [] : rowsOf("peer", peer)),
    ...(ratios === undefined ? [] : [["ratio", ...KV_WORKLOADS.map((key) => ratios[key]), ""]]),
  ];
}
