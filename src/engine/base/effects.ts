/**
 * Effects and events: the interface between a core and its driver. A core is `step(state, event,
 * snap): Effect[]`. It uses no clock, randomness or I/O, and its state is plain data
 * (`structuredClone` works between any two steps).
 *
 * The driver's duties follow. Both drivers (node/driver.ts, sim/world/world.ts) pass one contract
 * suite, which cites these numbers.
 * 1. One event at a time: `step` is never re-entered. A step's effects run in the order listed.
 * 2. A `send`, `answer`, `arm`, `done` or `halt` listed after writes of the same step happens only
 *    once those writes are durable. If one of them fails, it never happens.
 * 3. A `write` commits one atomic batch to one environment (its `local` rows are in the same commit
 *    as those of `db`), then applies its file changes in the order listed. `stored` is delivered
 *    once the last of them is durable. A core's writes run in the order requested, except that
 *    writes to `accepts` wait only for each other.
 * 4. A write rejected for lack of space leaves nothing of its batch behind and is answered by
 *    `full`; the core continues. Any other write error is fatal: the process sends, writes and
 *    answers nothing more, and halts with STORE_SYNC_FAILED.
 * 5. A snapshot shows every write whose `stored` was delivered, and no part of an uncommitted
 *    batch. It is valid only during the step that it was passed to.
 * 6. `arm` replaces a timer that is already armed. A disarmed or replaced timer never fires. The
 *    driver draws the jitter.
 * 7. A `send` is best effort: the message may be lost, delayed, duplicated or reordered. `lost`
 *    reports a link that is known to be down.
 * 8. Each request is answered at most once. An answer to a client or peer that has gone is dropped
 *    silently.
 * 9. A crash loses the state, the timers and everything not stored. A file `replace` is atomic; an
 *    `append` may be torn.
 * 10. An event's `monotonicMs` is read when the event is stepped, not when it arrived. It never decreases
 *     within a process.
 * 11. A request with `more` is followed at once by another, and a core may batch them. The last
 *     request of such a group has no `more`.
 */

import type { ErrorCode } from "./errors.ts";
import type { NodeId } from "./ids.ts";
import type { OpenWait } from "./waits.ts";

/**
 * Named databases. `replicated` and `local` share one environment. `accepts` is separate, small and
 * fast to commit.
 */
export type Db = "replicated" | "local" | "log" | "small" | "accepts";

/**
 * Operations are absolute and applied in list order. `delRange` covers `[key, end)`. A put's
 * `wroteAt` overrides the version stored with the value, which is otherwise the commit's: a row
 * copied from another node keeps its original version.
 */
export type Op =
  | {
      readonly op: "put";
      readonly key: Uint8Array;
      readonly value: Uint8Array;
      readonly wroteAt?: number;
    }
  | { readonly op: "del"; readonly key: Uint8Array }
  | { readonly op: "delRange"; readonly key: Uint8Array; readonly end: Uint8Array };

export type WriteBatch = readonly Op[];

/**
 * Encoded batches of rows in stored form, as received from another node (`store/row-block.ts`).
 * They are already validated and in ascending key order, and their bytes are never modified.
 */
export type CopiedRows = readonly Uint8Array[];

/** Changes to plain files in the node's folder, by path relative to it (`merge/currentsize`). */
export type FileChange =
  /** Cut the file to `at` bytes (dropping a torn tail), append, fdatasync. */
  | {
      readonly change: "append";
      readonly file: string;
      readonly at: number;
      readonly bytes: Uint8Array;
    }
  /** Write a temp file, fsync, rename, fsync the folder. */
  | { readonly change: "replace"; readonly file: string; readonly bytes: Uint8Array }
  /** Rename `file` to `to`, fsync the folder. */
  | { readonly change: "rename"; readonly file: string; readonly to: string };

/** A stored value and the store version at which it was written. */
export type VersionedRow = { readonly value: Uint8Array; readonly wroteAt: number };

/**
 * Read access for one step: the databases as of one commit, and the files. Returned bytes are
 * copies, except from `peek` and `peekSlice`.
 */
