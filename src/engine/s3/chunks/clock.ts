/**
 * The time of S3, which no minority of wrong clocks can move. It dates objects and uploads, begins
 * and ends retentions, and decides what has expired. A node asks the voters for their clocks, and puts
 * the result into its commands. No clock is stored, so one that is corrected leaves no trace.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { majorityAmong } from "../../base/majority.ts";
import { waitAtMost } from "../../host/host.ts";
import { Future, spawn, type Task, type Waiter, waiterOf } from "../../host/task.ts";
import { votersIn } from "../metadata/change.ts";
import type { S3Command } from "../metadata/commands.ts";
import { CLOCK_MOVED, clocksAgree } from "../metadata/dated.ts";
import { bucketRow, rowKeys } from "../metadata/schema.ts";
import type { CommitResult } from "../metadata/service.ts";
import { commit, type S3Deps } from "./deps.ts";

const ANSWER_MS = 2_000;
/** How long one poll of the voters' clocks is cached. */
const REUSE_MS = 1_000;
/** Once a majority's clocks agree within this, the poll waits for no other voter. */
const CLOSE_MS = 250;
/** How long a clock poll waits for slow voters once it has enough answers. */
const LAGGARD_MS = 100;
/** The largest difference between the voters' clocks that Object Lock tolerates. It equals S3's limit for clients. */
const SPREAD_MS_MAX = 15 * 60_000;
/** How long a poll is cached for dating objects. The leader detects a clock that jumps meanwhile. */
const DATES_REUSE_MS = 10_000;
const DATING_ATTEMPTS_MAX = 3;
/** The commands that write a date from which something expires. */
const DATED_KINDS: readonly S3Command["kind"][] = [
  "create-bucket",
  "put",
  "delete",
  "begin",
  "part",
  "complete",
];

/** One node's clock reading. `steadyMs` is `wallMs` without any jumps forward since the node started. */
type Reading = { readonly wallMs: number; readonly steadyMs: number };
/** One poll of the voters' clocks. The readings are relative to this node's monotonic clock. */
type Round = {
  readonly readings: Reading[];
  readonly majority: number;
};
/** The cluster's time, as an offset from the local monotonic clock. `isAgreed` is false if the voters differ. */
type Present = { readonly offsetMs: number; readonly isAgreed: boolean };

/** Returns times such that a majority is at or after `low`, and a majority at or before `high`; or null. */
function boundsOf({ readings, majority }: Round, of: keyof Reading) {
  const times = readings.map((reading) => reading[of]).sort((a, b) => a - b);
  const [low, high] = [times[times.length - majority], times[majority - 1]];
  return low === undefined || high === undefined ? null : { low, high };
}

function isClose(round: Round, of: keyof Reading, withinMs = CLOSE_MS): boolean {
  const bounds = boundsOf(round, of);
  return bounds !== null && bounds.high - bounds.low <= withinMs;
}

/**
 * Derives the time for dates from a poll. If too few voters reply to outvote a wrong clock, the
 * previously agreed time picks the right one. Failing that, the later time is used, which expires
 * nothing early.
 */
function presentOf(round: Round, before: Present | null): Present | null {
  const bounds = boundsOf(round, "wallMs");
  if (bounds === null) return null;
  const { low, high } = bounds;
  if (clocksAgree(low, high)) return { offsetMs: high, isAgreed: true };
  const known = [high, low].find((each) => before?.isAgreed && clocksAgree(each, before.offsetMs));
  return { offsetMs: known ?? high, isAgreed: known !== undefined };
}

const tooFew = (): EngineError =>
  new EngineError("NOT_READY", "S3 needs the time, but too few nodes tell theirs");

export class AgreedClock {
  private readonly deps: S3Deps;
  /** The wall clock less the monotonic one, at the first reading. */
  private originMs: number | null = null;
  /** The latest poll, which callers share while it runs and for `REUSE_MS` from its start. */
  private last: { readonly atMs: number; readonly round: Future<Round> } | null = null;
  /** The cluster's time, from the latest clock poll that a majority answered. */
  private present: Present | null = null;
  private presentAtMs = Number.NEGATIVE_INFINITY;
  /** How far the leader's clock was ahead of the majority's when it last refused a date. */
  private leaderAheadMs = 0;

  constructor(deps: S3Deps) {
    this.deps = deps;
  }

  /** This node's own clock. */
  read(): Reading {
    const wallMs = this.deps.timeMs();
    const monotonicMs = this.deps.monotonicMs();
    this.originMs ??= wallMs - monotonicMs;
    return { wallMs, steadyMs: Math.min(wallMs, Math.ceil(this.originMs + monotonicMs)) };
  }

  /** Returns a time that a majority's clocks have reached, for deciding expiry. Throws NOT_READY. */
  *passedMs(): Task<number> {
    return this.bounds(yield* this.round(), "steadyMs").low;
  }

  /** The time at which a default retention begins. Too late is as harmful as too early. Throws NOT_READY. */
  *presentMs(): Task<number> {
    return this.presentBy(yield* this.round());
  }

  /** `presentMs` without the cost of a task, or null if the latest poll does not tell it at once. Hot path. */
  polledMs(): number | null {
    const round = this.round();
    try {
      return round.isDone ? this.presentBy(round.result()) : null;
    } catch (error) {
      if (error instanceof EngineError) return null;
      throw error;
    }
  }

