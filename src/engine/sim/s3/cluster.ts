/**
 * A simulated S3 cluster with one bucket, `docs`: the gateway and the data path, as a layer on each
 * node of a Paxos cluster.
 */

import { EngineError, unlessFailed } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { sleep } from "../../host/host.ts";
import { entryCountOf } from "../../log/format/entry.ts";
import { commit, DEFAULT_SETTINGS, type S3Settings } from "../../s3/chunks/deps.ts";
import { decodeDated } from "../../s3/metadata/dated.ts";
import { FLOOR_S3_FORMAT, FORMAT_KEY } from "../../s3/metadata/format.ts";
import { isFileListed, type Layout } from "../../s3/metadata/layout.ts";
import { NO_VALUE, type S3Rows } from "../../s3/metadata/rows.ts";
import {
  type Bucket,
  bucketRow,
  type Chunk,
  type Coding,
  chunkName,
  codingRow,
  rowKeys,
  stampText,
} from "../../s3/metadata/schema.ts";
import { type Answer, answers, requests, type WireRequest } from "../../wire/messages.ts";
import type { HostWorld } from "../host/world.ts";
import { batchText } from "../paxos/batch-text.ts";
import { PaxosCluster, type PaxosWorldOptions } from "../paxos/world.ts";
import { describeBody } from "../world/describe.ts";
import { DiskSnapshot } from "../world/disk.ts";
import { type ClientCall, DAEMON } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import { type AuditHooks, type NodeRequest, SimS3Host, type SimS3Job } from "./node.ts";
import { foundLayout, StoredChunks } from "./stored.ts";

export const BUCKET = "docs";
const READY_MS = 20_000;
/** This pause lets the last commit reach every node's store. */
const QUIET_MS = 100;

/** Either a cluster that has other services too, or the options of a new one. */
export type S3ClusterOptions = {
  readonly settings: Partial<S3Settings>;
  /** With this, the cluster may have shards from the start. Otherwise its rows must be raised first. */
  readonly coding?: Pick<Coding, "isStandardCoded"> | undefined;
} & (Omit<PaxosWorldOptions, "recording"> | { readonly paxos: PaxosCluster });

export class S3Cluster {
  readonly world: HostWorld<NodeRequest, Answer>;
  readonly paxos: PaxosCluster;
  readonly ids: readonly NodeId[];
  readonly settings: S3Settings;
  private readonly nodes = new Map<NodeId, SimS3Host>();
  /** The file `cluster.secret` of each node that has one. */
  readonly secretFiles = new Map<NodeId, Uint8Array>();
  private runCount = 0;
  private audit: AuditHooks | null = null;
  /** The delay of a message between a node's main thread and its worker thread. Seed runs randomise it. */
  laneDelayMs = (): number => 0;
  webhooksOf = (_host: SimS3Host): SimS3Host["webhooks"] => new Map();

  constructor({ settings, coding, ...options }: S3ClusterOptions) {
    const paxos =
      "paxos" in options
        ? options.paxos
        : new PaxosCluster({ ...options, recording: false, describe: describeS3 });
    this.settings = { ...DEFAULT_SETTINGS, inlineBytes: 0, ...settings };
    this.paxos = paxos;
    paxos.foundingOps.push({ op: "put", key: FORMAT_KEY, value: Uint8Array.of(FLOOR_S3_FORMAT) });
    // No bucket is from an earlier release, and a client's request may ask for the reduced class.
    for (const key of [rowKeys.aclsSettled(), rowKeys.reducedAllowed()])
      paxos.foundingOps.push({ op: "put", key, value: NO_VALUE });
    if (coding !== undefined) {
      const value = codingRow.encode({ ...coding, blockBytes: this.settings.blockBytes });
      paxos.foundingOps.push({ op: "put", key: rowKeys.coding(), value });
    }
    this.ids = paxos.nodeIds;
    this.world = paxos.addLayer<NodeRequest>("chunks", (host) => {
      const replica = paxos.coreOf(host.self);
      const node = new SimS3Host({
        ...host,
        settings: this.settings,
        replica,
        run: ++this.runCount,
        laneDelayMs: () => this.laneDelayMs(),
        snapBetweenSteps: () => this.snapOf(host.self),
      });
      node.audit = this.audit;
      node.webhooks = this.webhooksOf(node);
      this.nodes.set(host.self, node);
      return node;
    });
  }

  /** Starts every node and creates the bucket. */
  begin(): void {
    const { world, ids } = this;
    for (const id of ids) world.startNode(id);
    runFor(world, READY_MS, () => ids.every((id) => this.isGateOpen(id)));
    this.run(ids[0] as NodeId, function* ({ deps }) {
      yield* commit(deps, {
        kind: "create-bucket",
        by: "",
        bucket: BUCKET,
        isPublic: false,
        settings: null,
        lock: null,
      });
    });
    const isKnown = (id: NodeId): boolean => this.rowsAt(id)?.has(rowKeys.bucket(BUCKET)) === true;
    if (runFor(world, READY_MS, () => ids.every(isKnown)) !== "met")
      throw new EngineError("FAILED", "the simulated cluster did not start");
    runFor(world, QUIET_MS);
    for (const id of ids) this.nodeAt(id)?.gateway.real.markReady();
  }

