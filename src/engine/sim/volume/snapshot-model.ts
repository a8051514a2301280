/**
 * What one snapshot of a seed may show (invariant V13 of docs/design/simulator.md): for each sector
 * a value that the volume had while the snapshot was taken, and after its first read only that one.
 */
import type { BlockRange } from "../../volume/runs.ts";
import type { Snapshot } from "../../wire/volume-layers.ts";
import { sectorsOf } from "./connection.ts";
import { hex, sectorValuesIn, type VolumeHistory } from "./history.ts";

export class SnapshotModel {
  readonly name: string;
  /** The snapshot's row, or null until an owner's map lists it as ready. */
  row: Snapshot | null = null;
  /** The snapshot is `doomed` once a deletion has started, and `deleted` once one has succeeded. */
  fate: "kept" | "doomed" | "deleted" = "kept";
  /** The values that each sector may have. */
  private readonly allowed = new Map<number, Set<number>>();
  private readonly epoch: number;
  private readonly ends: ((isWithinEpoch: boolean) => void)[];

  constructor(name: string, history: VolumeHistory, epoch: number, regions: readonly BlockRange[]) {
    this.name = name;
    this.epoch = epoch;
    this.ends = regions.map(sectorsOf).map((sectors) => {
      const end = history.copyFromNow(epoch, sectors);
      return (isWithinEpoch) => {
        for (const [at, values] of end(isWithinEpoch).entries())
          this.allowed.set(sectors.from + at, values);
      };
    });
  }

  /** The value of each sector of the snapshot, or null while any sector has several possible values. */
  get content(): Map<number, number> | null {
    const known = [...this.allowed].flatMap(([sector, [value, other]]) =>
      value === undefined || other !== undefined ? [] : [[sector, value] as const],
    );
    return this.row !== null && known.length === this.allowed.size ? new Map(known) : null;
  }

  /** Records that the owner of `epoch` lists the snapshot as ready. */
  appeared(row: Snapshot, epoch: number): void {
    this.row = row;
    for (const end of this.ends) end(epoch === this.epoch);
  }

  /** Returns what is wrong with the data of a read, or null. */
  judge(range: BlockRange, data: Uint8Array): string | null {
    const { from } = sectorsOf(range);
    for (const [at, value] of sectorValuesIn(data).entries()) {
      const allowed = this.allowed.get(from + at) ?? new Set<number>();
      if (value === null || !allowed.has(value))
        return `V13 the snapshot ${this.name} has ${value === null ? "two contents" : hex(value)} in sector ${from + at}, expected ${[...allowed].map(hex).join(" or ")}`;
      this.allowed.set(from + at, new Set([value]));
    }
    return null;
  }
}