export interface Snapshot {
  get(db: Db, key: Uint8Array): Uint8Array | undefined;
  /**
   * Like `get`, but the bytes are borrowed: read-only, and invalid after the next read of any kind.
   * For values that are scanned once.
   */
  peek(db: Db, key: Uint8Array): Uint8Array | undefined;
  /** Reads only bytes `[from, to)` of a value. They are borrowed, and the caller must check them. */
  peekSlice?(db: Db, key: Uint8Array, from: number, to: number): Uint8Array | undefined;
  /** Returns a key's value and the version at which it was written, in one lookup. */
  row(db: Db, key: Uint8Array): VersionedRow | undefined;
  /** Returns the store version at which a key was written, or undefined if the key does not exist. */
  wroteAt(db: Db, key: Uint8Array): number | undefined;
  /** Rows with `from <= key < to` in key order, or from the high end when `reverse`. With `isKeysOnly`, and no other option, the values may be empty. With `isBorrowed`, each is valid only until the next read. */
  range(
    db: Db,
    from: Uint8Array,
    to: Uint8Array,
    options?: { reverse?: boolean; limit?: number; isKeysOnly?: boolean; isBorrowed?: boolean },
  ): Iterable<readonly [key: Uint8Array, value: Uint8Array]>;
  /** Size in bytes, or null where there is no such file. */
  fileSize(file: string): number | null;
  /** Bytes `[from, to)`, cut at the file's end; null where there is no such file. */
  fileRead(file: string, from: number, to: number): Uint8Array | null;
}

/** The two clocks that every event carries. */
export type Clocks = {
  /** Wall clock: cores put it into records and never compare it for safety. */
  readonly timeMs: number;
  /**
   * Monotonic milliseconds of this process, read when the event is stepped. Leases are measured
   * with it. Unlike timers, it goes on while the machine is suspended (`clock.ts`).
   */
  readonly monotonicMs: number;
};

/**
 * The share of a lease by which two machines' clocks may drift. The side that relies on a lease
 * ends it that much earlier.
 */
export const CLOCK_MARGIN = 0.1;

export type EventBody<Request, Answer> =
  /** The first event of every process. Its snapshot shows the state found on disk. */
  | { readonly kind: "start" }
  /**
   * `more`: another request follows at once, so work that normally runs after every event may be
   * deferred. `timeoutMs`: the client's timeout, if it gave one.
   */
  | {
      readonly kind: "request";
      readonly id: number;
      readonly from: NodeId;
      readonly body: Request;
      readonly more?: boolean;
      readonly timeoutMs?: number | undefined;
    }
  | {
      readonly kind: "message";
      readonly from: NodeId;
      readonly requestId: number;
      readonly body: Answer;
    }
  | { readonly kind: "timer"; readonly timer: string }
  | { readonly kind: "stored"; readonly ticket: number }
  | { readonly kind: "full"; readonly ticket: number }
  | { readonly kind: "lost"; readonly peer: NodeId };

export type Event<Request, Answer> = EventBody<Request, Answer> & Clocks;

export type Effect<Send, Reply> =
  /** Sends a request to a peer. `requestId` comes back with the answer; the core owns the counter. */
  | { readonly kind: "send"; readonly to: NodeId; readonly requestId: number; readonly body: Send }
  /**
   * Commits `batch` to `db`. The `copied` rows, from another node, are put first. The `local` changes
   * go to the `local` database, in the same commit as a batch for `replicated`.
   */
  | {
      readonly kind: "write";
      readonly ticket: number;
      readonly db: Db;
      readonly batch: WriteBatch;
      readonly copied?: CopiedRows;
      readonly local?: WriteBatch;
      readonly files?: readonly FileChange[];
    }
  | {
      readonly kind: "arm";
      readonly timer: string;
      readonly afterMs: number;
      readonly jitterMs?: number;
    }
  | { readonly kind: "disarm"; readonly timer: string }
  /** The reply to request `id`, from a peer, an HTTP client or the command. */
  | { readonly kind: "answer"; readonly id: number; readonly body: Reply }
  /** A one-shot process has finished and exits with this result. */
  | { readonly kind: "done"; readonly body: Reply }
  /** The process stops: nothing after this is performed. */
  | { readonly kind: "halt"; readonly code: ErrorCode; readonly detail: string }
  /** A named trace event, visible to tests, the trace and the REPL. `text` is a readable line. */
  | { readonly kind: "mark"; readonly name: string; readonly text?: string };

/** A deterministic state machine bound to its state, as the driver that feeds it events sees it. */
export type Core<Request, Answer, Send, Reply> = {
  readonly name: string;
  /**
   * The core's private state, exposed only so that the REPL's checkpoints can reach and copy it. No
   * driver reads it.
   */
  readonly memory?: object;
  /** What the core's open requests wait for. It changes nothing, and may be called between any two steps. */
  waits?(monotonicMs: number): Iterable<OpenWait>;
  step(event: Event<Request, Answer>, snap: Snapshot): readonly Effect<Send, Reply>[];
};
