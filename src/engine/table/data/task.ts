/**
 * Deterministic coroutines. The data path of S3 is sequential code that waits for peers and disks,
 * and the simulator must run it inside one synchronous step. Promises resume on the runtime's
 * microtask queue, so this file provides futures that resume their tasks synchronously instead.
 * `yield* future` takes the place of `await promise`.
 */
export type Task<T> = Generator<Future<unknown>, T, void>;

/** Callbacks of settled futures. Running them from a queue keeps the stack flat. */
const ready: (() => void)[] = [];
let isDraining = false;

function drain(): void {
  if (isDraining) return;
  isDraining = true;
  try {
    for (let next = ready.shift(); next !== undefined; next = ready.shift()) next();
  } finally {
    isDraining = false;
  }
}

export class Future<T> {
  private outcome: { readonly value: T } | { readonly error: unknown } | null = null;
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

  onDone(waiter: () => void): void {
    if (this.outcome === null) this.waiters.push(waiter);
    else waiter();
  }

  *[Symbol.iterator](): Task<T> {
    if (this.outcome === null) yield this as Future<unknown>;
    return this.result();
  }

  private settle(outcome: { readonly value: T } | { readonly error: unknown }): this {
    if (this.outcome !== null) return this;
    this.outcome = outcome;
    for (const waiter of this.waiters) ready.push(waiter);
    this.waiters = [];
    drain();
    return this;
  }
}

/** Runs a task up to its first wait, and from then on whenever what it waits for is done. */
export function spawn<T>(task: Task<T>): Future<T> {
  const future = new Future<T>();
  const resume = (): void => {
    let step: IteratorResult<Future<unknown>, T>;
    try {
      step = task.next();
    } catch (error) {
      future.reject(error);
      return;
    }
    if (step.done === true) future.resolve(step.value);
    else step.value.onDone(resume);
  };
  resume();
  return future;
}

/** Starts a task from the queue of callbacks, as if a future had resumed it. It must not throw. */
export function spawnQueued(task: Task<void>): void {
  ready.push(() => spawn(task));
  drain();
}

/** For callers that use `await`. */
export function promised<T>(task: Task<T>): Promise<T> {
  const future = spawn(task);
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

/** Done as soon as one of the futures is. */
export function firstOf(futures: readonly Pick<Future<unknown>, "onDone">[]): Future<void> {
  const first = new Future<void>();
  for (const future of futures) future.onDone(() => first.resolve());
  return first;
}

/** Runs `work` on every item, at most `width` at a time. Throws the first error after all ended. */
export function* eachOf<T>(
  items: readonly T[],
  width: number,
  work: (item: T) => Task<void>,
): Task<void> {
  let next = 0;
  function* lane(): Task<void> {
    while (next < items.length) yield* work(items[next++] as T);
  }
  const lanes = Array.from({ length: Math.min(width, items.length) }, () => spawn(lane()));
  for (const each of lanes) yield* firstOf([each]);
  for (const each of lanes) each.result();
}

/** Mutual exclusion between tasks, in order of arrival. */
export class Lock {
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
