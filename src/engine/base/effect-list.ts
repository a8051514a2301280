/**
 * Functions that append an effect to the current step's `out` list, in execution order (driver duty 1).
 * They serve cores that pass a context object through their step; other cores return effects as values.
 * `send` and `write` need a counter, so each core defines its own.
 */
import type { Effect } from "./effects.ts";
import type { ErrorCode } from "./errors.ts";

/** The part of a step's context that collects effects. A context that can also send satisfies this type. */
type EffectSink<Reply> = {
  readonly out: { readonly push: (effect: Effect<never, Reply>) => unknown };
};

export function emitAnswer<Reply>({ out }: EffectSink<Reply>, id: number, body: Reply): void {
  out.push({ kind: "answer", id, body });
}

export function mark({ out }: EffectSink<never>, name: string, text?: string): void {
  out.push(markEffect(name, text));
}

export const markEffect = (name: string, text?: string): Effect<never, never> =>
  text === undefined ? { kind: "mark", name } : { kind: "mark", name, text };

export function armTimer(
  { out }: EffectSink<never>,
  timer: string,
  afterMs: number,
  jitterMs = 0,
): void {
  out.push({ kind: "arm", timer, afterMs, jitterMs });
}

export function disarmTimers({ out }: EffectSink<never>, ...timers: readonly string[]): void {
  for (const timer of timers) out.push({ kind: "disarm", timer });
}

export function halt({ out }: EffectSink<never>, code: ErrorCode, detail: string): void {
  out.push({ kind: "halt", code, detail });
}
