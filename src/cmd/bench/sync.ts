/**
 * `cairn debug bench sync` (docs/performance.md): a node of a fresh cluster copies a whole store while
 * clients write. Timing runs from the request until the node has what the others had committed by
 * then. It reports payload throughput, the provider's memory growth, and write latency with and
 * without the sync. The node verifies its copy as usual. With --beside, another program does the
 * same after each round.
 */
import type { NodeStatus } from "../../engine/admin/answers.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import { readTextOrNull } from "../../engine/store/os/file-system.ts";
import type { Context } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { runComparison } from "./beside.ts";
import { BenchCluster, type BenchNode } from "./cluster.ts";
import { awaitBenchLeader } from "./kv-load.ts";
import {
  type LatencyPercentiles,
  latencyPercentiles,
  median,
  roundToHundredths,
} from "./statistics.ts";

export type SyncBenchOptions = Readonly<Record<"keys" | "bytes" | "rounds" | "seconds", number>> & {
  readonly beside: string | undefined;
  readonly from: string | undefined;
};
type SyncContext = Pick<Context, "signal" | "logLine" | "answer"> & {
  readonly options: SyncBenchOptions;
};

export type SyncRound = {
  readonly seconds: number;
  /** The sync's throughput, counting only the keys and values that clients wrote. */
  readonly payloadMiBPerSecond: number;
  readonly provider: string;
  /** The provider's peak resident memory above its starting level. */
  readonly providerGrowthMiB: number;
  readonly idle: LatencyPercentiles;
  readonly during: LatencyPercentiles;
};

const FILL_CLIENTS = 64;
/** Concurrent writers during the copy: enough for back-to-back commits, far from saturating the disk. */
const WRITERS = 4;
const WRITER_BYTES = 256;
const REQUEST_MS = 30_000;
const SYNC_MS = 600_000;
const POLL_MS = 20;
const MIB = 2 ** 20;

export async function benchSync(ctx: SyncContext): Promise<void> {
  const { keys, bytes, rounds, seconds, beside } = ctx.options;
  if ([keys, bytes, rounds, seconds].some((each) => each < 1))
    throw new EngineError(
      "BAD_OPTION",
      "--keys, --bytes, --rounds and --seconds must be at least 1",
    );
  const settings = { keys, bytes, rounds, seconds };
  const done: SyncRound[] = [];
  const theirs: PeerRound[] = [];
  for (let round = 1; round <= rounds; round++) {
    ctx.logLine(`round ${round} of ${rounds}: ${keys} values of ${bytes} bytes are written`);
    const result = await oneRound(ctx);
    done.push(result);
    await ctx.answer(
      { event: "round", round, who: "cairn", settings, ...result },
      `${round} cairn  ${roundText(result)}`,
    );
    if (beside === undefined) continue;
    ctx.logLine(`round ${round} of ${rounds}: the other program's`);
    const peer = await runPeer(beside, settings, ctx.signal);
    theirs.push(peer);
    await ctx.answer(
      { event: "round", round, who: "peer", ...peer },
      `${round} peer   ${peerText(peer)}`,
    );
  }
  const middle = (pick: (round: SyncRound) => number): number =>
    roundToHundredths(median(done.map(pick)));
  const total = {
    payloadMiBPerSecond: middle((each) => each.payloadMiBPerSecond),
    providerGrowthMiB: middle((each) => each.providerGrowthMiB),
    idleP99Ms: middle(({ idle }) => idle.p99Ms),
    duringP99Ms: middle(({ during }) => during.p99Ms),
    p99Ratio: middle(p99Ratio),
  };
  const rows = [Object.keys(total), Object.values(total)];
  const peer = theirs.length === 0 ? null : peerTotal(theirs);
  const payloadRatio =
    peer === null ? null : roundToHundredths(total.payloadMiBPerSecond / peer.payloadMiBPerSecond);
  const beyond =
    peer === null
      ? ""
      : `\n${peer.peer}: ${peer.payloadMiBPerSecond} MiB/s of payload, p99 ${peer.p99Ratio} times what it is idle; ours is ${payloadRatio} of it`;
  await ctx.answer(
    { event: "total", settings, ...total, peer, payloadRatio },
    `${formatTable(rows)}${beyond}`,
  );
}

