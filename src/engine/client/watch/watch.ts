/**
 * `s3 sync --watch`: compares both places when the feed has a gap, and otherwise follows its changes.
 * A failure of the source or the target is reported and retried. It never ends the copy.
 */
import { randomUUID } from "node:crypto";
import { EngineError } from "../../base/errors.ts";
import { BucketSide } from "../copier/bucket.ts";
import { pairsOf } from "../copier/copier.ts";
import type { NameFilter } from "../copier/filter.ts";
import { type Clock, type RetryPolicy, withRetries } from "../retry.ts";
import { Backlog, backoffMs, type Checkpoint } from "./backlog.ts";
import { firstKeyOf, Pair, type PairPlan } from "./pair.ts";
import { hasS3Code, type Subscription } from "./subscription.ts";

const ACK_EVERY_MS = 1_000;
/** A name that changes while it is copied fails once or twice, which is not worth a message. */
const QUIET_FAILURE_COUNT = 2;

export type WatchNews =
  | { readonly kind: "comparing" }
  /** `spared` names of the target stay in spite of `deletesExtra`, since the source has none at all. */
  | {
      readonly kind: "compared";
      readonly found: number;
      readonly failing: number;
      readonly spared: number;
    }
  /** `name` is null if no single name has failed. */
  | { readonly kind: "failing"; readonly name: string | null; readonly error: EngineError };

export type WatchPlan = PairPlan & {
  readonly subscription: Subscription;
  readonly filter: NameFilter;
  /** Stands for the options that decide what the target holds. With other ones, everything is compared again. */
  readonly terms: string;
  readonly clock: Clock;
  /** The policy for the start, and for each page of a listing. */
  readonly retry: RetryPolicy;
  tell(news: WatchNews): void;
};

export class Watch {
  private readonly plan: WatchPlan;
  private readonly ended = new AbortController();
  private readonly abort = (error: unknown): void => this.ended.abort(error);
  private readonly signal: AbortSignal;
  private readonly pair: Pair;
  private readonly backlog: Backlog;
  /** Every change before this is done, or is in the backlog. */
  private reached: Checkpoint = { order: 0, position: null };
  private failure: EngineError | null = null;
  private saved = "";

  constructor(plan: WatchPlan) {
    this.plan = plan;
    this.signal = AbortSignal.any([plan.signal, this.ended.signal]);
    this.pair = new Pair({ ...plan, signal: this.signal });
    this.backlog = new Backlog({
      ...{ clock: plan.clock, signal: this.signal },
      update: (name, via) => this.pair.update(name, via),
      onFailure: (name, error, count) => this.onFailure(name, error, count),
      abort: this.abort,
    });
  }

  /** Creates the subscription, or takes it over. */
  async subscribe(): Promise<void> {
    const { subscription, source, target, terms, retry } = this.plan;
    const identity = target.identity ?? "other";
    const purpose = {
      ...{ prefix: source.prefix, target: identity, reader: randomUUID() },
      terms: Bun.SHA256.hash(JSON.stringify([identity, terms]), "hex"),
    };
    await withRetries(retry, async () => {
      // An empty target may have replaced the one that the cursor describes. Other terms reset the cursor.
      if ((await firstKeyOf(target)) === null)
        await subscription.take({ ...purpose, terms: "reset" });
      await subscription.take(purpose);
    });
  }

  /** Runs until the plan's signal aborts. Throws if the subscription or a bucket is gone. */
  async run(): Promise<void> {
    const { signal, abort } = this;
    this.follow().catch(abort);
    this.acknowledgeOften().catch(abort);
    if (!signal.aborted) await new Promise((end) => signal.addEventListener("abort", end));
    if (!this.plan.signal.aborted) throw signal.reason;
  }

  /** Stores the cursor and the oldest failure, if they have changed. */
  async acknowledge(): Promise<void> {
    const { since, error } = this.backlog.oldest();
    const { position } = since ?? this.reached;
    const failure = (this.failure ?? error)?.message ?? "";
    if (this.saved === position + failure) return;
    await this.plan.subscription.acknowledge(position, failure);
    this.saved = position + failure;
  }

  private async acknowledgeOften(): Promise<void> {
    while (!this.signal.aborted) {
      await this.acknowledge().catch((error: unknown) => {
        // The reader meets the same failure, and reports it.
        if (!(error instanceof EngineError) || endsCopy(error)) throw error;
      });
      await this.plan.clock.pause(ACK_EVERY_MS);
    }
  }

  private async follow(): Promise<void> {
    for (let failureCount = 0; !this.signal.aborted; ) {
      try {
        await this.takePage();
        [this.failure, failureCount] = [null, 0];
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        this.failure = error;
        this.onFailure(null, error, ++failureCount);
        await this.plan.clock.pause(backoffMs(failureCount));
      }
    }
  }

  private async takePage(): Promise<void> {
    const { subscription, source, filter } = this.plan;
    const since = this.reached;
    const { changes, hasGap, position } = await subscription.read(since.position);
    if (hasGap) await this.compare(since);
    for (const { key, via } of changes) {
      const name = key.slice(source.prefix.length);
      if (key.startsWith(source.prefix) && filter.accepts(name) && !this.pair.isEcho(name, via))
        await this.backlog.add(name, { since, via });
    }
    this.reached = { order: since.order + 1, position };
  }

  /** Puts every name into the backlog. Those that only the target has come last, after both listings have ended. */
  private async compare(since: Checkpoint): Promise<void> {
    const { source, target, filter, deletesExtra, retry, tell } = this.plan;
    const options = { signal: this.signal, retry, mayBeMissing: true };
    const listingOf = (place: typeof source) =>
      new BucketSide(place.client, place, options).list(filter);
    if (this.failure === null) tell({ kind: "comparing" });
    const extras: string[] = [];
    let found = 0;
    for await (const [entry, existing] of pairsOf(
      listingOf(source),
      deletesExtra ? listingOf(target) : null,
    )) {
      this.signal.throwIfAborted();
      this.failure = null;
      if (entry !== null) {
        found++;
        await this.backlog.add(entry.name, { since, via: null });
      } else if (existing !== null) extras.push(existing.name);
    }
    // An empty source is more likely a mistake than an order to empty the target.
    if (found > 0) for (const name of extras) await this.backlog.add(name, { since, via: null });
    const spared = found > 0 ? 0 : extras.length;
    this.backlog
      .tried(since)
      .then((failing) => tell({ kind: "compared", found, failing, spared }))
      .catch(this.abort);
  }

  private onFailure(name: string | null, error: EngineError, count: number): void {
    if (endsCopy(error)) throw error;
    if (count > QUIET_FAILURE_COUNT) this.plan.tell({ kind: "failing", name, error });
  }
}

const endsCopy = (error: unknown): boolean =>
  hasS3Code(error, "NoSuchBucket", "NoSuchSubscription", "SubscriptionTakenOver");
