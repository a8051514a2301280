/**
 * A watched copy between two particular buckets. It compares both places when the feed has a gap, and
 * otherwise follows its changes.
 */
import { EngineError } from "../../base/errors.ts";
import { BucketSide } from "../copier/bucket.ts";
import { pairsOf } from "../copier/copier.ts";
import type { NameFilter } from "../copier/filter.ts";
import { type Clock, withRetries } from "../retry.ts";
import { Backlog, backoffMs, type Checkpoint, QUIET_FAILURE_COUNT } from "./backlog.ts";
import type { Evidence, Stance } from "./fate.ts";
import { withoutOwnObjects } from "./kept.ts";
import { placeId } from "./marks.ts";
import { type Conflict, Pair, type PairPlan } from "./pair.ts";
import { mustBeUnchanged, StartOver, type WatchedPlace } from "./place.ts";
import { type FeedChange, hasS3Code } from "./subscription.ts";
import { stanceToward } from "./survey.ts";
import type { Tie } from "./tie.ts";

const ACK_EVERY_MS = 1_000;
/** How often the copy asks whether its target is still the same bucket. */
const TARGET_CHECK_MS = 15_000;
/** Dropped names are tried again after this long, or after ten times as long as it took to try them all. */
const DROPPED_WAIT_MS_MIN = 600_000;
const DROPPED_WAIT_FACTOR = 10;

export type WatchNews =
  /** `before` is null at the start, and otherwise the tie that has ended. */
  | { readonly kind: "tied"; readonly tie: Tie; readonly before: Tie | null }
  | { readonly kind: "comparing" }
  /** The target holds what another source has put there. */
  | { readonly kind: "new-source" }
  | ({ readonly kind: "conflict" } & Conflict)
  /** `spared` names of the target stay in spite of `deletesExtra`, since the source has none at all. */
  | {
      readonly kind: "compared";
      readonly found: number;
      readonly failing: number;
      readonly spared: number;
    }
  /** `name` is null if no single name has failed. */
  | { readonly kind: "failing"; readonly name: string | null; readonly error: EngineError };

export type FollowerPlan = Omit<PairPlan, "source" | "target" | "onConflict"> & {
  readonly filter: NameFilter;
  readonly clock: Clock;
  /** The most names that are held at once. */
  readonly backlogCountMax: number;
  tell(news: WatchNews): void;
};

export class Follower {
  readonly tie: Tie;
  private readonly plan: FollowerPlan;
  private readonly filter: NameFilter;
  private readonly ended = new AbortController();
  private readonly abort = (error: unknown): void => this.ended.abort(error);
  private readonly signal: AbortSignal;
  private readonly pair: Pair;
  private readonly backlog: Backlog;
  /** Every change before this is done, or is in the backlog. */
  private reached: Checkpoint = { order: 0, position: null };
  /** The position after each comparison that has put all its names into the backlog, by its checkpoint. */
  private readonly comparisonEnds = new WeakMap<Checkpoint, string>();
  private isComparing = false;
  private failure: EngineError | null = null;
  private saved = "";

  constructor(plan: FollowerPlan, tie: Tie) {
    this.plan = plan;
    this.tie = tie;
    this.filter = withoutOwnObjects(plan.filter);
    this.signal = AbortSignal.any([plan.signal, this.ended.signal]);
    this.pair = new Pair({
      ...{ ...plan, source: tie.source, target: tie.target, signal: this.signal },
      onConflict: (conflict) => plan.tell({ kind: "conflict", ...conflict }),
    });
    this.backlog = new Backlog({
      ...{ clock: plan.clock, signal: this.signal, countMax: plan.backlogCountMax },
      update: (name, evidence) => this.pair.update(name, evidence),
      onFailure: (name, error, count) => this.onFailure(name, error, count),
      abort: this.abort,
    });
  }

  /** Runs until the plan's signal aborts. Throws StartOver, or if the subscription or a bucket is gone. */
  async run(): Promise<void> {
    const { signal, abort, tie } = this;
    this.follow().catch(abort);
    this.every(ACK_EVERY_MS, () => this.acknowledge()).catch(abort);
    this.every(TARGET_CHECK_MS, () => mustBeUnchanged(tie.target)).catch(abort);
    this.retryDropped().catch(abort);
    if (!signal.aborted) await new Promise((end) => signal.addEventListener("abort", end));
    if (!this.plan.signal.aborted) throw signal.reason;
  }

