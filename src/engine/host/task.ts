/**
 * Deterministic coroutines, for long work that waits for peers, disks and timers. A task is a
 * generator, and `yield* future` takes the place of `await promise`. A promise resumes on the
 * runtime's microtask queue. A task resumes inside the event that it waited for, so the simulator
 * can replay it exactly.
 */
import type { Semaphore } from "../base/semaphore.ts";
import type { Wait } from "../base/waits.ts";

/** What a task yields: a function that is given the way to resume it, or the future that it awaits. */
type Suspension = ((resume: (value: unknown) => void) => void) | Awaitable;
export type Task<T = void> = Generator<Suspension, T, unknown>;

/** Something that can say what it waits for. Null means that it does not know. */
export type Waiter = { wait(): Wait | null };
type Awaitable = Waiter & { onDone(waiter: () => void): void };
/** Where a running task notes the future that it awaits. */
export type TaskNote = { awaits: Waiter | null };

export const futureIn = (suspension: Suspension): Awaitable | null =>
  typeof suspension === "function" ? null : suspension;

/** Suspends a task until `start` calls `done`, and returns the value passed. The task resumes inside `done`. */
export function* until<T = void>(start: (done: (value: T) => void) => void): Task<T> {
  return (yield start) as T;
}

/** Tasks that are stopped together. A stopped task never takes another step. */
export class TaskScope {
  isStopped = false;
  /** Wraps every step, to catch what it throws. */
  private readonly guard: (step: () => void) => void;

  constructor(guard: (step: () => void) => void = (step) => step()) {
    this.guard = guard;
  }

