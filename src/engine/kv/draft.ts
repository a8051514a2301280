/**
 * Stages the KV writes of a Paxos proposal, and of each revision in it (docs/design/revisions.md). A
 * revision is staged separately, so a request that fails leaves nothing behind.
 */

import { toHex } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { invariant } from "../base/invariant.ts";
import { addToOverlay, emptyOverlay } from "../paxos/services/overlay.ts";
import type { LeaderTerm } from "../paxos/services/services.ts";
import { overlaid, type View } from "../paxos/services/view.ts";
import { replicatedKeys } from "../store/keys.ts";
import { KvFault } from "./commands.ts";
import type { KeyState } from "./heads.ts";
import { WorkBudget } from "./range.ts";
import {
  type BulkDelete,
  deletesKey,
  eventGroupRow,
  eventPartRow,
  eventRow,
  GROUP_CHANGES_MAX,
  hasValueRow,
  headRow,
  type KvKeyChange,
  type KvState,
  metaRow,
  NO_BYTES,
  REQUEST_KEYS_MAX,
  type RevisionEvent,
  rowKeys,
  valueKey,
} from "./schema.ts";
import { type KeySpan, spanContains } from "./spans.ts";
import { isRollingBack, isUnmoved, restoredView, stagedKey } from "./staged.ts";
import { currentKeyState, isBulkDeleted, type KvView, replacedRowOps } from "./stored.ts";

/** Bytes that one request may read and write. Its batch is stored as one value, of at most 4 MiB. */
export const TOUCHED_BYTES_MAX = 3.5 * 1_024 * 1_024;
/** A proposal ends once its commands have read or changed this many keys. */
const PROPOSAL_ROWS = 2_000;
/** A request that touches more bytes than this must be the first in its proposal. */
const SHARING_BYTES_MAX = 1_024 * 1_024;
/** The rows that the leader reads or deletes inline for one request in format 3. The rest is deferred. */
export const INLINE_ROWS_MAX = 1_000;
export const LEADER_BYTES_MAX = 1_024 * 1_024;
/** The maximum number of batch operations needed to delete one key. */
export const OPS_PER_DELETE = 4;
/** For size estimates: the maximum number of rows that contain a copy of a changed key. */
const KEY_COPY_COUNT = 7;
const CHANGE_BYTES = 200;
/** Roughly what the rows of one change take in the history, without its key and old value. */
const HISTORY_BYTES = 160;

type Value = Uint8Array | null | undefined;

/** An upper bound on the bytes that a change adds to a batch. `inHead` is an old value that has no row of its own. */
export const changeCostBytes = (key: Uint8Array, inHead: Value, value: Value): number =>
  KEY_COPY_COUNT * key.length + CHANGE_BYTES + (inHead?.length ?? 0) + (value?.length ?? 0);

export const deleteCostBytes = ({ key, value }: KeyState): number =>
  changeCostBytes(key, value, null);

/** Thrown to defer a command to the next proposal, because this one is full or already writes its key. */
export const NEXT_PROPOSAL = Symbol("waits");

/** Staged writes, layered over a read-only view of the store. */
class Overlay {
  readonly ops: Op[] = [];
  private readonly layer = emptyOverlay();
  private readonly overlaid: View;
  private readonly version: number;
  private overlaidCount = 0;

  constructor(below: View, version: number) {
    this.overlaid = overlaid(below, this.layer);
    this.version = version;
  }

  /** A view that includes the staged writes. It is valid until the next write. */
  get rows(): View {
    if (this.overlaidCount < this.ops.length)
      addToOverlay(this.layer, this.version, this.ops.slice(this.overlaidCount));
    this.overlaidCount = this.ops.length;
    return this.overlaid;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.ops.push({ op: "put", key, value });
  }

  delete(key: Uint8Array): void {
    this.ops.push({ op: "del", key });
  }
}

export class ProposalDraft extends Overlay implements KvView {
  state: KvState;
  /** The state before this proposal. It is still current for every key that is not in `written`. */
  readonly before: View;
  readonly proposed: number;
  readonly term: LeaderTerm;
  /** The keys that this proposal changes, in hex. A key has only one value in each version. */
  readonly written = new Set<string>();
  /** No service has written anything in this proposal. */
  isEmpty = true;
  /** Counts the rows and bytes that this proposal's commands have read and written. */
  readonly meter = new WorkBudget(PROPOSAL_ROWS, TOUCHED_BYTES_MAX);
  /** Whether a command is waiting for the bulk delete or the restore in progress, which this proposal then advances. */
  isRemovalAwaited = false;
  /** Leases that may have ended, or lost their last key. */
  readonly vacated = new Set<bigint>();
  unwritten: RevisionEvent[] = [];
  private unwrittenChanges = 0;
  private unwrittenBytes = 0;