// ------------------------------------------------------------------ the other program

type PeerRound = Pick<SyncRound, "seconds" | "payloadMiBPerSecond" | "idle" | "during"> & {
  readonly peer: string;
};

function runPeer(
  command: string,
  { keys, bytes, seconds }: Omit<SyncBenchOptions, "rounds" | "beside" | "from">,
  signal: AbortSignal,
): Promise<PeerRound> {
  const env = {
    BENCH_KEYS: String(keys),
    BENCH_BYTES: String(bytes),
    BENCH_SECONDS: String(seconds),
  };
  return runComparison({
    command,
    env,
    signal,
    wants: "peer, seconds, payloadMiBPerSecond, idle and during",
    read: readPeer,
  });
}

function readPeer(value: unknown): PeerRound | null {
  const peer = value as Partial<PeerRound> | null; // the fields are validated below
  const figures = [
    peer?.seconds,
    peer?.payloadMiBPerSecond,
    peer?.idle?.p99Ms,
    peer?.during?.p99Ms,
  ];
  return typeof peer?.peer === "string" && figures.every(Number.isFinite)
    ? (peer as PeerRound)
    : null;
}

const peerTotal = (
  rounds: readonly PeerRound[],
): { readonly peer: string; readonly payloadMiBPerSecond: number; readonly p99Ratio: number } => ({
  peer: rounds[0]?.peer ?? "",
  payloadMiBPerSecond: roundToHundredths(median(rounds.map((each) => each.payloadMiBPerSecond))),
  p99Ratio: roundToHundredths(median(rounds.map(p99Ratio))),
});

const p99Ratio = ({ idle, during }: Pick<SyncRound, "idle" | "during">): number =>
  during.p99Ms / Math.max(idle.p99Ms, 0.001);

// ------------------------------------------------------------------ our side

async function oneRound({ options, signal }: SyncContext): Promise<SyncRound> {
  await using cluster = await BenchCluster.startFrom(options.from, "--no-merge");
  const leader = await awaitBenchLeader(cluster, signal);
  const laggard = cluster.nodes.findLast(({ id }) => id !== leader.id);
  if (laggard === undefined)
    throw new EngineError("UNAVAILABLE", "a cluster of one node has no other node to copy from");
  await fill(leader, options, signal);
  const others = cluster.nodes.filter(({ id }) => id !== laggard.id);
  const idle = await whileWriting(leader, signal, () => Bun.sleep(options.seconds * 1_000));
  using memory = new MemoryWatch(others);
  let seconds = 0;
  let provider = "-";
  const during = await whileWriting(leader, signal, async () => {
    ({ seconds, provider } = await synced(laggard, leader, signal));
  });
  const payloadMiB = (options.keys * (options.bytes + keyOf(0).length)) / MIB;
  return {
    seconds: roundToHundredths(seconds),
    payloadMiBPerSecond: roundToHundredths(payloadMiB / seconds),
    provider,
    providerGrowthMiB: roundToHundredths(memory.growthBytes(provider) / MIB),
    idle,
    during,
  };
}

const keyOf = (number: number): string => `sync/${String(number).padStart(9, "0")}`;

async function fill(
  { admin }: BenchNode,
  { keys, bytes }: SyncBenchOptions,
  signal: AbortSignal,
): Promise<void> {
  let next = 0;
  const client = async (): Promise<void> => {
    const value = crypto.getRandomValues(new Uint8Array(Math.min(bytes, 65_536)));
    const body = bytes <= value.length ? value : new Uint8Array(bytes);
    while (next < keys) await put(`${admin}/kv/${encodeURIComponent(keyOf(next++))}`, body, signal);
  };
  await Promise.all(Array.from({ length: FILL_CLIENTS }, client));
}

async function put(url: string, body: Uint8Array<ArrayBuffer>, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted();
  const answer = await fetch(url, { method: "PUT", body, signal: AbortSignal.timeout(REQUEST_MS) });
  const reply = await answer.text();
  if (!answer.ok)
    throw new EngineError(
      "UNAVAILABLE",
      `PUT ${url} answered ${answer.status}: ${reply.slice(0, 300)}`,
    );
}

