/**
 * A read-only view of the replicated state at one version, for services and reads. It is the
 * snapshot, overlaid with versions that are chosen but not yet applied and, when the leader
 * evaluates writes, with its own proposals. Valid until another version is proposed or learned.
 */
import { compareBytes, toHex } from "../../base/bytes.ts";
import type { Snapshot, WriteBatch } from "../../base/effects.ts";
import {
  addToOverlay,
  emptyOverlay,
  mergeOverlay,
  overlayKeys,
  overlayRowAt,
  type RowOverlay,
} from "./overlay.ts";

export type ViewValue = {
  readonly value: Uint8Array;
  /** The version that wrote the row. */
  readonly version: number;
};
type FoundRow = ViewValue & { readonly key: Uint8Array };

type KeysOnly = { readonly isKeysOnly: true };

export type View = {
  get(key: Uint8Array): ViewValue | null;
  /** Rows of `[from, to)` in key order, read lazily. With `isKeysOnly`, their values may be empty. */
  range(from: Uint8Array, to: Uint8Array, options?: KeysOnly): Iterable<FoundRow>;
};

/** The fields of a `PaxosEntry` that a view needs. `core/state.ts` describes them. */
type Entry = { readonly version: number; readonly ops: WriteBatch; layer: RowOverlay | null };
type Unapplied = {
  readonly leaving: RowOverlay;
  readonly waiting: RowOverlay;
  readonly unmerged: Entry[];
};
type Source = {
  readonly state: {
    readonly last: number;
    readonly votes: { readonly accepted: ReadonlyMap<number, Entry> };
    readonly applying: Unapplied;
  };
  readonly snap: Snapshot;
};

/** A view of the state at `version`, which lies between the newest chosen and the newest proposed version. */
export function viewAt(ctx: Source, version: number): View {
  let overlays: readonly RowOverlay[] | null = null; // built lazily, since most writes read nothing
  const { snap } = ctx;
  const get = (key: Uint8Array): ViewValue | null => {
    overlays ??= overlaysAt(ctx, version);
    return lookUpRow(snap, overlays, key);
  };
  return {
    get,
    range: (from, to, options) => rangeOf(snap, overlaysAt(ctx, version), from, to, options),
  };
}

export const storedView = (snap: Snapshot): View => ({
  get: (key) => lookUpRow(snap, [], key),
  range: (from, to, options) => rangeOf(snap, [], from, to, options),
});

/** Returns `view` with an overlay of row changes on top. The overlay may grow between reads. */
export function overlaid(view: View, layer: RowOverlay): View {
  const get = (key: Uint8Array): ViewValue | null => {
    const overlaid = layer.rows.size === 0 ? undefined : overlayRowAt(layer, key, toHex(key));
    if (overlaid === undefined) return view.get(key);
    return overlaid.op === "del" ? null : { value: overlaid.value, version: overlaid.wroteAt };
  };
  return {
    get,
    range: (from, to, options) =>
      merged(view.range(from, to, options), keysInOverlays([layer], from, to), get),
  };
}

/** Looks up a row in the snapshot under these layers, which are newest first. */
export function lookUpRow(
  snap: Snapshot,
  layers: readonly RowOverlay[],
  key: Uint8Array,
): ViewValue | null {
  const name = layers.length > 0 ? toHex(key) : "";
  for (const layer of layers) {
    const overlaid = overlayRowAt(layer, key, name);
    if (overlaid !== undefined)
      return overlaid.op === "del" ? null : { value: overlaid.value, version: overlaid.wroteAt };
  }
  const row = snap.row("replicated", key);
  return row === undefined ? null : { value: row.value, version: row.wroteAt };
}

/** Returns the overlays of the unapplied versions, newest first. */
export function overlaysAt({ state }: Source, version: number): RowOverlay[] {
  const layers = [state.applying.leaving, mergeWaiting(state.applying)].filter(
    ({ rows, ranges }) => rows.size + ranges.length > 0,
  );
  for (let next = state.last + 1; next <= version; next++) {
    const entry = state.votes.accepted.get(next);
    if (entry !== undefined) layers.push(layerOf(entry));
  }
  return layers.reverse();
}

