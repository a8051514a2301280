/**
 * Reads the events to send to a watch, a page at a time (docs/design/revisions.md). All watches of a
 * node share the decoded events.
 */
import { toHex } from "../base/bytes.ts";
import type { KvEntry } from "./commands.ts";
import type { WorkBudget } from "./range.ts";
import { type KvKeyChange, NO_BYTES, type RevisionEvent } from "./schema.ts";
import { type HexSpan, isInHexSpan } from "./spans.ts";
import {
  entryAt,
  eventSliceAt,
  hasNextPart,
  historyRowAt,
  isValueRetained,
  type KvView,
  toKvEntry,
} from "./stored.ts";
import { HistoryRuns } from "./watch-skips.ts";

/** A page of watch events ends after the revision that reaches this size or `PAGE_CHANGES`. */
const PAGE_BYTES = 256 * 1_024;
const PAGE_CHANGES = 1_000;
/** A page without events ends at this many changes, and becomes a run that other watches can skip. */
const RUN_CHANGES = 256;
/** The cost of skipping a run, as a fraction of one row read. */
const SKIP_COST = 1 / 2;
/** The hard limits at which a page is split within a revision. The byte limit is etcd's fragment size. */
const CUT_BYTES = 1_536 * 1_024;
const CUT_EVENTS = 2_000;
const EVENT_BYTES = 100;
/** The cost of matching a key against a watch, as a fraction of one row read. */
const COMPARE_COST = 1 / 64;
const KEPT_CHANGES_MAX = 4_096;

/** Thrown when a compacted event or its value is no longer stored. */
export const EVENT_ERASED = Symbol("erased");

export type WatchEvent = {
  readonly isDelete: boolean;
  readonly entry: KvEntry;
  readonly prev: KvEntry | null;
};

type Wanted = {
  readonly wantsPuts: boolean;
  readonly wantsDeletes: boolean;
  readonly wantsPrev: boolean;
  /** The watch gets no previous values up to this revision, which was compacted when it began. */
  readonly since: number | null;
};

/** A cursor in the history: a revision, a part of its event, and a change within that part. */
export type HistoryCursor = { next: number; part: number; index: number };

/** A revision's event, or a part of it. `names` are its keys in hex, which lie in `[low, high]`. */
type Seen = {
  readonly changes: RevisionEvent;
  readonly names: readonly string[];
  readonly low: string;
  readonly high: string;
  readonly isCut: boolean;
};

export class WatchPager {
  readonly runs = new HistoryRuns();
  private readonly seen = new Map<number | string, Seen>();
  private seenCount = 0;
  /** Caches the values read in this event-loop iteration. */
  private readonly values = new Map<KvKeyChange, { entry: KvEntry; prev: KvEntry | null }>();

  /** Clears the caches after an iteration. With `isAwaited`, lagging watches may need the same events again. */
  endTurn(isAwaited: boolean): void {
    this.values.clear();
    if (isAwaited && this.seenCount <= KEPT_CHANGES_MAX) return;
    this.seen.clear();
    this.seenCount = 0;
  }

  seenAt(source: KvView, revision: number, part: number, meter: WorkBudget): Seen {
    const name = part === 0 ? revision : `${revision} ${part}`;
    if (!this.seen.has(name)) {
      if (revision < source.state.compacted && historyRowAt(source, revision, part) === null)
        throw EVENT_ERASED;
      const { events, isCut } = eventSliceAt(source, revision, part);
      for (const [at, changes] of events.entries()) {
        if (at > 0 && this.seen.has(revision + at)) break;
        const names = changes.map(({ key }) => toHex(key));
        let low = "g";
        let high = "";
        for (const each of names) {
          if (each < low) low = each;
          if (each > high) high = each;
        }
        this.seen.set(at === 0 ? name : revision + at, { changes, names, low, high, isCut });
        this.seenCount += changes.length + 1;
        meter.spend(changes.length, 0);
      }
    }
    return this.seen.get(name) as Seen;
  }

