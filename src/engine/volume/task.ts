/**
 * Long work as generators: recovery, checkpoints, resync. A task reads like sequential code and
 * yields wherever it waits. Unlike a promise it resumes inside the event that it waited for, so
 * the simulator can replay it exactly.
 */
import type { VolumeHost } from "./host.ts";

type Wait = (resume: (value: unknown) => void) => void;
export type Task<T = void> = Generator<Wait, T, unknown>;

/** Waits until `start` calls back, and returns what it passed. */
export function* until<T = void>(start: (done: (value: T) => void) => void): Task<T> {
  return (yield start) as T;
}

/** With 0 ms, lets other work in. */
export const sleep = (host: VolumeHost, ms: number, name: string): Task =>
  until((done) => host.after(ms, name, done));

/** Tasks that are stopped together. */
export class Tasks {
  isStopped = false;
  /** Wraps every step, to catch what it throws. */
  private readonly guard: (step: () => void) => void;

  constructor(guard: (step: () => void) => void = (step) => step()) {
    this.guard = guard;
  }

  /** `done` is not called if the tasks are stopped first. */
  run<T>(task: Task<T>, done?: (value: T) => void): void {
    const ready: unknown[] = [];
    let isRunning = false;
    const steps = (): void => {
      while (ready.length > 0 && !this.isStopped) {
        const next = task.next(ready.pop());
        if (next.done === true) done?.(next.value);
        else next.value(resume);
      }
    };
    const resume = (value: unknown): void => {
      ready.push(value);
      if (isRunning) return; // a wait that ended at once: the loop above continues
      isRunning = true;
      this.guard(steps);
      isRunning = false;
    };
    resume(undefined);
  }

  /** Runs tasks side by side and returns their results in order. */
  all<T>(tasks: readonly Task<T>[]): Task<T[]> {
    return until((done) => {
      const results: T[] = [];
      let left = tasks.length;
      if (left === 0) done(results);
      for (const [at, task] of tasks.entries())
        this.run(task, (value) => {
          results[at] = value;
          if (--left === 0) done(results);
        });
    });
  }

  stop(): void {
    this.isStopped = true;
  }
}