  /** The files of a chunk that are intact on some disk. */
  intactLayout(chunk: Chunk): Layout {
    return foundLayout(chunk, this.ids, this.settings.blockBytes, (node, file) =>
      this.chunksAt(node).isIntact(file),
    );
  }

  /** The files of a chunk that exist and are not known to be damaged. For a disk that the world lacks, the row is trusted. */
  usableLayout(chunk: Chunk): Layout {
    return foundLayout(chunk, this.ids, this.settings.blockBytes, (node, file) =>
      this.paxos.hasUnseenDisk(node)
        ? isFileListed(chunk, file.id, node)
        : this.chunksAt(node).hasUsable(file),
    );
  }

  /** Starts the audit relay on the running nodes, and on each node that starts later. */
  runAudit(audit: AuditHooks): void {
    if (this.audit !== null) return;
    this.audit = audit;
    for (const [id, node] of this.nodes) {
      node.audit = audit;
      if (node.hasStarted)
        this.run(id, function* (table) {
          yield* sleep(table.deps, 0, "audit");
          audit.startOn(table);
        });
    }
  }

  /** A node's S3 service, or null while the node is down. */
  nodeAt(id: NodeId): SimS3Host | null {
    return this.world.node(id).running.has(DAEMON) ? (this.nodes.get(id) ?? null) : null;
  }

  isGateOpen(id: NodeId): boolean {
    return this.nodeAt(id)?.isGateOpen() === true;
  }

  snapOf(id: NodeId): DiskSnapshot {
    return new DiskSnapshot(this.world.node(id).disk, id);
  }

  chunksAt(id: NodeId): StoredChunks {
    return new StoredChunks(this.world, id, this.settings.blockBytes);
  }

  /** Fills or frees a node's disks for chunks. Metadata still fits on a full one. */
  setFull(id: NodeId, isFull: boolean): void {
    for (const files of this.world.allFilesOf(id, "chunks")) files.leaveFree(isFull ? 0 : null);
  }

  rowsAt(id: NodeId): S3Rows | null {
    const node = this.nodeAt(id);
    return node?.isWhole === true ? node.rows(this.snapOf(id)) : null;
  }

  versionAt(id: NodeId): number {
    const node = this.nodeAt(id);
    return node?.isWhole === true ? node.replica.state.last : 0;
  }

  /** The running node that knows the most versions. */
  newest(): NodeId {
    return this.ids.reduce((best, id) => (this.versionAt(id) > this.versionAt(best) ? id : best));
  }

  leader(): NodeId | null {
    const leads = (id: NodeId): boolean =>
      this.nodeAt(id)?.replica.facts(this.world.nowMs).isSettledLeader === true;
    return this.ids.find(leads) ?? null;
  }

  /** Runs a job on a node. The call's state becomes `lost` if the node is down or dies. */
  run(id: NodeId, run: SimS3Job["run"]): ClientCall<Answer> {
    return this.world.request(id, { kind: "job", run });
  }
}

export function bucketOf(rows: S3Rows, name = BUCKET): Bucket {
  const bucket = rows.get(rowKeys.bucket(name), bucketRow);
  if (bucket === null) throw new EngineError("NOT_READY", `this replica has no bucket ${name}`);
  return bucket;
}

/** A message in one line. A forwarded command or its result is shown by what it carries. */
export function describeS3(unknown: unknown): string {
  const body = unknown as WireRequest | Answer;
  switch (body.kind) {
    case "table.command": {
      const { command } = decodeDated(body.body);
      const key = "key" in command ? ` ${command.key}` : "";
      return `table.command ${command.kind}${key} (${body.body.length}B)`;
    }
    case "table.done":
      return `table.done stamp=${stampText(body.stamp)} ${body.error}`.trimEnd();
    case "paxos.call":
    case "paxos.result": {
      const codec = body.kind === "paxos.call" ? requests : answers;
      const inner = unlessFailed(() => codec.decode(body.body));
      return `${body.kind} ${inner === null ? "(padding)" : describeS3(inner)}`;
    }
    case "paxos.begin":
      return `paxos.begin version=${body.version} batch=${JSON.stringify(batchText(body.batch))}`;
    case "chunk.log-add":
      return `chunk.log-add leaves=${entryCountOf(body.bundle)}`;
    case "refused":
      return `refused ${body.code}`;
    default: {
      if (body.kind.startsWith("paxos."))
        return "version" in body ? `${body.kind} version=${body.version}` : body.kind;
      const isOfChunk = body.kind.startsWith("chunk.") && "id" in body;
      return describeBody(isOfChunk ? { ...body, id: chunkName(String(body.id)) } : body);
    }
  }
}
