/**
 * Sends the changes of one bucket to one webhook, from the leader. A key's next change leaves only
 * after the webhook has taken the one before, and different keys go side by side.
 */
import { sleep } from "../../host/host.ts";
import { forEachTask, type Task } from "../../host/task.ts";
import type { S3Deps } from "../chunks/deps.ts";
import { selectEvent, webhookBody } from "./events.ts";
import { changesFrom, currentSubscriber, GAP_EVENT, type NumberedChange } from "./read.ts";
import { FAILURE_LENGTH_MAX, type Subscriber } from "./schema.ts";

/** The most requests in flight to one webhook. */
export const WEBHOOK_WIDTH = 8;
const RETRY_MS_MIN = 250;
const RETRY_MS_MAX = 8_000;

export class Delivery {
  /** The webhook has every change before this one. It is ahead of the stored cursor until that is saved. */
  cursor: number;
  /** Why the last attempt failed, or empty. */
  failure: string;
  private readonly deps: S3Deps;
  private readonly subscriber: Subscriber;
  /** The changes after the cursor that the webhook has taken, and that a retry leaves out. */
  private readonly taken = new Set<number>();
  private isRunning = false;
  private retryMs = 0;
  private retryAtMs = 0;

  constructor(deps: S3Deps, subscriber: Subscriber) {
    this.deps = deps;
    this.subscriber = subscriber;
    this.cursor = subscriber.cursor;
    this.failure = subscriber.failure;
  }

  /** Sends what is waiting, unless that is under way or a retry is not due yet. Throws NOT_READY. */
  *run(): Task {
    if (this.isRunning || this.deps.monotonicMs() < this.retryAtMs) return;
    this.isRunning = true;
    try {
      while (yield* this.sendPage());
    } finally {
      this.isRunning = false;
    }
  }

  /** Returns whether the next page may follow at once. */
  private *sendPage(): Task<boolean> {
    const { deps, taken } = this;
    const stored = deps.read((rows) => currentSubscriber(rows, this.subscriber));
    if (stored === null || deps.leader() !== deps.self) return false;
    this.cursor = Math.max(this.cursor, stored.cursor);
    const page = deps.read((rows) => changesFrom(rows, stored.feed, this.cursor));
    // A gap has the number of the last change that it stands for, which the webhook may have taken.
    if (page[0]?.event === GAP_EVENT) taken.delete(page[0].seq);
    const failures: string[] = [];
    const byKey = [...Map.groupBy(page, ({ key }) => key).values()];
    yield* forEachTask(byKey, WEBHOOK_WIDTH, (changes) => this.send(stored, changes, failures));
    for (const { seq } of page) {
      if (!taken.has(seq)) break;
      this.cursor = seq + 1;
    }
    for (const seq of taken) if (seq < this.cursor) taken.delete(seq);
    this.failure = failures[0]?.slice(0, FAILURE_LENGTH_MAX) ?? "";
    const longerMs = Math.min(RETRY_MS_MAX, Math.max(RETRY_MS_MIN, 2 * this.retryMs));
    this.retryMs = failures.length === 0 ? 0 : longerMs;
    this.retryAtMs = deps.monotonicMs() + this.retryMs;
    // A long run of changes that no rule selects must not hold up the event loop.
    if (page.length > 0) yield* sleep(deps, 0, "webhook");
    return page.length > 0 && failures.length === 0;
  }

  /** Sends the changes of one key in order. After a failure of any key, the rest waits for the retry. */
  private *send(
    { name, rules }: Subscriber,
    changes: readonly NumberedChange[],
    failures: string[],
  ): Task {
    const { deps, taken } = this;
    for (const change of changes) {
      if (failures.length > 0 || deps.leader() !== deps.self) return;
      const event = taken.has(change.seq) ? null : selectEvent(rules, change);
      if (event !== null) {
        const post = deps.webhooks.get(name);
        const failure = post
          ? yield* post(webhookBody(event))
          : `it is not in the settings of node ${deps.self}`;
        if (failure !== null) return void failures.push(failure);
      }
      taken.add(change.seq);
    }
  }
}
