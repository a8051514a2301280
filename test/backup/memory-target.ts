/** A target in memory that can stop working after some changes, and backups of plain blobs in it. */

import { readBlobList, writeBlobList } from "../../src/engine/backup/repository/lists.ts";
import type { Manifest } from "../../src/engine/backup/repository/manifest.ts";
import { type PruneResult, planPrune, prune } from "../../src/engine/backup/repository/prune.ts";
import type { Repository } from "../../src/engine/backup/repository/repository.ts";
import { joinBytes } from "../../src/engine/base/bytes.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import type {
  FileRange,
  StorageTarget,
  StoredFile,
} from "../../src/engine/client/target/target.ts";

export class MemoryTarget implements StorageTarget {
  readonly name = "memory";
  files = new Map<string, { readonly bytes: Uint8Array; readonly modifiedMs: number }>();
  nowMs = 0;
  /** Writes and removals, other than of locks, that still succeed. */
  changesLeft = Number.POSITIVE_INFINITY;
  roomBytes = Number.POSITIVE_INFINITY;

  get bytes(): number {
    return [...this.files.values()].reduce((sum, { bytes }) => sum + bytes.length, 0);
  }

  paths(folder: string): string[] {
    return [...this.files.keys()].filter((path) => path.startsWith(folder));
  }

  async *list(folder: string): AsyncGenerator<StoredFile> {
    for (const [path, { bytes, modifiedMs }] of [...this.files])
      if (path.startsWith(folder)) yield { path, size: bytes.length, modifiedMs };
  }

  async read(path: string, range?: FileRange): Promise<Uint8Array | null> {
    return this.files.get(path)?.bytes.slice(range?.from, range?.to) ?? null;
  }

  async write(path: string, parts: readonly Uint8Array[]): Promise<void> {
    const bytes = joinBytes(parts).slice();
    // A large file takes longer, so one that is not waited for is overtaken.
    if (path.startsWith("packs/")) await Bun.sleep(1);
    if (bytes.length > 0 && this.bytes + bytes.length > this.roomBytes)
      throw new EngineError("BACKUP_FULL", path);
    this.change(path);
    this.files.set(path, { bytes, modifiedMs: this.nowMs });
  }

  async remove(path: string): Promise<"freed"> {
    this.change(path);
    this.files.delete(path);
    return "freed";
  }

  async replace(path: string, bytes: Uint8Array, old: Uint8Array | null): Promise<boolean> {
    if (old === null && this.files.has(path)) return false;
    await this.write(path, [bytes]);
    return true;
  }

  async removeFolder(path: string): Promise<void> {
    for (const each of this.paths(`${path}/`)) await this.remove(each);
  }

  async sync(): Promise<void> {}

  async lock(): Promise<null> {
    return null;
  }

  private change(path: string): void {
    if (!path.startsWith("locks/") && this.changesLeft-- <= 0)
      throw new EngineError("UNAVAILABLE", "cut");
  }
}

export async function saveBlobs(
  repository: Repository,
  data: readonly Uint8Array[],
): Promise<number> {
  const blobs = await repository.openBlobs();
  const ids = [];
  for (const each of data) ids.push(await blobs.putContent(each));
  const list = await writeBlobList(blobs, ids);
  await blobs.flush();
  const none = { list: [] };
  await repository.commit({
    store: { list },
    objects: none,
    log: none,
    volumes: [],
  } as unknown as Manifest);
  return blobs.writtenBytes;
}

export const pruneThese = async (
  repository: Repository,
  doomed: readonly number[],
): Promise<PruneResult> =>
  prune(await planPrune(repository, await repository.openBlobs(), doomed), () => {});

export const pruneAllBut = (repository: Repository, keep: number): Promise<PruneResult> =>
  pruneThese(repository, repository.numbers.slice(0, -keep));

export const faultOf = (work: Promise<unknown>): Promise<string> =>
  work.then(
    () => "ok",
    (error: { code: string; message: string }) => `${error.code}: ${error.message}`,
  );

export async function readBlobs(repository: Repository, number: number): Promise<Uint8Array[]> {
  const { blobs, manifest } = await repository.openBackup(number);
  return Array.fromAsync(blobs.read(readBlobList(blobs, manifest.store.list)));
}
