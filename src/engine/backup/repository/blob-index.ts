/**
 * Where each blob of a repository is: its pack, and its bytes there. A repository may have hundreds of
 * millions of blobs, so they are kept in scratch space, at about 40 bytes each. Entries are numbered in
 * the order in which they were added, and those of one pack are consecutive.
 */
import { readU32be, writeU32be } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import { type BlobId, ID_BYTES } from "./keys.ts";
import { ScratchHashTable, ScratchSpace } from "./scratch.ts";

/** An entry is the ID, then the pack's number, the offset and the length. */
const PACK_AT = ID_BYTES;
const FROM_AT = PACK_AT + 4;
const LENGTH_AT = FROM_AT + 4;
const ENTRY_BYTES = LENGTH_AT + 4;

export type Pack = {
  readonly name: string;
  /** The pack's blobs are the index entries `[first, first + count)`. */
  readonly first: number;
  count: number;
  /** The total size of the pack's blobs. */
  size: number;
};
export type BlobLocation = { readonly pack: Pack; readonly from: number; readonly to: number };

const requested = new Uint8Array(ID_BYTES);

export class BlobIndex {
  readonly packs: Pack[] = [];
  private readonly table: ScratchHashTable;

  constructor(scratch = new ScratchSpace()) {
    this.table = new ScratchHashTable(ENTRY_BYTES, scratch);
  }

  get count(): number {
    return this.table.entries.count;
  }

  beginPack(name: string): Pack {
    const pack = { name, first: this.count, count: 0, size: 0 };
    this.packs.push(pack);
    return pack;
  }

  /**
   * Appends a blob to the newest pack. Lookups prefer it to an earlier copy of the blob, unless
   * `isDoubtful` is set.
   */
  add(id: BlobId, length: number, isDoubtful = false): void {
    const pack = this.packs.at(-1);
    invariant(pack !== undefined, "a blob is added to a pack that has begun");
    requested.setFromHex(id);
    const entry = this.table.add(requested, isDoubtful);
    writeU32be(entry, PACK_AT, this.packs.length - 1);
    writeU32be(entry, FROM_AT, pack.size);
    writeU32be(entry, LENGTH_AT, length);
    pack.count++;
    pack.size += length;
  }

  /** The number of the blob's index entry, or -1 if it has none. */
  find(id: BlobId): number {
    requested.setFromHex(id);
    return this.table.find(requested);
  }

  idAt(entry: number): BlobId {
    return this.table.entries.at(entry).subarray(0, ID_BYTES).toHex();
  }

  placeAt(entry: number): BlobLocation {
    const bytes = this.table.entries.at(entry);
    const pack = this.packs[readU32be(bytes, PACK_AT)];
    const from = readU32be(bytes, FROM_AT);
    invariant(pack !== undefined, "an entry of the index has its pack");
    return { pack, from, to: from + readU32be(bytes, LENGTH_AT) };
  }
}

export const packEntries = ({ first, count }: Pack): number[] =>
  Array.from({ length: count }, (_, at) => first + at);
