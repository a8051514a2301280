/**
 * This thread's buffers for direct writes (docs/design/transfers.md). They lie in huge pages where the
 * kernel grants those, so that it pins one page for a write and not 256. Hot path.
 */
import { FFIType, type Pointer, toArrayBuffer } from "bun:ffi";
import { invariant } from "../../base/invariant.ts";
import { WRITE_BUFFER_BYTES, type WriteBuffer } from "../../host/files.ts";
import { repeatEvery } from "../../os/beat.ts";
import { memoryLimit } from "../../os/memory-limit.ts";
import { fromLibc } from "../../store/os/libc.ts";

const HUGE_PAGE_BYTES = 2 * 1_024 * 1_024;
const BUFFERS_PER_PAGE = HUGE_PAGE_BYTES / WRITE_BUFFER_BYTES;
/** The share of the node's memory limit for the threads of one duty, and the most for one thread. */
const MEMORY_SHARE = 1 / 64;
const THREAD_BYTES_MAX = 48 * 1_024 * 1_024;
/** A page goes back to the system once nobody has used it for this long. */
const KEEP_MS = 1_000;

const PROT_READ_WRITE = 0x3;
const MAP_PRIVATE_ANONYMOUS = 0x22;
const MAP_FAILED = -1;
const MADV_DONTNEED = 4;
const MADV_HUGEPAGE = 14;

/** A mapping that begins at a huge page, and is never unmapped. */
type Arena = { readonly bytes: Uint8Array; giveBack(page: number): void };

/** Maps an arena. Returns null on a system without direct writes, or without the address space. */
function mapArena(pageCount: number): Arena | null {
  if (process.platform !== "linux") return null;
  const { i32, i64_fast: word } = FFIType;
  const libc = fromLibc({
    mmap: { args: [word, word, i32, i32, i32, word], returns: word },
    madvise: { args: [word, word, i32], returns: i32 },
  });
  const bytes = pageCount * HUGE_PAGE_BYTES;
  const mapped = libc?.mmap(
    0,
    bytes + HUGE_PAGE_BYTES,
    PROT_READ_WRITE,
    MAP_PRIVATE_ANONYMOUS,
    -1,
    0,
  );
  if (libc === null || Number(mapped) === MAP_FAILED) return null;
  const start = Math.ceil(Number(mapped) / HUGE_PAGE_BYTES) * HUGE_PAGE_BYTES;
  libc.madvise(start, bytes, MADV_HUGEPAGE); // a kernel that refuses gives ordinary pages
  return {
    bytes: new Uint8Array(toArrayBuffer(start as Pointer, 0, bytes)),
    giveBack: (page) =>
      libc.madvise(start + page * HUGE_PAGE_BYTES, HUGE_PAGE_BYTES, MADV_DONTNEED),
  };
}

export class WriteBuffers {
  private readonly arena: Arena | null;
  private readonly isLent: boolean[];
  /** The pages that take memory, each with whether it was used since the last check. */
  private readonly resident = new Map<number, boolean>();
  private endChecks: (() => void) | null = null;

  constructor(bytesMax: number) {
    const pageCount = Math.max(1, Math.floor(bytesMax / HUGE_PAGE_BYTES));
    this.arena = mapArena(pageCount);
    this.isLent = Array.from({ length: pageCount * BUFFERS_PER_PAGE }, () => false);
  }

  /** Lends the first free buffer, so that the later ones stay untouched. Returns null if none is free. */
  borrow(bytes: number): WriteBuffer | null {
    invariant(bytes <= WRITE_BUFFER_BYTES, "a borrowed buffer is no longer than the limit");
    const slot = this.isLent.indexOf(false);
    if (this.arena === null || slot < 0) return null;
    this.isLent[slot] = true;
    this.resident.set(Math.floor(slot / BUFFERS_PER_PAGE), true);
    this.endChecks ??= repeatEvery(KEEP_MS, () => this.giveBackIdle());
    const from = slot * WRITE_BUFFER_BYTES;
    let isReleased = false;
    const release = (): void => {
      invariant(!isReleased, "a borrowed buffer is released once");
      isReleased = true;
      this.isLent[slot] = false;
    };
    return { bytes: this.arena.bytes.subarray(from, from + bytes), release };
  }

  /** Whether these bytes begin one of the buffers, and so can be written without a copy. */
  begins({ buffer, byteOffset }: Uint8Array): boolean {
    return buffer === this.arena?.bytes.buffer && byteOffset % WRITE_BUFFER_BYTES === 0;
  }

  /** Gives back the pages that are free, and were not used since the last call. */
  giveBackIdle(): void {
    for (const [page, wasUsed] of this.resident) {
      const slots = this.isLent.slice(page * BUFFERS_PER_PAGE, (page + 1) * BUFFERS_PER_PAGE);
      if (wasUsed || slots.includes(true)) this.resident.set(page, false);
      else {
        this.arena?.giveBack(page);
        this.resident.delete(page);
      }
    }
    if (this.resident.size > 0) return;
    this.endChecks?.();
    this.endChecks = null;
  }
}

let sharerCount = 1;
let buffers: WriteBuffers | undefined;

/** Says how many threads have this thread's duty, and so share its part of the memory. */
export function shareWriteBuffers(threadCount: number): void {
  sharerCount = threadCount;
}

export function writeBuffers(): WriteBuffers {
  buffers ??= new WriteBuffers(
    Math.min(THREAD_BYTES_MAX, (memoryLimit().bytes * MEMORY_SHARE) / sharerCount),
  );
  return buffers;
}
