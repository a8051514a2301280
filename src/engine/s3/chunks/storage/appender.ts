/**
 * Gathers the blocks of a new file in borrowed buffers, which are written past the page cache
 * (docs/design/s3.md). Each buffer begins at a multiple of its length in the file, so its write is
 * aligned although blocks are not. Bytes for which no buffer is free are passed on as they are. Hot path.
 */
import { invariant } from "../../../base/invariant.ts";
import type { Files, WriteBuffer } from "../../../host/files.ts";
import type { Host } from "../../../host/host.ts";

/** A buffer is passed on after this long even if it is not full, so that a slow or dead sender keeps none. */
const FILL_MS = 1_000;

type AppenderDeps = Pick<Host, "timer"> & { readonly files: Files };
/** A buffer that is being filled, and its offset in the file. */
type OpenBuffer = { readonly at: number; readonly buffer: WriteBuffer; cancelTimer(): void };

export type AppenderOutput = {
  /** Takes bytes of the caller's block, for a write through the cache. */
  plain(at: number, bytes: Uint8Array): void;
  /** Takes the filled part of a buffer, and must release it. */
  buffered(at: number, buffer: WriteBuffer): void;
};

export class Appender {
  /** The number of bytes appended so far. */
  size = 0;
  private readonly deps: AppenderDeps;
  private readonly bufferBytes: number;
  private readonly output: AppenderOutput;
  private open: OpenBuffer | null = null;

  constructor(deps: AppenderDeps, bufferBytes: number, output: AppenderOutput) {
    this.deps = deps;
    this.bufferBytes = bufferBytes;
    this.output = output;
  }

  append(block: Uint8Array): void {
    const { deps, bufferBytes, output } = this;
    invariant(block.length < bufferBytes, "a block is shorter than a buffer");
    const rest = this.fill(block);
    if (rest.length === 0) return;
    const gapBytes = (bufferBytes - (this.size % bufferBytes)) % bufferBytes;
    const buffer = rest.length > gapBytes ? deps.files.borrowBuffer(bufferBytes) : null;
    const plain = buffer === null ? rest : rest.subarray(0, gapBytes);
    if (plain.length > 0) output.plain(this.size, plain);
    this.size += plain.length;
    if (buffer === null) return;
    const cancelTimer = deps.timer(FILL_MS, "buffer", () => this.flush());
    this.open = { at: this.size, buffer, cancelTimer };
    this.fill(rest.subarray(gapBytes));
  }

  /** Passes on the buffer that is being filled. */
  flush(): void {
    const { open } = this;
    if (open === null) return;
    this.open = null;
    open.cancelTimer();
    const { bytes, release } = open.buffer;
    this.output.buffered(open.at, { bytes: bytes.subarray(0, this.size - open.at), release });
  }

  /** Drops the buffer that is being filled. */
  discard(): void {
    this.open?.cancelTimer();
    this.open?.buffer.release();
    this.open = null;
  }

  /** Copies as much as fits into the open buffer, and returns the rest. */
  private fill(bytes: Uint8Array): Uint8Array {
    if (this.open === null) return bytes;
    const { at, buffer } = this.open;
    const part = bytes.subarray(0, at + this.bufferBytes - this.size);
    buffer.bytes.set(part, this.size - at);
    this.size += part.length;
    if (this.size === at + this.bufferBytes) this.flush();
    return bytes.subarray(part.length);
  }
}