  constructor(before: View, version: number, state: KvState, term: LeaderTerm) {
    super(before, version);
    this.before = restoredView(before, state);
    this.proposed = version;
    this.state = state;
    this.term = term;
  }

  /** The keys as clients see them after the staged writes. It is valid until the next write. */
  get view(): View {
    return restoredView(this.rows, this.state);
  }

  /** The number of further operations for which the disks have space. */
  get opsLeft(): number {
    return this.term.opsMax - this.ops.length;
  }

  /** Reads the state of a key that this proposal has not changed. */
  headBefore(key: Uint8Array): KeyState | null {
    return currentKeyState({ view: this.before, state: this.state }, key);
  }

  /** If a bulk delete is in progress, defers the current command by throwing `NEXT_PROPOSAL`. */
  awaitRemoval(): void {
    if (this.state.removal === null) return;
    this.isRemovalAwaited = true;
    throw NEXT_PROPOSAL;
  }

  /** If the rows of a restore are being moved, defers the current command by throwing `NEXT_PROPOSAL`. */
  awaitMove(): void {
    if (this.state.restore?.switched == null) return;
    this.isRemovalAwaited = true;
    throw NEXT_PROPOSAL;
  }

  /** Records `changes` as the next revision, or as the first part of a bulk delete. The history grows by `bytes`. */
  advance(changes: RevisionEvent, bytes: number, removal: BulkDelete | null): void {
    const { state } = this;
    const revision = state.revision + 1;
    if (removal !== null || this.unwrittenChanges + changes.length > GROUP_CHANGES_MAX)
      this.writeEvents();
    this.state = {
      revision,
      compacted: this.term.isTight ? revision : state.compacted,
      swept: state.swept,
      historyBytes: state.historyBytes + bytes,
      leaseCount: state.leaseCount,
      headsAfter: state.headsAfter,
      removal: removal ?? state.removal,
      leaseClockMs: state.leaseClockMs,
      restore: state.restore,
    };
    if (removal !== null) {
      this.put(rowKeys.event(revision), eventPartRow.encode({ bytes, changes, isLast: false }));
      this.put(rowKeys.gone(revision), NO_BYTES);
      return;
    }
    if (state.headsAfter === null) {
      this.put(rowKeys.event(revision), eventRow.encode({ bytes, changes }));
      return;
    }
    this.unwritten.push(changes);
    this.unwrittenChanges += changes.length;
    this.unwrittenBytes += bytes;
    if (this.unwrittenChanges >= GROUP_CHANGES_MAX) this.writeEvents();
  }

  /** Flushes the buffered events into one history row. */
  writeEvents(): void {
    if (this.unwritten.length === 0) return;
    const group = { bytes: this.unwrittenBytes, events: this.unwritten };
    this.put(rowKeys.event(this.state.revision), eventGroupRow.encode(group));
    if (this.unwritten.some(deletesKey)) this.put(rowKeys.gone(this.state.revision), NO_BYTES);
    this.unwritten = [];
    this.unwrittenChanges = 0;
    this.unwrittenBytes = 0;
  }
}

export class RevisionDraft {
  /** The request's hard budget of rows and bytes. Exceeding it fails the request. */
  readonly meter = new WorkBudget(REQUEST_KEYS_MAX, TOUCHED_BYTES_MAX);
  /** The request's soft budget. Reads and deletes beyond it are deferred. */
  readonly share = new WorkBudget(INLINE_ROWS_MAX, LEADER_BYTES_MAX);
  readonly ops: Op[] = [];
  readonly changes = new Map<string, KvKeyChange>();
  historyBytes = 0;
  private readonly draft: ProposalDraft;
  private readonly number: number;
  private own: Overlay | null = null;
  private removal: BulkDelete | null = null;

  /** An earlier `number` is that of a rollback, to whose event this adds a part. */
  constructor(draft: ProposalDraft, number = draft.state.revision + 1) {
    this.draft = draft;
    this.number = number;
  }

