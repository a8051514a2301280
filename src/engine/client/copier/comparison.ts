/**
 * What a sync would delete, and whether the source has enough left to be believed. The mount point of a disk
 * that is not mounted is seldom quite empty, and an earlier run may have copied its stray files.
 */
import { type Entry, type Gap, isGap, isMarker } from "./side.ts";
import type { SourceDisks } from "./source-disks.ts";

/** A folder may lose this many times the files that it has. One that was rebuilt under new names keeps about their number. */
const LOST_COUNT_RATIO_MAX = 2;
const LOST_BYTES_RATIO_MAX = 10;
/** On the same mounts as before, a folder that shares more files than this with the target may lose anything. */
const SHARED_COUNT_TRUSTED = 10;

type Sum = { count: number; bytes: number };
type Held = Sum & { sharedCount: number };
const NOTHING: Readonly<Held> = { count: 0, bytes: 0, sharedCount: 0 };

/** What the source has below a folder, and what the target would lose there. */
export type Doubt = {
  readonly folder: string;
  readonly held: Held;
  readonly lost: Sum;
  /** Where the folder's disk should be mounted, if that is known and it is not. */
  readonly unmountedPoint: string | null;
};

export class Comparison {
  /** Whether the target has a file that the source lacks. */
  hasExtra = false;
  private readonly deletesExtra: boolean;
  private readonly held = new Map<string, Held>();
  private readonly extras: Entry[] = [];
  private readonly gaps = new Set<string>();

  constructor(deletesExtra: boolean) {
    this.deletesExtra = deletesExtra;
  }

  /** Takes what the source and the target have under one name. */
  add(found: Entry | Gap | null, existing: Entry | Gap | null): void {
    if (found === null) {
      // A folder's marker stays, since a directory's listing has no such name.
      if (existing === null || isGap(existing) || isMarker(existing.name)) return;
      this.hasExtra = true;
      if (this.deletesExtra) this.extras.push(existing);
    } else if (isGap(found)) this.gaps.add(found.name.replace(/\/$/, ""));
    else if (!isMarker(found.name))
      for (const folder of foldersAbove(found.name)) {
        const held = this.held.getOrInsertComputed(folder, () => ({ ...NOTHING }));
        held.count++;
        held.bytes += found.size;
        if (existing !== null) held.sharedCount++;
      }
  }

  /** The files of the target that the source lacks, if they are to be deleted. */
  absent(): Entry[] {
    return this.extras.filter(({ name }) => !isInGap(name, this.gaps));
  }

  /** The folders of the source that have files, each after its parent. */
  folders(): Iterable<string> {
    return this.held.keys();
  }

  /**
   * Finds a folder that would lose files and lacks its disk, or else an innermost one that has too little
   * for what it would lose. A removed folder counts towards its parent. A bucket has no `disks`.
   */
  doubtIn(disks: SourceDisks | undefined): Doubt | null {
    const losses = new Map<string, Sum>();
    for (const { name, size } of this.absent())
      for (const folder of foldersAbove(name)) {
        const lost = losses.getOrInsert(folder, { count: 0, bytes: 0 });
        lost.count++;
        lost.bytes += size;
      }
    const doubts = [...losses].map(([folder, lost]) => ({
      folder,
      lost,
      held: this.held.get(folder) ?? NOTHING,
      unmountedPoint: disks?.unmountedPointOf(folder) ?? null,
    }));
    const isAsBefore = disks?.isAsBefore() ?? true;
    const isDoubtful = (doubt: Doubt): boolean =>
      !(isAsBefore && doubt.held.sharedCount > SHARED_COUNT_TRUSTED) &&
      hasTooLittle(doubt) &&
      (doubt.folder === "" || disks?.hasFolder(doubt.folder) === true);
    return (
      doubts.find(({ unmountedPoint }) => unmountedPoint !== null) ??
      doubts.findLast(isDoubtful) ??
      null
    );
  }
}

const hasTooLittle = ({ folder, held, lost }: Doubt): boolean =>
  (folder === "" && held.sharedCount === 0) ||
  lost.count > LOST_COUNT_RATIO_MAX * held.count ||
  lost.bytes > LOST_BYTES_RATIO_MAX * held.bytes;

/** The root, which has the empty name, and each folder down to the name's own. */
const foldersAbove = (name: string): string[] => [
  "",
  ...name.matchAll(/\//g).map(({ index }) => name.slice(0, index + 1)),
];

const isInGap = (name: string, gaps: ReadonlySet<string>): boolean =>
  name.split("/").some((_, at, steps) => gaps.has(steps.slice(0, at + 1).join("/")));
