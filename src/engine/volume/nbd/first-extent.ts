/**
 * Block status for a client that wants only the first extent of a range. It looks at a short piece
 * first, and at longer ones while the extent goes on, so the cost follows the answer's length.
 */
import type { Disk } from "../disk.ts";
import type { BlockRange, Extent } from "../runs.ts";

/** The number of blocks that the first block status query covers: one page of the block table. */
const FIRST_BLOCKS = 256;
const GROWTH = 16;

/** Finds a range's leading blocks of one kind (data, zero or hole). Calls back with null on an error. */
export function firstExtent(
  disk: Pick<Disk, "extents">,
  range: BlockRange,
  done: (extents: readonly Extent[] | null) => void,
): void {
  const ask = (found: Extent | null, blocksMax: number): void => {
    const covered = found?.count ?? 0;
    const count = Math.min(blocksMax, range.count - covered);
    disk.extents({ first: range.first + covered, count }, (extents) => {
      const next = extents?.[0];
      if (next === undefined) return done(null);
      if (found !== null && next.kind !== found.kind) return done([found]);
      const whole = { kind: next.kind, count: covered + next.count };
      if (next.count < count || whole.count === range.count) done([whole]);
      else ask(whole, blocksMax * GROWTH);
    });
  };
  ask(null, FIRST_BLOCKS);
}
