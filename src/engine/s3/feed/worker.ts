/**
 * A node's background work for the feed. The leader runs a delivery for each webhook, saves their
 * cursors, ends abandoned subscribers, records which copies have stopped, and trims the feeds. Every
 * node wakes its waiting readers.
 */

import { OWED_PER_JOB_MAX, type OwedWork } from "../../base/backlog.ts";
import { EngineError } from "../../base/errors.ts";
import { escapeLine, pluralized } from "../../base/text.ts";
import { Future, spawn, type Task } from "../../host/task.ts";
import { commit, type S3Deps } from "../chunks/deps.ts";
import { COPY_SILENCE_MS_MAX, REPORTING_READER } from "../metadata/feed/copies.ts";
import { isStopped, parseFailure, stoppedFailure } from "../metadata/feed/failure.ts";
import { feedOf, subscribersIn } from "../metadata/feed/read.ts";
import {
  feedKeys,
  feedRow,
  SUBSCRIBERS_MAX,
  type Subscriber,
  SWEPT_COUNT_MAX,
} from "../metadata/feed/schema.ts";
import { keptFrom } from "../metadata/feed/write.ts";
import { DAY_MS } from "../metadata/lifecycle.ts";
import type { S3Rows } from "../metadata/rows.ts";
import { bucketRow, keyParts, prefixes, rowKeys } from "../metadata/schema.ts";
import { Delivery } from "./delivery.ts";

/** The period of `turn`. */
export const FEED_TURN_MS = 1_000;
/** A listener that has not renewed its row for this long is gone. */
export const LISTENER_LEASE_MS = 60_000;
/** The shortest time between two wakes. Under load, changes gather in it, and each then costs less. */
const WAKE_MS = 50;
/** The shortest time between two lines about one webhook in the node's log. */
const LOG_EVERY_MS = 60_000;
const TRIMS_PER_TURN_MAX = 64;

const nameOf = ({ type, feed, name, id }: Subscriber): string => `${type} ${feed} ${id} ${name}`;

export class FeedWorker {
  /** Rejects if a delivery meets a bug. */
  readonly failed = new Future<void>();
  /** The number of listeners that this node serves. */
  listenerCount = 0;
  /** Writes to the node's log. The simulator has none. */
  logLine = (_text: string): void => {};
  private readonly deps: S3Deps;
  private readonly logged = new WeakMap<Delivery, { text: string; atMs: number }>();
  private deliveries = new Map<string, Delivery>();
  /** When this leader first saw each subscriber that may be abandoned in its present state. */
  private silentSinceMs = new Map<string, number>();
  private readonly readers = new Set<() => void>();
  private isWaking = false;
  private wokenMs = Number.NEGATIVE_INFINITY;

  constructor(deps: S3Deps) {
    this.deps = deps;
  }

  /** Reports that this replica has a new version. It only shortens waits. Hot path. */
  wake(): void {
    const count = this.readers.size + this.deliveries.size;
    if (this.isWaking || count === 0) return;
    this.isWaking = true;
    // Each reader and delivery then reads a few rows, so many of them are woken less often.
    const leftMs = this.wokenMs + Math.max(WAKE_MS, count / 4) - this.deps.monotonicMs();
    this.deps.timer(Math.max(1, leftMs), "feed", () => {
      this.isWaking = false;
      this.wokenMs = this.deps.monotonicMs();
      for (const reader of [...this.readers]) reader();
      for (const delivery of this.deliveries.values()) this.start(delivery);
    });
  }

  /** Waits until this replica has a new version, but no longer than `ms`. */
  nextVersion(ms: number): Future<void> {
    const woken = new Future<void>();
    const reader = (): void => {
      cancel();
      this.readers.delete(reader);
      woken.resolve();
    };
    const cancel = this.deps.timer(ms, "feed", reader);
    this.readers.add(reader);
    return woken;
  }

  /** The changes that webhooks and subscriptions have yet to take. Only the leader lists them. */
  owed(): OwedWork[] {
    const { deps } = this;
    if (deps.leader() !== deps.self) return [];
    const owed = deps.read((rows) =>
      subscribersIn(rows, null).flatMap(({ type, feed, name, cursor, failure }): OwedWork[] => {
        const head = feedOf(rows, feed);
        if (type === "listener" || head === null || head.count <= cursor) return [];
        const subject = `${pluralized(head.count - cursor, "change")} of ${head.bucket} to the ${type} ${name}`;
        const reason = parseFailure(failure).reason || "it has not confirmed them yet";
        return [{ job: "delivery", subject, reason }];
      }),
    );
    return owed.slice(0, OWED_PER_JOB_MAX);
  }

  *turn(): Task {
    const { deps } = this;
    const isLeader = deps.leader() === deps.self;
    if (!isLeader || deps.read((rows) => rows.first(prefixes.feed)) === null) {
      this.deliveries.clear();
      this.silentSinceMs.clear();
      return;
    }
    const subscribers = deps.read((rows) => subscribersIn(rows, null));
    yield* this.deliver(subscribers.filter(({ type }) => type === "webhook"));
    const { abandoned: items, stopped } = deps.read((rows) => this.silent(rows, subscribers));
    if (stopped.length > 0) yield* commit(deps, { kind: "feed-ack", items: stopped });
    if (items.length > 0) yield* commit(deps, { kind: "unsubscribe", items });
    const keptCount = deps.settings.changesKept;
    for (let count = 0; count < TRIMS_PER_TURN_MAX; count++) {
      const feeds = deps.read((rows) => trimmableFeeds(rows, keptCount));
      if (feeds.length === 0) break;
      yield* commit(deps, { kind: "feed-trim", feeds, keptCount });
    }
  }

