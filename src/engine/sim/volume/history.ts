/**
 * What the clients of one volume may see, sector by sector (invariants V1 to V4 of
 * docs/design/simulator.md). It knows only their requests and the responses. A write fills its sectors
 * with one 32-bit value, and writes are ordered by epoch and then by admission.
 */
import { SECTOR_BYTES } from "../host/files.ts";

/** Sectors `[from, to)`. */
export type Sectors = { readonly from: number; readonly to: number };
export type RankedWrite = Sectors & { readonly value: number; readonly rank: number };
/** For each sector of a read, the rank (position in the write order) of the oldest write that it may return. */
export type ReadBounds = Sectors & { readonly epoch: number; readonly ranks: readonly number[] };

type Sector = {
  /** The writes that the sector may still hold. */
  writes: Pick<RankedWrite, "value" | "rank">[];
  /** The rank of the sector's newest durable write, which no failure may lose. */
  kept: number;
  /** The rank of the sector's newest acknowledged or observed write. Only reads in the same epoch must reflect it. */
  seen: number;
};

const RANKS_PER_EPOCH = 2 ** 32;
const epochOf = (rank: number): number => Math.floor(rank / RANKS_PER_EPOCH);
export const hex = (value: number): string => value.toString(16).padStart(8, "0");

/** The value that fills each sector; null for a sector that mixes two. */
export function sectorValuesIn(data: Uint8Array): (number | null)[] {
  const words = new Uint32Array(data.buffer, data.byteOffset, data.length / 4);
  const step = SECTOR_BYTES / 4;
  const values: (number | null)[] = [];
  for (let at = 0; at < words.length; at += step) {
    const value = words[at] as number;
    let same = 1;
    while (same < step && words[at + same] === value) same++;
    values.push(same < step ? null : value);
  }
  return values;
}

export class VolumeHistory {
  private readonly report: (violation: string) => void;
  private readonly sectors = new Map<number, Sector>();
  /** Answered writes that no answered flush has covered. */
  private unflushed: RankedWrite[] = [];
  /** For each snapshot that is being taken, the writes that were admitted meanwhile. */
  private readonly copies = new Set<RankedWrite[]>();
  private writeCount = 0;
  private answeringEpoch = 0;

  constructor(report: (violation: string) => void) {
    this.report = report;
  }

  /** Records an admitted write. From now on it may take effect, even if it fails. */
  admitted(epoch: number, sectors: Sectors, value: number): RankedWrite {
    const written = { ...sectors, value, rank: epoch * RANKS_PER_EPOCH + ++this.writeCount };
    for (const sector of this.each(written)) sector.writes.push(written);
    for (const later of this.copies) later.push(written);
    return written;
  }

  /** Checks that no owner answers a client after the owner of a newer epoch has (V3). */
  answered(epoch: number): void {
    if (epoch < this.answeringEpoch)
      this.report(`V3 epoch ${epoch} answered a client after epoch ${this.answeringEpoch} had`);
    this.answeringEpoch = Math.max(this.answeringEpoch, epoch);
  }

  wrote(written: RankedWrite, isKept: boolean): void {
    for (const sector of this.each(written)) sector.seen = Math.max(sector.seen, written.rank);
    if (isKept) this.flushed([written]);
    else this.unflushed.push(written);
  }

  /** The writes that a flush which starts now must make durable. */
  toFlush(epoch: number): readonly RankedWrite[] {
    return this.unflushed.filter(({ rank }) => epochOf(rank) === epoch);
  }

  flushed(writes: readonly RankedWrite[]): void {
    for (const written of writes)
      for (const sector of this.each(written)) sector.kept = Math.max(sector.kept, written.rank);
    this.unflushed = this.unflushed.filter((written) => !writes.includes(written));
  }

  boundsNow(epoch: number, sectors: Sectors): ReadBounds {
    const ranks = this.each(sectors).map(({ kept, seen }) =>
      epochOf(seen) === epoch ? seen : kept,
    );
    return { ...sectors, epoch, ranks };
  }

  /**
   * Begins modelling a snapshot of these sectors. The returned function ends it, and gives each
   * sector's possible values. A snapshot that completes in a later epoch may lack unflushed writes.
   */
  copyFromNow(epoch: number, sectors: Sectors): (isWithinEpoch: boolean) => Set<number>[] {
    const before = this.each(sectors).map((sector) => ({ ...sector, writes: [...sector.writes] }));
    const later: RankedWrite[] = [];
    this.copies.add(later);
    return (isWithinEpoch) => {
      this.copies.delete(later);
      return before.map(({ writes, kept, seen }, index) => {
        const least = isWithinEpoch && epochOf(seen) === epoch ? seen : kept;
        const number = sectors.from + index;
        const since = later.filter(({ from, to }) => from <= number && number < to);
        const possible = [...writes.filter(({ rank }) => rank >= least), ...since];
        return new Set(possible.map(({ value }) => value));
      });
    };
  }

  /** Checks the data that a read returned against the admitted writes, and reports a violation. */
  read(bounds: ReadBounds, data: Uint8Array): void {
    for (const [index, value] of sectorValuesIn(data).entries()) {
      const number = bounds.from + index;
      if (value === null)
        this.report(`V2 the sector at ${number * SECTOR_BYTES} mixes two contents`);
      if (value === null || !this.saw(bounds, number, value, null)) return;
    }
  }

  /** Judges sectors that block status reported as a hole or as zeros. */
  readsAsZero(bounds: ReadBounds, { from, to }: Sectors): void {
    for (let number = from; number < to; number++) if (!this.saw(bounds, number, 0, "V4")) return;
  }

  private saw(
    { epoch, from, ranks }: ReadBounds,
    number: number,
    value: number,
    as: "V4" | null,
  ): boolean {
    const sector = this.sector(number);
    const least = ranks[number - from] as number;
    let [oldest, newest] = [Number.POSITIVE_INFINITY, -1];
    for (const write of sector.writes) {
      if (write.value !== value || write.rank < least || epochOf(write.rank) > epoch) continue;
      oldest = Math.min(oldest, write.rank);
      newest = Math.max(newest, write.rank);
    }
    if (newest < 0) {
      const allowed = sector.writes
        .filter(({ rank }) => rank >= least)
        .map((each) => hex(each.value));
      const name = as ?? (least <= sector.kept && epochOf(least) < epoch ? "V1" : "V2");
      this.report(
        `${name} epoch ${epoch} ${as === null ? "reads" : "reports"} ${hex(value)} at ${number * SECTOR_BYTES}, expected ${allowed.slice(-4).join(" or ")}`,
      );
      return false;
    }
    if (epochOf(oldest) === epoch) sector.seen = Math.max(sector.seen, oldest);
    // Once a read shows which earlier write an epoch inherited, no other write of an earlier epoch may
    // reappear.
    if (epochOf(newest) < epoch && sector.writes.length > 1)
      sector.writes = sector.writes.filter(
        (write) => write.value === value || epochOf(write.rank) >= epoch,
      );
    return true;
  }

  private each({ from, to }: Sectors): Sector[] {
    const sectors: Sector[] = [];
    for (let number = from; number < to; number++) sectors.push(this.sector(number));
    return sectors;
  }

  private sector(number: number): Sector {
    let sector = this.sectors.get(number);
    if (sector === undefined) {
      sector = { writes: [{ value: 0, rank: 0 }], kept: 0, seen: 0 };
      this.sectors.set(number, sector);
    }
    return sector;
  }
}
