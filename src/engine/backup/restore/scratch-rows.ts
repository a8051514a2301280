/**
 * Rows and keys in scratch space. Its files are unlinked, so nothing is left when the command ends,
 * even if it is killed.
 */
import { compareBytes, readU32be, writeU32be } from "../../base/bytes.ts";
import type { View } from "../../paxos/services/view.ts";
import { nextRowKey, type S3Row } from "../../s3/metadata/rows.ts";
import { ScratchArray, type ScratchSpace } from "../repository/scratch.ts";
import { bisect, type SortedPrefixes } from "../row-search.ts";

const BLOCK_BYTES = 1_024 * 1_024;
/** A row's location: its block, and the offsets of its key, its value and its end. */
const PLACE_BYTES = 16;

/** Collects keys of one length, in any order. */
export class ScratchKeys {
  private readonly scratch: ScratchSpace;
  private entries: ScratchArray | null = null;

  constructor(scratch: ScratchSpace) {
    this.scratch = scratch;
  }

  add(key: Uint8Array): void {
    this.entries ??= new ScratchArray(key.length, this.scratch);
    this.entries.add().set(key);
  }

  sorted(): SortedPrefixes {
    const entries = this.entries ?? new ScratchArray(0);
    const order = new Uint32Array(entries.count).map((_, at) => at);
    order.sort((a, b) => entries.compare(a, entries.at(b)));
    return { count: order.length, at: (index) => entries.at(order[index] ?? 0) };
  }
}

/** Store rows in scratch space, added as a few sorted runs. A range that is read must lie within one run. */
export class ScratchRows implements View {
  private readonly scratch: ScratchSpace;
  private readonly places: ScratchArray;
  private readonly blocks: Uint8Array[] = [];
  private readonly runs: { readonly from: number; to: number }[] = [];
  private usedBytes = 0;

  constructor(scratch: ScratchSpace) {
    this.scratch = scratch;
    this.places = new ScratchArray(PLACE_BYTES, scratch);
  }

  add({ key, value }: S3Row): void {
    const { blocks, places, runs } = this;
    const run = runs.at(-1);
    if (run !== undefined && compareBytes(this.rowAt(run.to - 1).key, key) < 0) run.to++;
    else runs.push({ from: places.count, to: places.count + 1 });
    const bytes = key.length + value.length;
    let block = blocks.at(-1);
    if (block === undefined || this.usedBytes + bytes > block.length) {
      block = this.scratch.take(Math.max(bytes, BLOCK_BYTES));
      blocks.push(block);
      this.usedBytes = 0;
    }
    const keyAt = this.usedBytes;
    block.set(key, keyAt);
    block.set(value, keyAt + key.length);
    this.usedBytes += bytes;
    const place = places.add();
    for (const [at, field] of [
      blocks.length - 1,
      keyAt,
      keyAt + key.length,
      this.usedBytes,
    ].entries())
      writeU32be(place, 4 * at, field);
  }

  get(key: Uint8Array): ReturnType<View["get"]> {
    const [row = null] = this.range(key, nextRowKey(key));
    return row;
  }

  *range(from: Uint8Array, to: Uint8Array): ReturnType<View["range"]> {
    for (const run of this.runs) {
      const first = bisect(run, (at) => compareBytes(this.rowAt(at).key, from) >= 0);
      for (let at = first; at < run.to; at++) {
        const { key, value } = this.rowAt(at);
        if (compareBytes(key, to) >= 0) break;
        yield { key: key.slice(), value: value.slice(), version: 0 };
      }
    }
  }

  private rowAt(index: number): S3Row {
    const place = this.places.at(index);
    const block = this.blocks[readU32be(place, 0)] as Uint8Array;
    const valueAt = readU32be(place, 8);
    return {
      key: block.subarray(readU32be(place, 4), valueAt),
      value: block.subarray(valueAt, readU32be(place, 12)),
    };
  }
}
