/**
 * Compaction (docs/design/revisions.md). `compact` only moves the oldest readable revision. The
 * leader's sweeps then erase the events below it, a few at a time, with the values that they replaced.
 */
import { readU64be } from "../base/bytes.ts";
import { KvFault, type KvResult } from "./commands.ts";
import type { Draft } from "./draft.ts";
import { eventRow, rowKeys, type State } from "./schema.ts";

/** One sweep ends after the event that takes it beyond this many rows, or fewer on a full disk. */
const SWEEP_ROWS = 4_000;
const TIGHT_SWEEP_ROWS = 100;
const SWEEP_BYTES = 512 * 1_024;

export function compact(draft: Draft, revision: number): KvResult {
  const { state } = draft;
  if (revision <= state.compacted && state.compacted > 0) throw new KvFault("compacted");
  if (revision > state.revision) throw new KvFault("future-revision");
  if (revision > state.compacted) draft.state = { ...state, compacted: revision };
  return { kind: "done", revision: state.revision, more: false };
}

/** The newest event is always kept. */
export const isSweepDue = (state: State, keepBytes: number): boolean =>
  state.swept < state.compacted || (state.historyBytes > keepBytes && state.swept < state.revision);

export function sweep(draft: Draft, keepBytes: number): KvResult {
  const state = { ...draft.state };
  const erased: Uint8Array[] = [];
  const rowsMax = draft.reign.isTight ? TIGHT_SWEEP_ROWS : SWEEP_ROWS;
  let [bytes, more] = [0, false];
  let next = state.revision;
  const events = draft.view.range(rowKeys.event(state.swept), rowKeys.event(state.revision));
  for (const { key, value } of events) {
    const revision = readU64be(key, key.length - 8) ?? 0;
    const isDue = revision < state.compacted || state.historyBytes > keepBytes;
    more = isDue && (erased.length > rowsMax || bytes > SWEEP_BYTES);
    if (more || !isDue) {
      next = revision;
      break;
    }
    const event = eventRow.decode(value);
    erased.push(key);
    for (const { key, before } of event.changes)
      if (before !== null) erased.push(rowKeys.old(before.modRevision, key));
    bytes += value.length;
    state.historyBytes -= event.bytes;
    state.compacted = Math.max(state.compacted, revision + 1);
  }
  for (const key of erased) draft.delete(key);
  draft.meter.spend(erased.length, bytes);
  if (next > state.swept) draft.state = { ...state, swept: next };
  return { kind: "done", revision: state.revision, more };
}