  /** Runs a task up to its first wait. `done` is not called if the scope is stopped first. */
  run<T>(task: Task<T>, done?: (value: T) => void, note?: TaskNote): void {
    const ready: unknown[] = [];
    let isRunning = false;
    const steps = (): void => {
      while (ready.length > 0 && !this.isStopped) {
        const next = task.next(ready.pop());
        if (note !== undefined) note.awaits = next.done === true ? null : futureIn(next.value);
        if (next.done === true) done?.(next.value);
        else if (typeof next.value === "function") next.value(resume);
        else next.value.onDone(resume);
      }
    };
    const resume = (value?: unknown): void => {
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

/** The scope of tasks that are never stopped. */
const UNSCOPED = new TaskScope();

/** Runs tasks side by side. None may throw, since the caller could not catch that. */
export const allOf = <T>(tasks: readonly Task<T>[]): Task<T[]> => UNSCOPED.all(tasks);

/** The callbacks of settled futures. They run in sequence and never nest. */
const settled: (() => void)[] = [];
let isDraining = false;

function drain(): void {
  if (isDraining) return;
  isDraining = true;
  try {
    for (let next = settled.shift(); next !== undefined; next = settled.shift()) next();
  } finally {
    isDraining = false;
    settled.length = 0; // entries remain only if a waiter threw, which is fatal
  }
}

type Outcome<T> = { readonly value: T } | { readonly error: unknown };

export class Future<T> {
  /** The work that will settle this future, if that is known. Only `wait` reads it. */
  awaits: Waiter | null = null;
  private outcome: Outcome<T> | null = null;
  private waiters: (() => void)[] = [];

  get isDone(): boolean {
    return this.outcome !== null;
  }

  /** Only the first `resolve` or `reject` counts. */
  resolve(value: T): this {
    return this.settle({ value });
  }

  reject(error: unknown): this {
    return this.settle({ error });
  }

  /** Returns the value, or throws the error, of a future that is done. */
  result(): T {
    if (this.outcome === null) throw new Error("the future is not done");
    if ("error" in this.outcome) throw this.outcome.error;
    return this.outcome.value;
  }

  /** What the future waits for in the end. */
  wait(): Wait | null {
    return this.awaits?.wait() ?? null;
  }

  onDone(waiter: () => void): void {
    if (this.outcome === null) this.waiters.push(waiter);
    else waiter();
  }

  *[Symbol.iterator](): Task<T> {
    if (this.outcome === null) yield this;
    return this.result();
  }

  private settle(outcome: Outcome<T>): this {
    if (this.outcome !== null) return this;
    this.outcome = outcome;
    this.awaits = null;
    for (const waiter of this.waiters) settled.push(waiter);
    this.waiters = [];
    drain();
    return this;
  }
}

/** Runs a task up to its first wait. The future gets its result, or what it throws. */
export function spawn<T>(task: Task<T>, scope: TaskScope = UNSCOPED): Future<T> {
  const future = new Future<T>();
  scope.run(
    outcomeOf(task),
    (outcome) =>
      "error" in outcome ? future.reject(outcome.error) : future.resolve(outcome.value),
    future,
  );
  return future;
}

function* outcomeOf<T>(task: Task<T>): Task<Outcome<T>> {
  try {
    return { value: yield* task };
  } catch (error) {
    return { error };
  }
}

/** Starts a task after the queued callbacks of settled futures have run. The task must not throw. */
export function spawnQueued(task: Task): void {
  settled.push(() => spawn(task));
  drain();
}

/** Turns a task or a future into a promise, for callers that use `await`. */
export function toPromise<T>(work: Task<T> | Future<T>): Promise<T> {
  const future = work instanceof Future ? work : spawn(work);
  return new Promise((resolve, reject) =>
    future.onDone(() => {
      try {
        resolve(future.result());
      } catch (error) {
        reject(error);
      }
    }),
  );
}

export function futureOf<T>(promise: Promise<T>): Future<T> {
  const future = new Future<T>();
  promise.then(
    (value) => void future.resolve(value),
    (error: unknown) => void future.reject(error),
  );
  return future;
}

/** Wraps a promise as a task. */
export const taskOf = <T>(promise: Promise<T>): Task<T> => futureOf(promise)[Symbol.iterator]();

/** A task that never waits. The work runs when the task does. */
export function* immediateTask<T>(work: () => T): Task<T> {
  return yield* new Future<T>().resolve(work());
}

/** Runs a task, and gives what it throws to `handle`, like a promise's `catch`. */
export function* catching<T, Handled>(
  task: Task<T>,
  handle: (error: unknown) => Handled,
): Task<T | Handled> {
  try {
    return yield* task;
  } catch (error) {
    return handle(error);
  }
}

/** Takes one of a semaphore's slots. */
export function* slotOf(semaphore: Semaphore): Task {
  if (semaphore.tryTake()) return;
  const taken = new Future<void>();
  semaphore.enqueue(() => taken.resolve());
  yield* taken;
}

/** Stands for several futures: the first wait among them, from all the nodes that owe the same. */
export const waiterOf = (futures: readonly Waiter[]): Waiter => ({
  wait() {
    const waits = futures.flatMap((future) => future.wait() ?? []);
    const [first] = waits;
    if (first === undefined) return null;
    const alike = waits.filter(
      ({ reason, subject }) => reason === first.reason && subject === first.subject,
    );
    return { ...first, from: [...new Set(alike.flatMap(({ from }) => from))] };
  },
});

/** Returns a future that completes as soon as any of `futures` does. */
export function whenAny(futures: readonly Awaitable[]): Future<void> {
  const first = new Future<void>();
  first.awaits = waiterOf(futures);
  for (const future of futures) future.onDone(() => first.resolve());
  return first;
}

/** Returns a future that completes once all of `futures` have. */
export function whenAll(futures: readonly Awaitable[]): Future<void> {
  const last = new Future<void>();
  last.awaits = waiterOf(futures);
  let left = futures.length;
  for (const future of futures) future.onDone(() => --left === 0 && last.resolve());
  return futures.length === 0 ? last.resolve() : last;
}

/** Runs `work` on every item, at most `width` at a time. Throws the first error after all ended. */
export function* forEachTask<T>(items: readonly T[], width: number, work: (item: T) => Task): Task {
  let next = 0;
  function* lane(): Task {
    while (next < items.length) yield* work(items[next++] as T);
  }
  const lanes = Array.from({ length: Math.min(width, items.length) }, () => spawn(lane()));
  yield* whenAll(lanes);
  for (const each of lanes) each.result();
}

/** Mutual exclusion between tasks, in order of arrival. */
export class TaskMutex {
  private last = new Future<void>().resolve();

  *hold<T>(task: Task<T>): Task<T> {
    const before = this.last;
    const mine = new Future<void>();
    this.last = mine;
    try {
      yield* before;
      return yield* task;
    } finally {
      mine.resolve();
    }
  }
}
