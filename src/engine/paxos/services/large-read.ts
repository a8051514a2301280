/**
 * Reads of the store that are too large for the main thread (docs/design/lanes.md). Each is a generator
 * over one state that never changes: a snapshot of the store, under a copy of the rows that were chosen
 * and not yet applied. Its request and its result are plain data.
 */
import { compareBytes, toHex } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import { prefixEnd } from "../../store/keys.ts";
import type { StoreSnapshot } from "../../store/types.ts";
import { bytes, list, nullable, struct, u53 } from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import { emptyOverlay, overlayKeys, overlayRowAt, type RowOverlay } from "./overlay.ts";
import { overlaid, type View } from "./view.ts";

/** A range of row keys, `[from, end)`. */
export type RowSpan = RowOverlay["ranges"][number];
export const rowsUnder = (prefix: Uint8Array): RowSpan => ({
  from: prefix,
  end: prefixEnd(prefix),
});

/**
 * A read that runs in steps. It yields after a few milliseconds of work, with the next part of its
 * answer if it has one. It must not use that part again.
 */
export type ReadSteps<Result> = Generator<Uint8Array | undefined, Result, undefined>;

export type FrozenState = {
  readonly view: View;
  readonly version: number;
  /** The store's snapshot without the unapplied changes, so it may be older than `version`. */
  readonly stored: StoreSnapshot;
  /** What reads leave for later ones on the same thread, by name. It is emptied when reads pause. */
  readonly memory: Map<string, unknown>;
};

export type LargeRead<Ask, Result> = {
  /** The name by which a worker thread finds this read, in `node/lane/reader.ts`. */
  readonly name: string;
  /** Returns the key ranges that a request may read. Null for a dump, which reads only the snapshot. */
  readonly spansOf: ((ask: Ask) => readonly RowSpan[]) | null;
  run(state: FrozenState, ask: Ask): ReadSteps<Result>;
};

/**
 * Runs a read on the newest chosen state at the time of the first `next`. It advances only while
 * its caller asks for parts. Throws NOT_READY during a store sync.
 */
export type LargeReads = <Ask, Result>(
  read: LargeRead<Ask, Result>,
  ask: Ask,
) => AsyncGenerator<Uint8Array | undefined, Result, undefined>;

export type CollectedRead<Result> = { readonly parts: Uint8Array[]; readonly result: Result };

/** Runs a read to its end. `check` is called after each step, and ends the read if it throws. */
export async function collectRead<Result>(
  steps: AsyncGenerator<Uint8Array | undefined, Result, undefined>,
  check = (): void => {},
): Promise<CollectedRead<Result>> {
  const parts: Uint8Array[] = [];
  await using open = steps;
  for (;;) {
    const step = await open.next();
    if (step.done === true) return { parts, result: step.value };
    if (step.value !== undefined) parts.push(step.value);
    check();
  }
}

type OverlayRow = NonNullable<ReturnType<RowOverlay["rows"]["get"]>>;

const COUNT_MAX = 2 ** 32 - 1;
const overlayRow = struct({
  key: bytes(COUNT_MAX),
  value: nullable(bytes(COUNT_MAX)),
  wroteAt: u53,
});
export const overlayRows = record("unapplied rows", { rows: list(overlayRow, COUNT_MAX) });

/** The changes of unapplied versions within some key ranges. */
export type UnappliedChanges = {
  readonly version: number;
  readonly spans: readonly RowSpan[];
  /** The changed rows, encoded as one buffer, because each array in a message to a worker thread is costly. */
  readonly rows: Uint8Array;
  readonly erased: readonly RowSpan[];
};

/** Extracts the unapplied changes within `spans`. `layers` are newest first. */
export function unappliedIn(
  layers: readonly RowOverlay[],
  spans: readonly RowSpan[],
  version: number,
): UnappliedChanges {
  const rows: ReturnType<typeof overlayRow.read>[] = [];
  for (const [at, layer] of layers.entries()) {
    const newer = layers.slice(0, at);
    for (const { from, end } of spans)
      for (const name of overlayKeys(layer, toHex(from), toHex(end))) {
        const row = layer.rows.get(name) as OverlayRow;
        if (newer.every((each) => overlayRowAt(each, row.key, name) === undefined))
          rows.push(row.op === "put" ? row : { key: row.key, value: null, wroteAt: 0 });
      }
  }
  const isMet = ({ from, end }: RowSpan): boolean =>
    spans.some((span) => compareBytes(from, span.end) < 0 && compareBytes(span.from, end) < 0);
  const erased = layers.flatMap(({ ranges }) => ranges.filter(isMet));
  return { version, spans, rows: overlayRows.encode({ rows }), erased };
}

export function frozenState(
  stored: StoreSnapshot,
  unapplied: UnappliedChanges,
  memory = new Map<string, unknown>(),
): FrozenState {
  const { version, spans, erased } = unapplied;
  const { rows } = overlayRows.decode(unapplied.rows);
  const isErased = (key: Uint8Array): boolean => erased.some((span) => isIn(key, span));
  const below: View = {
    get(key) {
      const row = erased.length > 0 && isErased(key) ? undefined : stored.row(key);
      return row === undefined ? null : { value: row.value, version: row.wroteAt };
    },
    range(from, to) {
      const found = stored.found(from, to);
      return erased.length === 0 ? found : Iterator.from(found).filter(({ key }) => !isErased(key));
    },
  };
  const layer = emptyOverlay();
  for (const { key, value, wroteAt } of rows)
    layer.rows.set(
      toHex(key),
      value === null ? { op: "del", key } : { op: "put", key, value, wroteAt },
    );
  const whole = rows.length === 0 ? below : overlaid(below, layer);
  // A row outside the declared spans could be stale.
  const mustBeNamed = (from: Uint8Array, to: Uint8Array): void =>
    invariant(
      spans.some((span) => isIn(from, span) && compareBytes(to, span.end) <= 0),
      "a large read keeps to the rows that it named",
    );
  const view: View = {
    get(key) {
      mustBeNamed(key, key);
      return whole.get(key);
    },
    range(from, to) {
      if (compareBytes(from, to) >= 0) return [];
      mustBeNamed(from, to);
      return whole.range(from, to);
    },
  };
  return { view, version, stored, memory };
}

const isIn = (key: Uint8Array, { from, end }: RowSpan): boolean =>
  compareBytes(from, key) <= 0 && compareBytes(key, end) < 0;
