/**
 * Compaction (docs/design/revisions.md). `compactHistory` only moves the oldest readable revision. The
 * leader's sweeps then erase the events below it, a few at a time, with the values that they replaced.
 */

import { binarySearch } from "../base/search.ts";
import { KvFault, type KvResult } from "./commands.ts";
import { NEXT_PROPOSAL, type ProposalDraft } from "./draft.ts";
import {
  decodeEventGroup,
  deletesKey,
  eventKeyRevision,
  hasValueRow,
  type KvKeyChange,
  type KvState,
  rowKeys,
  valueKey,
} from "./schema.ts";

/** One sweep erases at most this many rows, or fewer on a full disk. */
const SWEEP_ROWS = 4_000;
const SWEEP_BYTES = 512 * 1_024;

/** How long history is pinned, so that a node can start reading a deferred result or reporting a bulk delete. */
const HOLD_MS = 10_000;

/** Keeps history from being erased until `untilMs`. For a bulk delete, `counts` has the keys deleted per range. */
type Hold = { readonly untilMs: number; readonly counts?: readonly number[] | undefined };

/** Returns the history pins by revision, in order of expiry. They exist only in the leader's memory. */
function holdsOf({ term: { memory, monotonicMs } }: ProposalDraft): Map<number, Hold> {
  if (!memory.has("kv.holds")) memory.set("kv.holds", new Map());
  const holds = memory.get("kv.holds") as Map<number, Hold>;
  for (const [revision, { untilMs }] of holds) {
    if (untilMs > monotonicMs) break;
    holds.delete(revision);
  }
  return holds;
}

export const historyPinOf = (draft: ProposalDraft, revision: number): Hold | undefined =>
  holdsOf(draft).get(revision);

export function pinHistory(
  draft: ProposalDraft,
  revision: number,
  counts = historyPinOf(draft, revision)?.counts,
): void {
  const holds = holdsOf(draft);
  holds.delete(revision);
  holds.set(revision, { untilMs: draft.term.monotonicMs + HOLD_MS, counts });
}

/** How long compacted events are kept for watches, unless a node asks again. */
export const WATCH_RETENTION_MS = 1_500;

/** Returns the revisions that are retained for watches, each with the time at which its retention ends. */
function keptOf({ term: { memory, monotonicMs } }: ProposalDraft): Map<number, number> {
  if (!memory.has("kv.kept")) memory.set("kv.kept", new Map());
  const kept = memory.get("kv.kept") as Map<number, number>;
  for (const [revision, untilMs] of kept) {
    if (untilMs > monotonicMs) break;
    kept.delete(revision);
  }
  return kept;
}

export function retainForWatches(draft: ProposalDraft, revision: number): void {
  const kept = keptOf(draft);
  kept.delete(revision);
  kept.set(revision, draft.term.monotonicMs + WATCH_RETENTION_MS);
}

export function compactHistory(draft: ProposalDraft, revision: number): KvResult {
  const { state } = draft;
  // On a nearly full disk every write compacts. That must not fail the script which comes to free space.
  const isRepeated = revision <= state.compacted && state.compacted > 0;
  if (isRepeated && !draft.term.isTight) throw new KvFault("compacted");
  if (revision > state.revision) throw new KvFault("future-revision");
  retainForWatches(draft, state.compacted);
  if (revision > state.compacted)
    draft.state = { ...state, compacted: revision, swept: Math.min(state.swept, revision - 1) };
  return { kind: "done", revision: state.revision, more: false };
}

/** Whether any history is compacted or over the size limit, and so due for erasing. The newest event always stays. */
export const isSweepDue = (state: KvState, keepBytes: number): boolean =>
  state.swept < state.compacted || (state.historyBytes > keepBytes && state.swept < state.revision);

