/**
 * A simulated S3 cluster with one bucket, `docs`. Every node runs Paxos and the data path. HTTP,
 * signatures and store synchronisation are not part of it: no version is ever trimmed here.
 */
import { assembleReplica } from "../../assembly/assemble.ts";
import { u64be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { LAG_COUNT } from "../../paxos/history.ts";
import { PAXOS_TIMING } from "../../paxos/state.ts";
import { commands } from "../../table/commands.ts";
import { commit, DEFAULT_SETTINGS, type TableSettings } from "../../table/data/ports.ts";
import type { Rows } from "../../table/rows.ts";
import { type Bucket, bucketRow, chunkName, rowKeys, stampText } from "../../table/schema.ts";
import { type Answer, answers, type Request, requests } from "../../wire/messages.ts";
import { describeBody } from "../world/describe.ts";
import { DiskSnapshot } from "../world/disk.ts";
import { type ClientCall, DAEMON } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import { World, type WorldOptions } from "../world/world.ts";
import { type Job, type NodeRequest, SimulatedNode } from "./node.ts";

export const BUCKET = "docs";
const READY_MS = 20_000;
/** Lets the last commit reach every node's store. */
const QUIET_MS = 100;

type TableWorld = World<NodeRequest, Answer, Request, Answer>;

export type ClusterOptions = Pick<
  WorldOptions<NodeRequest, Answer, Request, Answer>,
  "seed" | "flushMs" | "keep"
> & {
  readonly nodeCount: number;
  readonly settings: Partial<TableSettings>;
};

export class TableCluster {
  readonly world: TableWorld;
  readonly ids: readonly NodeId[];
  readonly settings: TableSettings;
  /** Nodes whose disk has no room for chunks. Metadata still fits. */
  readonly full = new Set<NodeId>();
  private readonly nodes = new Map<NodeId, SimulatedNode>();

  constructor({ nodeCount, settings, ...options }: ClusterOptions) {
    this.settings = { ...DEFAULT_SETTINGS, ...settings };
    this.ids = Array.from({ length: nodeCount }, (_, at) => String.fromCharCode(97 + at) as NodeId);
    this.world = new World<NodeRequest, Answer, Request, Answer>({
      ...options,
      describe,
      wire: {
        encodeRequest: requests.encode,
        decodeRequest: (raw) => requests.decode(raw),
        encodeAnswer: answers.encode,
        decodeAnswer: (raw) => answers.decode(raw),
      },
    });
    const members = this.ids.map((id, at) => ({
      id,
      number: at + 1,
      rank: at,
      birth: u64be(at + 1),
    }));
    const timing = PAXOS_TIMING;
    const fixed = { cluster: u64be(1), members, timing, keepCount: 2 ** 30, lagCount: LAG_COUNT };
    for (const { id, birth } of members)
      this.world.addNode(id, {
        daemon: () => {
          const replica = assembleReplica({ ...fixed, self: id, birth }, []);
          const node = new SimulatedNode(id, replica, this.settings, () => this.full.has(id));
          this.nodes.set(id, node);
          return node;
        },
      });
  }

  /** Starts every node and creates the bucket. */
  begin(): void {
    const { world, ids } = this;
    for (const id of ids) world.startNode(id);
    runFor(world, READY_MS, () => ids.every((id) => this.isGateOpen(id)));
    this.run(ids[0] as NodeId, function* ({ ports }) {
      yield* commit(ports, {
        kind: "create-bucket",
        by: "",
        bucket: BUCKET,
        isPublic: false,
        settings: null,
      });
    });
    const isKnown = (id: NodeId): boolean => this.rowsAt(id)?.has(rowKeys.bucket(BUCKET)) === true;
    if (runFor(world, READY_MS, () => ids.every(isKnown)) !== "met")
      throw new EngineError("FAILED", "the simulated cluster did not start");
    runFor(world, QUIET_MS);
  }

  /** Null while the node is down. */
  nodeAt(id: NodeId): SimulatedNode | null {
    return this.world.node(id).running.has(DAEMON) ? (this.nodes.get(id) ?? null) : null;
  }

  isGateOpen(id: NodeId): boolean {
    return this.nodeAt(id)?.isGateOpen(this.world.nowMs) === true;
  }

  snapOf(id: NodeId): DiskSnapshot {
    return new DiskSnapshot(this.world.node(id).disk, id);
  }

  rowsAt(id: NodeId): Rows | null {
    return this.nodeAt(id)?.rows(this.snapOf(id)) ?? null;
  }

  versionAt(id: NodeId): number {
    return this.nodeAt(id)?.replica.state.last ?? 0;
  }

  /** The running node that knows the most versions. */
  newest(): NodeId {
    return this.ids.reduce((best, id) => (this.versionAt(id) > this.versionAt(best) ? id : best));
  }

  master(): NodeId | null {
    const leads = (id: NodeId): boolean =>
      this.nodeAt(id)?.replica.facts(this.world.nowMs).isSettledLeader === true;
    return this.ids.find(leads) ?? null;
  }

  /** The call's state becomes `lost` if the node is down, or when it dies. */
  run(id: NodeId, run: Job["run"]): ClientCall<Answer> {
    return this.world.request(id, { kind: "job", run });
  }
}

export function bucketOf(rows: Rows): Bucket {
  const bucket = rows.get(rowKeys.bucket(BUCKET), bucketRow);
  if (bucket === null) throw new EngineError("NOT_READY", "this replica has no bucket yet");
  return bucket;
}

/** A message in one line. A forwarded command or its result is shown by what it carries. */
function describe(unknown: unknown): string {
  const body = unknown as Request | Answer;
  switch (body.kind) {
    case "table.command": {
      const command = commands.decode(body.body);
      const key = "key" in command ? ` ${command.key}` : "";
      return `table.command ${command.kind}${key} (${body.body.length}B)`;
    }
    case "table.done":
      return `table.done stamp=${stampText(body.stamp)} ${body.error}`.trimEnd();
    case "paxos.call":
      return `paxos.call ${describe(requests.decode(body.body))}`;
    case "paxos.result":
      return `paxos.result ${describe(answers.decode(body.body))}`;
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
