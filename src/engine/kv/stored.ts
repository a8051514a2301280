/**
 * Finds keys, values and events in the rows of any format (docs/design/revisions.md).
 */
import { EngineError } from "../base/errors.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import type { Found, View } from "../paxos/services/view.ts";
import { replicatedKeys } from "../store/keys.ts";
import type { Entry } from "./commands.ts";
import {
  type Event,
  GROUP_CHANGES_MAX,
  groupIn,
  headRow,
  isApart,
  type Meta,
  metaRow,
  revisionIn,
  rowKeys,
  type State,
  stateOf,
  valueKey,
} from "./schema.ts";

/** One state of the store. */
export type Source = {
  readonly view: View;
  readonly state: State;
  /** The newest events of a proposal, which have no row yet. */
  readonly unwritten?: readonly Event[];
};

/** The newest state of a key. `value` is null if it has a row of its own, and was not read. */
export type Head = Meta & {
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
  readonly valueBytes: number;
};

const HEAD_BYTES = headRow.encode({
  createRevision: 0,
  modRevision: 0,
  version: 0,
  lease: 0n,
  valueBytes: 0,
}).length;

/** A value of an older format may look like a head, so only the row's version tells them apart. */
const isHead = ({ headsAfter }: State, row: Found): boolean =>
  headsAfter !== null && (headsAfter.version === 0 || row.version > headsAfter.version);

/** A key that was last written in format 1 has no meta row. Its version is its revision. */
function metaOf(view: View, key: Uint8Array, row: Found): Meta {
  const found = view.get(rowKeys.meta(key));
  if (found !== null) return metaRow.decode(found.value);
  return { createRevision: row.version, modRevision: row.version, version: 1, lease: 0n };
}

/** `row` is the key's row under `kv/key/`. */
export function headOf({ view, state }: Source, key: Uint8Array, row: Found): Head {
  const head = isHead(state, row) ? headRow.decode(row.value) : null;
  const { createRevision, modRevision, version, lease } = head ?? metaOf(view, key, row);
  const value = head === null ? row.value : null;
  const valueBytes = head?.valueBytes ?? row.value.length;
  return { key, value, valueBytes, createRevision, modRevision, version, lease };
}

export function newestHead(source: Source, key: Uint8Array): Head | null {
  const row = source.view.get(replicatedKeys.kv(key));
  return row === null ? null : headOf(source, key, row);
}

export const entryOf = (key: Uint8Array, value: Uint8Array, meta: Meta): Entry => ({
  key,
  value,
  createRevision: meta.createRevision,
  modRevision: meta.modRevision,
  version: meta.version,
  lease: meta.lease,
});

export const withValue = (source: Source, head: Head): Entry =>
  head.value === null ? entryAt(source, head.key, head) : entryOf(head.key, head.value, head);

/** A key as `meta` describes it, which must be the newest state or in the retained history. */
export const entryAt = (source: Source, key: Uint8Array, meta: Meta): Entry =>
  entryOf(key, valueAt(source, key, meta.modRevision), meta);

export function valueAt({ view, state }: Source, key: Uint8Array, modRevision: number): Uint8Array {
  const row =
    view.get(valueKey(state, modRevision, key)) ??
    (isApart(state, modRevision) ? null : view.get(replicatedKeys.kv(key)));
  if (row === null)
    throw new EngineError("STORE_CORRUPT", `a value of revision ${modRevision} is missing`);
  return row.value;
}

/** The rows under `kv/key/` as format 1 has them: each with its value. */
export function plainView(view: View): View {
  let state: State | null | undefined;
  const plain = (rowKey: Uint8Array, row: Found): Found => {
    if (row.value.length !== HEAD_BYTES) return row;
    state ??= stateOf(view);
    if (state === null || !isHead(state, row)) return row;
    const value = valueAt(
      { view, state },
      userKeyOf(rowKey),
      headRow.decode(row.value).modRevision,
    );
    return { value, version: row.version };
  };
  return {
    get(key) {
      const row = view.get(key);
      return row === null ? null : plain(key, row);
    },
    *range(from, to) {
      for (const row of view.range(from, to)) {
        const { value, version } = plain(row.key, row);
        yield { key: row.key, value, version };
      }
    },
  };
}

/** The event of a revision, and the later ones of its row. None if it is erased. */
export function storedEvents(source: Source, revision: number): readonly Event[] {
  const { view, state, unwritten = [] } = source;
  const firstUnwritten = state.revision + 1 - unwritten.length;
  if (revision >= firstUnwritten) return unwritten.slice(revision - firstUnwritten);
  const key = rowKeys.event(revision);
  // A lookup costs much less than a scan.
  const own = view.get(key);
  if (own !== null) return groupIn(own.value).events.slice(-1);
  const [later] = view.range(key, rowKeys.event(revision + GROUP_CHANGES_MAX));
  if (later === undefined) return [];
  const { events } = groupIn(later.value);
  const count = revisionIn(later.key) + 1 - revision;
  return count > events.length ? [] : events.slice(-count);
}

/** Like `storedEvents`. The first revision of a store, and that of a recovery, changed nothing. */
export function eventsFrom(source: Source, revision: number): readonly Event[] {
  const events = storedEvents(source, revision);
  if (events.length > 0) return events;
  if (revision <= Math.max(1, source.state.compacted)) return [[]];
  throw new EngineError("STORE_CORRUPT", `the event of revision ${revision} is missing`);
}

export const changesAt = (source: Source, revision: number): Event =>
  eventsFrom(source, revision)[0] ?? [];
