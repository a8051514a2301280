/**
 * The chunks on a node's disk. A small chunk is one row of the database `small`, where many share an
 * fsync. A larger one is the file `v1/<2 hex digits>/<ID>`, made in this order: write a draft in
 * `tmp/`, sync its content, rename it, sync the folder. So a power cut leaves a whole chunk or none.
 * Concurrent chunks share those syncs (`seal-groups.ts`).
 * Some space is kept free so that metadata, and with it deletes, can still be written. Any write
 * error other than a full disk or a lack of descriptors stops the node.
 */
import type { Batch } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { folderOf } from "../../host/files.ts";
import { type Future, lastOf, spawn, type Task } from "../../host/task.ts";
import type { Space } from "../../store/os/file-system.ts";
import { after } from "../metadata/rows.ts";
import type { ChunkId } from "../metadata/schema.ts";
import { CHECKSUM_BYTES } from "./blocks.ts";
import type { S3Ports } from "./ports.ts";
import { type Seal, SealGroups } from "./seal-groups.ts";

/** In the node's directory. The others are inside it. */
export const CHUNKS_FOLDER = "chunks";
export const SEALED_FOLDER = "v1";
export const DRAFTS_FOLDER = "tmp";
const DAMAGED_FOLDER = "damaged";
/** A long chunk is synced as it grows, so that its last fsync stays short. */
export const SYNC_EVERY_BLOCKS = 128;
const PAGE_COUNT = 256;
/** Free space that chunks leave alone: 5 % of the disk, within these bounds. */
const RESERVE_SHARE = 0.05;
const RESERVE_BYTES = { min: 64 * 1_024 ** 2, max: 1_024 ** 3 };

export type ChunkPorts = Pick<S3Ports, "files" | "small" | "halt" | "upMs" | "timer"> & {
  readonly settings: Pick<S3Ports["settings"], "blockBytes">;
};

export const reserveOf = ({ totalBytes }: Space): number =>
  Math.min(Math.max(RESERVE_BYTES.min, totalBytes * RESERVE_SHARE), RESERVE_BYTES.max);

export function chunkPath(id: ChunkId): string {
  const shard = (Bun.hash.crc32(id) & 0xff).toString(16).padStart(2, "0");
  return `${SEALED_FOLDER}/${shard}/${id}`;
}

const isChunkId = (name: string): boolean => /^[0-9a-f]{32}$/.test(name);

const diskFull = (): EngineError => new EngineError("CHUNK_FULL", "the disk is full");

export class DiskChunks {
  readonly ports: ChunkPorts;
  /** The bytes of a whole block on disk. */
  readonly stride: number;
  readonly groups: SealGroups;
  private draftCount = 0;
  /** What is left of the last measurement of the free space. */
  private room: { readonly of: Space; bytes: number; readonly reusableBytes: number } | null = null;

  constructor(ports: ChunkPorts) {
    this.ports = ports;
    this.groups = new SealGroups(ports);
    this.stride = ports.settings.blockBytes + CHECKSUM_BYTES;
  }

  /** Removes what the last process left unsealed. */
  removeDrafts(): void {
    const { files } = this.ports;
    for (const name of files.list(DRAFTS_FOLDER)) files.remove(`${DRAFTS_FOLDER}/${name}`);
  }

  /** The chunks that `markDamaged` has named, in any process. */
  markedDamaged(): ChunkId[] {
    return this.ports.files.list(DAMAGED_FOLDER).filter(isChunkId);
  }

  /** Only the name counts. A disk that takes none leaves the damage for the next scrub to find. */
  *markDamaged(id: ChunkId): Task {
    const [{ files }, path] = [this.ports, `${DAMAGED_FOLDER}/${id}`];
    try {
      if (yield* files.write(path, 0, new Uint8Array(1))) yield* files.sync(path);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
    } finally {
      files.release(path);
    }
  }

  unmarkDamaged(id: ChunkId): void {
    this.ports.files.remove(`${DAMAGED_FOLDER}/${id}`);
  }

  stage(id: ChunkId): Draft {
    return new Draft(this, id, `${DRAFTS_FOLDER}/${id}.${++this.draftCount}`);
  }

  /** Null if this node has no such block, or cannot read it. Throws UNAVAILABLE if that may pass. */
  *read(id: ChunkId, index: number): Task<Uint8Array | null> {
    const { files, small } = this.ports;
    const row = index === 0 ? small.get(Uint8Array.fromHex(id)) : undefined;
    if (row !== undefined) return row;
    const [path, at] = [chunkPath(id), index * this.stride];
    try {
      const length = Math.min(this.stride, files.size(path) - at);
      if (length <= 0) return null;
      const block = new Uint8Array(length);
      return (yield* files.read(path, at, block)) === length ? block : null;
    } catch (error) {
      if (error instanceof EngineError && error.code === "FAILED") return null;
      throw error;
    } finally {
      files.release(path);
    }
  }

  /** Bytes on disk; 0 if this node has no such chunk. */
  bytesOf(id: ChunkId): number {
    const { files, small } = this.ports;
    return small.get(Uint8Array.fromHex(id))?.length ?? files.size(chunkPath(id));
  }

  /** Every stored chunk, in pages. Chunks that are sealed meanwhile may be missed. */
  *pages(): Generator<readonly ChunkId[]> {
    const { files, small } = this.ports;
    for (let from: Uint8Array = new Uint8Array(1); ; ) {
      const keys = small.keys(from, PAGE_COUNT);
      const last = keys.at(-1);
      if (last === undefined) break;
      yield keys.map((key) => key.toHex());
      from = after(last);
    }
    for (const shard of files.list(SEALED_FOLDER).filter((name) => /^[0-9a-f]{2}$/.test(name))) {
      const names = files.list(`${SEALED_FOLDER}/${shard}`);
      const ids = names.filter(isChunkId);
      for (let at = 0; at < ids.length; at += PAGE_COUNT) yield ids.slice(at, at + PAGE_COUNT);
    }
  }