/** The latency of small writes at the leader while `work` runs. */
async function whileWriting(
  { admin }: BenchNode,
  signal: AbortSignal,
  work: () => Promise<void>,
): Promise<LatencyPercentiles> {
  const took: number[] = [];
  let isOver = false;
  const body = new Uint8Array(WRITER_BYTES);
  const writer = async (_: unknown, at: number): Promise<void> => {
    while (!isOver) {
      const beganMs = performance.now();
      await put(`${admin}/kv/writer%2F${at}`, body, signal);
      took.push(performance.now() - beganMs);
    }
  };
  const writing = Promise.all(Array.from({ length: WRITERS }, writer));
  try {
    await Promise.race([work(), writing]); // a failed writer ends the wait
  } finally {
    isOver = true;
  }
  await writing;
  return latencyPercentiles(took);
}

/**
 * Forces a store sync on `laggard`, and times it until that node has every version that the leader had
 * when the copy ended. The clock starts at the response to the request. Before responding, the node
 * reads its old store in full, which an automatic sync does not do.
 */
async function synced(
  laggard: BenchNode,
  leader: BenchNode,
  signal: AbortSignal,
): Promise<{ readonly seconds: number; readonly provider: string }> {
  await callAdminPort({ ...laggard, token: null }, "POST /sync/force", SYNC_MS);
  const beganMs = performance.now();
  let provider = "-";
  let target: number | null = null;
  while (performance.now() - beganMs < SYNC_MS) {
    signal.throwIfAborted();
    const { paxos, sync } = await statusOf(laggard);
    if (sync?.synchronizing) provider = sync.provider ?? provider;
    if (provider !== "-" && sync?.synchronizing === false && sync.phase === "joined") {
      target ??= (await statusOf(leader)).paxos?.last ?? null;
      if (target !== null && (paxos?.last ?? 0) >= target)
        return { seconds: (performance.now() - beganMs) / 1_000, provider };
    }
    await Bun.sleep(POLL_MS);
  }
  throw new EngineError("TIMEOUT", `${laggard.id} has not copied the store within ${SYNC_MS} ms`);
}

const statusOf = ({ id, admin }: BenchNode): Promise<NodeStatus> =>
  callAdminPort({ id, admin, token: null }, "GET /status", REQUEST_MS);

/** Samples the resident memory of processes and records the first and the peak value. */
class MemoryWatch implements Disposable {
  private readonly seen = new Map<
    string,
    { readonly pid: number; readonly firstBytes: number; peakBytes: number }
  >();
  private readonly timer: ReturnType<typeof setInterval>;

  constructor(nodes: readonly BenchNode[]) {
    for (const { id, pid } of nodes)
      this.seen.set(id, { pid, firstBytes: residentBytes(pid), peakBytes: 0 });
    this.timer = setInterval(() => this.poll(), POLL_MS);
  }

  growthBytes(id: string): number {
    this.poll();
    const found = this.seen.get(id);
    return found === undefined ? 0 : Math.max(0, found.peakBytes - found.firstBytes);
  }

  [Symbol.dispose](): void {
    clearInterval(this.timer);
  }

  private poll(): void {
    for (const each of this.seen.values())
      each.peakBytes = Math.max(each.peakBytes, residentBytes(each.pid));
  }
}

function residentBytes(pid: number): number {
  const status = readTextOrNull(`/proc/${pid}/status`) ?? ""; // the process may have exited, or there is no /proc
  const [, kib = "0"] = /^VmRSS:\s+(\d+) kB/m.exec(status) ?? [];
  return Number(kib) * 1_024;
}

const peerText = ({ peer, seconds, payloadMiBPerSecond, idle, during }: PeerRound): string =>
  `${roundToHundredths(seconds)} s, ${roundToHundredths(payloadMiBPerSecond)} MiB/s of payload by ${peer}; writes wait p99 ${during.p99Ms} ms, ${idle.p99Ms} ms without`;
const roundText = ({
  seconds,
  payloadMiBPerSecond,
  provider,
  providerGrowthMiB,
  idle,
  during,
}: SyncRound): string =>
  `${seconds} s, ${payloadMiBPerSecond} MiB/s of payload from ${provider}, which grew by ${providerGrowthMiB} MiB; writes wait p99 ${during.p99Ms} ms, ${idle.p99Ms} ms without`;
