/**
 * An operator's pause of a store sync, after one of the requester's steps (docs/design/store-sync.md).
 * The requester only puts off its next step. It keeps its flag as it is, and still sends keepalives.
 * A pause is in memory only, and it ends with its timer or with its transfer.
 */
import { armTimer, disarmTimers, mark } from "../base/effect-list.ts";
import { EngineError } from "../base/errors.ts";
import { formatDuration } from "../base/units.ts";
import { timeSpanText } from "../base/waits.ts";
import { PAUSE_STEPS, type PauseStep } from "./phases.ts";
import type { Requester, StepContext, SyncCall } from "./state.ts";

export const PAUSE_MS = 300_000;
/** The longest pause. The leader keeps all new versions meanwhile, and the provider its snapshot. */
export const PAUSE_MS_MAX = 600_000;

export type PauseCall = Extract<SyncCall, { readonly kind: "sync.pause" | "sync.resume" }>;

export type PauseStatus = {
  readonly step: PauseStep;
  readonly isReached: boolean;
  readonly leftMs: number;
};

const STEPS = Object.keys(PAUSE_STEPS) as PauseStep[];
const stepText = (step: PauseStep): string => `step ${PAUSE_STEPS[step]} (${step})`;
export const PAUSE_STEPS_TEXT = STEPS.map((step) => `${step} (${PAUSE_STEPS[step]})`).join(", ");

/** The request for a pause after the step of this name or number, or else after the next. Throws USAGE. */
export function pauseCall(word: string | undefined, forMs = PAUSE_MS): PauseCall {
  const isMeant = (each: PauseStep): boolean => word === each || word === `${PAUSE_STEPS[each]}`;
  const step = word === undefined ? "probe" : STEPS.find(isMeant);
  if (step === undefined)
    throw new EngineError(
      "USAGE",
      `a sync cannot pause after the step "${word}"; choose from: ${PAUSE_STEPS_TEXT}`,
    );
  if (forMs < 1 || forMs > PAUSE_MS_MAX)
    throw new EngineError(
      "USAGE",
      `the pause is ${formatDuration(forMs)}, expected 1ms to ${formatDuration(PAUSE_MS_MAX)}`,
    );
  return { kind: "sync.pause", step, forMs };
}

export const isPaused = ({ pause }: Requester): boolean => pause?.isReached === true;

/** Called when `step` is done. Returns whether the requester must stop there. */
export function pausesAfter(ctx: StepContext, step: PauseStep): boolean {
  const { pause } = ctx.state.requester;
  if (pause === null || PAUSE_STEPS[step] < PAUSE_STEPS[pause.step]) return false;
  if (!pause.isReached) {
    ctx.state.requester.pause = { ...pause, step, isReached: true };
    mark(ctx, "sync.paused", `pauses its sync after ${stepText(step)}`);
  }
  return true;
}

/** Carries out an operator's request. Returns the step from which the sync must now go on, or null. */
export function changePause(ctx: StepContext, call: PauseCall): PauseStep | null {
  const { pause } = ctx.state.requester;
  if (call.kind === "sync.pause") return setPause(ctx, call.step, call.forMs);
  if (pause === null || (call.isOneStep && !pause.isReached)) return null;
  const next = call.isOneStep ? STEPS[STEPS.indexOf(pause.step) + 1] : undefined;
  return next === undefined
    ? endPause(ctx, "an operator has ended it")
    : setPause(ctx, next, pause.forMs);
}

/** Sets the pause and starts its time anew. A sync that is paused at or after `step` stays where it is. */
function setPause(ctx: StepContext, step: PauseStep, forMs: number): PauseStep | null {
  const { requester } = ctx.state;
  const reached = requester.pause?.isReached === true ? requester.pause.step : null;
  const stays = reached !== null && PAUSE_STEPS[reached] >= PAUSE_STEPS[step];
  const untilMs = ctx.monotonicMs + forMs;
  requester.pause = { step: stays ? reached : step, isReached: stays, forMs, untilMs };
  armTimer(ctx, "x.pause", forMs);
  return stays ? null : reached;
}

/** Ends the pause. Returns the step after which the sync had stopped, or null if it had not. */
export function endPause(ctx: StepContext, why: string): PauseStep | null {
  const { pause } = ctx.state.requester;
  if (pause === null) return null;
  ctx.state.requester.pause = null;
  disarmTimers(ctx, "x.pause");
  mark(ctx, "sync.pause-over", `the pause of its sync is over, because ${why}`);
  return pause.isReached ? pause.step : null;
}

export function pauseStatus({ pause }: Requester, monotonicMs: number): PauseStatus | null {
  if (pause === null) return null;
  const leftMs = Math.max(0, Math.round(pause.untilMs - monotonicMs));
  return { step: pause.step, isReached: pause.isReached, leftMs };
}

/** Describes a node's pause, for the commands and the REPL. */
export function pauseText(node: string, pause: PauseStatus, isFlagged: boolean): string {
  const [step, left] = [stepText(pause.step), timeSpanText(pause.leftMs)];
  if (!pause.isReached) return `${node} will pause a sync after ${step}, for the next ${left}`;
  const flag = isFlagged ? "its flag is on, so it neither votes nor serves" : "it has no flag yet";
  return `${node} is paused after ${step}: ${flag}; it goes on by itself in ${left}`;
}