  /** Makes a chunk that was found here durable. Its writer may have died right after the rename. */
  *adopt(id: ChunkId): Task {
    if (this.ports.small.get(Uint8Array.fromHex(id)) === undefined)
      yield* this.ports.files.syncNames(folderOf(chunkPath(id)));
  }

  /** Files are not synced: one that comes back after a power cut is collected again. */
  *remove(ids: readonly ChunkId[]): Task {
    const { files, small } = this.ports;
    const batch: Batch[number][] = [];
    for (const id of ids) {
      if (files.size(chunkPath(id)) === 0) batch.push({ op: "del", key: Uint8Array.fromHex(id) });
      files.remove(chunkPath(id));
    }
    if (batch.length > 0 && !(yield* small.commit(batch))) throw diskFull();
  }

  /** Whether a chunk with this many bytes on disk would fit now. */
  hasRoom(bytes: number): boolean {
    const { bytes: freeBytes, reusableBytes } = this.measure();
    return bytes <= freeBytes + (this.isSmall(bytes) ? reusableBytes : 0);
  }

  /** Throws CHUNK_FULL. */
  takeRoom(bytes: number): void {
    if (!this.hasRoom(bytes)) throw diskFull();
    this.measure().bytes -= bytes;
  }

  isSmall(storedBytes: number): boolean {
    return storedBytes <= this.ports.small.bytesMax + CHECKSUM_BYTES;
  }

  private measure(): NonNullable<DiskChunks["room"]> {
    const space = this.ports.files.space();
    if (this.room?.of === space) return this.room;
    const reserve = reserveOf(space);
    // The file of small chunks never shrinks, so its free pages count for them. They may be too
    // scattered to use, so half of the reserve is kept in any case.
    const pages = space.freeBytes < 2 * reserve ? this.ports.small.freePageBytes() : 0;
    const reusableBytes = Math.min(pages, reserve / 2);
    this.room = { of: space, bytes: space.freeBytes - reserve, reusableBytes };
    return this.room;
  }
}

/** A chunk that is being written. Nobody can read it before it is sealed. */
export class Draft implements Seal {
  private readonly chunks: DiskChunks;
  private readonly id: ChunkId;
  private readonly path: string;
  private readonly writing = new Set<Future<void>>();
  private hasData = false;
  /** A failed sync may have lost any earlier block, so a draft never recovers from a failure. */
  private failure: unknown = null;

  constructor(chunks: DiskChunks, id: ChunkId, path: string) {
    this.chunks = chunks;
    this.id = id;
    this.path = path;
  }

  /** Blocks may be written side by side. Rejects with CHUNK_FULL if the disk has no room. */
  write(index: number, block: Uint8Array): Future<void> {
    if (index === 0) this.chunks.groups.expect(this);
    const written = spawn(this.guarded(this.append(index, block)));
    this.writing.add(written);
    written.onDone(() => this.writing.delete(written));
    return written;
  }

  /** Writes the last block. Returns when the chunk is durable. Replaces any copy. */
  *seal(index: number, block: Uint8Array): Task {
    const { chunks } = this;
    if (index === 0 && chunks.isSmall(block.length)) {
      chunks.takeRoom(block.length);
      const put = { op: "put", key: Uint8Array.fromHex(this.id), value: block } as const;
      if (!(yield* chunks.ports.small.commit([put]))) throw diskFull();
      return;
    }
    try {
      this.write(index, block);
      yield* lastOf([...this.writing]);
      yield* this.guarded(chunks.groups.seal(this));
    } catch (error) {
      this.discard();
      throw error;
    }
  }

  discard(): void {
    this.chunks.groups.forget(this);
    lastOf([...this.writing]).onDone(() => {
      try {
        this.chunks.ports.files.remove(this.path);
      } catch (error) {
        if (!(error instanceof EngineError)) throw error; // the next start removes it
      }
    });
  }

  *syncContent(): Task {
    if (!(yield* this.chunks.ports.files.syncData(this.path))) throw diskFull();
  }

  *rename(): Task {
    const { files } = this.chunks.ports;
    const sealed = chunkPath(this.id);
    if (!(yield* files.rename(this.path, sealed))) throw diskFull();
    files.release(sealed);
  }

  *syncName(): Task {
    yield* this.chunks.ports.files.syncNames(folderOf(chunkPath(this.id)));
  }

  private *append(index: number, block: Uint8Array): Task {
    const { chunks, path } = this;
    const { files } = chunks.ports;
    chunks.takeRoom(block.length);
    // The write would create the file again, without its earlier blocks.
    if (this.hasData && files.size(path) === 0)
      throw new EngineError("UNAVAILABLE", `${path} was removed`);
    if (!(yield* files.write(path, index * chunks.stride, block))) throw diskFull();
    this.hasData = true;
    if ((index + 1) % SYNC_EVERY_BLOCKS === 0 && !(yield* files.syncData(path))) throw diskFull();
  }

  private *guarded(work: Task): Task {
    if (this.failure !== null) throw this.failure;
    try {
      yield* work;
    } catch (cause) {
      this.failure = cause;
      if (cause instanceof EngineError && cause.code === "FAILED")
        this.chunks.ports.halt(new EngineError("STORE_SYNC_FAILED", cause.message, { cause }));
      throw cause;
    }
  }
}
