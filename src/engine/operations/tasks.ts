/**
 * The counterparts of `Promise.all`, `catch` and a deadline, for the tasks of this folder.
 */
import { EngineError } from "../base/errors.ts";
import { spawn, type Task, whenAll } from "../host/task.ts";
import type { Clock } from "./deps.ts";

/** Runs a task and returns an EngineError as a value. Any other error is a bug, and is rethrown. */
export function* attempt<T>(task: Task<T>): Task<T | EngineError> {
  try {
    return yield* task;
  } catch (error) {
    if (error instanceof EngineError) return error;
    throw error;
  }
}

type Results<Tasks> = {
  -readonly [At in keyof Tasks]: Tasks[At] extends Task<infer T> ? T : never;
};

/** Runs tasks side by side, and returns their results in order. Throws the first error after all ended. */
export function* joinTasks<const Tasks extends readonly Task<unknown>[]>(
  tasks: Tasks,
): Task<Results<Tasks>> {
  const running = tasks.map((task) => spawn(task));
  yield* whenAll(running);
  return running.map((each) => each.result()) as Results<Tasks>;
}

/** Starts a deadline. The result gives the time that is left, and at least 1 ms, for use as a timeout. */
export function deadline(clock: Pick<Clock, "monotonicMs">, withinMs: number): () => number {
  const untilMs = clock.monotonicMs() + withinMs;
  return () => Math.max(1, Math.ceil(untilMs - clock.monotonicMs()));
}
