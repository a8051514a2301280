/**
 * The files of an image that lie under a simulated folder (`files.ts`). They never change. All their
 * state is in closures, so that a checkpoint does not walk it.
 */
import type { ImageFile } from "../../assembly/image.ts";
import { parentFolder } from "../../host/files.ts";

export const PAGE_BYTES = 4_096;

export type BaseFile = {
  readonly size: number;
  /** Reads into `into`. Bytes beyond the end of the file are zeros. */
  read(at: number, into: Uint8Array): void;
  /** The offset of the first data at or after `at`, or Infinity if only a hole follows. */
  nextData(at: number): number;
  /** The page's content, or undefined in a hole. */
  page(number: number): Uint8Array | undefined;
};

export type BaseFiles = {
  open(file: string): BaseFile | undefined;
  /** The names in a folder, as if the files in `without` were not there. */
  list(folder: string, without: ReadonlySet<string>): string[];
};

/** The image's files below `root`, a folder in the node's directory. `isHere` selects those of one disk. */
export function baseFilesOf(
  all: ReadonlyMap<string, ImageFile>,
  root: string,
  isHere: (file: ImageFile) => boolean = () => true,
): BaseFiles {
  /** By folder, the paths of its files and folders. */
  const inside = new Map<string, string[]>();
  const add = (path: string): void => {
    const folder = parentFolder(path);
    const known = inside.get(folder);
    if (known !== undefined) known.push(path);
    else inside.set(folder, [path]);
    if (known === undefined && folder !== "") add(folder);
  };
  for (const [path, file] of all)
    if (path.startsWith(`${root}/`) && isHere(file)) add(path.slice(root.length + 1));
  const isLeft = (path: string, without: ReadonlySet<string>): boolean =>
    inside.get(path)?.some((each) => isLeft(each, without)) ?? !without.has(path);
  const ranges = new WeakMap<ImageFile, ReturnType<ImageFile["dataRanges"]>>();
  const rangesOf = (file: ImageFile): ReturnType<ImageFile["dataRanges"]> => {
    if (!ranges.has(file)) ranges.set(file, file.dataRanges());
    return ranges.get(file) ?? [];
  };
  return {
    open(path) {
      const file = all.get(`${root}/${path}`);
      return file && isHere(file) ? baseFileOf(file, () => rangesOf(file)) : undefined;
    },
    list: (folder, without) =>
      (inside.get(folder) ?? [])
        .filter((path) => isLeft(path, without))
        .map((path) => path.slice(path.lastIndexOf("/") + 1)),
  };
}

function baseFileOf(file: ImageFile, dataRanges: ImageFile["dataRanges"]): BaseFile {
  const read = (at: number, into: Uint8Array): void => {
    const count = Math.max(0, Math.min(into.length, file.size - at));
    if (count > 0) file.read(at, into.subarray(0, count));
    into.fill(0, count);
  };
  const nextData = (at: number): number =>
    Math.max(at, dataRanges().find(([, to]) => to > at)?.[0] ?? Number.POSITIVE_INFINITY);
  return {
    size: file.size,
    read,
    nextData,
    page(number) {
      if (nextData(number * PAGE_BYTES) >= (number + 1) * PAGE_BYTES) return undefined;
      const page = new Uint8Array(PAGE_BYTES);
      read(number * PAGE_BYTES, page);
      return page;
    },
  };
}
