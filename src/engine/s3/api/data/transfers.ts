/**
 * Bounds the data that one thread has in flight. A transfer takes a slot for each block, and none
 * while it waits for its client, so slow clients hold up nobody. An upload also takes one to commit.
 */

import { Semaphore } from "../../../base/semaphore.ts";
import type { MoverDeps } from "../../chunks/deps.ts";
import type { ChunkMover } from "../../chunks/transfer/mover.ts";
import { S3Error } from "../errors.ts";

const READS_MAX = 256;
const SHORT_UPLOADS_MAX = 256;
const WRITES_MAX = 256;
const WRITES_PER_TURN = 8;
const WAITING_UPLOADS_MAX = 1_024;

export type ReleaseSlot = () => void;
type Counter = Pick<ChunkMover, "transferCount" | "sharers"> & {
  readonly deps: Pick<MoverDeps, "timer">;
};

export class TransferSlots {
  /** The read slots. A started transfer cannot be refused, so only the connection limit bounds their queue. */
  private readonly reads: Semaphore;
  private readonly writes: Semaphore;
  /** Limits the uploads of at most one block. They do not wait behind the blocks of longer ones. */
  private readonly shortUploads = new Semaphore(SHORT_UPLOADS_MAX);
  private readonly turn = new Semaphore(WRITES_PER_TURN);
  private readonly counter: Counter;

  constructor(counter: Counter) {
    this.counter = counter;
    this.reads = new Semaphore(Math.ceil(READS_MAX / counter.sharers));
    this.writes = new Semaphore(Math.ceil(WRITES_MAX / counter.sharers));
  }

  async takeRead(): Promise<ReleaseSlot> {
    await this.reads.take();
    return this.reads.release;
  }

  /** Takes a slot for an upload of at most one block. Throws SlowDown if too many are waiting. */
  async takeShortUpload(): Promise<ReleaseSlot> {
    if (this.shortUploads.waitingCount >= WAITING_UPLOADS_MAX)
      throw new S3Error("SlowDown", undefined, { headers: { "retry-after": "1" } });
    await this.shortUploads.take();
    return this.shortUploads.release;
  }

  /** Takes a write slot. When many become free at once, waiters resume a few at a time, so that other work can run. */
  async takeWrite(): Promise<ReleaseSlot> {
    await this.writes.take();
    if (this.counter.transferCount > WRITES_MAX) {
      await this.turn.take();
      this.counter.deps.timer(1, "turn", this.turn.release);
    }
    return this.writes.release;
  }

  /** Counts a transfer until the returned function is called. With more transfers, each reads ahead less. */
  begin(): ReleaseSlot {
    this.counter.transferCount++;
    return () => void this.counter.transferCount--;
  }
}
