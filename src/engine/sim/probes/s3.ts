/**
 * S3 in a rehearsal: a new object for each write, in a bucket of its own, and the chunks of all buckets.
 */
import type { NodeId } from "../../base/ids.ts";
import { SMALL_CHUNK_BYTES } from "../../s3/chunks/deps.ts";
import { chunkAt } from "../../s3/metadata/chunk-table.ts";
import { isReadable } from "../../s3/metadata/layout.ts";
import { findVersion } from "../../s3/metadata/objects.ts";
import { S3Rows } from "../../s3/metadata/rows.ts";
import {
  bucketRow,
  type Chunk,
  chunkRow,
  keyParts,
  prefixes,
  rowKeys,
} from "../../s3/metadata/schema.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import { outcomeText } from "../s3/replies.ts";
import { PROBE_BUCKET, type S3Sim } from "../s3/simulation.ts";
import { foundLayout } from "../s3/stored.ts";
import type { PollWrite, ProbeFindings, ServiceProbe } from "./client.ts";
import { authoritativeStores } from "./kv.ts";

/** Objects exceed the inline limit by this much, so that they need a disk for chunks. */
const EXTRA_BYTES = 500;
/** The number of chunks, oldest first, that are checked for readability while waiting for S3 to return. */
const SAMPLED_CHUNKS = 1_000;

export class S3Probe implements ServiceProbe {
  readonly service = "s3";
  private readonly s3: S3Sim;
  private readonly paxos: PaxosCluster;
  private readonly acknowledged: string[] = [];

  constructor(s3: S3Sim, paxos: PaxosCluster) {
    this.s3 = s3;
    this.paxos = paxos;
  }

  nodes(): readonly NodeId[] {
    return this.paxos.nodesWithPort("s3");
  }

  write(via: NodeId): PollWrite {
    const { cluster, world } = this.s3;
    const clients = this.s3.clientsOf(PROBE_BUCKET);
    if (cluster.rowsAt(via)?.has(rowKeys.bucket(PROBE_BUCKET)) === false) {
      const created = clients.createBucket(via, false);
      // Creating the bucket is not a measured write, so the client goes on to its first object at once.
      return () => (outcomeText(created) === null ? "waiting" : "failed");
    }
    const key = String(world.nowMs);
    const { inlineBytes, blockBytes } = cluster.settings;
    const keptBytes = Math.max(inlineBytes, Math.min(blockBytes, SMALL_CHUNK_BYTES));
    const request = clients.put(via, key, keptBytes + EXTRA_BYTES);
    return () => {
      if (outcomeText(request) === null) return "waiting";
      if ((clients.histories.byKey.get(key)?.version ?? 0) === 0) return "failed";
      this.acknowledged.push(key);
      return "acknowledged";
    };
  }

  isReadable(checksAll: boolean): boolean {
    const { cluster, world } = this.s3;
    const serving = new Map(
      cluster.ids.flatMap((id) => {
        const disks = cluster.nodeAt(id)?.disks.all.map(({ files }) => files);
        return disks === undefined || world.node(id).paused ? [] : [[id, disks] as const];
      }),
    );
    const servedOf = (chunk: Chunk) =>
      foundLayout(chunk, [...serving.keys()], cluster.settings.blockBytes, (node, file) =>
        cluster.chunksAt(node).hasUsable(file, serving.get(node)),
      );
    return this.chunks()
      .take(checksAll ? Number.POSITIVE_INFINITY : SAMPLED_CHUNKS)
      .every((chunk) => isReadable(servedOf(chunk)) || this.isLost(chunk));
  }

  check(): ProbeFindings {
    const { service, acknowledged } = this;
    const stores = this.stores();
    const lostObjects = acknowledged.filter((key) => !stores.some((rows) => this.has(rows, key)));
    const lostChunks = [...this.chunks().filter((chunk) => this.isLost(chunk))];
    const isAnyCoded = lostChunks.some(({ shards }) => shards.length > 0);
    const why = isAnyCoded ? "the disks have no copy and too few shards" : "no disk has a copy";
    const losses = [
      { noun: "acknowledged object", count: lostObjects.length, why: "no node has them intact" },
      { noun: "chunk", count: lostChunks.length, why },
    ];
    return {
      losses: losses.map((loss) => ({ service, ...loss })),
      unchecked: [],
    };
  }

  private stores(): S3Rows[] {
    return authoritativeStores(this.paxos).map(({ view, version }) => new S3Rows(view, version));
  }

  private has(rows: S3Rows, key: string): boolean {
    const bucket = rows.get(rowKeys.bucket(PROBE_BUCKET), bucketRow);
    const id = bucket && findVersion(rows, bucket, key, null)?.version.chunk;
    const chunk = id ? chunkAt(rows, id) : null;
    return chunk !== null && isReadable(this.s3.cluster.intactLayout(chunk));
  }

  private isLost(chunk: Chunk): boolean {
    return !isReadable(this.s3.cluster.usableLayout(chunk));
  }

  private *chunks(): Generator<Chunk, undefined> {
    for (const { key, value } of this.stores()[0]?.scan(prefixes.chunk) ?? [])
      yield { id: keyParts.chunk(key), ...chunkRow.decode(value) };
  }
}
