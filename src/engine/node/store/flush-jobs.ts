/**
 * The jobs of the flusher thread, and the shared memory that carries them. A vote is copied into that
 * memory, since posting a message costs more than the write. Other jobs are posted, and only counted
 * there.
 */

export type PositionedWrite = readonly [bytes: Uint8Array, at: number];
export type FlushJob =
  | readonly [kind: "flush", fd: number, writes: readonly PositionedWrite[]]
  | readonly [kind: "reserve", fd: number, from: number, bytes: number];
/** A job's outcome: whether it succeeded, or the code and message of the system error. */
export type FlushResult = boolean | readonly [code: unknown, message: string];

/** The size of the shared slot, which fits the largest vote. Pages that were never written take no memory. */
export const SLOT_BYTES = 5 * 1_024 * 1_024;
const HEAD_BYTES = 32;
/** The indexes of the shared slot's header fields. `LENGTH` is 0 while the slot is empty. */
const JOB_COUNT = 0;
const LENGTH = 1;
const FD = 2;

export class JobSlot {
  readonly memory: SharedArrayBuffer;
  private readonly words: Int32Array;
  private readonly at: Float64Array;
  private readonly bytes: Uint8Array;
  private takenCount = 0;

  constructor(memory = new SharedArrayBuffer(HEAD_BYTES + SLOT_BYTES)) {
    this.memory = memory;
    this.words = new Int32Array(memory, 0, 4);
    this.at = new Float64Array(memory, this.words.byteLength, 1);
    this.bytes = new Uint8Array(memory, HEAD_BYTES);
  }

  /** Copies a job into the shared slot, or returns false if it does not fit. No other job may be in flight. */
  fill(job: FlushJob): boolean {
    if (job[0] !== "flush" || job[2].length !== 1) return false;
    const [bytes, at] = job[2][0] as PositionedWrite;
    if (bytes.length === 0 || bytes.length > SLOT_BYTES) return false;
    this.bytes.set(bytes);
    this.at[0] = at;
    this.words[FD] = job[1];
    Atomics.store(this.words, LENGTH, bytes.length);
    return true;
  }

  /** Wakes the flusher for one more job. */
  announce(): void {
    Atomics.add(this.words, JOB_COUNT, 1);
    Atomics.notify(this.words, JOB_COUNT);
  }

  /** Blocks this thread until a job arrives. Returns null if the job came as a message, and not in the slot. */
  next(): FlushJob | null {
    const { words } = this;
    // A job may be taken before its notification, which then wakes the next wait.
    while (Atomics.wait(words, JOB_COUNT, this.takenCount) !== "not-equal");
    this.takenCount = (this.takenCount + 1) | 0;
    const length = Atomics.exchange(words, LENGTH, 0);
    if (length === 0) return null;
    return ["flush", words[FD] as number, [[this.bytes.subarray(0, length), this.at[0] as number]]];
  }
}
