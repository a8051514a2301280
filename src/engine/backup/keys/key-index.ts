/**
 * Sorts the entries of a snapshot, which are in the order of their revisions, by their keys. The keys are
 * kept in scratch space, and only a number for each entry in memory.
 */
import { compareSlices, readU32be, readU64be, writeU32be, writeU64be } from "../../base/bytes.ts";
import { ScratchSpace } from "../repository/scratch.ts";

const BLOCK_BYTES = 1_024 * 1_024;
/** A record has the offset and the length of an entry, and then its key's length and its key. */
const [LENGTH_AT, KEY_LENGTH_AT, KEY_AT] = [8, 12, 16];

/** Where an entry is in the file. The offset of a tombstone is 0. */
export type EntryPlace = { readonly at: number; readonly length: number };

export class KeyIndex {
  private readonly scratch = new ScratchSpace();
  private readonly blocks: Uint8Array[] = [];
  /** For each entry, its block's number times `BLOCK_BYTES`, plus its record's offset in that block. */
  private readonly records: number[] = [];
  private usedBytes = BLOCK_BYTES;
  private isSorted = false;

  /** Adds an entry, which is newer than all earlier ones. */
  add(key: Uint8Array, { at, length }: EntryPlace): void {
    const { blocks } = this;
    const bytes = KEY_AT + key.length;
    if (this.usedBytes + bytes > BLOCK_BYTES) {
      blocks.push(this.scratch.take(Math.max(bytes, BLOCK_BYTES)));
      this.usedBytes = 0;
    }
    const [block, from] = [blocks.at(-1) as Uint8Array, this.usedBytes];
    writeU64be(block, from, at);
    writeU32be(block, from + LENGTH_AT, length);
    writeU32be(block, from + KEY_LENGTH_AT, key.length);
    block.set(key, from + KEY_AT);
    this.records.push((blocks.length - 1) * BLOCK_BYTES + from);
    this.usedBytes += bytes;
    this.isSorted = false;
  }

  /** Yields the newest entry of each key in key order, unless that is a tombstone. */
  *current(): Generator<EntryPlace> {
    const { records } = this;
    if (!this.isSorted) records.sort((a, b) => this.compare(a, b) || a - b);
    this.isSorted = true;
    for (const [index, record] of records.entries()) {
      const next = records[index + 1];
      if (next !== undefined && this.compare(record, next) === 0) continue;
      const [block, from] = [this.blockOf(record), record % BLOCK_BYTES];
      const at = readU64be(block, from) ?? 0;
      if (at > 0) yield { at, length: readU32be(block, from + LENGTH_AT) };
    }
  }

  private blockOf(record: number): Uint8Array {
    return this.blocks[Math.floor(record / BLOCK_BYTES)] as Uint8Array;
  }

  /** Compares the keys of two records. This is a hot path, so it allocates nothing. */
  private compare(a: number, b: number): number {
    const left = this.blockOf(a);
    const right = this.blockOf(b);
    const leftAt = a % BLOCK_BYTES;
    const rightAt = b % BLOCK_BYTES;
    const leftEnd = leftAt + KEY_AT + readU32be(left, leftAt + KEY_LENGTH_AT);
    const rightEnd = rightAt + KEY_AT + readU32be(right, rightAt + KEY_LENGTH_AT);
    return compareSlices(left, leftAt + KEY_AT, leftEnd, right, rightAt + KEY_AT, rightEnd);
  }
}
