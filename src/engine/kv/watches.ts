/**
 * The watches of one node (docs/design/revisions.md). A watch is a position in the store's events and
 * has no queue, so a client that does not read only falls behind. An up-to-date watch waits in an index
 * until one of its keys changes. Lagging watches are served round-robin, a page at a time.
 */
import {
  type LargeMap,
  largeDelete,
  largeGet,
  largeSet,
  largeSize,
  largeValues,
} from "../base/large-map.ts";
import { LinkedList } from "./linked-list.ts";
import { WorkBudget } from "./range.ts";
import { isChangePendingIn } from "./removal.ts";
import { fromHexSpan, type HexSpan, type KeySpan, toHexSpan } from "./spans.ts";
import { hasNextPart, type KvView } from "./stored.ts";
import { SpanIndex } from "./watch-index.ts";
import {
  EVENT_ERASED,
  type HistoryCursor,
  isMidRevision,
  type WatchEvent,
  WatchPager,
} from "./watch-pages.ts";

export const WATCH_COUNT_MAX = 200_000;
/** The maximum number of watches that one `removeClosed` call removes from closed streams. */
const REMOVED_COUNT_MAX = 2_000;
const OVERTAKEN_MAX = 1_000;
/** Sending a notice costs about as much as reading this many rows. */
const SEND_COST = 8;
/** The cost, in row reads, of moving a watch into or out of the index. */
const TAKE_COST = 1 / 8;
/** The memory limit for partly encoded large revisions. Above it, only the watch that began first continues. */
const GATHERED_BYTES_MAX = 64 * 1_024 * 1_024;
/** The watch ID in a notification that concerns no particular watch. */
export const NO_WATCH_ID = -1n;

export type WatchRequest = KeySpan & {
  /** The watch's ID. 0 asks for the next free one. */
  readonly id: bigint;
  /** The first revision to report. 0 means after the newest. */
  readonly fromRevision: number;
  readonly wantsPuts: boolean;
  readonly wantsDeletes: boolean;
  readonly wantsPrev: boolean;
  readonly wantsProgress: boolean;
  readonly wantsFragments: boolean;
};

/** A notification to a watcher. With only `id` and `revision`, it is a progress notification. */
export type WatchNotice = {
  readonly id: bigint;
  readonly revision: number;
  readonly events?: readonly WatchEvent[];
  /** The already encoded events of one large revision, which replace `events`. */
  readonly parts?: readonly Uint8Array[];
  /** Whether each of `parts` may be sent as a separate response. */
  readonly mayFragment?: boolean;
  readonly isCreated?: boolean;
  readonly isCanceled?: boolean;
  readonly reason?: string;
  readonly compacted?: number;
};

export type WatchListener = {
  send(notice: WatchNotice): void;
  encode(events: readonly WatchEvent[]): Uint8Array;
  /** Signals backpressure: if true, nothing more is sent until `resume` is called. */
  isFull(): boolean;
};

/**
 * A watch. `next` is the first revision not yet sent, though an indexed watch may be further ahead. It
 * is one flat object, because each extra object per watch lengthens a full garbage collection.
 */
type Watch = HistoryCursor &
  HexSpan &
  Omit<WatchRequest, keyof KeySpan> & {
    readonly stream: WatchStream;
    /** The list that the watch is in: its stream's `late` or `held`, or a bucket of the index. */
    chain: LinkedList<Watch> | null;
    before: Watch | null;
    after: Watch | null;
    /** The compacted revision when the watch began, or null until its start is known not to be compacted. */
    since: number | null;
    /** Whether the watch has had no event since the last round of progress notices. */
    isQuiet: boolean;
  };

/** The watches of one client stream. */
export type WatchStream = {
  readonly listener: WatchListener;
  readonly watches: LargeMap<bigint, Watch>;
  /** The lagging watches, which are not in the index, in round-robin order. */
  readonly late: LinkedList<Watch>;
  /** The watches that are paused until a bulk delete ends. They are neither in `late` nor in the index. */
  readonly held: LinkedList<Watch>;
  /** The IDs of watches that a compaction ended. As in etcd, cancelling such a watch still gets a reply. */
  readonly overtaken: Set<bigint>;
  nextId: bigint;
  /** The lowest revision that a progress notification may report, given earlier requests and events. */
  floor: number;
};

