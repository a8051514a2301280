/**
 * The invariants of the simulated S3 cluster that concern its state, checked after every event:
 *   S-refs     the chunk rows are exactly the chunks that objects, parts and manifests name, and
 *              each chunk and manifest counts its references; the same for the rows of inline data
 *   S-usage    the running counts of the bucket are what its rows add up to
 *   S-holders  a listed holder has its whole copy or shard on disk, unless a fault was injected there
 *   S-queue    a node has no copy of a freed chunk whose row of the queue it has reported as collected
 * `layout-checks.ts` has those of each chunk's layout.
 * And once the faults have ended and the operator's commands have run:
 *   S-clean    every chunk has all files of its wanted form, intact, and the disks hold nothing else
 */
import type { NodeId } from "../../base/ids.ts";
import { NO_TOPOLOGY } from "../../base/zones.ts";
import { fileOf } from "../../s3/chunks/blocks.ts";
import { codingIn, layoutRulesIn } from "../../s3/metadata/chunk-table.ts";
import {
  chunkOfFile,
  codeName,
  possibleFilesOf,
  shardCountOf,
  shardIdOf,
} from "../../s3/metadata/codes.ts";
import { gcCursorOf } from "../../s3/metadata/garbage.ts";
import { filesOn, formsOf, isFileListed, nodesOf, wantedForm } from "../../s3/metadata/layout.ts";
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
import { checkClasses, checkDecoding, checkLayout, checkTotals } from "./layout-checks.ts";

const FREED_COUNT_MAX = 32;
const PUT_MS = 30_000;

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
  /** The zones, in a run that never changes them. */
  places = NO_TOPOLOGY;
  private readonly cluster: S3Cluster;
  private version = 0;
  /** Until this time, a PUT may commit that began while the cluster had a single member. */
  private singleUntilMs = 0;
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
    const before = new Map(this.chunks.map((chunk) => [chunk.id, chunk]));
    this.chunks = liveChunks(rows);
    const fault = checkReferences(rows);
    if (fault !== null) return `S-refs version ${rows.version} ${fault}`;
    if (!isUsageRight(rows)) return `S-usage the counts of version ${rows.version} are wrong`;
    this.readQueue(rows);
    const reshaped = this.chunks.filter(
      ({ id, shards }) => shards.length > 0 && !Bun.deepEquals(shards, before.get(id)?.shards),
    );
    return (
      this.checkLayouts(rows, before) ??
      this.checkHolders() ??
      this.checkShards(reshaped) ??
      this.checkFreed()
    );
  }

  checkQueueIsEmpty(): string | null {
    const row = this.cluster.rowsAt(this.cluster.newest())?.first(prefixes.garbage) ?? null;
    return row && `S-clean the queue still has the row ${stampText(keyParts.number(row.key))}`;
  }

  checkClean(): string | null {
    const { cluster } = this;
    const { ids } = cluster;
    const rows = cluster.rowsAt(cluster.newest());
    for (const chunk of this.chunks) {
      const wanted = rows && wantedForm(layoutRulesIn(rows), chunk);
      if (formsOf(chunk).some((form) => form !== wanted))
        return `S-clean ${chunkName(chunk.id)} has ${formsOf(chunk).map(codeName)}, and should have ${codeName(wanted)}`;
      const intact = nodesOf(chunk).filter((node) => this.isIntactOn(chunk, node));
      const wantedCount = wanted === null ? Math.min(COPY_COUNT, ids.length) : shardCountOf(wanted);
      if (intact.length !== wantedCount)
        return `S-clean ${chunkName(chunk.id)} is intact on ${intact} only`;
    }
    for (const node of ids) {
      const stored = cluster.chunksAt(node);
      for (const id of stored.ids())
        if (!this.chunks.some((chunk) => isFileListed(chunk, id, node)))
          return `S-clean ${node} still has ${chunkName(id)}`;
      for (const draft of stored.drafts()) return `S-clean ${node} still has the draft ${draft}`;
    }
    return null;
  }

  /** Whether a node has all the files of a chunk for which it is listed. */
  isIntactOn(chunk: Chunk, node: NodeId): boolean {
    return filesOn(chunk, node).every((id) => this.isIntact(chunk, id, node));
  }

  wasHarmed({ id }: Pick<Chunk, "id">): boolean {
    const files = possibleFilesOf(chunkOfFile(id));
    return this.cluster.ids.some((node) =>
      files.some((file) => this.harmed.has(`${node}/${file}`)),
    );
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
        for (const node of rows.has(rowKeys.chunk(chunkOfFile(id))) ? [] : holders)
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

  private checkLayouts(rows: S3Rows, before: ReadonlyMap<ChunkId, Chunk>): string | null {
    const { cluster } = this;
    const { nowMs } = cluster.world;
    if (cluster.nodeAt(cluster.newest())?.members().length === 1)
      this.singleUntilMs = nowMs + PUT_MS;
    const nodeCount = nowMs < this.singleUntilMs ? 1 : cluster.ids.length;
    for (const chunk of this.chunks) {
      const fault = checkLayout(chunk, before.get(chunk.id), nodeCount, this.places);
      if (fault !== null) return fault;
    }
    return codingIn(rows) && (checkClasses(rows) ?? checkTotals(rows, this.chunks));
  }

  private checkHolders(): string | null {
    for (const chunk of this.chunks)
      for (const node of nodesOf(chunk))
        for (const id of filesOn(chunk, node)) {
          const intact = this.disks.get(node)?.intact;
          if (intact?.has(id) || this.harmed.has(`${node}/${id}`)) continue;
          if (!this.isIntact(chunk, id, node))
            return `S-holders ${node} is listed for ${chunkName(id)} and has no intact copy`;
          intact?.add(id);
        }
    return null;
  }

  private checkShards(chunks: readonly Chunk[]): string | null {
    const { cluster, harmed } = this;
    for (const chunk of chunks) {
      const fault = checkDecoding(chunk, cluster.settings.blockBytes, (shard) => {
        const id = shardIdOf(chunk.id, shard);
        return harmed.has(`${shard.node}/${id}`)
          ? null
          : cluster.chunksAt(shard.node).contentOf(id);
      });
      if (fault !== null) return fault;
    }
    return null;
  }

  private isIntact(chunk: Chunk, id: ChunkId, node: NodeId): boolean {
    const { cluster } = this;
    return cluster.chunksAt(node).isIntact(fileOf(chunk, id, cluster.settings.blockBytes));
  }
}
