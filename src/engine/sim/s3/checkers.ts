/**
 * The invariants of the simulated S3 cluster that concern its state, checked after every event:
 *   S-refs     the chunk rows are exactly the chunks that objects, parts and manifests name, and
 *              each chunk and manifest counts its references; the same for the rows of inline data
 *   S-usage    the running counts of the bucket are what its rows add up to
 *   S-copies   a committed chunk lists at least two holders
 *   S-holders  a listed holder has the whole chunk on disk, unless a fault was injected there
 *   S-queue    a node has no copy of a freed chunk whose row of the queue it has reported as collected
 * And once the faults have ended and the operator's commands have run:
 *   S-clean    every chunk has all its copies, intact, and the disks hold nothing else
 */
import type { NodeId } from "../../base/ids.ts";
import { gcCursorOf } from "../../s3/metadata/garbage.ts";
import { manifestRow } from "../../s3/metadata/manifest.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import {
  type Chunk,
  type ChunkId,
  COPY_COUNT,
  chunkName,
  chunkRow,
  garbageRow,
  isInline,
  keyParts,
  objectRow,
  partRow,
  prefixes,
  rowKeys,
  sharesRow,
  stampText,
} from "../../s3/metadata/schema.ts";
import { countNextRows, INITIAL_USAGE, usageOf } from "../../s3/metadata/usage.ts";
import type { ByteTree } from "../../store/tree.ts";
import type { SimFiles } from "../host/files.ts";
import { BUCKET, bucketOf, type S3Cluster } from "./cluster.ts";

const FREED_COUNT_MAX = 32;

export const liveChunks = (rows: S3Rows): Chunk[] =>
  Array.from(rows.scan(prefixes.chunk), ({ key, value }) => ({
    id: keyParts.chunk(key),
    ...chunkRow.decode(value),
  }));

/** What is wrong with the references to chunks and manifests. The simulator checks this after every version. */
export function checkReferences(rows: S3Rows): string | null {
  const versions = [...rows.scan(prefixes.current), ...rows.scan(prefixes.older)].map(({ value }) =>
    objectRow.decode(value),
  );
  const manifests = [...rows.scan(prefixes.manifest)];
  const times = <T>(item: T, shares: Uint8Array): T[] =>
    Array(1 + (rows.get(shares, sharesRow)?.count ?? 0)).fill(item);
  const named = [
    ...versions,
    ...[...rows.scan(prefixes.upload)].flatMap(({ key }) =>
      Array.from(rows.scan(rowKeys.partsOf(keyParts.upload(key))), ({ value }) =>
        partRow.decode(value),
      ),
    ),
    ...manifests.flatMap(({ value }) => [...manifestRow.decode(value).parts]),
  ]
    .flatMap(({ chunk }) => chunk ?? [])
    .sort();
  const live = liveChunks(rows).flatMap(({ id }) => times(id, rowKeys.chunkShares(id)));
  if (named.join() !== live.join())
    return `names chunks ${named.map(chunkName)} and has rows of ${live.map(chunkName)}`;
  const inline = versions
    .filter(isInline)
    .map(({ stamp }) => stamp)
    .sort((a, b) => a - b);
  const data = Array.from(rows.scan(prefixes.inline), ({ key }) => keyParts.number(key));
  if (inline.join() !== data.join()) return `has inline versions ${inline} and data of ${data}`;
  const used = [
    ...versions.flatMap(({ manifest }) => manifest ?? []),
    ...Array.from(rows.scan(prefixes.dropped), ({ key }) => keyParts.number(key)),
  ].sort((a, b) => a - b);
  const kept = manifests
    .map(({ key }) => keyParts.number(key))
    .flatMap((id) => times(id, rowKeys.manifestShares(id)));
  return used.join() === kept.join() ? null : `names manifests ${used} and has rows of ${kept}`;
}

function isUsageRight(rows: S3Rows): boolean {
  if (!rows.has(rowKeys.bucket(BUCKET))) return true;
  const { id } = bucketOf(rows);
  const kept = usageOf(rows, id);
  return kept === null || Bun.deepEquals(kept, countNextRows(rows, id, "", INITIAL_USAGE));
}

export class S3Checkers {
  /** The chunks as of the newest version that any node has known to be chosen. */
  chunks: readonly Chunk[] = [];
  private readonly cluster: S3Cluster;
  private version = 0;
  /** The copies of deleted chunks that the garbage queue has listed most recently. */
  private readonly freed: { node: NodeId; id: ChunkId; stamp: number; isCollected: boolean }[] = [];
  private queuedBelow = 0;
  /** `node/chunk` of the copies that a fault has damaged or removed. */
  private readonly harmed = new Set<string>();
  /** For each node, a cache of the chunk copies found intact. It is reset when the disk may have lost data. */
  private readonly disks = new Map<
    NodeId,
    { small: ByteTree; lossCount: number; intact: Set<ChunkId> }
  >();

  constructor(cluster: S3Cluster) {
    this.cluster = cluster;
  }

