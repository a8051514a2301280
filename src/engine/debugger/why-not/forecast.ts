/**
 * Finds out in a second world whether a condition comes true by itself, or after which lines.
 */
import { runFor } from "../../sim/world/steer.ts";
import { parseCalls } from "../grammar/grammar.ts";
import { movesIn } from "../search/moves.ts";
import type { Rewinder } from "../search/rewinder.ts";
import type { ShouldStop } from "../stage/stage.ts";
import type { ScenarioSim } from "../verbs/verbs.ts";
import { explainOwnWork } from "../waiting/explain.ts";

/** A try waits this long, which outlasts every retry and a commit floor's period. */
export const TRY_MS = 70_000;
/** Waiting goes on while a node names a timer, for at most this long. */
const WAIT_MS_MAX = 2 * 3_600_000;
/** Lets nodes that have returned find each other before a command needs them. */
const SETTLE_LINE = "run 5s";

/** The condition holds after `lines` and `afterMs`, or else has not held for that long. */
export type Outcome = {
  readonly isReached: boolean;
  readonly lines: readonly string[];
  readonly afterMs: number;
  /** Whether the lines alone do it, without a further event. */
  readonly isAtOnce?: true;
};

/** The lines that end the faults of a world. */
export function repairLines(sim: ScenarioSim): string[] {
  const { world, open } = sim;
  const ofDisks = world.nodeIds().flatMap((id) => {
    const { paused, full } = world.diskFaults(id);
    return [...(paused ? [`disk ${id} resume`] : []), ...(full ? [`disk ${id} free`] : [])];
  });
  return [
    ...new Set([
      ...movesIn(sim, 1).flatMap(({ kind, line }) => (kind === "repair" ? line : [])),
      ...ofDisks,
      ...open.subjects.flatMap((subject) => subject.repairs?.() ?? []),
    ]),
  ];
}

export class Forecast {
  isInterrupted = false;
  private readonly rewinder: Rewinder;
  private readonly condition: string;
  private readonly stops: () => boolean;
  private doing = "";

  constructor(rewinder: Rewinder, condition: string, shouldStop: ShouldStop) {
    this.rewinder = rewinder;
    this.condition = condition;
    this.stops = () => {
      this.isInterrupted ||= shouldStop(() => this.doing);
      return this.isInterrupted;
    };
  }

  /** Types nothing, and waits for as long as the nodes name timers that would help. */
  byItself(): Outcome {
    return this.play([], WAIT_MS_MAX);
  }

  /** Finds one line that helps, or else several of which none can be left out. */
  withLines(repairs: readonly string[], commands: readonly string[]): Outcome | null {
    for (const line of [...repairs, ...commands]) {
      const outcome = this.play([line], TRY_MS);
      if (outcome.isReached) return outcome;
    }
    if (repairs.length === 0 && commands.length < 2) return null;
    let best = this.play([...repairs, SETTLE_LINE, ...commands], TRY_MS);
    if (!best.isReached) return null;
    for (const line of best.lines.toReversed()) {
      const fewer = best.lines.filter((each) => each !== line);
      const outcome = this.play(fewer, TRY_MS);
      if (outcome.isReached) best = outcome;
    }
    return best;
  }

  private play(lines: readonly string[], waitMsMax: number): Outcome {
    this.doing = `trying ${lines.join("; ") || "to wait"}`;
    const stage = this.isInterrupted ? null : this.rewinder.rewind(this.stops);
    if (stage === null) return { isReached: false, lines, afterMs: 0 };
    const { world, open } = stage.sim;
    for (const call of lines.flatMap((line) => parseCalls(line))) stage.perform(call, this.stops);
    const holds = open.condition(this.condition);
    if (holds()) return { isReached: true, lines, afterMs: 0, isAtOnce: true };
    const startMs = world.nowMs;
    world.trace.recording = false;
    let isReached = false;
    const isOver = (): boolean => {
      isReached = holds();
      return isReached || this.stops();
    };
    const hasTimer = (): boolean =>
      open.explain(this.condition).owed.some(({ work }) => work.leftMs !== undefined) ||
      explainOwnWork(world).some(({ wait }) => wait.reason === "sync-pause");
    // A round follows the last one in which a timer was named, since the work only begins then.
    for (let goesOn = true; goesOn && !isOver() && world.nowMs - startMs < waitMsMax;) {
      goesOn = hasTimer();
      if (runFor(world, TRY_MS, isOver) === "bound") break;
      goesOn ||= !isReached && hasTimer();
    }
    return { isReached, lines, afterMs: world.nowMs - startMs };
  }
}
