/**
 * Sends the changes of one bucket to one webhook, from the leader. A key's next change leaves only
 * after the webhook has taken the one before, and different keys go side by side. A key whose change
 * fails is held and retried, while the others go on.
 */
import { sleep } from "../../host/host.ts";
import { forEachTask, type Task } from "../../host/task.ts";
import type { S3Deps } from "../chunks/deps.ts";
import {
  changeAt,
  changesFrom,
  currentSubscriber,
  feedOf,
  type NumberedChange,
} from "../metadata/feed/read.ts";
import { FAILURE_LENGTH_MAX, type Subscriber } from "../metadata/feed/schema.ts";
import { selectEvent, webhookBody } from "./events.ts";
import { GAP_KEY, type HeldKey, HeldKeys } from "./held-keys.ts";

/** The most requests in flight to one webhook. Retries get half, so that those that hang leave room. */
export const WEBHOOK_WIDTH = 8;
const RETRY_MS_MIN = 250;
const RETRY_MS_MAX = 8_000;
/** A round of retries ends after this many failures, which spares a webhook that is down. */
const ROUND_FAILURE_COUNT_MAX = 16;
/** The most changes of one key in a round, so that a busy key does not make the round endless. */
const ROUND_CHANGE_COUNT_MAX = 256;

type Round = { failureCount: number; hasMore: boolean };

export class Delivery {
  private readonly deps: S3Deps;
  private readonly subscriber: Subscriber;
  private readonly held = new HeldKeys();
  /** Each change before this one is taken or held. */
  private front: number;
  private isSending = false;
  private isRetrying = false;
  private retryMs = 0;
  private retryAtMs = 0;

  constructor(deps: S3Deps, subscriber: Subscriber) {
    this.deps = deps;
    this.subscriber = subscriber;
    this.front = subscriber.cursor;
  }

  /** The webhook has every change before `cursor`. `failure` says why it did not take that one, of `key`. */
  get progress(): { readonly cursor: number; readonly failure: string; readonly key: string } {
    const { key = "", seqs: [seq = this.front] = [], failure = "" } = this.held.oldest() ?? {};
    if (seq > this.front) return { cursor: this.front, failure: "", key: "" };
    return { cursor: seq, failure: failure.slice(0, FAILURE_LENGTH_MAX), key };
  }

  /** Sends the new changes, unless that is under way. Throws NOT_READY. */
  *sendNew(): Task {
    if (this.isSending) return;
    this.isSending = true;
    try {
      // A long run of changes that no rule selects must not hold up the event loop.
      while (yield* this.sendPage()) yield* sleep(this.deps, 0, "webhook");
    } finally {
      this.isSending = false;
    }
  }

  /** Tries the held keys again, unless that is under way or not due yet. Throws NOT_READY. */
  *retry(): Task {
    if (this.isRetrying || this.held.isEmpty) return;
    this.isRetrying = true;
    try {
      while (yield* this.retryRound()) yield* sleep(this.deps, 0, "webhook");
    } finally {
      this.isRetrying = false;
    }
  }

  /** The webhook's row, or null if it is gone or this node no longer leads. */
  private stored(): Subscriber | null {
    const { deps } = this;
    if (deps.leader() !== deps.self) return null;
    return deps.read((rows) => currentSubscriber(rows, this.subscriber));
  }

  /** Returns whether the next page may follow at once. */
  private *sendPage(): Task<boolean> {
    const stored = this.stored();
    if (stored === null || this.held.isFull) return false;
    this.front = Math.max(this.front, stored.cursor);
    const page = this.deps.read((rows) => changesFrom(rows, stored.feed, this.front));
    const last = page.at(-1);
    if (last === undefined) return false;
    const byKey = [...Map.groupBy(page, ({ key }) => key).values()];
    yield* forEachTask(byKey, WEBHOOK_WIDTH, (changes) => this.sendOrHold(stored, changes, page));
    this.front = last.seq + 1;
    return true;
  }

  /** Sends the changes of one key in order. From the first failure on, it holds them. */
  private *sendOrHold(
    stored: Subscriber,
    changes: readonly NumberedChange[],
    [first]: readonly NumberedChange[],
  ): Task {
    const { held } = this;
    for (const change of changes) {
      if (selectEvent(stored.rules, change) === null) continue;
      const failure = held.failureOf(change.key) ?? (yield* this.post(stored, change));
      if (failure === null) continue;
      if (held.isEmpty) this.retryLater(RETRY_MS_MIN);
      // A gap has the number of the last change that it stands for, and they begin at the front.
      if (change === first && change.seq > this.front) held.add(GAP_KEY, this.front, failure);
      held.add(change.key, change.seq, failure);
    }
  }

  /** Returns whether the next round may follow at once. */
  private *retryRound(): Task<boolean> {
    const { deps, held } = this;
    const stored = this.stored();
    if (stored === null) return false;
    const wasSkipped = stored.cursor > this.progress.cursor;
    if (!wasSkipped && deps.monotonicMs() < this.retryAtMs) return false;
    held.forget(stored.cursor, deps.read((rows) => feedOf(rows, stored.feed))?.first ?? 0);
    const round = { failureCount: 0, hasMore: false };
    const retryKey = (each: HeldKey): Task => this.retryKey(stored, each, round);
    const { gaps = [], keys = [] } = Object.groupBy(held.inTurn(), ({ key }) =>
      key === GAP_KEY ? "gaps" : "keys",
    );
    for (const each of gaps) yield* retryKey(each);
    yield* forEachTask(keys, WEBHOOK_WIDTH / 2, retryKey);
    if (!round.hasMore) this.retryLater(Math.min(RETRY_MS_MAX, 2 * this.retryMs));
    return round.hasMore;
  }

  private *retryKey(stored: Subscriber, { key, seqs }: HeldKey, round: Round): Task {
    if (round.failureCount >= ROUND_FAILURE_COUNT_MAX) return;
    for (const seq of seqs.slice(0, ROUND_CHANGE_COUNT_MAX)) {
      if (seq !== seqs[0]) continue;
      const change = this.deps.read((rows) => changeAt(rows, stored.feed, seq));
      // The feed has dropped it during this round. The next one sends a gap instead.
      if (change?.key !== key) return;
      const failure = yield* this.post(stored, change);
      if (failure !== null) {
        round.failureCount++;
        return this.held.fail(key, failure);
      }
      this.held.release(key, change.seq);
    }
    round.hasMore ||= seqs.length > 0;
  }

  private retryLater(ms: number): void {
    this.retryMs = ms;
    this.retryAtMs = this.deps.monotonicMs() + ms;
  }

  /** Returns why the webhook has not taken a change, or null if it has, or if no rule selects it. */
  private *post({ name, rules }: Subscriber, change: NumberedChange): Task<string | null> {
    const { deps } = this;
    const event = selectEvent(rules, change);
    if (event === null) return null;
    if (deps.leader() !== deps.self) return `node ${deps.self} has stopped leading`;
    const post = deps.webhooks.get(name);
    return post
      ? yield* post(webhookBody(event))
      : `it is not in the settings of node ${deps.self}`;
  }
}