/** The overlay of the versions chosen since the last commit began. */
export function mergeWaiting({ waiting, unmerged }: Unapplied): RowOverlay {
  for (const { version, ops, layer } of unmerged) {
    if (layer === null) addToOverlay(waiting, version, ops);
    else mergeOverlay(waiting, layer);
  }
  unmerged.length = 0;
  return waiting;
}

function layerOf(entry: Entry): RowOverlay {
  if (entry.layer === null) {
    entry.layer = emptyOverlay();
    addToOverlay(entry.layer, entry.version, entry.ops);
  }
  return entry.layer;
}

function rangeOf(
  snap: Snapshot,
  layers: readonly RowOverlay[],
  from: Uint8Array,
  to: Uint8Array,
  options?: KeysOnly,
): Iterable<FoundRow> {
  const get = (key: Uint8Array): ViewValue | null => lookUpRow(snap, layers, key);
  return merged(storedIn(snap, layers, from, to, options), keysInOverlays(layers, from, to), get);
}

/** A row of the snapshot. Its version costs a second lookup, which most scans do not need. */
class StoredRow implements FoundRow {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  private readonly snap: Snapshot;

  constructor(snap: Snapshot, key: Uint8Array, value: Uint8Array) {
    this.key = key;
    this.value = value;
    this.snap = snap;
  }

  get version(): number {
    return this.snap.row("replicated", this.key)?.wroteAt ?? 0;
  }
}

/** The rows of the snapshot that no layer erases as part of a range. */
function* storedIn(
  snap: Snapshot,
  layers: readonly RowOverlay[],
  from: Uint8Array,
  to: Uint8Array,
  options?: KeysOnly,
): Generator<FoundRow> {
  const erased = layers
    .flatMap(({ ranges }) => ranges)
    .filter((range) => compareBytes(range.from, to) < 0 && compareBytes(from, range.end) < 0);
  const isErased = (key: Uint8Array): boolean =>
    erased.some((range) => compareBytes(range.from, key) <= 0 && compareBytes(key, range.end) < 0);
  for (const [key, value] of snap.range("replicated", from, to, options))
    if (erased.length === 0 || !isErased(key)) yield new StoredRow(snap, key, value);
}

/** The hex keys in `[from, to)` that the layers touch. Hex sorts like the bytes. */
function keysInOverlays(layers: readonly RowOverlay[], from: Uint8Array, to: Uint8Array): string[] {
  const [fromName, toName] = [toHex(from), toHex(to)];
  const found = layers
    .map((layer) => overlayKeys(layer, fromName, toName))
    .filter(({ length }) => length > 0);
  return found.length > 1 ? [...new Set(found.flat())].sort() : (found[0] ?? []);
}

/** Merges the underlying rows with the overlay's keys, whose rows come from `get`. Each key appears once, in order. */
const merged = (
  below: Iterable<FoundRow>,
  overlaid: readonly string[],
  get: View["get"],
): Iterable<FoundRow> => (overlaid.length === 0 ? below : interleaved(below, overlaid, get));

function* interleaved(
  below: Iterable<FoundRow>,
  overlaid: readonly string[],
  get: View["get"],
): Generator<FoundRow> {
  function* overlayRow(name: string): Generator<FoundRow> {
    const key = Uint8Array.fromHex(name);
    const found = get(key);
    if (found !== null) yield { key, ...found };
  }
  let at = 0;
  for (const row of below) {
    const name = at < overlaid.length ? toHex(row.key) : "";
    let isOverlaid = false;
    for (let next = overlaid[at]; next !== undefined && next <= name; next = overlaid[++at]) {
      isOverlaid = next === name;
      yield* overlayRow(next);
    }
    if (!isOverlaid) yield row;
  }
  for (const name of overlaid.slice(at)) yield* overlayRow(name);
}
