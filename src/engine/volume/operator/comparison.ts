/**
 * Adds up the comparison of a volume's mirrors, region by region, and says what it found. The command
 * `volume verify` and the simulator share it.
 */
import { EngineError } from "../../base/errors.ts";
import { AREA_BLOCKS } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import type { CompareResult } from "../commands.ts";

const RANGES_MAX = 1_000;
const RANGES_SHOWN_MAX = 10;

export type MirrorComparison = {
  blocks: number;
  differ: number;
  repaired: number;
  /** The first 1,000 byte ranges that differ. */
  ranges: { offset: number; bytes: number }[];
  /** Blocks of which no compared mirror has a good copy. */
  lost: number;
  mirrors: string[];
  /** Mirrors that were not clean or not reachable. */
  skipped: string[];
};

export const newComparison = (sizeBytes: number): MirrorComparison => ({
  blocks: sizeBytes / BLOCK_BYTES,
  differ: 0,
  repaired: 0,
  ranges: [],
  lost: 0,
  mirrors: [],
  skipped: [],
});

export function addRegion(
  total: MirrorComparison,
  region: Pick<CompareResult, "differing" | "repaired" | "lost" | "mirrors" | "skipped">,
): void {
  for (const range of region.differing) {
    const offset = (range.first % AREA_BLOCKS) * BLOCK_BYTES;
    const bytes = range.count * BLOCK_BYTES;
    const last = total.ranges.at(-1);
    total.differ += range.count;
    if (last !== undefined && last.offset + last.bytes === offset) last.bytes += bytes;
    else if (total.ranges.length < RANGES_MAX) total.ranges.push({ offset, bytes });
  }
  total.repaired += region.repaired;
  total.lost += region.lost;
  total.skipped = [...new Set([...total.skipped, ...region.skipped])];
  total.mirrors = region.mirrors.filter((mirror) => !total.skipped.includes(mirror));
}

/** Whether the check fails: a difference remains, or a mirror was left out. */
export const hasFindings = ({ differ, repaired, skipped }: MirrorComparison): boolean =>
  differ > repaired || skipped.length > 0;

/** The error of a repair that has found blocks without a good copy, or null. */
export const lossOf = (name: string, { lost }: MirrorComparison): EngineError | null =>
  lost === 0
    ? null
    : new EngineError("VOLUME_BLOCK_LOST", `${name}: ${lost} blocks could not be repaired`);

export function comparisonLines(name: string, found: MirrorComparison): string[] {
  const { blocks, differ, repaired, ranges, mirrors, skipped } = found;
  return [
    differ === 0
      ? `${name}: ${blocks} blocks are equal on ${mirrors.join(", ")}`
      : `${name}: ${differ} of ${blocks} blocks differ or are damaged on ${mirrors.join(", ")}${repaired > 0 ? `; ${repaired} repaired` : ""}`,
    ...ranges
      .slice(0, RANGES_SHOWN_MAX)
      .map(({ offset, bytes }) => `  [${offset}, ${offset + bytes})`),
    ...(ranges.length > RANGES_SHOWN_MAX ? ["  and more; --json lists them"] : []),
    ...(skipped.length > 0
      ? [`not compared, because stale or unreachable: ${skipped.join(", ")}`]
      : []),
  ];
}
