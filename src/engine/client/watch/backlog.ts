/**
 * The names that a watched copy has yet to bring up to date. Each is tried until it succeeds, while the
 * others go on. The cursor never passes a change whose name is still here.
 */
import { EngineError } from "../../base/errors.ts";
import { Semaphore } from "../../base/semaphore.ts";
import type { Clock } from "../retry.ts";

const PARALLEL_COUNT = 32;
/** With this many names, no more are taken in. Their changes wait in the source's feed. */
const BACKLOG_COUNT_MAX = 10_000;
const FIRST_WAIT_MS = 250;
const USUAL_WAIT_MS_MAX = 8_000;
/** Many failing names wait longer, so that together they make a few hundred attempts a second. */
const WAIT_MS_PER_NAME = 3;

/** The wait after a number of failures in a row. */
export const backoffMs = (failureCount: number, maxMs = USUAL_WAIT_MS_MAX): number =>
  Math.min(maxMs, FIRST_WAIT_MS * 2 ** (failureCount - 1));

/** A position in the feed, with a number that orders it. Null stands for the stored cursor. */
export type Checkpoint = { readonly order: number; readonly position: string | null };

/** A reason to look at a name, which arose after the checkpoint `since`. */
export type Cause = {
  readonly since: Checkpoint;
  /** The places that the change came through, or null if the reason is a comparison. */
  readonly via: readonly string[] | null;
};

const joined = (earlier: Cause, later: Cause | null): Cause => ({
  since: earlier.since,
  via: later?.via ?? earlier.via,
});

type Job = {
  /** The causes that the running attempt covers, and those that have come since it began. */
  covered: Cause;
  later: Cause | null;
  error: EngineError | null;
};

export type BacklogDeps = {
  readonly clock: Clock;
  readonly signal: AbortSignal;
  update(name: string, via: Cause["via"]): Promise<void>;
  /** Is told of each failed attempt. If it throws, the whole copy ends. */
  onFailure(name: string, error: EngineError, failureCount: number): void;
  /** Ends the whole copy. */
  abort(error: unknown): void;
};

export class Backlog {
  private readonly deps: BacklogDeps;
  private readonly jobs = new Map<string, Job>();
  private readonly slots = new Semaphore(PARALLEL_COUNT);
  private shrunk = Promise.withResolvers<void>();

  constructor(deps: BacklogDeps) {
    this.deps = deps;
  }

  /** The oldest checkpoint that a name still needs, and the oldest failure. */
  oldest(): { readonly since: Checkpoint | null; readonly error: EngineError | null } {
    let since: Checkpoint | null = null;
    let error: EngineError | null = null;
    for (const job of this.jobs.values()) {
      if (since === null || job.covered.since.order < since.order) since = job.covered.since;
      error ??= job.error;
    }
    return { since, error };
  }

  /** Takes in a name, once there is room for it. */
  async add(name: string, cause: Cause): Promise<void> {
    while (this.jobs.size >= BACKLOG_COUNT_MAX && !this.jobs.has(name)) await this.shrunk.promise;
    const known = this.jobs.get(name);
    if (known !== undefined) {
      known.later = joined(known.later ?? cause, cause);
      return;
    }
    const job = { covered: cause, later: null, error: null };
    this.jobs.set(name, job);
    this.work(name, job).catch(this.deps.abort);
  }

  /** Resolves when each name that came by `since` is done or has failed. Returns how many have failed. */
  async tried({ order }: Checkpoint): Promise<number> {
    const { clock, signal } = this.deps;
    for (; ; await clock.pause(FIRST_WAIT_MS)) {
      signal.throwIfAborted();
      const left = [...this.jobs.values()].filter(({ covered }) => covered.since.order <= order);
      if (left.every(({ error }) => error !== null)) return left.length;
    }
  }

  private async work(name: string, job: Job): Promise<void> {
    const { clock, signal, onFailure } = this.deps;
    for (let failureCount = 0; ; ) {
      job.error = await this.attempt(name, job);
      signal.throwIfAborted();
      if (job.error !== null) {
        onFailure(name, job.error, ++failureCount);
        const maxMs = Math.max(USUAL_WAIT_MS_MAX, WAIT_MS_PER_NAME * this.jobs.size);
        await clock.pause(backoffMs(failureCount, maxMs));
      } else if (job.later !== null) [job.covered, failureCount] = [job.later, 0];
      else break;
    }
    this.jobs.delete(name);
    this.shrunk.resolve();
    this.shrunk = Promise.withResolvers();
  }

  private async attempt(name: string, job: Job): Promise<EngineError | null> {
    await this.slots.take();
    try {
      this.deps.signal.throwIfAborted();
      // The attempt reads the object as it is now, so it covers every change that is known.
      job.covered = joined(job.covered, job.later);
      job.later = null;
      await this.deps.update(name, job.covered.via);
      return null;
    } catch (error) {
      if (error instanceof EngineError) return error;
      throw error;
    } finally {
      this.slots.release();
    }
  }
}