  /** The store's revision number, counting this request's changes so far. */
  get reached(): number {
    return this.changes.size > 0 || this.removal !== null ? this.number : this.number - 1;
  }

  /** A view of the store that includes this request's changes so far. */
  get source(): KvView {
    const { draft, ops, removal } = this;
    if (ops.length === 0 && removal === null) return draft;
    this.own ??= new Overlay(draft.view, draft.proposed);
    for (const op of ops.slice(this.own.ops.length)) this.own.ops.push(op);
    return {
      view: this.own.rows,
      state: removal === null ? draft.state : { ...draft.state, removal },
    };
  }

  /** The number of keys that this revision can still delete within the current proposal. */
  get deletableCount(): number {
    return Math.floor((this.draft.term.opsMax - this.ops.length - 2) / OPS_PER_DELETE);
  }

  /** Throws `NEXT_PROPOSAL` if the key cannot be changed in this proposal. */
  claim(key: Uint8Array): void {
    const { draft } = this;
    if (this.removal?.spans.some((span) => spanContains(span, key)))
      throw new KvFault("duplicate-key");
    if (draft.state.removal !== null) {
      const row = draft.view.get(replicatedKeys.kv(key));
      const isInSpan = draft.state.removal.spans.some((span) => spanContains(span, key));
      if (isInSpan || (row !== null && isBulkDeleted(draft, key, row))) draft.awaitRemoval();
    }
    this.nameOf(key);
  }

  private nameOf(key: Uint8Array): string {
    const { draft } = this;
    const { state } = draft;
    const isLater = isRollingBack(state) && this.number > state.removal.revision;
    if (isLater && draft.rows.get(stagedKey(replicatedKeys.kv(key))) !== null) draft.awaitMove();
    const name = toHex(key);
    if (draft.written.has(name)) throw NEXT_PROPOSAL;
    if (this.changes.has(name)) throw new KvFault("duplicate-key");
    return name;
  }

  /**
   * Starts a bulk delete of a key range or of a lease's keys, and returns the range's index within it.
   * Throws `NEXT_PROPOSAL` if another is in progress, or the proposal has already changed keys.
   */
  remove(keys: KeySpan | bigint): number {
    const { draft, number: revision } = this;
    // The move may itself wait for the room that this delete would free, so its client must split it.
    if (draft.state.restore?.switched != null && draft.term.isTight && typeof keys !== "bigint")
      throw new KvFault("too-wide");
    draft.awaitRemoval();
    draft.awaitMove();
    if (draft.written.size > 0) throw NEXT_PROPOSAL;
    const first = { revision, partCount: 1, lease: 0n, spans: [], from: NO_BYTES, counts: [0] };
    if (typeof keys === "bigint") {
      this.removal = { ...first, lease: keys };
      return 0;
    }
    for (const { key, after } of this.changes.values())
      if (after !== null && spanContains(keys, key)) throw new KvFault("duplicate-key");
    const spans = [...(this.removal?.spans ?? []), { key: keys.key, end: keys.end }];
    this.meter.spend(0, KEY_COPY_COUNT * (keys.key.length + keys.end.length));
    this.removal = { ...first, spans };
    return spans.length - 1;
  }

  put(key: Uint8Array, value: Uint8Array, lease: bigint, before: KeyState | null): void {
    const { state } = this.draft;
    const after = {
      createRevision: before?.createRevision ?? this.number,
      modRevision: this.number,
      version: (before?.version ?? 0) + 1,
      lease,
      valueBytes: value.length,
    };
    this.record({ key, before, after }, before);
    this.meter.spend(0, value.length);
    if (state.headsAfter === null)
      this.ops.push(
        { op: "put", key: replicatedKeys.kv(key), value },
        { op: "put", key: rowKeys.meta(key), value: metaRow.encode(after) },
      );
    else {
      if (before !== null && !hasValueRow(state, before.modRevision)) {
        this.ops.push({ op: "del", key: rowKeys.meta(key) });
        this.meter.spend(0, key.length);
      }
      // Order matters: a `/kv/` watch expects the value row just before the key's metadata row.
      this.ops.push(
        { op: "put", key: valueKey(state, this.number, key), value },
        { op: "put", key: replicatedKeys.kv(key), value: headRow.encode(after) },
      );
    }
    if (lease !== 0n && lease !== before?.lease)
      this.ops.push({ op: "put", key: rowKeys.leased(lease, key), value: NO_BYTES });
  }

