/**
 * Scratch space for the tables of a backup command that grow with the data (docs/design/backup.md). A
 * small table is in memory. A large one spills to unlinked, memory-mapped temporary files, so the
 * system caches as much of it as it can spare, and frees it when the command ends.
 */
import { closeSync, ftruncateSync, openSync, rmSync, unlinkSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { compareSlices, readU32be } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import { random } from "../../os/random.ts";

/** The memory that one table may use before it spills to files. */
const MEMORY_BYTES_MAX = 8 * 1_024 * 1_024;
/** The minimum size of a scratch file. Each is memory-mapped, and a process has only about 65,000 mappings. */
const FILE_BYTES_MIN = 16 * 1_024 * 1_024;
const ZEROS_BYTES = 64 * 1_024;
const SEGMENT_ENTRIES = 4_096;
/** Forces garbage collection after this many array views. The runtime counts mapped files as heap, and would wait. */
const COLLECT_VIEWS = 131_072;

export class ScratchSpace {
  /** The allocated bytes that are in memory and not in files. */
  memoryBytes = 0;
  private readonly memoryBytesMax: number;
  /** The unallocated rest of the newest file. */
  private spare: Uint8Array = new Uint8Array(0);

  constructor(memoryBytesMax = MEMORY_BYTES_MAX) {
    this.memoryBytesMax = memoryBytesMax;
  }

  /** Allocates zeroed bytes. If there is no space for temporary files, it uses memory regardless of the limit. */
  take(bytes: number): Uint8Array {
    const fitsMemory = this.memoryBytes + bytes <= this.memoryBytesMax;
    if (!fitsMemory && this.spare.length < bytes)
      this.spare = mappedZeros(Math.max(bytes, FILE_BYTES_MIN)) ?? this.spare;
    if (fitsMemory || this.spare.length < bytes) {
      this.memoryBytes += bytes;
      return new Uint8Array(bytes);
    }
    const taken = this.spare.subarray(0, bytes);
    this.spare = this.spare.subarray(bytes);
    return taken;
  }
}

/** Maps a new temporary file of zeros. Returns null if the file cannot be created. */
function mappedZeros(bytes: number): Uint8Array | null {
  const path = join(tmpdir(), `cairn-scratch-${random(8).toHex()}`);
  let fd: number | null = null;
  try {
    fd = openSync(path, "wx", 0o600);
    ftruncateSync(fd, bytes);
    const mapped = Bun.mmap(path);
    unlinkSync(path);
    // Allocate the file's blocks now: on a full disk, a write to a hole in a mapping would kill the
    // process.
    const zeros = new Uint8Array(ZEROS_BYTES);
    for (let at = 0; at < bytes;) at += writeSync(fd, zeros.subarray(0, bytes - at));
    return mapped;
  } catch {
    if (fd !== null) rmSync(path, { force: true });
    if (fd !== null) ftruncateSync(fd, 0); // a memory mapping would keep the space allocated
    return null;
  } finally {
    if (fd !== null) closeSync(fd);
  }
}

/** A list of entries of one size. */
export class ScratchArray {
  count = 0;
  private viewCount = 0;
  private readonly segments: Uint8Array[] = [];
  private readonly entryBytes: number;
  private readonly scratch: ScratchSpace;

  constructor(entryBytes: number, scratch = new ScratchSpace()) {
    this.entryBytes = entryBytes;
    this.scratch = scratch;
  }

  /** Appends an entry of zeros, and returns it. */
  add(): Uint8Array {
    if (this.count % SEGMENT_ENTRIES === 0)
      this.segments.push(this.scratch.take(SEGMENT_ENTRIES * this.entryBytes));
    return this.at(this.count++);
  }

  /** A view of the entries `[index, index + count)`. They must not cross a multiple of 4,096. */
  at(index: number, count = 1): Uint8Array {
    if (++this.viewCount % COLLECT_VIEWS === 0) Bun.gc(true);
    const start = (index % SEGMENT_ENTRIES) * this.entryBytes;
    return this.segmentOf(index).subarray(start, start + count * this.entryBytes);
  }

  /** Compares an entry's first bytes with `key`. This is a hot path, so it allocates no view. */
  compare(index: number, key: Uint8Array): number {
    const start = (index % SEGMENT_ENTRIES) * this.entryBytes;
    return compareSlices(this.segmentOf(index), start, start + key.length, key, 0, key.length);
  }

  /** Reads an entry's first four bytes, without allocating a view. */
  leadOf(index: number): number {
    return readU32be(this.segmentOf(index), (index % SEGMENT_ENTRIES) * this.entryBytes);
  }

  private segmentOf(index: number): Uint8Array {
    const segment = this.segments[Math.floor(index / SEGMENT_ENTRIES)];
    invariant(segment !== undefined && index < this.count, "only an entry that was added is read");
    return segment;
  }
}

/** A hash table of entries that begin with their key. A key's first four bytes must be evenly distributed. */
export class ScratchHashTable {
  readonly entries: ScratchArray;
  private readonly scratch: ScratchSpace;
  /** An open-addressing table of entry numbers plus one. It is at most half full. */
  private slots: Uint32Array = new Uint32Array(1_024);

  constructor(entryBytes: number, scratch: ScratchSpace) {
    this.entries = new ScratchArray(entryBytes, scratch);
    this.scratch = scratch;
  }

  /** Adds and returns an entry. It shadows an earlier one with the same key, unless `prefersEarlier` is set. */
  add(key: Uint8Array, prefersEarlier = false): Uint8Array {
    if (2 * this.entries.count >= this.slots.length) this.grow();
    const slot = this.slotOf(key);
    const entry = this.entries.add();
    entry.set(key);
    if (!prefersEarlier || this.slots[slot] === 0) this.slots[slot] = this.entries.count;
    return entry;
  }

  /** The index in `entries` of the entry with this key, or -1. */
  find(key: Uint8Array): number {
    return (this.slots[this.slotOf(key)] ?? 0) - 1;
  }

  /** The slot that has this key, or the free one where it belongs. */
  private slotOf(key: Uint8Array): number {
    const mask = this.slots.length - 1;
    for (let slot = readU32be(key, 0) & mask; ; slot = (slot + 1) & mask) {
      const found = this.slots[slot] ?? 0;
      if (found === 0 || this.entries.compare(found - 1, key) === 0) return slot;
    }
  }

  /** Enlarges the table without allocating per entry, since that garbage would grow with the table. */
  private grow(): void {
    const old = this.slots;
    const { buffer, byteOffset } = this.scratch.take(2 * old.byteLength);
    this.slots = new Uint32Array(buffer, byteOffset, 2 * old.length);
    const mask = this.slots.length - 1;
    for (let at = 0; at < old.length; at++) {
      const found = old[at] ?? 0;
      if (found === 0) continue;
      let slot = this.entries.leadOf(found - 1) & mask;
      while (this.slots[slot] !== 0) slot = (slot + 1) & mask;
      this.slots[slot] = found;
    }
  }
}
