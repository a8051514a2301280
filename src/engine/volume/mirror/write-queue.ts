/**
 * The writes of one mirror on their way to the page cache, off the event loop. One batch is written
 * at a time, and whatever is queued meanwhile forms the next, with adjacent writes joined into one
 * call. Reads see queued writes. Hot path.
 */
import { EngineError } from "../../base/errors.ts";
import type { Files } from "../../host/files.ts";
import { Future, whenAll } from "../../host/task.ts";

type Write = {
  readonly file: string;
  readonly at: number;
  end: number;
  pieces: Uint8Array[];
  /** The length from which the write bypasses the page cache. */
  readonly uncachedFrom: number;
};
type Batch = { readonly writes: Write[]; readonly done: Future<void> };

const NOTHING = new Future<void>().resolve();

export class WriteQueue {
  private readonly files: Files;
  private readonly fail: (error: unknown) => void;
  private running: Batch | null = null; // the batch that is being written
  private next: Batch | null = null; // the batch that collects new writes
  /** The newest write of `next` for each file. */
  private readonly newest = new Map<string, Write>();
  private readonly started = new Set<Future<unknown>>(); // the file operations that `stop` awaits
  private isStopped = false;

  /** `fail` is called with the error of the first queued write that fails. No later write is made. */
  constructor(files: Files, fail: (error: unknown) => void) {
    this.files = files;
    this.fail = fail;
  }

  get isEmpty(): boolean {
    return this.running === null && this.next === null;
  }

  /** Queues a write. The bytes must stay as they are until the next `flush` resolves. */
  add(file: string, at: number, bytes: Uint8Array, uncachedFrom = Number.POSITIVE_INFINITY): void {
    this.next ??= { writes: [], done: new Future() };
    const last = this.newest.get(file);
    if (last?.end === at) {
      last.pieces.push(bytes);
      last.end += bytes.length;
      return;
    }
    const write = { file, at, end: at + bytes.length, pieces: [bytes], uncachedFrom };
    this.next.writes.push(write);
    this.newest.set(file, write);
  }

  /** Starts the queued writes, which must not overlap, and resolves when all have ended. */
  flush(): Future<void> {
    const done = (this.next ?? this.running)?.done ?? NOTHING;
    if (this.running === null && this.next !== null && !this.isStopped) this.start(this.next);
    return done;
  }

  /** Writes without queueing. A full disk gives false, and does not fail the mirror. */
  attempt(file: string, at: number, ...pieces: Uint8Array[]): Future<boolean> {
    if (this.isStopped) return new Future<boolean>().resolve(false);
    return this.track(this.files.write(file, at, ...pieces));
  }

  /** Overlays queued writes on data that was read into `into`. Returns whether any overlapped. */
  overlay(file: string, at: number, into: Uint8Array, offset: number, length: number): boolean {
    let overlaps = false;
    for (const batch of [this.running, this.next])
      for (const write of batch?.writes ?? []) {
        if (write.file !== file || write.end <= at || write.at >= at + length) continue;
        overlaps = true;
        let from = write.at - at;
        for (const piece of write.pieces) {
          if (from < length && from + piece.length > 0)
            into.set(piece.subarray(Math.max(0, -from), length - from), offset + Math.max(0, from));
          from += piece.length;
        }
      }
    return overlaps;
  }

  /** Starts no further write. Done when the files are no longer being written. */
  stop(): Future<void> {
    this.isStopped = true;
    return whenAll([...this.started]);
  }

  /** Registers a file operation that runs outside the queue, so that `stop` waits for it too. */
  track<T>(written: Future<T>): Future<T> {
    this.started.add(written);
    written.onDone(() => this.started.delete(written));
    return written;
  }

  private start(batch: Batch): void {
    this.running = batch;
    this.next = null;
    this.newest.clear();
    const results = batch.writes.map(({ file, at, end, pieces, uncachedFrom }) => {
      if (end - at >= uncachedFrom)
        return this.track(this.files.writeUncached(file, at, ...pieces));
      // A batch of one write goes only to the journal.
      return batch.writes.length === 1
        ? this.track(this.files.writeQuickly(file, at, ...pieces))
        : this.attempt(file, at, ...pieces);
    });
    whenAll(results).onDone(() => {
      if (this.isStopped) return;
      try {
        // Copy-on-write file systems can run out of space inside an allocated file.
        const refused = batch.writes[results.findIndex((each) => !each.result())];
        if (refused !== undefined)
          throw new EngineError("STORE_FULL", `no space left to write ${refused.file}`);
      } catch (error) {
        this.stop();
        this.fail(error);
        return;
      }
      this.running = null;
      batch.done.resolve();
      this.flush();
    });
  }
}
