/**
 * Bounds the small bodies and the commits that the main thread has in flight. A transfer takes no slot
 * while it waits for its client, so slow clients hold up nobody. Larger bodies are in `transit.ts`.
 */

import { Semaphore } from "../../../base/semaphore.ts";
import { slotOf, type Task } from "../../../host/task.ts";
import type { MoverDeps } from "../../chunks/deps.ts";
import type { ChunkMover } from "../../chunks/transfer/mover.ts";
import { slowDown } from "../../protocol/errors.ts";

const READS_MAX = 256;
const SHORT_UPLOADS_MAX = 256;
const COMMITS_MAX = 256;
const COMMITS_PER_TURN = 8;
const WAITING_UPLOADS_MAX = 1_024;

export type ReleaseSlot = () => void;
type Counter = Pick<ChunkMover, "transferCount"> & {
  readonly deps: Pick<MoverDeps, "timer">;
};

export class TransferSlots {
  /** The read slots. A started transfer cannot be refused, so only the connection limit bounds their queue. */
  private readonly reads = new Semaphore(READS_MAX);
  private readonly commits = new Semaphore(COMMITS_MAX);
  /** Limits the uploads of at most one block. They do not wait behind the commits of longer ones. */
  private readonly shortUploads = new Semaphore(SHORT_UPLOADS_MAX);
  private readonly turn = new Semaphore(COMMITS_PER_TURN);
  private readonly counter: Counter;

  constructor(counter: Counter) {
    this.counter = counter;
  }

  *takeRead(): Task<ReleaseSlot> {
    yield* slotOf(this.reads);
    return this.reads.release;
  }

  /** Takes a slot for an upload of at most one block. Throws SlowDown if too many are waiting. */
  *takeShortUpload(): Task<ReleaseSlot> {
    if (this.shortUploads.waitingCount >= WAITING_UPLOADS_MAX) throw slowDown();
    yield* slotOf(this.shortUploads);
    return this.shortUploads.release;
  }

  /** Takes a slot to commit. When many become free at once, waiters resume a few at a time, so that other work can run. */
  *takeCommit(): Task<ReleaseSlot> {
    yield* slotOf(this.commits);
    if (this.counter.transferCount > COMMITS_MAX) {
      yield* slotOf(this.turn);
      this.counter.deps.timer(1, "turn", this.turn.release);
    }
    return this.commits.release;
  }

  /** Counts a transfer until the returned function is called. With more transfers, each reads ahead less. */
  begin(): ReleaseSlot {
    this.counter.transferCount++;
    return () => void this.counter.transferCount--;
  }
}
