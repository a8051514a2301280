/**
 * The names that a watched copy has yet to bring up to date. Each is tried until it succeeds, while the
 * others go on. The cursor never passes a change whose name is still here.
 */
import { EngineError } from "../../base/errors.ts";
import { Semaphore } from "../../base/semaphore.ts";
import { type Clock, isTransient } from "../retry.ts";
import { type Evidence, joinedEvidence } from "./evidence.ts";

const PARALLEL_COUNT = 32;
/** With this many names, a refused one makes room for the next. If none is refused, changes wait in the source's feed. */
export const BACKLOG_COUNT_MAX = 10_000;
/** A name that changes while it is copied fails once or twice, which is no refusal and not worth a message. */
export const QUIET_FAILURE_COUNT = 2;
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
export type Cause = Evidence & { readonly since: Checkpoint };

const joined = (earlier: Cause, later: Cause | null): Cause =>
  later === null ? earlier : { ...joinedEvidence(earlier, later), since: earlier.since };

type Job = {
  /** The causes that the running attempt covers, and those that have come since it began. */
  covered: Cause;
  later: Cause | null;
  error: EngineError | null;
};

export type BacklogDeps = {
  readonly clock: Clock;
  readonly signal: AbortSignal;
  /** The most names that are held. */
  readonly countMax: number;
  update(name: string, evidence: Evidence): Promise<void>;
  /** Is told of each failed attempt. If it throws, the whole copy ends. */
  onFailure(name: string, error: EngineError, failureCount: number): void;
  /** Ends the whole copy. */
  abort(error: unknown): void;
};

/** The name that needs the oldest checkpoint. Of several, it is one that has failed. */
type Oldest = {
  readonly name: string;
  readonly since: Checkpoint;
  readonly error: EngineError | null;
};

function olderOf(oldest: Oldest | null, [name, { covered, error }]: [string, Job]): Oldest {
  const lead = oldest === null ? 1 : oldest.since.order - covered.since.order;
  const isOlder = lead > 0 || (lead === 0 && oldest?.error === null);
  return oldest === null || isOlder ? { name, since: covered.since, error } : oldest;
}

export class Backlog {
  private readonly deps: BacklogDeps;
  private readonly jobs = new Map<string, Job>();
  private readonly slots = new Semaphore(PARALLEL_COUNT);
  /** The names that wait for their next attempt after a refusal, oldest first. */
  private readonly refused = new Set<string>();
  /** The refused names that have made room. They hold the cursor, and so come again when the copy starts over. */
  private dropped: Oldest | null = null;
  droppedCount = 0;
  private shrunk = Promise.withResolvers<void>();

  constructor(deps: BacklogDeps) {
    this.deps = deps;
  }

  oldest(): Oldest | null {
    return this.jobs.entries().reduce(olderOf, this.dropped);
  }

  /** The number of names that came by this checkpoint and are not done, or null unless all of them are refused. */
  refusedCountBy({ order }: Checkpoint): number | null {
    const left = [...this.jobs.values()].filter(({ covered }) => covered.since.order <= order);
    const isRefused = left.every(({ error }) => error !== null && !isTransient(error));
    return isRefused ? left.length + this.droppedCount : null;
  }

  /** The number of names that are held, and whether each of them has failed. */
  get held(): { readonly count: number; readonly hasAllFailed: boolean } {
    const hasAllFailed = this.jobs.values().every(({ error }) => error !== null);
    return { count: this.jobs.size, hasAllFailed };
  }

  /** Takes in a name, once there is room for it. */
  async add(name: string, cause: Cause): Promise<void> {
    while (this.jobs.size >= this.deps.countMax && !this.jobs.has(name) && !this.dropRefused())
      await this.shrunk.promise;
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
      if (left.every(({ error }) => error !== null)) return left.length + this.droppedCount;
    }
  }

  /** Forgets the name that was refused longest ago. Returns false if there is none. */
  private dropRefused(): boolean {
    const [name] = this.refused;
    const job = name === undefined ? undefined : this.jobs.get(name);
    if (name === undefined || job === undefined) return false;
    this.dropped = olderOf(this.dropped, [name, job]);
    this.droppedCount++;
    this.refused.delete(name);
    this.jobs.delete(name);
    return true;
  }

  private signalRoom(): void {
    this.shrunk.resolve();
    this.shrunk = Promise.withResolvers();
  }

  private async work(name: string, job: Job): Promise<void> {
    const { clock, signal, onFailure } = this.deps;
    for (let failureCount = 0; ;) {
      job.error = await this.attempt(name, job);
      signal.throwIfAborted();
      if (job.error !== null) {
        onFailure(name, job.error, ++failureCount);
        const maxMs = Math.max(USUAL_WAIT_MS_MAX, WAIT_MS_PER_NAME * this.jobs.size);
        const isLasting = failureCount > QUIET_FAILURE_COUNT || job.error.code === "S3_DENIED";
        if (isLasting && !isTransient(job.error)) {
          this.refused.add(name);
          this.signalRoom();
        }
        await clock.pause(backoffMs(failureCount, maxMs));
        if (this.jobs.get(name) !== job) return;
        this.refused.delete(name);
      } else if (job.later !== null) [job.covered, job.later, failureCount] = [job.later, null, 0];
      else break;
    }
    this.jobs.delete(name);
    this.signalRoom();
  }

  private async attempt(name: string, job: Job): Promise<EngineError | null> {
    await this.slots.take();
    try {
      this.deps.signal.throwIfAborted();
      // The attempt reads the object as it is now, so it covers every change that is known.
      job.covered = joined(job.covered, job.later);
      job.later = null;
      await this.deps.update(name, job.covered);
      return null;
    } catch (error) {
      if (error instanceof EngineError) return error;
      throw error;
    } finally {
      this.slots.release();
    }
  }
}
