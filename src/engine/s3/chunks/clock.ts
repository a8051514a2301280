/**
 * The time for Object Lock, which no minority of wrong clocks can move. A node asks the voters for
 * theirs, and puts the result into the commands that need it. Nothing is stored, so a clock that is
 * corrected leaves no trace.
 */
import { EngineError } from "../../base/errors.ts";
import { majorityAmong } from "../../base/majority.ts";
import { within } from "../../host/host.ts";
import { Future, spawn, type Task } from "../../host/task.ts";
import { votersIn } from "../metadata/change.ts";
import type { S3Command } from "../metadata/commands.ts";
import { bucketRow, rowKeys } from "../metadata/schema.ts";
import type { S3Ports } from "./ports.ts";

const ANSWER_MS = 2_000;
/** The answers of one round serve this long. */
const REUSE_MS = 1_000;
/** Once a majority is this close together, the other voters are not waited for. */
const CLOSE_MS = 250;
/** Nor are they for longer than this, if the answers so far will do. */
const LAGGARD_MS = 100;
/** As much as a client's clock may differ. */
const SPREAD_MS_MAX = 15 * 60_000;

/** `steadyMs` is the wall clock without the steps forward that it has made since the node started. */
type Reading = { readonly wallMs: number; readonly steadyMs: number };
/** The readings are relative to this node's monotonic clock. */
type Round = { readonly readings: readonly Reading[]; readonly majority: number };

/** A majority is at or after `low`, and a majority at or before `high`. Null without a majority. */
function boundsOf({ readings, majority }: Round, of: keyof Reading) {
  const times = readings.map((reading) => reading[of]).sort((a, b) => a - b);
  const [low, high] = [times[times.length - majority], times[majority - 1]];
  return low === undefined || high === undefined ? null : { low, high };
}

function isClose(round: Round, of: keyof Reading, withinMs = CLOSE_MS): boolean {
  const bounds = boundsOf(round, of);
  return bounds !== null && bounds.high - bounds.low <= withinMs;
}

export class AgreedClock {
  private readonly ports: S3Ports;
  /** The wall clock less the monotonic one, at the first reading. */
  private originMs: number | null = null;
  private last: { readonly atMs: number; readonly round: Future<Round> } | null = null;

  constructor(ports: S3Ports) {
    this.ports = ports;
  }

  /** This node's own clock. */
  read(): Reading {
    const [wallMs, upMs] = [this.ports.timeMs(), this.ports.upMs()];
    this.originMs ??= wallMs - upMs;
    return { wallMs, steadyMs: Math.min(wallMs, Math.ceil(this.originMs + upMs)) };
  }

  /** A time that has passed, by which a retention may end. Throws NOT_READY. */
  *passedMs(): Task<number> {
    return (yield* this.bounds("steadyMs")).low;
  }

  /** The time at which a default retention begins. Too late is as harmful as too early. Throws NOT_READY. */
  *presentMs(): Task<number> {
    const { low, high } = yield* this.bounds("wallMs");
    if (high - low <= SPREAD_MS_MAX) return high;
    throw new EngineError(
      "NOT_READY",
      `Object Lock needs the time, but the nodes' clocks differ by ${Math.round((high - low) / 1_000)} s; run \`cairn doctor\``,
    );
  }

  /** The command with the time that it needs, if any. */
  *dated(command: S3Command): Task<S3Command> {
    if (!("agreedMs" in command)) return command;
    const lock = this.ports.read(
      (rows) => rows.get(rowKeys.bucket(command.bucket), bucketRow)?.lock ?? null,
    );
    if (lock === null) return command;
    if (command.kind === "put" || command.kind === "complete")
      return lock.rule === null || (command.kind === "put" && command.retention !== null)
        ? command
        : { ...command, agreedMs: yield* this.presentMs() };
    return { ...command, agreedMs: yield* this.passedMs() };
  }

  private *bounds(of: keyof Reading): Task<{ low: number; high: number }> {
    const { ports, last } = this;
    const isFresh = last !== null && (!last.round.isDone || ports.upMs() < last.atMs + REUSE_MS);
    this.last = isFresh ? last : { atMs: ports.upMs(), round: spawn(this.ask()) };
    const bounds = boundsOf(yield* this.last.round, of);
    if (bounds === null)
      throw new EngineError("NOT_READY", "Object Lock needs the time, but too few nodes answer");
    const at = (offsetMs: number): number => Math.max(0, Math.floor(offsetMs + ports.upMs()));
    return { low: at(bounds.low), high: at(bounds.high) };
  }

  private *ask(): Task<Round> {
    const { ports } = this;
    const voters = ports.read(votersIn);
    const readings: Reading[] = [];
    const round = { readings, majority: majorityAmong(voters.length) };
    const enough = new Future<void>();
    let waitingCount = voters.length;
    for (const voter of voters) {
      const call = ports.call(voter, { kind: "chunk.clock" });
      call.onDone(() => {
        const [answer, upMs] = [call.result(), ports.upMs()];
        if (answer.kind === "chunk.clock-is")
          readings.push({ wallMs: answer.wallMs - upMs, steadyMs: answer.steadyMs - upMs });
        if (--waitingCount === 0 || (isClose(round, "wallMs") && isClose(round, "steadyMs")))
          enough.resolve();
      });
    }
    yield* within(ports, LAGGARD_MS, enough);
    if (!isClose(round, "wallMs", SPREAD_MS_MAX)) yield* within(ports, ANSWER_MS, enough);
    return round;
  }
}