  check(): string | null {
    const { cluster } = this;
    const newest = cluster.newest();
    const rows = cluster.versionAt(newest) > this.version ? cluster.rowsAt(newest) : null;
    const haveDisksChanged = this.readDisks();
    if (rows === null) return haveDisksChanged ? (this.checkHolders() ?? this.checkFreed()) : null;
    this.version = rows.version;
    this.chunks = liveChunks(rows);
    const fault = checkReferences(rows);
    if (fault !== null) return `S-refs version ${rows.version} ${fault}`;
    if (!isUsageRight(rows)) return `S-usage the counts of version ${rows.version} are wrong`;
    const thin = this.chunks.find(
      ({ holders }) => holders.length < Math.min(2, cluster.ids.length),
    );
    if (thin !== undefined)
      return `S-copies ${chunkName(thin.id)} is committed on ${thin.holders} alone`;
    this.readQueue(rows);
    return this.checkHolders() ?? this.checkFreed();
  }

  checkQueueIsEmpty(): string | null {
    const row = this.cluster.rowsAt(this.cluster.newest())?.first(prefixes.garbage) ?? null;
    return row && `S-clean the queue still has the row ${stampText(keyParts.number(row.key))}`;
  }

  checkClean(): string | null {
    const { cluster } = this;
    const { ids } = cluster;
    for (const chunk of this.chunks) {
      const intact = chunk.holders.filter((id) => cluster.chunksAt(id).isIntact(chunk));
      if (intact.length !== Math.min(COPY_COUNT, ids.length))
        return `S-clean ${chunkName(chunk.id)} is intact on ${intact} only`;
    }
    for (const node of ids) {
      const stored = cluster.chunksAt(node);
      for (const id of stored.ids())
        if (!this.chunks.some((chunk) => chunk.id === id && chunk.holders.includes(node)))
          return `S-clean ${node} still has ${chunkName(id)}`;
      for (const draft of stored.drafts()) return `S-clean ${node} still has the draft ${draft}`;
    }
    return null;
  }

  wasHarmed({ id }: Pick<Chunk, "id">): boolean {
    return this.cluster.ids.some((node) => this.harmed.has(`${node}/${id}`));
  }

  /** Flips a bit of one block on a node's disk, or removes the copy if `index` is null. */
  damageCopy(node: NodeId, id: ChunkId, index: number | null, disk?: SimFiles): boolean {
    if (!this.cluster.chunksAt(node).damageCopy(id, index, disk)) return false;
    this.harmed.add(`${node}/${id}`);
    return true;
  }

  /** Excuses the loss of the node's chunk copies. Call it before the node's disk is lost. */
  diskReplaced(node: NodeId): void {
    for (const id of this.cluster.chunksAt(node).ids()) this.harmed.add(`${node}/${id}`);
  }

  private readQueue(rows: S3Rows): void {
    if (rows.has(rowKeys.gcHold())) return;
    for (const { key, value } of rows.scan(prefixes.garbage, rowKeys.garbage(this.queuedBelow))) {
      const stamp = keyParts.number(key);
      this.queuedBelow = stamp + 1;
      for (const { id, holders } of garbageRow.decode(value).chunks)
        for (const node of rows.has(rowKeys.chunk(id)) ? [] : holders)
          this.freed.push({ node, id, stamp, isCollected: false });
    }
    this.freed.splice(0, this.freed.length - FREED_COUNT_MAX);
    for (const each of this.freed) each.isCollected ||= each.stamp < gcCursorOf(rows, each.node);
  }

  /**
   * Checks S-queue. An offline data disk keeps its garbage until a sweep, and a power cut can undo an
   * injected loss.
   */
  private checkFreed(): string | null {
    for (const { node, id, isCollected } of this.freed) {
      if (!isCollected || !this.cluster.ids.includes(node)) continue;
      const stored = this.cluster.chunksAt(node);
      if (!this.harmed.has(`${node}/${id}`) && stored.disks.length === 1 && stored.has(id))
        return `S-queue ${node} has reported ${chunkName(id)} as collected, and still has it`;
    }
    return null;
  }

  private readDisks(): boolean {
    const { ids, world } = this.cluster;
    let hasChanged = false;
    for (const id of ids) {
      const { small } = world.node(id).disk.dbs;
      const disks = world.allFilesOf(id, "chunks");
      const lossCount = disks.reduce((sum, files) => sum + files.lossCount, 0);
      const known = this.disks.get(id);
      if (known?.small === small && known.lossCount === lossCount) continue;
      this.disks.set(id, { small, lossCount, intact: new Set() });
      hasChanged = true;
    }
    return hasChanged;
  }

  private checkHolders(): string | null {
    for (const chunk of this.chunks)
      for (const node of chunk.holders) {
        const intact = this.disks.get(node)?.intact;
        if (intact?.has(chunk.id) || this.harmed.has(`${node}/${chunk.id}`)) continue;
        if (!this.cluster.chunksAt(node).isIntact(chunk))
          return `S-holders ${node} is listed for ${chunkName(chunk.id)} and has no intact copy`;
        intact?.add(chunk.id);
      }
    return null;
  }
}