  /** Runs a delivery for each of these webhooks, and commits how far they have got. */
  private *deliver(webhooks: readonly Subscriber[]): Task {
    const before = this.deliveries;
    this.deliveries = new Map();
    const items = webhooks.flatMap((stored) => {
      const delivery = before.get(nameOf(stored)) ?? new Delivery(this.deps, stored);
      this.deliveries.set(nameOf(stored), delivery);
      this.start(delivery);
      const { cursor, failure } = delivery.progress;
      // After a skip, the delivery may still be at the skipped change.
      if (cursor < stored.cursor) return [];
      if (failure !== "") this.logFailure(stored, delivery);
      // A new leader keeps the stored failure until it has tried that change itself.
      const isNew = cursor > stored.cursor || (failure !== "" && failure !== stored.failure);
      return isNew ? { ...stored, cursor, failure } : [];
    });
    if (items.length > 0) yield* commit(this.deps, { kind: "feed-ack", items });
  }

  private logFailure({ name, feed }: Subscriber, delivery: Delivery): void {
    const { key, failure } = delivery.progress;
    const bucket = this.deps.read((rows) => feedOf(rows, feed))?.bucket;
    const what = key === "" ? "a gap" : `a change of the key ${escapeLine(JSON.stringify(key))}`;
    const text = `the webhook ${name} of ${bucket} has not taken ${what}: ${failure}`;
    const [last, atMs] = [this.logged.get(delivery), this.deps.monotonicMs()];
    if (last !== undefined && (last.text === text || atMs < last.atMs + LOG_EVERY_MS)) return;
    this.logged.set(delivery, { text, atMs });
    this.logLine(text);
  }

  private start(delivery: Delivery): void {
    for (const task of [delivery.retry(), delivery.sendNew()]) this.runInBackground(task);
  }

  private runInBackground(task: Task): void {
    const run = spawn(task);
    run.onDone(() => {
      try {
        run.result();
      } catch (error) {
        // The store is being synchronised, or the node stops. The next turn tries again.
        if (!(error instanceof EngineError)) this.failed.reject(error);
      }
    });
  }

  /**
   * `abandoned` are the listeners whose lease has run out, and the subscribers of deleted buckets that are
   * done. `stopped` are the copies that no longer report, with their new failure.
   */
  private silent(
    rows: S3Rows,
    subscribers: readonly Subscriber[],
  ): Record<"abandoned" | "stopped", Subscriber[]> {
    const [before, nowMs] = [this.silentSinceMs, this.deps.monotonicMs()];
    this.silentSinceMs = new Map();
    const isSilent = (subscriber: Subscriber, state: number | null, forMs: number): boolean => {
      const name = `${state} ${nameOf(subscriber)}`;
      const sinceMs = before.get(name) ?? nowMs;
      this.silentSinceMs.set(name, sinceMs);
      return nowMs - sinceMs >= forMs;
    };
    const isUnrenewed = (each: Subscriber, forMs: number): boolean =>
      isSilent(each, rows.writtenAt(feedKeys.subscriber(each)), forMs);
    const stopped = subscribers
      .filter(({ copy, failure }) => copy?.reader.endsWith(REPORTING_READER) && !isStopped(failure))
      .filter((each) => isUnrenewed(each, COPY_SILENCE_MS_MAX))
      .map((each) => ({ ...each, failure: stoppedFailure(each.failure) }));
    const abandoned = subscribers.filter((each) => {
      if (each.type === "listener") return isUnrenewed(each, LISTENER_LEASE_MS);
      const head = feedOf(rows, each.feed);
      if (head === null || rows.get(rowKeys.bucket(head.bucket), bucketRow)?.id === each.feed)
        return false;
      // A webhook still gets the last changes of a deleted bucket. Nobody can read its subscriptions.
      const isDone = each.type === "subscription" || each.cursor === head.count;
      return isDone || isSilent(each, each.cursor, DAY_MS);
    });
    return {
      abandoned: abandoned.slice(0, SWEPT_COUNT_MAX),
      stopped: stopped.slice(0, SWEPT_COUNT_MAX),
    };
  }
}

function trimmableFeeds(rows: S3Rows, keptCount: number): number[] {
  const subscribers = Map.groupBy(subscribersIn(rows, null), ({ feed }) => feed);
  return rows
    .page(prefixes.feed, prefixes.feed, 4 * SUBSCRIBERS_MAX)
    .flatMap(({ key, value }) => {
      const [feed, head] = [keyParts.number(key), feedRow.decode(value)];
      return keptFrom(head, subscribers.get(feed) ?? [], keptCount) > head.first ? feed : [];
    })
    .slice(0, SWEPT_COUNT_MAX);
}
