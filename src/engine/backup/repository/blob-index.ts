/**
 * Where each blob of a repository is: its pack, and its bytes there. A repository may have millions
 * of blobs, so they are kept in typed arrays, at about 40 bytes each. Entries are numbered in the order
 * in which they were added, and those of one pack are consecutive.
 */
import { invariant } from "../../base/invariant.ts";
import { type BlobId, ID_BYTES } from "./keys.ts";

const ID_WORDS = ID_BYTES / 4;
/** The ID, then the pack's number, the offset and the length. */
const ENTRY_WORDS = ID_WORDS + 3;
const SEGMENT_ENTRIES = 16_384;

export type Pack = {
  readonly name: string;
  /** Its entries are `[first, first + count)`. */
  readonly first: number;
  count: number;
  /** Of its blobs. */
  size: number;
};
export type BlobLocation = { readonly pack: Pack; readonly from: number; readonly to: number };

const asked = new Uint32Array(ID_WORDS);
const askedBytes = new Uint8Array(asked.buffer);

export class BlobIndex {
  readonly packs: Pack[] = [];
  count = 0;
  private readonly segments: Uint32Array[] = [];
  /** An open hash table of entry numbers plus one. At most half full. */
  private slots = new Uint32Array(1_024);

  beginPack(name: string): Pack {
    const pack = { name, first: this.count, count: 0, size: 0 };
    this.packs.push(pack);
    return pack;
  }

  /** Appends a blob to the newest pack. Of two copies of a blob the later is found, unless it is doubtful. */
  add(id: BlobId, length: number, isDoubtful = false): void {
    const pack = this.packs.at(-1);
    invariant(pack !== undefined, "a blob is added to a pack that has begun");
    if (this.count % SEGMENT_ENTRIES === 0)
      this.segments.push(new Uint32Array(SEGMENT_ENTRIES * ENTRY_WORDS));
    if (2 * this.count >= this.slots.length) this.grow();
    askedBytes.setFromHex(id);
    this.entry(this.count).set([...asked, this.packs.length - 1, pack.size, length]);
    const slot = this.slotOf(asked);
    this.count++;
    if (!isDoubtful || this.slots[slot] === 0) this.slots[slot] = this.count;
    pack.count++;
    pack.size += length;
  }

  /** The blob's entry, or -1. */
  find(id: BlobId): number {
    askedBytes.setFromHex(id);
    return (this.slots[this.slotOf(asked)] ?? 0) - 1;
  }

  idAt(entry: number): BlobId {
    const { buffer, byteOffset } = this.entry(entry);
    return new Uint8Array(buffer, byteOffset, ID_BYTES).toHex();
  }

  placeAt(entry: number): BlobLocation {
    const [number = 0, from = 0, length = 0] = this.entry(entry).subarray(ID_WORDS);
    const pack = this.packs[number];
    invariant(pack !== undefined && entry < this.count, "an entry of the index has its pack");
    return { pack, from, to: from + length };
  }

  private entry(entry: number): Uint32Array {
    const at = (entry % SEGMENT_ENTRIES) * ENTRY_WORDS;
    const segment = this.segments[Math.floor(entry / SEGMENT_ENTRIES)];
    invariant(segment !== undefined, "only an entry that was added is looked up");
    return segment.subarray(at, at + ENTRY_WORDS);
  }

  /** The slot that has this ID, or the free one where it belongs. IDs are evenly spread. */
  private slotOf(id: Uint32Array): number {
    const mask = this.slots.length - 1;
    for (let slot = (id[0] ?? 0) & mask; ; slot = (slot + 1) & mask) {
      const found = this.slots[slot] ?? 0;
      if (found === 0) return slot;
      const other = this.entry(found - 1);
      if (other[0] === id[0] && other[1] === id[1] && other[2] === id[2] && other[3] === id[3])
        return slot;
    }
  }

  private grow(): void {
    const old = this.slots;
    this.slots = new Uint32Array(2 * old.length);
    for (const found of old) if (found > 0) this.slots[this.slotOf(this.entry(found - 1))] = found;
  }
}

export const entriesOf = ({ first, count }: Pack): number[] =>
  Array.from({ length: count }, (_, at) => first + at);
