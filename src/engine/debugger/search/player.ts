/**
 * Plays one plan of `search` from the session's state. It tests the condition after every event, and notes
 * which line could be added.
 */
import { formatDuration } from "../../base/units.ts";
import { runFor } from "../../sim/world/steer.ts";
import { parseCalls, printCalls } from "../grammar/grammar.ts";
import type { VerbRunner } from "../stage/stage.ts";
import { type Move, movesIn, Sightings, waitsOf } from "./moves.ts";
import type { Rewinder } from "./rewinder.ts";

export type Plan = readonly Move[];

/** A further line, and its place in the plan. */
export type Extension = { readonly move: Move; readonly at: number };

export type Played =
  /** `lines` are those of `plan`, and then a `run` if the state comes later. */
  | { readonly kind: "reached"; readonly plan: Plan; readonly lines: readonly string[] }
  | { readonly kind: "missed"; readonly extensions: readonly Extension[] }
  | { readonly kind: "stopped" };

const STOPPED: Played = { kind: "stopped" };

export class Player {
  /** The states in which the condition was tested, and the plans that were played. */
  stateCount = 0;
  planCount = 0;
  private readonly rewinder: Rewinder;
  private readonly condition: string;
  private readonly waitMs: number;

  /** Each plan is followed by `waitMs` in which nothing is typed. */
  constructor(rewinder: Rewinder, condition: string, waitMs: number) {
    this.rewinder = rewinder;
    this.condition = condition;
    this.waitMs = waitMs;
  }

  play(plan: Plan, shouldStop: () => boolean): Played {
    const stage = this.rewinder.rewind(shouldStop);
    if (stage === null) return STOPPED;
    this.planCount++;
    const { world, open } = stage.sim;
    const holds = open.condition(this.condition);
    let sightings = new Sightings();
    const { afterEffect } = world;
    world.afterEffect = (node, effect) => {
      afterEffect?.(node, effect);
      sightings.noteEffect(node, effect);
    };
    const isThere = (): boolean => {
      this.stateCount++;
      sightings.noteMessage(world.nextFrame());
      return holds();
    };
    for (const [at, { line }] of plan.entries()) {
      sightings = new Sightings();
      const [call = []] = parseCalls(line);
      const firstEvent = world.eventCount;
      let reachedAfter: number | null = null;
      const isFarEnough = (): boolean => {
        if (isThere()) reachedAfter ??= world.eventCount - firstEvent;
        return false;
      };
      const { kept, isInterrupted } = stage.perform(call, shouldStop, { isFarEnough });
      if (isInterrupted) return STOPPED;
      if (kept === null) return { kind: "missed", extensions: [] };
      const endsThere = isThere();
      if (!endsThere && reachedAfter === null) continue;
      const last = endsThere ? line : `${line} stop-after=${reachedAfter}`;
      const lines = [...plan.slice(0, at).map((move) => move.line), last];
      return { kind: "reached", plan: plan.slice(0, at + 1), lines };
    }
    // What a wait meets was already seen after the plan without it.
    const isWaiting = plan.at(-1)?.kind === "wait";
    const beforeLast = isWaiting ? [] : sightings.moves();
    const present = movesIn(stage.sim, plan.length + 1);
    sightings = new Sightings();
    const steps = this.wait(stage, () => isThere() || shouldStop());
    if (holds()) {
      const until = printCalls([[{ key: "until", value: this.condition }]]);
      const lines = [
        ...plan.map(({ line }) => line),
        `run ${formatDuration(this.waitMs)} ${until}`,
      ];
      return { kind: "reached", plan, lines };
    }
    if (shouldStop()) return STOPPED;
    const waits = isWaiting ? [] : waitsOf(this.waitMs, steps);
    const appended = [...present, ...waits, ...sightings.moves()];
    return {
      kind: "missed",
      extensions: [
        ...appended.map((move) => ({ move, at: plan.length })),
        ...beforeLast.map((move) => ({ move, at: plan.length - 1 })),
      ],
    };
  }

  /** Lets time pass without a trace, and returns the steps of the designs that were taken. */
  private wait({ sim: { world, steps } }: VerbRunner, isOver: () => boolean): string[] {
    const before = steps.designs.map(({ takenAt }) => new Map(takenAt));
    world.trace.recording = false;
    runFor(world, this.waitMs, isOver);
    return steps.designs.flatMap(({ design, takenAt }, at) =>
      [...takenAt].flatMap(([number, time]) =>
        time === before[at]?.get(number) ? [] : `${design.name},${design.steps[number - 1]?.name}`,
      ),
    );
  }
}
