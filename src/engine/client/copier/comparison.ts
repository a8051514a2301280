/**
 * What a sync would delete, and which folders of its source have files.
 */
import { type Entry, type Gap, isGap, isMarker } from "./side.ts";

export class Comparison {
  /** The folders of the source that have files, each after its parent. */
  readonly folders = new Set<string>();
  private readonly deletesExtra: boolean;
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
      if (this.deletesExtra) this.extras.push(existing);
    } else if (isGap(found)) this.gaps.add(found.name.replace(/\/$/, ""));
    else if (!isMarker(found.name))
      for (const folder of foldersAbove(found.name)) this.folders.add(folder);
  }

  /** The files of the target that the source lacks, if they are to be deleted. */
  absent(): Entry[] {
    return this.extras.filter(({ name }) => !isInGap(name, this.gaps));
  }
}

/** The root, which has the empty name, and each folder down to the name's own. */
export const foldersAbove = (name: string): string[] => [
  "",
  ...name.matchAll(/\//g).map(({ index }) => name.slice(0, index + 1)),
];

const isInGap = (name: string, gaps: ReadonlySet<string>): boolean =>
  name.split("/").some((_, at, steps) => gaps.has(steps.slice(0, at + 1).join("/")));
