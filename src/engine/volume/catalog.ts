/**
 * This node's view of the volume maps. It is read again when the store has applied a change, and
 * whenever something suggests that it is out of date. Without a Paxos quorum it falls back to the
 * node's own replica, so clients can still reach a volume whose owner is running.
 */

import { type Future, type Task, TaskScope } from "../host/task.ts";
import type { Answer, AnswerOf } from "../wire/messages.ts";
import type { VolumeHost } from "./host.ts";

const LIST_MS = 500;

type Hooks = {
  /** The volumes that this node has folders for. */
  stored(): readonly number[];
  take(answer: AnswerOf<"volume.maps">): void;
};

export class Catalog {
  /** Whether the volume maps were last read through a Paxos quorum, and not from the local replica alone. */
  isCurrent = false;
  private readonly host: VolumeHost;
  private readonly hooks: Hooks;
  private readonly tasks = new TaskScope();
  private counter = 0;
  private isReading = false;
  /** The callbacks that wait for the next read of the volume maps, or null if no read is requested. */
  private next: (() => void)[] | null = null;

  constructor(host: VolumeHost, hooks: Hooks) {
    this.host = host;
    this.hooks = hooks;
  }

  refresh(done: () => void = () => {}): void {
    this.next ??= [];
    this.next.push(done);
    if (!this.isReading) this.tasks.run(this.reading());
  }

  /** Reads the maps if the store has changed them, or if the last read failed. */
  check(): void {
    if (!this.isReading && this.host.mapCounter() !== this.counter) this.refresh();
  }

  close(): void {
    this.tasks.stop();
  }

  private *reading(): Task {
    this.isReading = true;
    for (let waiting = this.next; waiting !== null; waiting = this.next) {
      this.next = null;
      const counter = this.host.mapCounter();
      let answer = yield* this.list(false);
      this.isCurrent = answer.kind === "volume.maps";
      if (!this.isCurrent) answer = yield* this.list(true);
      if (answer.kind === "volume.maps") {
        this.counter = counter;
        this.hooks.take(answer);
      }
      for (const done of waiting) done();
    }
    this.isReading = false;
  }

  private list(local: boolean): Future<Answer> {
    return this.host.ask({ kind: "volume.list", local, stored: this.hooks.stored() }, LIST_MS);
  }
}