export class Watches {
  count = 0;
  /** The streams that have created a watch. A stream stays until it is closed and its watches are removed. */
  private readonly streams = new Set<WatchStream>();
  private readonly index = new SpanIndex<Watch>();
  /** The streams that have lagging watches and are not under backpressure. */
  private readonly behind = new Set<WatchStream>();
  /** Closed streams whose watches are not all removed yet. */
  private readonly closed = new Set<WatchStream>();
  /** For each watch that is partway through a large revision, the events encoded so far. */
  private readonly gathered = new Map<Watch, Uint8Array[]>();
  private gatheredBytes = 0;
  private readonly pages = new WatchPager();
  private readonly awaitingProgress = new Set<WatchStream>();
  /** The watches that the present round of progress notices has yet to visit. */
  private unnotified: Iterator<Watch, undefined> | null = null;
  /** The revision up to which all changes have been matched against the indexed watches. */
  private revision = 0;
  private searchedParts = 0;
  /** The watches still to be checked for overlap with the bulk delete at the next revision. */
  private uncompared: Iterator<Watch, undefined> | "none" | null = null;
  /** The streams with watches that are paused until the bulk delete at revision `heldAt` ends. */
  private readonly holding = new Set<WatchStream>();
  private heldAt = 0;
  /** The oldest revision that a watch has read since `takeOldestRead`. */
  private oldestRead = Number.POSITIVE_INFINITY;

  open(listener: WatchListener): WatchStream {
    return {
      listener,
      watches: [],
      late: new LinkedList(),
      held: new LinkedList(),
      overtaken: new Set(),
      nextId: 0n,
      floor: 0,
    };
  }

  close(stream: WatchStream): void {
    this.awaitingProgress.delete(stream);
    this.closed.add(stream);
    this.removeClosed();
  }

  private removeClosed(): void {
    let count = 0;
    for (const stream of this.closed) {
      for (const watch of largeValues(stream.watches)) {
        if (++count > REMOVED_COUNT_MAX) return;
        this.remove(watch);
      }
      this.closed.delete(stream);
      this.streams.delete(stream);
    }
  }

  private *all(): Generator<Watch, undefined> {
    for (const { watches } of this.streams) yield* largeValues(watches);
  }

  create(stream: WatchStream, request: WatchRequest, revision: number): void {
    const { from, to } = toHexSpan(request);
    const isTaken = (id: bigint): boolean => largeGet(stream.watches, id) !== undefined;
    if (from >= to) return void refuseWatch(stream, "mvcc: watcher range is empty", revision);
    if (request.id !== 0n && isTaken(request.id))
      return void refuseWatch(
        stream,
        "mvcc: duplicate watch ID provided on the WatchStream",
        revision,
      );
    if (this.count >= WATCH_COUNT_MAX)
      return void refuseWatch(stream, `this node already has ${WATCH_COUNT_MAX} watches`, revision);
    while (request.id === 0n && isTaken(stream.nextId)) stream.nextId++;
    const id = request.id === 0n ? stream.nextId++ : request.id;
    const watch: Watch = {
      stream,
      id,
      from,
      to,
      fromRevision: request.fromRevision,
      wantsPuts: request.wantsPuts,
      wantsDeletes: request.wantsDeletes,
      wantsPrev: request.wantsPrev,
      wantsProgress: request.wantsProgress,
      wantsFragments: request.wantsFragments,
      next: request.fromRevision === 0 ? revision + 1 : request.fromRevision,
      part: 0,
      index: 0,
      since: request.fromRevision === 0 ? 0 : null,
      isQuiet: true,
      chain: null,
      before: null,
      after: null,
    };
    largeSet(stream.watches, id, watch);
    this.streams.add(stream);
    this.count++;
    this.fallBehind(watch);
    stream.listener.send({ id, revision, isCreated: true });
  }

  cancel(stream: WatchStream, id: bigint, revision: number): void {
    const watch = largeGet(stream.watches, id);
    if (!stream.overtaken.delete(id) && watch === undefined) return;
    if (watch !== undefined) this.remove(watch);
    stream.listener.send({ id, revision, isCanceled: true });
  }

  /** Requests a progress notification at `revision`. As in etcd, it is skipped if a watch starts in the future. */
  requestProgress(stream: WatchStream, revision: number): void {
    if (largeSize(stream.watches) === 0) return;
    for (const part of stream.watches)
      for (const { fromRevision } of part.values()) if (fromRevision > revision + 1) return;
    stream.floor = Math.max(stream.floor, revision);
    this.awaitingProgress.add(stream);
  }

