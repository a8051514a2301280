/**
 * Decides whether a transaction fits on the disk and in the address space, before LMDB begins it
 * (docs/design/storage.md). On a full disk it lets deletes use the pages that puts must spare.
 */
import { dirname } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { fileBytesOf } from "./file.ts";
import { addressSpaceText, canMap } from "./open.ts";
import type { LmdbReaders } from "./readers.ts";
import type { FileSpace } from "./space.ts";
import type { DatabaseWrite } from "./write.ts";

/** The pages reserved beyond a transaction's needs, so that deletes still work when the disk is full. */
const SPARE_PAGES = 1_024;
/** On a full disk, the spare pages required for a transaction that only deletes. */
const SPARE_DELETING_PAGES = 256;
/** The spare pages required for a transaction with puts, if the file has enough free pages in total. */
const SPARE_REUSING_PAGES = 512;
/** The spare pages required for a transaction whose rows certainly fit in free pages (`fitsWithin`). */
const SPARE_WITHIN_PAGES = 64;
/** A value longer than this share of a page gets its own contiguous pages. */
const SHARING_SHARE_MAX = 0.488;
/** LMDB writes eight bytes to its free list for each freed page. */
const LISTED_BYTES = 8;
/** Each operation may rewrite a leaf and a branch page. */
const OP_PAGES = 2;
/** LMDB's overhead per row: a header and a slot in the page. */
const NODE_BYTES = 10;

/** The commits that share one transaction. */
type Group = readonly { readonly parts: readonly DatabaseWrite[]; readonly hasRange: boolean }[];

export class CapacityCheck {
  private readonly dir: string;
  private readonly dataPath: string;
  private readonly pageBytes: number;
  private readonly space: FileSpace;
  private readonly readers: LmdbReaders;
  /** The size of LMDB's newest mapping, when it was last asked for. */
  private mapBytes = 0;

  constructor(dataPath: string, pageBytes: number, space: FileSpace, readers: LmdbReaders) {
    this.dir = dirname(dataPath);
    this.dataPath = dataPath;
    this.pageBytes = pageBytes;
    this.space = space;
    this.readers = readers;
  }

  /** Preallocates a transaction's space on another thread, so that `refusalOf` does not block on the disk. */
  reserveAhead(addBytes: number): Promise<void> {
    return this.space.reserveAhead(addBytes + SPARE_PAGES * this.pageBytes);
  }

  /** The most by which a transaction can make the file grow. */
  growthOf(group: Group): number {
    const fullSpareBytes = SPARE_PAGES * this.pageBytes;
    let rowBytes = 0;
    let pageBytes = 0;
    for (const { parts } of group)
      for (const { encoded } of parts) {
        rowBytes += encoded.bytes + encoded.count * NODE_BYTES;
        pageBytes += encoded.count * OP_PAGES * this.pageBytes;
      }
    // Rows share pages: existing pages are rewritten at most once, and new ones are at least half
    // full.
    if (pageBytes > fullSpareBytes)
      pageBytes = Math.min(pageBytes, this.readers.pages().liveBytes + rowBytes);
    if (group[0]?.hasRange === true)
      pageBytes += (this.readers.pages().liveBytes / this.pageBytes) * LISTED_BYTES;
    return rowBytes + pageBytes;
  }

  /** Reserves a transaction's space before LMDB can run out of it. Returns STORE_FULL if it does not fit, or null. */
  refusalOf(group: Group, addBytes = this.growthOf(group)): EngineError | null {
    const fullSpareBytes = SPARE_PAGES * this.pageBytes;
    const fileBytes = fileBytesOf(this.dataPath);
    const unmappable = this.noMap(fileBytes + addBytes + fullSpareBytes);
    if (unmappable !== null) return unmappable;
    if (this.space.reserve(fileBytes, addBytes + fullSpareBytes)) return null;
    const { freeBytes, endBytes } = this.readers.pages();
    const roomBytes = this.space.behind(endBytes);
    const hasPut = group.some(({ parts }) => parts.some(({ encoded }) => encoded.hasPut));
    const isEnough = !hasPut || roomBytes + freeBytes >= addBytes + fullSpareBytes;
    const sparePages = this.fitsWithin(group, addBytes, freeBytes)
      ? SPARE_WITHIN_PAGES
      : hasPut
        ? SPARE_REUSING_PAGES
        : SPARE_DELETING_PAGES;
    if (isEnough && this.space.reserve(endBytes, addBytes + sparePages * this.pageBytes))
      return null;
    return new EngineError(
      "STORE_FULL",
      `${this.dir}: a commit asks for ${addBytes + fullSpareBytes} bytes, ${roomBytes} are free`,
    );
  }

  /** Checks that a grown file could still be mapped, since LMDB ignores such a failure and then crashes. */
  private noMap(endBytes: number): EngineError | null {
    if (endBytes >= this.mapBytes) this.mapBytes = this.readers.numbers().mapSize;
    return endBytes < this.mapBytes || canMap(this.dataPath, 2 * endBytes)
      ? null
      : new EngineError("STORE_FULL", addressSpaceText(this.dir, 2 * endBytes));
  }

  /**
   * Whether free pages will be reused: no snapshot pins them, there are plenty, and no value needs
   * contiguous ones.
   */
  private fitsWithin(group: Group, addBytes: number, freeBytes: number): boolean {
    const isLong = ({ encoded }: DatabaseWrite): boolean =>
      encoded.longest() > SHARING_SHARE_MAX * this.pageBytes;
    return (
      this.readers.openCount === 0 &&
      freeBytes >= addBytes + SPARE_PAGES * this.pageBytes &&
      !group.some(({ parts }) => parts.some(isLong))
    );
  }
}
