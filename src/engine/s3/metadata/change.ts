/**
 * One command under evaluation at the leader: its rows, its stamp, and the bookkeeping of chunks. A
 * chunk is live exactly while it has a row. The commit floor decides whether it may still get one. A
 * copy adds a reference to a chunk or manifest that has its row, and dropping the last reference
 * deletes the row.
 */
import type { NodeId } from "../../base/ids.ts";
import { allMembers } from "../../paxos/cluster/cluster-map.ts";
import { AuditTrail, type ChangeOrigin } from "./audit/trail.ts";
import { ChunkTable, clusterMapIn } from "./chunk-table.ts";
import type { CommandOf } from "./commands.ts";
import { manifestRow, type PartList } from "./manifest.ts";
import { LeaderRefusal } from "./refusal.ts";
import { NO_VALUE, type S3Rows } from "./rows.ts";
import {
  bootOf,
  bootRow,
  type ChunkId,
  counterOf,
  garbageRow,
  rowKeys,
  sharesRow,
} from "./schema.ts";
import { UsageMeter } from "./usage.ts";

/** The version or delete marker that a command created, changed or deleted for one object key. */
export type KeyResult = { readonly versionId: string; readonly isMarker: boolean };
export const NO_RESULT: KeyResult = { versionId: "", isMarker: false };

/** The most chunks that one command frees, and the most part rows that it removes. Later commands do the rest. */
export const FREED_CHUNKS_MAX = 500;

export const votersIn = (rows: S3Rows): readonly NodeId[] =>
  clusterMapIn(rows)?.members.map(({ id }) => id) ?? [];

/** Whether this chunk ID can still be committed, because its writer has not given it up. False is final. */
export function isCommittable(rows: S3Rows, id: ChunkId): boolean {
  const boot = rows.get(rowKeys.boot(bootOf(id)), bootRow);
  return boot !== null && counterOf(id) >= boot.floor;
}

export class MetadataTxn {
  readonly rows: S3Rows;
  readonly stamp: number;
  readonly timeMs: number;
  /** The name of the command's bucket, or empty. */
  readonly bucketName: string;
  /** The places that the command has come through, if a copy sent it. */
  readonly via: readonly string[] | null;
  /** The usage counts of the command's bucket. */
  readonly meter: UsageMeter;
  readonly trail: AuditTrail;
  readonly chunks: ChunkTable;
  /** How many more chunks this command may free. The limit bounds every node's work per command. */
  private dropBudget = FREED_CHUNKS_MAX;

  constructor(
    rows: S3Rows,
    stamp: number,
    timeMs: number,
    cause: ChangeOrigin & { bucket: string } & Pick<MetadataTxn, "via">,
  ) {
    this.bucketName = cause.bucket;
    this.via = cause.via;
    this.meter = new UsageMeter(rows, cause.bucketId);
    this.trail = new AuditTrail(rows, cause, timeMs);
    this.chunks = new ChunkTable(rows);
    this.rows = rows;
    this.stamp = stamp;
    this.timeMs = timeMs;
  }

  /** Registers a new chunk. Refuses an ID that its writer has given up, since it may be collected already. */
  addChunk({ chunk, shards }: CommandOf<"put" | "part">, isReduced: boolean): void {
    if (chunk === null) return;
    if (!isCommittable(this.rows, chunk.id)) throw new LeaderRefusal("SessionOver");
    this.chunks.put({ ...chunk, shards, isReduced }, null);
  }

  /** Refuses to give a standard object the data of a reduced one, which the source may have become since it was read. */
  requireAsSafe(source: { readonly isReduced: boolean }, isReduced: boolean): void {
    if (source.isReduced && !isReduced && this.chunks.rules.coding !== null)
      throw new LeaderRefusal("ConditionalRequestConflict");
  }

  /** Adds a reference to the data of an existing version or part. */
  share({
    chunk,
    manifest,
  }: {
    readonly chunk: ChunkId | null;
    readonly manifest: number | null;
  }): void {
    if (chunk !== null) this.addShares(rowKeys.chunkShares(chunk), 1);
    if (manifest !== null) this.addShares(rowKeys.manifestShares(manifest), 1);
  }

  dropChunk(id: ChunkId | null): void {
    if (id === null) return;
    this.dropBudget--;
    if (this.addShares(rowKeys.chunkShares(id), -1)) return;
    this.chunks.delete(id);
  }

  /** Writes the chunks that the command freed into the queue of garbage, as its last step. */
  queueGarbage(): void {
    const { garbage } = this.chunks;
    if (garbage.length > 0)
      this.rows.put(rowKeys.garbage(this.stamp), garbageRow.encode({ chunks: garbage }));
  }

  /** Frees the chunks of a multipart object, or leaves that to later commands if they are many. */
  dropManifest(upload: number): void {
    if (this.addShares(rowKeys.manifestShares(upload), -1)) return;
    const key = rowKeys.manifest(upload);
    const parts = this.dropBudget > 0 ? this.rows.get(key, manifestRow)?.parts : undefined;
    if (parts !== undefined && this.dropAtOnce(parts)) this.rows.delete(key);
    else this.rows.put(rowKeys.dropped(upload), NO_VALUE);
  }

  /** Frees the chunks of unused upload parts. If there are too many, it stores their list for later commands. */
  dropParts(parts: PartList): void {
    if (this.dropAtOnce(parts)) return;
    this.rows.put(rowKeys.manifest(this.stamp), manifestRow.encode({ parts }));
    this.rows.put(rowKeys.dropped(this.stamp), NO_VALUE);
  }

  /** Frees as many chunks from the end of a deleted object's part list as one command may, and stores the rest. */
  shortenDropped(upload: number): void {
    const key = rowKeys.manifest(upload);
    const parts = this.rows.get(key, manifestRow)?.parts;
    const keptCount = Math.max(0, (parts?.length ?? 0) - this.dropBudget);
    if (parts !== undefined) this.dropAtOnce(parts.slice(keptCount, parts.length));
    if (parts !== undefined && keptCount > 0) {
      this.rows.put(key, manifestRow.encode({ parts: parts.slice(0, keptCount) }));
      return;
    }
    this.rows.delete(key);
    this.rows.delete(rowKeys.dropped(upload));
  }

  members(): readonly NodeId[] {
    const map = clusterMapIn(this.rows);
    return map === null ? [] : allMembers(map).map(({ id }) => id);
  }

  /** Frees the parts' chunks now. If they are too many, it returns false, and this command frees nothing more. */
  private dropAtOnce(parts: PartList): boolean {
    if (parts.length > Math.max(0, this.dropBudget)) {
      this.dropBudget = 0;
      return false;
    }
    for (let index = 0; index < parts.length; index++) this.dropChunk(parts.chunkAt(index));
    return true;
  }

  /** Changes a count of extra references. Returns false, and changes nothing, if it would fall below zero. */
  private addShares(key: Uint8Array, step: 1 | -1): boolean {
    const count = (this.rows.get(key, sharesRow)?.count ?? 0) + step;
    if (count > 0) this.rows.put(key, sharesRow.encode({ count }));
    else if (count === 0) this.rows.delete(key);
    return count >= 0;
  }
}
