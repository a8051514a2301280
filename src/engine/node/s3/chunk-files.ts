/**
 * Chunks on the real disk. A chunk of up to 64 KiB is a row of the LMDB environment `small/`, where
 * many share one fsync. A larger one is a file `chunks/v1/<2 hex digits>/<ID>`: it is written to
 * `chunks/tmp/`, synced, and renamed. Some space is kept free so that metadata, and with it deletes,
 * can still be written. Any write error other than a full disk stops the node.
 */

import { closeSync, openSync, read, readdirSync, rmSync, statSync } from "node:fs";
import { type FileHandle, mkdir, open, rename, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import { Slots } from "../../gateway/s3/data/transfers.ts";
import { Future, futureOf } from "../../host/task.ts";
import { spaceOf } from "../../store/file-system.ts";
import { LAST_KEY } from "../../store/keys.ts";
import { CHECKSUM_BYTES } from "../../table/data/blocks.ts";
import { type ChunkFiles, DEFAULT_SETTINGS, type StagedChunk } from "../../table/data/ports.ts";
import { after } from "../../table/rows.ts";
import type { ChunkId } from "../../table/schema.ts";
import type { Disk } from "../disk/disk.ts";
import { descriptorShare } from "../os/descriptors.ts";

const DRAFTS_FOLDER = "chunks/tmp";
export const SEALED_FOLDER = "chunks/v1";
const SMALL_BYTES_MAX = 64 * 1_024 + CHECKSUM_BYTES;
const STRIDE = DEFAULT_SETTINGS.blockBytes + CHECKSUM_BYTES;
/** A long chunk is synced as it grows, so that its last fsync stays short. */
const SYNC_EVERY_BLOCKS = 128;
const PAGE_COUNT = 256;
/** Free space that chunks leave alone: 5 % of the disk, within these bounds. */
const RESERVE_SHARE = 0.05;
const RESERVE_BYTES = { min: 64 * 1_024 ** 2, max: 1_024 ** 3 };
const SPACE_EVERY_MS = 100;

export function reserveOf(dir: string): number {
  const share = Math.max(RESERVE_BYTES.min, spaceOf(dir).totalBytes * RESERVE_SHARE);
  return Math.min(share, RESERVE_BYTES.max);
}

const codeOf = (error: unknown): unknown => (error as { code?: unknown } | null)?.code;

const chunkPath = (dir: string, id: ChunkId): string => {
  const shard = (Bun.hash.crc32(id) & 0xff).toString(16).padStart(2, "0");
  return join(dir, SEALED_FOLDER, shard, id);
};

export async function syncPath(path: string): Promise<void> {
  await using file = await open(path, "r");
  await file.sync();
}

export function namesIn(folder: string): string[] {
  try {
    return readdirSync(folder);
  } catch (error) {
    if (codeOf(error) === "ENOENT") return [];
    throw new EngineError("FAILED", `cannot list ${folder}: ${codeOf(error)}`, { cause: error });
  }
}

export class DiskChunks implements ChunkFiles {
  private readonly dir: string;
  private readonly disk: Disk;
  private readonly halt: (error: EngineError) => void;
  private readonly temporary: string;
  /** Folders that are known to exist durably. */
  private readonly folders = new Map<string, Promise<void>>();
  private space = { atMs: Number.NEGATIVE_INFINITY, bytes: 0, reusableBytes: 0 };
  private draftCount = 0;
  /** Of drafts. At most half stay open between blocks, so one that waits gets its turn. */
  private readonly descriptors: Slots;
  private readonly keptMax: number;
  /** Drafts that hold a descriptor or wait for one. */
  private openCount = 0;

  constructor(
    dir: string,
    disk: Disk,
    halt: (error: EngineError) => void,
    openMax = descriptorShare(Number.POSITIVE_INFINITY),
  ) {
    this.descriptors = new Slots(openMax, Number.POSITIVE_INFINITY);
    this.keptMax = openMax / 2;
    this.dir = dir;
    this.disk = disk;
    this.halt = halt;
    this.temporary = join(dir, DRAFTS_FOLDER);
  }

  /** Removes what a killed process left unsealed. */
  removeDrafts(): void {
    for (const name of namesIn(this.temporary)) rmSync(join(this.temporary, name), { force: true });
  }

  stage(id: ChunkId): StagedChunk {
    const draft = join(this.temporary, `${id}.${++this.draftCount}`);
    let [opened, exists, writingCount] = [null as Promise<FileHandle> | null, false, 0];
    const pending = new Set<Promise<unknown>>();
    const write = async (index: number, block: Uint8Array): Promise<FileHandle> => {
      this.takeSpace(block.length);
      if (opened === null) {
        const flags = exists ? "r+" : "w";
        opened = this.descriptors.take().then(async () => {
          await this.folder(this.temporary);
          return open(draft, flags, 0o600);
        });
        exists = true;
        this.openCount++;
      }
      const file = await opened;
      for (let at = 0; at < block.length; )
        at += (await file.write(block, at, block.length - at, index * STRIDE + at)).bytesWritten;
      if ((index + 1) % SYNC_EVERY_BLOCKS === 0) await file.datasync();
      return file;
    };
    const close = async (last?: (file: FileHandle) => Promise<void>): Promise<void> => {
      const closing = opened;
      if (closing === null) return;
      opened = null;
      try {
        await using file = await closing;
        await last?.(file);
      } finally {
        this.openCount--;
        this.descriptors.release();
      }
    };
    const append = async (index: number, block: Uint8Array): Promise<void> => {
      writingCount++;
      await write(index, block).finally(() => writingCount--);
      // The next block may take hours. Sync first: a later descriptor might not report a failed write.
      if (writingCount === 0 && this.openCount > this.keptMax)
        await close((file) => file.datasync());
    };
    const discard = async (): Promise<void> => {
      await Promise.allSettled(pending);
      await Promise.all([close(), exists && rm(draft, { force: true })]);
    };
    const seal = async (index: number, block: Uint8Array): Promise<void> => {
      if (index === 0 && block.length <= SMALL_BYTES_MAX) return this.putSmall(id, block);
      const path = chunkPath(this.dir, id);
      try {
        const [file] = await Promise.all([write(index, block), this.folder(dirname(path))]);
        await file.datasync();
        await rename(draft, path);
        await Promise.all([syncPath(dirname(path)), close()]);
      } catch (error) {
        discard().catch(() => {}); // the next start removes the draft
        throw error;
      }
    };
    return {
      write: (index, block) => {
        const written = append(index, block).finally(() => pending.delete(written));
        pending.add(written);
        return this.guarded(id, written);
      },
      seal: (index, block) => this.guarded(id, seal(index, block)),
      discard: () => void discard().catch(() => {}),
    };
  }

  read(id: ChunkId, index: number): Future<Uint8Array | null> {
    const result = new Future<Uint8Array | null>();
    const small = index === 0 ? this.small(id) : undefined;
    if (small !== undefined) return result.resolve(small);
    let file: number;
    try {
      file = openSync(chunkPath(this.dir, id), "r");
    } catch {
      return result.resolve(null);
    }
    const block = Buffer.allocUnsafeSlow(STRIDE);
    read(file, block, 0, STRIDE, index * STRIDE, (error, length) => {
      closeSync(file);
      result.resolve(error === null && length > 0 ? new Uint8Array(block.buffer, 0, length) : null);
    });
    return result;
  }

  bytesOf(id: ChunkId): number | null {
    const path = chunkPath(this.dir, id);
    return this.small(id)?.length ?? statSync(path, { throwIfNoEntry: false })?.size ?? null;
  }

  *pages(): Generator<readonly ChunkId[]> {
    for (let from: Uint8Array = new Uint8Array(1); ; ) {
      const keys = this.disk.smallKeys(from, LAST_KEY, PAGE_COUNT);
      const last = keys.at(-1);
      if (last === undefined) break;
      yield keys.map((key) => key.toHex());
      from = after(last);
    }
    const root = join(this.dir, SEALED_FOLDER);
    for (const shard of namesIn(root).filter((name) => /^[0-9a-f]{2}$/.test(name))) {
      const ids = namesIn(join(root, shard)).filter((name) => /^[0-9a-f]{32}$/.test(name));
      for (let at = 0; at < ids.length; at += PAGE_COUNT) yield ids.slice(at, at + PAGE_COUNT);
    }
  }

  /** Not synced: a file that comes back after a crash is collected again. */
  remove(ids: readonly ChunkId[]): Future<void> {
    const removeAll = async (): Promise<void> => {
      const paths = ids.map((id) => chunkPath(this.dir, id));
      const isFile = paths.map((path) => statSync(path, { throwIfNoEntry: false }) !== undefined);
      await Promise.all(paths.filter((_, at) => isFile[at]).map((path) => rm(path)));
      const keys = ids.filter((_, at) => !isFile[at]).map((id) => Uint8Array.fromHex(id));
      if (keys.length > 0)
        await this.disk.write({ db: "small", batch: keys.map((key) => ({ op: "del", key })) });
    };
    return this.guarded("garbage", removeAll());
  }

  hasRoom(bytes: number): boolean {
    const nowMs = performance.now();
    if (nowMs - this.space.atMs >= SPACE_EVERY_MS) {
      const free = this.disk.freeBytes();
      const reserve = reserveOf(this.dir);
      // The file of small chunks never shrinks, so its free pages count for them. They may be too
      // scattered to use, so half of the reserve is kept in any case.
      const pages = free < 2 * reserve ? (this.disk.environmentStat().small?.freeBytes ?? 0) : 0;
      const reusableBytes = Math.min(pages, reserve / 2);
      this.space = { atMs: nowMs, bytes: free - reserve, reusableBytes };
    }
    return bytes <= this.space.bytes + (bytes <= SMALL_BYTES_MAX ? this.space.reusableBytes : 0);
  }

  private small(id: ChunkId): Uint8Array | undefined {
    using snap = this.disk.snapshot();
    return unlessDamaged(() => snap.get("small", Uint8Array.fromHex(id)));
  }

  private putSmall(id: ChunkId, value: Uint8Array): Promise<void> {
    this.takeSpace(value.length);
    return this.disk.write({
      db: "small",
      batch: [{ op: "put", key: Uint8Array.fromHex(id), value }],
    });
  }

  private folder(path: string): Promise<void> {
    if (path === this.dir) return Promise.resolve();
    let made = this.folders.get(path);
    if (made === undefined) {
      made = this.folder(dirname(path)).then(async () => {
        await mkdir(path, { recursive: true, mode: 0o700 });
        await syncPath(dirname(path));
      });
      this.folders.set(path, made);
      made.catch(() => this.folders.delete(path));
    }
    return made;
  }

  private takeSpace(bytes: number): void {
    if (!this.hasRoom(bytes)) throw new EngineError("CHUNK_FULL", "the disk is full");
    this.space.bytes -= bytes;
  }

  private guarded(what: string, work: Promise<unknown>): Future<void> {
    const failed = (cause: unknown): never => {
      const code = codeOf(cause);
      if (code === "ENOSPC" || code === "EDQUOT" || code === "STORE_FULL")
        throw new EngineError("CHUNK_FULL", "the disk is full", { cause });
      if (code === "EMFILE" || code === "ENFILE")
        throw new EngineError("UNAVAILABLE", "out of file descriptors", { cause });
      // A folder was removed under the running node. It is made again for the next chunk.
      if (code === "ENOENT") {
        this.folders.clear();
        throw new EngineError("UNAVAILABLE", `a folder of chunk ${what} is gone`, { cause });
      }
      const error =
        cause instanceof EngineError
          ? cause
          : new EngineError("STORE_SYNC_FAILED", `chunk ${what}: ${cause}`, { cause });
      if (error.code === "STORE_SYNC_FAILED") this.halt(error);
      throw error;
    };
    return futureOf(work.then(() => {}, failed));
  }
}