  /**
   * Reads the next events up to revision `last`, and advances `at`. A page holds either whole revisions
   * or a fragment of a single revision. Throws `EVENT_ERASED`.
   */
  read(
    source: KvView,
    at: HistoryCursor & HexSpan & Wanted,
    last: number,
    meter: WorkBudget,
  ): WatchEvent[] {
    const events: WatchEvent[] = [];
    const beganWithin = isMidRevision(at);
    if (!beganWithin && !this.skipRuns(at, last, meter)) return events;
    const first = at.next;
    /** The keys of each revision so far, or null after a part of one. */
    let passed: (readonly string[])[] | null = beganWithin ? null : [];
    let bytes = 0;
    let count = 0;
    do {
      const seen = this.seenAt(source, at.next, at.part, meter);
      if (seen.isCut) passed = null;
      passed?.push(seen.names);
      const { changes, names, low, high } = seen;
      const isCut = hasNextPart(source, seen, at.next, at.part);
      const earlierCount = events.length;
      if (isCut && earlierCount > 0) break;
      const isMet = low < at.to && high >= at.from;
      count += changes.length + 1;
      meter.spend((isMet ? changes.length + 1 : 1) * COMPARE_COST, 0);
      for (; isMet && at.index < changes.length; at.index++) {
        const change = changes[at.index] as KvKeyChange;
        if (!isInHexSpan(names[at.index] as string, at)) continue;
        if (!(change.after === null ? at.wantsDeletes : at.wantsPuts)) continue;
        const event = this.eventOf(
          change,
          at.next,
          at.wantsPrev && at.next > (at.since ?? 0),
          source,
        );
        const size = sizeOf(event);
        meter.spend(1, size);
        bytes += size;
        if (events.length > 0 && (bytes > CUT_BYTES || events.length === CUT_EVENTS)) {
          if (earlierCount === 0) return events;
          at.index = 0;
          return events.slice(0, earlierCount);
        }
        events.push(event);
      }
      at.index = 0;
      at.part = isCut ? at.part + 1 : 0;
      if (isCut) break;
      at.next++;
      if (passed !== null && events.length === 0 && count >= RUN_CHANGES) {
        if (!this.runs.has(first) || !this.runs.has(at.next - 1))
          this.runs.add(first, at.next, passed.flat());
        break;
      }
    } while (!beganWithin && at.next <= last && bytes < PAGE_BYTES && count < PAGE_CHANGES);
    return events;
  }

  /** Moves `at` past the known runs that have none of its keys. Returns whether to read on from there. */
  private skipRuns(at: HistoryCursor & HexSpan, last: number, meter: WorkBudget): boolean {
    for (;;) {
      const next = this.runs.skipFrom(at.next, at);
      if (next === null) return true;
      at.next = next;
      meter.spend(SKIP_COST, 0);
      if (next > last || meter.isSpent) return false;
    }
  }

  private eventOf(
    change: KvKeyChange,
    revision: number,
    wantsPrev: boolean,
    source: KvView,
  ): WatchEvent {
    const { key, before, after } = change;
    const { compacted } = source.state;
    if (revision < compacted && after !== null && !isValueRetained(source, key, after))
      throw EVENT_ERASED;
    const gone = { createRevision: 0, modRevision: revision, version: 0, lease: 0n };
    const read = this.values.get(change) ?? {
      entry: after === null ? toKvEntry(key, NO_BYTES, gone) : entryAt(source, key, after),
      prev: null,
    };
    this.values.set(change, read);
    const hasPrev =
      wantsPrev &&
      before !== null &&
      (revision > compacted || isValueRetained(source, key, before));
    if (hasPrev) read.prev ??= entryAt(source, key, before);
    return { isDelete: after === null, entry: read.entry, prev: hasPrev ? read.prev : null };
  }
}

export const isMidRevision = ({ part, index }: HistoryCursor): boolean => part > 0 || index > 0;

const sizeOf = ({ entry, prev }: WatchEvent): number =>
  EVENT_BYTES + 2 * entry.key.length + entry.value.length + (prev?.value.length ?? 0);