  /** Schedules progress notifications for the idle watches that requested them. `advance` sends them. */
  notifyProgress(): void {
    this.unnotified ??= this.all();
  }

  resume(stream: WatchStream): void {
    if (!stream.late.isEmpty) this.behind.add(stream);
  }

  /** Returns and resets the oldest revision that any watch has read, or is waiting to read. */
  takeOldestRead(): number {
    const { oldestRead } = this;
    this.oldestRead = Number.POSITIVE_INFINITY;
    return this.holding.size > 0 ? Math.min(oldestRead, this.heldAt) : oldestRead;
  }

  /** Frees what lagging watches have shared, once they no longer use it. Call it a few times a second. */
  age(): void {
    this.pages.runs.age();
  }

  /** Sends new events to the watches. Returns true if the budget ran out first. */
  advance(source: KvView, meter: WorkBudget): boolean {
    const { state } = source;
    const newest = state.revision;
    const searching = new WorkBudget(meter.rows / 2, meter.bytes);
    this.removeClosed();
    const isReleased = state.removal?.revision === this.heldAt || this.release(searching);
    if (isReleased && this.findBehind(source, newest, searching)) {
      // The oldest watch goes on even if its client stalls, since others may wait for its memory.
      const [oldest] = this.gathered.keys();
      if (oldest !== undefined) this.serve(oldest, source, meter);
      for (const stream of this.behind) {
        if (meter.isSpent) break;
        this.behind.delete(stream);
        const watch = stream.listener.isFull() ? null : stream.late.first;
        if (watch === null) continue;
        stream.late.push(watch);
        this.serve(watch, source, meter);
      }
      this.sendProgress(meter);
    }
    const waitingCount = this.behind.size + this.closed.size + this.gathered.size;
    const hasMore =
      !isReleased || waitingCount > 0 || this.revision < newest || this.unnotified !== null;
    this.pages.endTurn(hasMore);
    return hasMore;
  }

  /** Resumes the watches that waited for a bulk delete. Returns false if the budget ran out first. */
  private release(meter: WorkBudget): boolean {
    for (const stream of this.holding) {
      for (const watch of stream.held) {
        if (meter.isSpent) return false;
        this.fallBehind(watch);
        meter.spend(TAKE_COST, 0);
      }
      this.holding.delete(stream);
    }
    return true;
  }

  /** Moves the watches that match new changes out of the index. Returns false if it stops within a revision. */
  private findBehind(source: KvView, newest: number, meter: WorkBudget): boolean {
    const takeOut = (watch: Watch): boolean => {
      watch.next = Math.max(watch.next, this.revision + 1);
      this.index.delete(watch);
      this.fallBehind(watch);
      meter.spend(TAKE_COST, 0);
      return !meter.isSpent;
    };
    if (this.revision < newest && this.revision + 1 < source.state.compacted)
      for (const watch of this.index) if (!takeOut(watch)) return false;
    while (this.revision < newest && !this.index.isEmpty) {
      if (meter.isSpent) return this.searchedParts === 0;
      const next = this.revision + 1;
      // Keys that the bulk delete has already erased are in its event's parts, which are searched next.
      if (source.state.removal?.revision === next) this.uncompared ??= this.all();
      while (this.uncompared !== null && this.uncompared !== "none") {
        const watch = this.uncompared.next().value;
        if (watch === undefined) this.uncompared = "none";
        else if (
          isIndexed(watch) &&
          watch.next <= next &&
          isChangePendingIn(source, fromHexSpan(watch))
        )
          takeOut(watch);
        meter.spend(1, 0);
        if (meter.isSpent) return false;
      }
      const seen = this.pages.seenAt(source, next, this.searchedParts, meter);
      const { names } = seen;
      const isCut = hasNextPart(source, seen, next, this.searchedParts);
      meter.spend(1, 0);
      for (const name of names)
        for (const watch of this.index.having(name))
          if (watch.next <= next && !takeOut(watch)) return false;
      this.searchedParts = isCut ? this.searchedParts + 1 : 0;
      if (isCut) continue;
      this.revision = next;
      this.uncompared = null;
    }
    this.revision = Math.max(this.revision, newest);
    this.searchedParts = 0;
    this.uncompared = null;
    return true;
  }

  private fallBehind(watch: Watch): void {
    watch.stream.late.push(watch);
    this.behind.add(watch.stream);
  }