  /** Deletes a key. The caller must already have charged `meter` for `before.value`. */
  delete(before: KeyState): void {
    const { key, modRevision } = before;
    this.record({ key, before, after: null }, before);
    this.ops.push({ op: "del", key: replicatedKeys.kv(key) });
    if (!hasValueRow(this.draft.state, modRevision))
      this.ops.push({ op: "del", key: rowKeys.meta(key) });
  }

  /** Adds a change to the history. On a nearly full disk the old value is dropped, so that a delete frees space. */
  private record(change: KvKeyChange, before: KeyState | null): void {
    const { key } = change;
    const { state, term } = this.draft;
    this.changes.set(this.nameOf(key), change);
    this.meter.spend(0, KEY_COPY_COUNT * key.length + CHANGE_BYTES);
    this.historyBytes += HISTORY_BYTES + key.length;
    if (before === null) return;
    const { modRevision, value, valueBytes, lease } = before;
    if (lease !== 0n && lease !== change.after?.lease) {
      this.ops.push({ op: "del", key: rowKeys.leased(lease, key) });
      this.draft.vacated.add(lease);
    }
    if (!term.isTight) this.historyBytes += key.length + valueBytes;
    if (value === null) {
      invariant(hasValueRow(state, modRevision), "kv: a key without a head is read with its value");
      if (term.isTight) this.ops.push({ op: "del", key: valueKey(state, modRevision, key) });
    } else if (!term.isTight)
      this.ops.push({ op: "put", key: valueKey(state, modRevision, key), value });
  }

  /**
   * Adds what a write needs to keys that a restore has not moved yet: the rows of the replaced keys go
   * first, and the staged rows, which readers see, get the same changes.
   */
  private followRestore(): void {
    const { draft, ops } = this;
    const { state, rows } = draft;
    const unmoved = ops.filter(({ key }) => isUnmoved(state, key));
    if (unmoved.length === 0) return;
    // The write keeps the restored value in the history, where an earlier event may still name its row.
    if (state.swept < (state.restore?.switched?.revision ?? 0)) draft.awaitMove();
    for (const { key } of this.changes.values()) {
      const head = replicatedKeys.kv(key);
      if (isUnmoved(state, head))
        ops.unshift(...replacedRowOps({ view: rows, state }, key, rows.get(head), draft.vacated));
    }
    for (const op of unmoved) ops.push({ ...op, key: stagedKey(op.key) });
    for (const { key } of unmoved) this.meter.spend(0, 2 * key.length + CHANGE_BYTES);
    // Once the keys are moved, the write needs less.
    if (this.meter.isSpent || ops.length >= draft.term.opsMax) draft.awaitMove();
  }

  /** Charges the proposal's budget for this revision's work, whether or not the revision was committed. */
  close(): void {
    const { meter, share, draft } = this;
    draft.meter.spend(REQUEST_KEYS_MAX - meter.rows, TOUCHED_BYTES_MAX - meter.bytes);
    draft.meter.spend(INLINE_ROWS_MAX - share.rows, LEADER_BYTES_MAX - share.bytes);
  }

  /** Adds the changes, if there are any, to the proposal. Throws `NEXT_PROPOSAL` or a KvFault. */
  commit(): void {
    const { draft, changes, number, historyBytes, removal } = this;
    if (changes.size === 0 && removal === null) return;
    invariant(number === draft.state.revision + 1, "kv: revisions follow each other without a gap");
    if (draft.state.restore?.switched != null) this.followRestore();
    if (this.ops.length >= draft.term.opsMax) throw new KvFault("too-wide");
    if (this.ops.length >= draft.opsLeft) throw NEXT_PROPOSAL;
    const isLarge = TOUCHED_BYTES_MAX - this.meter.bytes > SHARING_BYTES_MAX;
    if (isLarge && (!draft.isEmpty || draft.isRemovalAwaited)) throw NEXT_PROPOSAL;
    draft.isEmpty = false;
    for (const op of this.ops) draft.ops.push(op);
    for (const name of changes.keys()) draft.written.add(name);
    draft.advance([...changes.values()], historyBytes, removal);
  }
}

/** Runs `work` as the next revision. Nothing is written if it throws. */
export function inNewRevision<T>(draft: ProposalDraft, work: (revision: RevisionDraft) => T): T {
  const revision = new RevisionDraft(draft);
  try {
    const result = work(revision);
    revision.commit();
    return result;
  } finally {
    revision.close();
  }
}