  /** Stores the cursor and its failure, if they have changed. Throws StartOver if the operator has skipped that failure. */
  async acknowledge(): Promise<void> {
    const { subscription, source } = this.tie;
    const { since = this.reached, error = null, name = "" } = this.backlog.oldest() ?? {};
    const failure = (this.failure ?? error)?.message ?? "";
    const position = this.comparisonEnds.get(since);
    const count = position && failure !== "" && this.backlog.refusedCountBy(since);
    const left = count ? { count, key: source.prefix + name, position } : null;
    const state = JSON.stringify([since.position, failure, left]);
    if (this.saved !== state) await subscription.acknowledge(since.position, failure, left);
    this.saved = state;
    if (error === null || since.position === null) return;
    if (await subscription.isSkipped(since.position, this.reached.position)) throw new StartOver();
  }

  private async every(periodMs: number, work: () => Promise<void>): Promise<void> {
    while (!this.signal.aborted) {
      await work().catch((error: unknown) => {
        // The reader or a name meets the same failure, and reports it.
        if (!(error instanceof EngineError) || endsCopy(error)) throw error;
      });
      await this.plan.clock.pause(periodMs);
    }
  }

  /** Starts over once the refused names that are still held have gone through, or after a long wait. */
  private async retryDropped(): Promise<void> {
    const { clock } = this.plan;
    const startMs = clock.nowMs();
    for (let dueMs: number | null = null; !this.signal.aborted; await clock.pause(ACK_EVERY_MS)) {
      if (this.backlog.droppedCount === 0 || this.isComparing) continue;
      const { count, hasAllFailed } = this.backlog.held;
      const nowMs = clock.nowMs();
      if (hasAllFailed)
        dueMs ??= nowMs + Math.max(DROPPED_WAIT_MS_MIN, DROPPED_WAIT_FACTOR * (nowMs - startMs));
      if (count === 0 || (dueMs !== null && nowMs >= dueMs)) throw new StartOver();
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
    const { subscription, source } = this.tie;
    const { order, position: from } = this.reached;
    const { changes, hasGap, position, stored } = await subscription.read(from);
    const start = { order, position: from ?? stored ?? null };
    if (hasGap) await this.compare(start);
    for (const [at, change] of changes.entries()) {
      const name = change.key.slice(source.prefix.length);
      const isWatched = change.key.startsWith(source.prefix) && this.filter.accepts(name);
      if (!isWatched || this.pair.marks.isEcho(name, change.via)) continue;
      // The cursor waits just before a failing change, so that `status` and a skip mean that one.
      const isPlaced = !hasGap && change.position !== undefined;
      const since = isPlaced ? { order: order + at, position: change.position } : start;
      await this.backlog.add(name, { since, ...evidenceOf(change) });
    }
    if (hasGap) this.comparisonEnds.set(start, position);
    this.isComparing = false;
    this.reached = { order: order + changes.length + 1, position };
  }

  /** Puts every name into the backlog. Those that only the target has come last, after both listings have ended. */
  private async compare(since: Checkpoint): Promise<void> {
    const { deletesExtra, retry, tell } = this.plan;
    const { source, target } = this.tie;
    this.isComparing = true;
    // A restore shows as a gap.
    await mustBeUnchanged(source);
    const options = { signal: this.signal, retry, mayBeMissing: true };
    const listingOf = (place: WatchedPlace) =>
      new BucketSide(place.client, place, options).list(this.filter);
    if (this.failure === null) tell({ kind: "comparing" });
    const expected: Stance = since.order === 0 ? this.tie.stance : "follow";
    const { note } = this.pair;
    const noted = await withRetries(retry, () => note.origin());
    const survey = { source, target, deletesExtra, retry, expected, noted, listingOf };
    const stance = await stanceToward(survey);
    if (stance === "hold") tell({ kind: "new-source" });
    const waits = stance === "hold" && this.plan.acceptedSource !== placeId(source);
    // Without deletions, the survey has not looked at what only the target has.
    const isAccepted = stance === "hold" ? !waits : deletesExtra;
    if (noted === "other" && isAccepted) await withRetries(retry, () => note.write());
    const cause = { since, stance, via: null, replaced: [], last: null };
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
        await this.backlog.add(entry.name, cause);
      } else if (existing !== null) extras.push(existing.name);
    }
    // An empty source is more likely a mistake than an order to empty the target. What it lacks
    // after a rebuild still waits in the backlog, so that `status` does not call the copy current.
    const spared = found > 0 || waits ? 0 : extras.length;
    if (spared === 0) for (const name of extras) await this.backlog.add(name, cause);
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

const evidenceOf = ({ via, replaced, timeMs, etag }: FeedChange): Evidence => ({
  ...{ stance: "merge", via, replaced: [replaced ?? null] },
  last: { timeMs, etag },
});

export const endsCopy = (error: unknown): boolean =>
  hasS3Code(error, "NoSuchBucket", "NoSuchSubscription", "SubscriptionTakenOver");
