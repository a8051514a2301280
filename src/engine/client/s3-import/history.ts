/**
 * Decides how the versions of one key in Cairn become those of the source (docs/design/import.md).
 * Versions can only be added at the end, or removed. Pure.
 */
import type { ListedVersion } from "../copier/listing.ts";

export type Original = ListedVersion & {
  /** The part of a copy's mark that names this version. */
  readonly mark: string;
};

export type Present = ListedVersion & {
  /** That part of its mark, or null unless an import from this source wrote it. */
  readonly mark: string | null;
};

export type HistoryPlan = {
  /** The versions that both sides have. */
  readonly pairs: (readonly [Original, Present])[];
  /** The versions to add, oldest first. */
  readonly writes: Original[];
  /** The versions to remove after the writes, because the source has lost them. */
  readonly removals: Present[];
  /** The versions that Cairn lacks and cannot add, because it has a later one. */
  readonly holes: Original[];
  /** The versions that neither the source has nor an import wrote. A key with one must stay as it is. */
  readonly foreign: Present[];
};

const isCopyOf = (original: Original, present: Present): boolean =>
  !original.isMarker &&
  (present.mark === null
    ? present.etag === original.etag && present.size === original.size
    : present.mark === original.mark);

/** Takes both histories oldest first. */
export function planHistory(source: readonly Original[], target: readonly Present[]): HistoryPlan {
  const plan: HistoryPlan = { pairs: [], writes: [], removals: [], holes: [], foreign: [] };
  /** The target's delete markers since its last paired object. Markers have no mark, so only their place counts. */
  const markers: Present[] = [];
  let at = 0;
  for (const present of target) {
    if (present.isMarker) {
      markers.push(present);
      continue;
    }
    let found = at;
    while (found < source.length && !isCopyOf(source[found] as Original, present)) found++;
    const original = source[found];
    if (original === undefined) {
      (present.mark === null ? plan.foreign : plan.removals).push(present);
      continue;
    }
    for (const passed of source.slice(at, found)) {
      const marker = passed.isMarker ? markers.shift() : undefined;
      if (marker === undefined) plan.holes.push(passed);
      else plan.pairs.push([passed, marker]);
    }
    for (const marker of markers.splice(0)) plan.removals.push(marker);
    plan.pairs.push([original, present]);
    at = found + 1;
  }
  for (const original of source.slice(at)) {
    const marker = original.isMarker && plan.writes.length === 0 ? markers.shift() : undefined;
    if (marker === undefined) plan.writes.push(original);
    else plan.pairs.push([original, marker]);
  }
  for (const marker of markers) plan.removals.push(marker);
  return plan.foreign.length > 0 ? { ...plan, writes: [], removals: [] } : plan;
}