  private presentBy(round: Round): number {
    const { low, high } = this.bounds(round, "wallMs");
    if (high - low <= SPREAD_MS_MAX) return high;
    throw new EngineError(
      "NOT_READY",
      `Object Lock needs the time, but the nodes' clocks differ by ${Math.round((high - low) / 1_000)} s; run \`cairn doctor\``,
    );
  }

  /** Commits a command with the cluster's agreed time. It retries only if the leader refuses that time. */
  *commit(given: S3Command): Task<CommitResult> {
    const { deps } = this;
    for (let attempt = 0; attempt < DATING_ATTEMPTS_MAX; attempt++) {
      const command = yield* this.forLocks(given);
      if (!DATED_KINDS.includes(command.kind)) return yield* commit(deps, command);
      const agreedMs = yield* this.dateMs();
      const leaderMs = Math.max(0, agreedMs + this.leaderAheadMs);
      const done = yield* commit(deps, command, { agreedMs, leaderMs });
      if (done.error !== CLOCK_MOVED) return done;
      const refusedMs = deps.monotonicMs();
      this.last = null;
      if (boundsOf(yield* this.round(), "wallMs") === null) throw tooFew();
      this.leaderAheadMs = done.timeMs - Math.floor((this.present?.offsetMs ?? 0) + refusedMs);
      deps.mark("table.clock-moved", "the leader's clock is not where this node expected it");
    }
    throw new EngineError("NOT_READY", "the leader's clock keeps moving; run `cairn doctor`");
  }

  /** Polls the voters' clocks if the cached time is stale. Throws NOT_READY if too few voters can be reached. */
  *refresh(): Task<Present> {
    const { deps } = this;
    if (this.present === null) yield* this.round();
    else if (deps.monotonicMs() >= this.presentAtMs + DATES_REUSE_MS)
      yield* waitAtMost(deps, LAGGARD_MS, this.round());
    if (this.present === null) throw tooFew();
    return this.present;
  }

  private *dateMs(): Task<number> {
    const { offsetMs } = yield* this.refresh();
    return Math.max(0, Math.floor(offsetMs + this.deps.monotonicMs()));
  }

  /** Adds the cluster's agreed time to a command, if the bucket's Object Lock needs it. */
  private *forLocks(command: S3Command): Task<S3Command> {
    if (!("agreedMs" in command)) return command;
    const lock = this.deps.read(
      (rows) => rows.get(rowKeys.bucket(command.bucket), bucketRow)?.lock ?? null,
    );
    if (lock === null) return command;
    if (command.kind === "put" || command.kind === "complete")
      return lock.rule === null || (command.kind === "put" && command.retention !== null)
        ? command
        : { ...command, agreedMs: yield* this.presentMs() };
    return { ...command, agreedMs: yield* this.passedMs() };
  }

  private round(): Future<Round> {
    const { deps, last } = this;
    const isFresh =
      last !== null && (!last.round.isDone || deps.monotonicMs() < last.atMs + REUSE_MS);
    this.last = isFresh ? last : { atMs: deps.monotonicMs(), round: spawn(this.ask()) };
    return this.last.round;
  }

  private bounds(round: Round, of: keyof Reading): { low: number; high: number } {
    const { deps } = this;
    const bounds = boundsOf(round, of);
    if (bounds === null) throw tooFew();
    const at = (offsetMs: number): number => Math.max(0, Math.floor(offsetMs + deps.monotonicMs()));
    return { low: at(bounds.low), high: at(bounds.high) };
  }

  private *ask(): Task<Round> {
    const { deps } = this;
    const voters = deps.read(votersIn);
    const round: Round = { readings: [], majority: majorityAmong(voters.length) };
    const enough = new Future<void>();
    let waitingCount = voters.length;
    const polls: Waiter[] = [];
    enough.awaits = waiterOf(polls);
    for (const voter of voters) {
      const pending = spawn(this.pollVoter(voter, round));
      polls.push(pending);
      pending.onDone(() => {
        pending.result();
        if (--waitingCount === 0 || (isClose(round, "wallMs") && isClose(round, "steadyMs")))
          enough.resolve();
      });
    }
    yield* waitAtMost(deps, LAGGARD_MS, enough);
    if (!isClose(round, "wallMs", SPREAD_MS_MAX)) yield* waitAtMost(deps, ANSWER_MS, enough);
    // The clock requests may queue behind data blocks. They time out by themselves if their links
    // stall.
    if (boundsOf(round, "wallMs") === null && deps.isGateOpen()) yield* enough;
    const present = presentOf(round, this.present);
    if (present !== null) {
      this.present = present;
      this.presentAtMs = deps.monotonicMs();
    }
    return round;
  }

  private *pollVoter(voter: NodeId, round: Round): Task<void> {
    const { deps } = this;
    const answer = yield* deps.call(voter, { kind: "chunk.clock" });
    const monotonicMs = deps.monotonicMs();
    if (answer.kind === "chunk.clock-is")
      round.readings.push({
        wallMs: answer.wallMs - monotonicMs,
        steadyMs: answer.steadyMs - monotonicMs,
      });
  }
}

/** The agreed time, or null if it is not known, for work that can go on without it. */
export function* presentMsIfKnown(clock: AgreedClock): Task<number | null> {
  try {
    return yield* clock.presentMs();
  } catch (error) {
    if (error instanceof EngineError) return null;
    throw error;
  }
}
