/**
 * A watched copy between two particular buckets. It compares both places when the feed has a gap, and
 * otherwise follows its changes.
 */
import { EngineError } from "../../base/errors.ts";
import { COPY_SILENCE_MS_MAX } from "../../s3/metadata/feed/copies.ts";
import { stoppedFailure } from "../../s3/metadata/feed/failure.ts";
import { BucketSide } from "../copier/bucket.ts";
import { pairsOf } from "../copier/copier.ts";
import { type NameFilter, nameFilterOf } from "../copier/filter.ts";
import type { Clock } from "../retry.ts";
import { Backlog, backoffMs, type Checkpoint, QUIET_FAILURE_COUNT } from "./backlog.ts";
import { comparisonOf, type Evidence } from "./evidence.ts";
import { withoutOwnObjects } from "./kept.ts";
import { type Conflict, type Finding, Pair, type PairPlan } from "./pair.ts";
import { mustBeUnchanged, StartOver, type WatchedPlace } from "./place.ts";
import { type FeedChange, hasS3Code } from "./subscription.ts";
import type { Tie } from "./tie.ts";
import { Watermark } from "./watermark.ts";

const ACK_EVERY_MS = 1_000;
/** How often a copy with nothing new shows that it still runs. */
export const REPORT_EVERY_MS = COPY_SILENCE_MS_MAX / 4;
/** How often the copy asks whether its target is still the same bucket. */
const TARGET_CHECK_MS = 15_000;
/** Dropped names are tried again after this long, or after ten times as long as it took to try them all. */
const DROPPED_WAIT_MS_MIN = 600_000;
const DROPPED_WAIT_FACTOR = 10;
/** Both listings are compared this often, or after twenty times as long as that took. */
export const CHECK_WAIT_MS_MIN = 3_600_000;
const CHECK_WAIT_FACTOR = 20;

export type WatchNews =
  /** `before` is null at the start, and otherwise the tie that has ended. */
  | { readonly kind: "tied"; readonly tie: Tie; readonly before: Tie | null }
  /** Another process with the same line has taken over. This one goes on when that one stops. */
  | { readonly kind: "standby" }
  | { readonly kind: "comparing" }
  | Finding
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

export type FollowerPlan = Omit<
  PairPlan,
  "source" | "target" | "watermark" | "onConflict" | "onFinding"