export function sweepHistory(draft: ProposalDraft, keepBytes: number): KvResult {
  const state = { ...draft.state };
  const erased: Uint8Array[] = [];
  if (draft.opsLeft < draft.term.opsMax / 2) throw NEXT_PROPOSAL;
  const rowsMax = Math.min(SWEEP_ROWS, draft.opsLeft);
  let bytes = 0;
  let more = false;
  let next = state.removal?.revision ?? state.revision;
  const events = draft.view.range(rowKeys.event(state.swept), rowKeys.event(next));
  // A deferred result is read at the revision before that of its request.
  let heldFrom = Number.POSITIVE_INFINITY;
  for (const revision of holdsOf(draft).keys()) heldFrom = Math.min(heldFrom, revision - 1);
  if (state.removal !== null) heldFrom = Math.min(heldFrom, next - 1);
  // Watches cannot delay a sweep if the history exceeds its limit or the disk is nearly full.
  let dueBelow = state.compacted;
  if (!draft.term.isTight)
    for (const revision of keptOf(draft).keys()) dueBelow = Math.min(dueBelow, revision);
  // An import ends every watch anyway, and writes wait until the history before it is gone.
  if (state.restore?.rollback === null)
    dueBelow = Math.max(dueBelow, state.restore.switched?.revision ?? 0);
  for (const { key, value } of events) {
    const revision = eventKeyRevision(key);
    const isExcess = state.historyBytes > keepBytes && revision < heldFrom;
    const isDue = revision < dueBelow || isExcess;
    more = isDue && (erased.length >= rowsMax || bytes > SWEEP_BYTES);
    if (more || !isDue) {
      next = revision;
      break;
    }
    const group = decodeEventGroup(value);
    const leftCount = rowsMax - erased.length;
    const changes = group.events.flat().filter(({ before }) => before !== null);
    const oldAt = (at: number): Uint8Array => {
      const { key, before } = changes[at] as KvKeyChange;
      return valueKey(state, before?.modRevision ?? 0, key);
    };
    // A large history row takes several sweeps. Its values are erased in order, so search for the first
    // left.
    const searchedCount = changes.length >= leftCount ? changes.length : 0;
    const from = binarySearch(0, searchedCount, (at) => draft.view.get(oldAt(at)) !== null);
    for (let at = from; at < Math.min(changes.length, from + leftCount); at++)
      erased.push(oldAt(at));
    bytes += value.length;
    state.compacted = Math.max(state.compacted, revision + 1);
    more = changes.length - from >= leftCount;
    if (more) {
      next = revision;
      break;
    }
    erased.push(key);
    const isMarked =
      group.isLast ?? (hasValueRow(state, revision) && group.events.some(deletesKey));
    if (isMarked) erased.push(rowKeys.gone(revision));
    state.historyBytes -= group.bytes;
  }
  // A compaction is swept only once the values that its own revision replaced are gone too.
  const { compacted } = draft.state;
  if (state.swept < compacted && next >= compacted && state.compacted === compacted) {
    const isDue = !more && dueBelow === compacted && state.removal?.revision !== compacted;
    if (!isDue || !eraseLastReplaced(draft, erased, rowsMax)) {
      next = compacted - 1;
      more ||= isDue;
    }
  }
  for (const key of erased) draft.delete(key);
  draft.meter.spend(erased.length, bytes);
  if (next > state.swept || erased.length > 0) draft.state = { ...state, swept: next };
  return { kind: "done", revision: state.revision, more };
}

/**
 * Adds to `erased` the values that were replaced up to the compacted revision by events whose rows must
 * stay. Returns whether that was all of them. The leader remembers which rows it has found without any.
 */
function eraseLastReplaced(draft: ProposalDraft, erased: Uint8Array[], rowsMax: number): boolean {
  const { view, state, term } = draft;
  const { compacted } = state;
  const passed = term.memory.get("kv.passed") as { compacted: number; key: Uint8Array } | undefined;
  const from = passed?.compacted === compacted ? passed.key : rowKeys.event(compacted);
  const erasedBefore = erased.length;
  let readCount = 0;
  for (const row of view.range(from, rowKeys.event(state.revision + 1))) {
    const { events } = decodeEventGroup(row.value);
    const dueCount = events.length - (eventKeyRevision(row.key) - compacted);
    if (dueCount <= 0) break;
    if (erased.length === erasedBefore) term.memory.set("kv.passed", { compacted, key: row.key });
    if (readCount >= SWEEP_ROWS) return false;
    for (const { key, before } of events.slice(0, dueCount).flat()) {
      readCount++;
      const old = before === null ? null : valueKey(state, before.modRevision, key);
      if (old === null || view.get(old) === null) continue;
      if (erased.length >= rowsMax) return false;
      erased.push(old);
    }
  }
  return true;
}