  /** Sends the next page of events to a lagging watch. */
  private serve(watch: Watch, source: KvView, meter: WorkBudget): void {
    const { stream } = watch;
    const { compacted, removal } = source.state;
    meter.spend(TAKE_COST, 0);
    // A watch that began before a compaction continues for as long as its events are stored.
    if (watch.next >= compacted) watch.since ??= compacted;
    if (watch.next <= this.revision) {
      if (watch.since === null) this.overtake(watch, compacted);
      else if (watch.next === removal?.revision && isChangePendingIn(source, fromHexSpan(watch))) {
        stream.held.push(watch);
        this.holding.add(stream);
        this.heldAt = removal.revision;
      } else
        try {
          this.sendPage(watch, source, meter);
        } catch (thrown) {
          if (thrown !== EVENT_ERASED) throw thrown;
          this.overtake(watch, compacted);
        }
    }
    // Sending may have closed the stream.
    if (watch.next > this.revision && stream.late.delete(watch)) this.index.add(watch);
    this.resume(stream);
  }

  private sendPage(watch: Watch, source: KvView, meter: WorkBudget): void {
    const { id, stream } = watch;
    const { listener } = stream;
    if (isMidRevision(watch) && this.gatheredBytes > GATHERED_BYTES_MAX) {
      const [oldest] = this.gathered.keys();
      if (oldest !== watch) return;
    }
    // Stop before a running bulk delete's revision: `serve` decides whether the watch must wait for it.
    const open = source.state.removal?.revision ?? 0;
    const last = watch.next < open ? Math.min(this.revision, open - 1) : this.revision;
    this.oldestRead = Math.min(this.oldestRead, watch.next);
    const events = this.pages.read(source, watch, last, meter);
    const parts = this.gathered.get(watch) ?? (isMidRevision(watch) ? [] : undefined);
    if (parts !== undefined && events.length > 0) {
      const part = listener.encode(events);
      parts.push(part);
      this.gathered.set(watch, parts);
      this.gatheredBytes += part.length;
    }
    if (isMidRevision(watch) || (parts ?? events).length === 0) return;
    const revision = watch.next - 1;
    meter.spend(SEND_COST, 0);
    watch.isQuiet = false;
    stream.floor = Math.max(stream.floor, revision);
    this.dropGathered(watch);
    const mayFragment = watch.wantsFragments;
    listener.send(
      parts === undefined ? { id, revision, events } : { id, revision, parts, mayFragment },
    );
  }

  private dropGathered(watch: Watch): void {
    for (const { length } of this.gathered.get(watch) ?? []) this.gatheredBytes -= length;
    this.gathered.delete(watch);
  }

  private sendProgress(meter: WorkBudget): void {
    const { revision } = this;
    for (const stream of this.awaitingProgress) {
      let reached = stream.held.isEmpty ? revision : this.heldAt - 1;
      for (const { next } of stream.late) {
        reached = Math.min(reached, next - 1);
        if (reached < stream.floor) break;
      }
      if (reached < stream.floor) continue;
      this.awaitingProgress.delete(stream);
      stream.listener.send({ id: NO_WATCH_ID, revision: reached });
    }
    while (this.unnotified !== null && !meter.isSpent) {
      const watch = this.unnotified.next().value;
      if (watch === undefined) {
        this.unnotified = null;
        return;
      }
      const { stream, id, wantsProgress, next, isQuiet } = watch;
      const isDue = wantsProgress && isQuiet && next <= revision + 1 && isIndexed(watch);
      watch.isQuiet = true;
      meter.spend(isDue ? SEND_COST : 1 / 64, 0);
      if (isDue && !stream.listener.isFull()) stream.listener.send({ id, revision });
    }
  }

  private overtake(watch: Watch, compacted: number): void {
    const { id, stream } = watch;
    this.remove(watch);
    if (stream.overtaken.size === OVERTAKEN_MAX) stream.overtaken.clear();
    stream.overtaken.add(id);
    stream.listener.send({ id, revision: 0, isCanceled: true, compacted });
  }

  private remove(watch: Watch): void {
    if (largeDelete(watch.stream.watches, watch.id)) this.count--;
    const { late, held } = watch.stream;
    if (!late.delete(watch) && !held.delete(watch)) this.index.delete(watch);
    this.dropGathered(watch);
  }
}

const isIndexed = ({ chain, stream }: Watch): boolean =>
  chain !== stream.late && chain !== stream.held;

export function refuseWatch({ listener }: WatchStream, reason: string, revision: number): void {
  listener.send({ id: NO_WATCH_ID, revision, isCreated: true, isCanceled: true, reason });
}