> & {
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
  private readonly watermark: Watermark;
  private readonly pair: Pair;
  private readonly backlog: Backlog;
  /** Every change before this is done, or is in the backlog. */
  private reached: Checkpoint = { order: 0, position: null };
  /** The position after each comparison that has put all its names into the backlog, by its checkpoint. */
  private readonly comparisonEnds = new WeakMap<Checkpoint, string>();
  private isComparing = false;
  private failure: EngineError | null = null;
  private saved = { state: "", atMs: 0 };

  constructor(plan: FollowerPlan, tie: Tie) {
    this.plan = plan;
    this.tie = tie;
    this.filter = withoutOwnObjects(plan.filter);
    this.signal = AbortSignal.any([plan.signal, this.ended.signal]);
    this.watermark = new Watermark(tie, plan.headers);
    this.pair = new Pair({
      ...plan,
      watermark: this.watermark,
      source: tie.source,
      target: tie.target,
      signal: this.signal,
      onConflict: (conflict) => plan.tell({ kind: "conflict", ...conflict }),
      onFinding: (finding) => plan.tell(finding),
    });
    this.backlog = new Backlog({
      clock: plan.clock,
      signal: this.signal,
      countMax: plan.backlogCountMax,
      update: (name, evidence) => this.update(name, evidence),
      onFailure: (name, error, count) => this.onFailure(name, error, count),
      abort: this.abort,
    });
  }

  /** Runs until the plan's signal aborts. Throws StartOver, or if the subscription or a bucket is gone. */
  async run(): Promise<void> {
    const { signal, abort, tie } = this;
    this.follow().catch(abort);
    this.every(ACK_EVERY_MS, () => this.acknowledge()).catch(abort);
    this.every(ACK_EVERY_MS / 2, () => this.watermark.save()).catch(abort);
    this.every(TARGET_CHECK_MS, () => mustBeUnchanged(tie.target)).catch(abort);
    this.retryDropped().catch(abort);
    this.checkPeriodically().catch(abort);
    if (!signal.aborted) await new Promise((end) => signal.addEventListener("abort", end));
    if (!this.plan.signal.aborted) throw signal.reason;
  }

  /** Stores the cursor and its failure, or that the copy stops. Throws StartOver if the operator has skipped that failure. */
  async acknowledge(): Promise<void> {
    const { subscription, source } = this.tie;
    const { since = this.reached, error = null, name = "" } = this.backlog.oldest() ?? {};
    const { clock, signal } = this.plan;
    const reason = (this.failure ?? error)?.message ?? "";
    const failure = signal.aborted ? stoppedFailure(reason) : reason;
    const position = this.comparisonEnds.get(since);
    const count = position && reason !== "" && this.backlog.refusedCountBy(since);
    const left = count ? { count, key: source.prefix + name, position } : null;
    const state = JSON.stringify([since.position, failure, left]);
    const atMs = clock.nowMs();
    if (this.saved.state !== state || atMs >= this.saved.atMs + REPORT_EVERY_MS) {
      this.watermark.due = await subscription.acknowledge(since.position, failure, left);
      this.saved = { state, atMs };
    }
    if (error === null || since.position === null) return;
    if (await subscription.isSkipped(since.position, this.reached.position)) throw new StartOver();
  }

  private async every(periodMs: number, work: () => Promise<unknown>): Promise<void> {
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
    for (let failureCount = 0; !this.signal.aborted;) {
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
      if (change.stamp !== undefined && (await this.watermark.isReplay(change.stamp))) continue;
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
    const { deletesExtra, tell } = this.plan;
    const { source, target } = this.tie;
    this.isComparing = true;
    // A restore shows as a gap.
    await mustBeUnchanged(source);
    if (this.failure === null) tell({ kind: "comparing" });
    const isOpening = since.order === 0 && !(await this.watermark.hasPassedStart(since.position));
    const reason = isOpening ? this.tie.reason : "gap";
    const extras: string[] = [];
    let found = 0;
    for await (const [entry, existing] of pairsOf(
      this.listingOf(source),
      deletesExtra ? this.listingOf(target) : null,
    )) {
      this.signal.throwIfAborted();
      this.failure = null;
      if (entry !== null) {
        found++;
        await this.backlog.add(entry.name, { since, ...comparisonOf(reason) });
      } else if (existing !== null) extras.push(existing.name);
    }
    for (const name of extras)
      await this.backlog.add(name, { since, ...comparisonOf(reason, found === 0) });
    this.conclude(since, found, found === 0 ? extras.length : 0).catch(this.abort);
  }

  private async conclude(since: Checkpoint, found: number, spared: number): Promise<void> {
    const { clock, tell } = this.plan;
    let failing = await this.backlog.tried(since);
    if (failing === 0) await this.recordAdoptions();
    tell({ kind: "compared", found, failing, spared });
    // The names that are held go through once the source has been refilled.
    for (; failing > 0; failing = await this.backlog.tried(since)) await clock.pause(ACK_EVERY_MS);
    await this.recordAdoptions();
  }

  /** The note covers excluded names too, since a later line may include them. */
  private async recordAdoptions(): Promise<void> {
    const { note } = this.pair;
    if (!note.isDue) return;
    const strays = this.unlikeNames("target", withoutOwnObjects(nameFilterOf([])));
    await note.record(strays).catch((error: unknown) => {
      note.isDue = true;
      this.report(null, error);
    });
  }

  /** Finds the objects that the target has lost, which no change would ever name. */
  private async checkPeriodically(): Promise<void> {
    const { clock } = this.plan;
    for (let tookMs = 0; ;) {
      await clock.pause(Math.max(CHECK_WAIT_MS_MIN, CHECK_WAIT_FACTOR * tookMs));
      this.signal.throwIfAborted();
      if (this.isComparing) continue;
      const startMs = clock.nowMs();
      try {
        for await (const name of this.unlikeNames("source", this.filter))
          await this.backlog.add(name, { since: this.reached, ...comparisonOf("check") });
        tookMs = clock.nowMs() - startMs;
      } catch (error) {
        this.report(null, error);
      }
      await this.recordAdoptions();
    }
  }

  /** The names that this side lists, and that the other lists with another ETag or not at all. */
  private async *unlikeNames(
    side: "source" | "target",
    filter: NameFilter,
  ): AsyncGenerator<string> {
    const { source, target } = this.tie;
    const [own, other] = side === "source" ? [source, target] : [target, source];
    const pairs = pairsOf(this.listingOf(own, filter), this.listingOf(other, filter));
    for await (const [entry, rival] of pairs) {
      this.signal.throwIfAborted();
      if (entry === null) continue;
      const isAlike = rival && "stamp" in entry && "stamp" in rival && entry.stamp === rival.stamp;
      if (!isAlike) yield entry.name;
    }
  }

  private listingOf(place: WatchedPlace, filter = this.filter): ReturnType<BucketSide["list"]> {
    const options = { signal: this.signal, retry: this.plan.retry, mayBeMissing: true };
    return new BucketSide(place.client, place, options).list(filter);
  }

  private async update(name: string, evidence: Evidence): Promise<void> {
    await this.pair.update(name, evidence).catch((error: unknown) => {
      // A check has no change at which the cursor could wait. The next check tries again.
      if (evidence.reason !== "check") throw error;
      this.report(name, error);
    });
  }

  private report(name: string | null, error: unknown): void {
    if (!(error instanceof EngineError) || endsCopy(error)) throw error;
    this.plan.tell({ kind: "failing", name, error });
  }

  private onFailure(name: string | null, error: EngineError, count: number): void {
    if (endsCopy(error)) throw error;
    if (count > QUIET_FAILURE_COUNT) this.plan.tell({ kind: "failing", name, error });
  }
}

const evidenceOf = ({ via, replaced, replacedMs, timeMs, etag }: FeedChange): Evidence => ({
  reason: "change",
  isSourceEmpty: false,
  last: { timeMs, etag, via },
  replaced: [{ etag: replaced ?? null, writtenMs: replacedMs ?? null }],
});

export const endsCopy = (error: unknown): boolean =>
  hasS3Code(error, "NoSuchBucket", "NoSuchSubscription", "SubscriptionTakenOver");
