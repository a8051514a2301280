/**
 * A mirror's trail: a hash of each of its latest transactions, in memory. An owner whose machine was put
 * back to a copy of its memory gives out stamps again, and only the trail shows that two transactions
 * with one stamp differ (docs/design/volumes.md). Hot path.
 */
import { readU32be, writeU32be } from "../../base/bytes.ts";
import { DATA, type Message, type Run, SUM_BYTES } from "../../wire/volume-messages.ts";
import { costOf } from "../owner/window.ts";

export type Told = Omit<Message<"volume.trail">, "kind" | "call">;

export const HASH_BYTES = 4;
const PART_TXNS = 1_024;
/** The trail reaches back by this many windows. */
const WINDOWS = 2;

const mixed = (hash: number, word: number): number =>
  Math.imul((hash << 13) | (hash >>> 19), 0x9e37_79b1) ^ word;

/** Never 0, which stands for a transaction that the trail lacks. */
export function hashOf({ kind, first, count, body }: Run): number {
  let hash = mixed(mixed(kind + 1, first), count);
  for (let index = 0; kind === DATA && index < count; index++)
    hash = mixed(hash, readU32be(body, index * SUM_BYTES));
  return hash >>> 0 || 1;
}

export class Trail {
  private readonly bytesMax: number;
  private epoch = 0;
  /** Each has the hashes of `PART_TXNS` transactions, and their cost in a window. */
  private readonly parts = new Map<number, { readonly hashes: Uint8Array; bytes: number }>();
  private bytes = 0;
  /** The parts before this one were dropped. */
  private firstKept = 0;

  constructor(windowBytes: number) {
    this.bytesMax = WINDOWS * windowBytes;
  }

  add(run: Run): void {
    if (run.epoch !== this.epoch) this.clear();
    this.epoch = run.epoch;
    const number = Math.floor(run.seq / PART_TXNS);
    const part = this.parts.get(number) ?? this.begin(number);
    const bytes = costOf(run.count, run.body);
    writeU32be(part.hashes, (run.seq % PART_TXNS) * HASH_BYTES, hashOf(run));
    part.bytes += bytes;
    this.bytes += bytes;
  }

  clear(): void {
    this.parts.clear();
    this.bytes = 0;
    this.firstKept = 0;
  }

  /** The hashes from transaction `from` on. */
  tell(from: number): Told {
    const numbers = [...this.parts.keys()];
    const start = numbers.length === 0 ? 0 : Math.min(...numbers);
    const hashes = new Uint8Array((Math.max(-1, ...numbers) + 1 - start) * PART_TXNS * HASH_BYTES);
    for (const [number, part] of this.parts)
      hashes.set(part.hashes, (number - start) * PART_TXNS * HASH_BYTES);
    const first = Math.max(from, start * PART_TXNS);
    return {
      epoch: this.epoch,
      keptFrom: this.firstKept * PART_TXNS,
      first,
      hashes: hashes.subarray((first - start * PART_TXNS) * HASH_BYTES),
    };
  }

  private begin(number: number): { readonly hashes: Uint8Array; bytes: number } {
    for (const [oldest, { bytes }] of [...this.parts].sort((a, b) => a[0] - b[0])) {
      if (this.bytes - bytes <= this.bytesMax) break;
      this.parts.delete(oldest);
      this.bytes -= bytes;
      this.firstKept = oldest + 1;
    }
    const part = { hashes: new Uint8Array(PART_TXNS * HASH_BYTES), bytes: 0 };
    this.parts.set(number, part);
    return part;
  }
}
