/**
 * A pool of buffers for whole blocks of data and of parity. A new buffer costs page faults and zeroing, about as much as reading a
 * block. Hot path.
 */
import { FREED_BYTES_MIN, freeBuffer } from "../../../base/bytes.ts";
import type { Host } from "../../../host/host.ts";
import { CHECKSUM_BYTES } from "../blocks.ts";

/** The most buffers in the pool: as many as one transfer has in flight. */
const SPARE_COUNT_MAX = 32;
/** The pool is emptied once no buffer has been returned for this long. */
const KEEP_MS = 1_000;

export class BlockPool {
  private readonly host: Pick<Host, "timer">;
  private readonly blockLength: number;
  private readonly lent = new WeakMap<ArrayBufferLike, Uint8Array>();
  private readonly spare: Uint8Array[] = [];
  /** How many buffers were returned since the idle timer was set, or null if no timer is running. */
  private keptCount: number | null = null;

  constructor(host: Pick<Host, "timer">, blockLength: number) {
    this.host = host;
    this.blockLength = blockLength;
  }

  /** Returns a buffer. It may hold another object's data, so the caller must fill all that it uses. */
  readonly take = (length: number): Uint8Array => {
    const isWhole = length === this.blockLength || length === this.blockLength + CHECKSUM_BYTES;
    if (!isWhole || length < FREED_BYTES_MIN) return new Uint8Array(length);
    const at = this.spare.findLastIndex((each) => each.length === length);
    const [block = new Uint8Array(length)] = at < 0 ? [] : this.spare.splice(at, 1);
    this.lent.set(block.buffer, block);
    return block;
  };

  /** Returns a piece's buffer to the pool, or frees it if it is not from `take`. Nobody may read it afterwards. */
  release(piece: Uint8Array): void {
    const block = this.lent.get(piece.buffer);
    this.lent.delete(piece.buffer);
    if (block === undefined || this.spare.length >= SPARE_COUNT_MAX) freeBuffer(piece);
    else this.keep(block);
  }

  private keep(block: Uint8Array): void {
    this.spare.push(block);
    if (this.keptCount === null) this.watch();
    else this.keptCount++;
  }

  private watch(): void {
    this.keptCount = 0;
    this.host.timer(KEEP_MS, "spare", () => {
      if (this.keptCount !== 0) return this.watch();
      this.keptCount = null;
      for (const block of this.spare.splice(0)) freeBuffer(block);
    });
  }
}
