/**
 * The tail of a hash index: its newest hashes, which have no index records yet (docs/design/log.md).
 * One row stores their range. A process reads them from the tiles or receipts into an in-memory table.
 * Hot path: a lookup reads only the hashes added since the previous lookup.
 */
import { crc32 } from "node:zlib";
import { dataViewOf } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { HASH_BYTES } from "../../base/ids.ts";
import { u32, u53 } from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import { type IndexRef, indexTailKey } from "./hash-manifest.ts";
import { confirmHit, type HashSearch } from "./hash-record.ts";

/** At this many hashes, the unindexed tail is written as one sorted run, which saves three levels of merges. */
export const TAIL_COUNT_MAX = 65_536;
/** A tail also becomes a run after this many inserts, since each may have left a row that a restart must read. */
export const TAIL_INSERTS_MAX = 256;
/** A tail with fewer hashes is not cached, and is read for every look-up. */
const KEPT_COUNT_MIN = 64;
const SLOT_MASK = 2 * TAIL_COUNT_MAX - 1;

/** Returns the hashes `[from, to)`, or fewer if the log has been truncated. */
export type ReadHashes = (from: number, to: number) => Uint8Array;

/** The range of hashes that have no index records yet. `sum` is their CRC-32, which validates a cached table. */
const tailRecord = record("index tail", { from: u53, to: u53, insertCount: u32, sum: u32 });
export type IndexTail = ReturnType<typeof tailRecord.decode>;

export function readIndexTail(snap: Snapshot, at: IndexRef): IndexTail | null {
  const raw = snap.get("log", indexTailKey(at));
  return raw === undefined ? null : tailRecord.decode(raw);
}

export const putIndexTail = (at: IndexRef, tail: IndexTail): Op => ({
  op: "put",
  key: indexTailKey(at),
  value: tailRecord.encode(tail),
});

/** Returns the tail extended by these hashes from `firstIndex` on. They replace any truncated end. */
export function extendTail(
  tail: IndexTail | null,
  hashes: Uint8Array,
  firstIndex: number,
  hashesOf: ReadHashes,
): IndexTail {
  const from = Math.min(tail?.from ?? firstIndex, firstIndex);
  const sumBefore = tail?.to === firstIndex ? tail.sum : crc32(hashesOf(from, firstIndex));
  return {
    from,
    to: firstIndex + hashes.length / HASH_BYTES,
    insertCount: (tail?.insertCount ?? 0) + 1,
    sum: crc32(hashes, sumBefore),
  };
}

/** An open-addressing table of the tail. A hash's first word picks the slot, and its second the probe step. */
export class TailTable {
  private readonly leads = new Int32Array(TAIL_COUNT_MAX);
  /** Each slot holds a hash's position in the tail plus one, or 0 if it is empty. */
  private readonly slots = new Uint16Array(SLOT_MASK + 1);
  private count = 0;
  private sum = 0;

  /** Looks up the hashes that are not found yet. */
  search(tail: IndexTail, hashesOf: ReadHashes, search: HashSearch): void {
    this.follow(tail, hashesOf);
    const { leads, slots } = this;
    const { view, found } = search;
    for (let i = 0; i < found.length; i++) {
      const lead = view.getInt32(i * HASH_BYTES);
      const step = (view.getInt32(i * HASH_BYTES + 4) & SLOT_MASK) | 1;
      for (let slot = lead & SLOT_MASK; slots[slot] !== 0; slot = (slot + step) & SLOT_MASK) {
        const number = (slots[slot] as number) - 1;
        if (leads[number] === lead && (found[i] as number) < 0)
          confirmHit(search, i, tail.from + number);
      }
    }
  }

  private follow({ from, to, sum }: IndexTail, hashesOf: ReadHashes): void {
    const known = from + this.count;
    const isKept = this.count >= KEPT_COUNT_MIN && known <= to;
    if (isKept && known === to && this.sum === sum) return;
    let hashes = isKept ? hashesOf(known, to) : null;
    if (hashes === null || crc32(hashes, this.sum) !== sum) {
      hashes = hashesOf(from, to);
      this.slots.fill(0);
      this.count = 0;
    }
    this.add(dataViewOf(hashes));
    this.sum = sum;
  }

  private add(view: DataView): void {
    const { leads, slots } = this;
    for (let at = 0; at < view.byteLength; at += HASH_BYTES) {
      const lead = view.getInt32(at);
      const step = (view.getInt32(at + 4) & SLOT_MASK) | 1;
      let slot = lead & SLOT_MASK;
      while (slots[slot] !== 0) slot = (slot + step) & SLOT_MASK;
      leads[this.count] = lead;
      slots[slot] = ++this.count;
    }
  }
}
