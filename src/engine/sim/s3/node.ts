/**
 * The S3 service of one simulated node, on a simulated host. A request to the node's own chunk store
 * is a message to itself.
 */

import type { ReplicaCore } from "../../assembly/assemble.ts";
import type { Snapshot } from "../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Topology } from "../../base/zones.ts";
import { PERIODIC_PREFIX, sleep } from "../../host/host.ts";
import { Pipe, type PipeMessage } from "../../host/pipe.ts";
import type { CursorStore } from "../../host/saved-cursor.ts";
import { Future, type Task, TaskScope } from "../../host/task.ts";
import { allMembers, leavingMembers, placesOf } from "../../paxos/cluster/cluster-map.ts";
import type { LargeRead } from "../../paxos/services/large-read.ts";
import { viewAt } from "../../paxos/services/view.ts";
import {
  type ChunkDiskInfo,
  type S3Deps,
  type S3Settings,
  SMALL_CHUNK_BYTES,
  type SmallChunkDb,
} from "../../s3/chunks/deps.ts";
import {
  ChunkLane,
  type LaneChunkCalls,
  type LaneDeps,
  type MainChunkCalls,
} from "../../s3/chunks/lane.ts";
import { S3Rows } from "../../s3/metadata/rows.ts";
import { S3Node } from "../../s3/service/node.ts";
import { LAST_KEY } from "../../store/keys.ts";
import { treeSnapshot } from "../../store/memory.ts";
import type { Space } from "../../store/os/file-system.ts";
import { emptyTree } from "../../store/tree.ts";
import type { Answer, RequestOf, WireRequest } from "../../wire/messages.ts";
import { type HostRequestEvent, SimHost, type SimHostOptions } from "../host/host.ts";
import { SimGateway } from "./gateway.ts";

/** Work that a client or an operator starts on a node. It is never sent over a link. */
export type SimS3Job = { readonly kind: "job"; readonly run: (table: S3Node) => Task };
export type NodeRequest = WireRequest | SimS3Job;

/** Connects a node's audit relay to the simulated log, in a world that has a log. */
export type AuditHooks = {
  startOn(table: S3Node): void;
  answer(node: NodeId, snap: Snapshot, body: RequestOf<"chunk.log-add" | "chunk.log-find">): Answer;
};

const PERIODIC_TIMER = new RegExp(`^table\\.${PERIODIC_PREFIX}`);

type Replica = Pick<ReplicaCore, "state" | "facts">;
type NodeOptions = SimHostOptions<NodeRequest> & {
  readonly settings: S3Settings;
  /** The node's Paxos replica, which is part of the core `inner`. */
  readonly replica: Replica;
  /** The number of this start among those of all nodes. */
  readonly run: number;
  /** How long the next message between the main thread and the worker thread takes. */
  laneDelayMs(): number;
  /** A snapshot of the node's disk, for status reports that run outside a step. */
  snapBetweenSteps(): Snapshot;
};

export class SimS3Host extends SimHost<SimS3Job> implements S3Deps, LaneDeps {
  readonly settings: S3Settings;
  readonly table: S3Node;
  readonly gateway: SimGateway;
  /** The node's only lane (worker thread), which shares this host. */
  readonly lane: ChunkLane;
  readonly number = 0;
  readonly laneCount = 1;
  readonly smallBytesMax: number;
  readonly traffic = new Float64Array(2);
  private readonly laneDelayMs: () => number;
  private readonly snapBetweenSteps: () => Snapshot;
  /** False while a dedicated leader has closed its S3 port. */
  isServing = true;
  /** Storage for chunks of at most one block, which are kept as rows and not as files. */
  readonly small: SmallChunkDb;
  readonly notes: CursorStore;
  readonly replica: Replica;
  audit: AuditHooks | null = null;
  hasStarted = false;
  /** Only a world that has webhooks runs the work of the feed. */
  webhooks: S3Deps["webhooks"] = new Map();
  /** Only a world of whole nodes has a cluster secret. */
  answerSecret: ((create: boolean) => Answer) | null = null;
  diskChanges = (): number => 0;
  private readonly tasks = new TaskScope();

  constructor({ settings, replica, laneDelayMs, snapBetweenSteps, run, ...options }: NodeOptions) {
    super("table", {
      ...options,
      members: () => allMembers(replica.state.map).map(({ id }) => id),
    });
    this.settings = settings;
    this.replica = replica;
    this.small = {
      bytesMax: Math.min(settings.blockBytes, SMALL_CHUNK_BYTES),
      get: (key) => unlessDamaged(() => this.snap.get("small", key)),
      keys: (from, countMax) => smallKeysIn(this.snap, from, countMax),
      commit: (batch) => this.commit("small", batch),
      slackBytes: () => 0,
    };
    this.notes = this.notesIn(() => this.newestSnap());
    const toLane: Pipe<LaneChunkCalls> = new Pipe(this.orderedDelivery(() => toMain));
    const toMain: Pipe<MainChunkCalls> = new Pipe(this.orderedDelivery(() => toLane));
    this.laneDelayMs = laneDelayMs;
    this.snapBetweenSteps = snapBetweenSteps;
    this.smallBytesMax = this.small.bytesMax;
    this.lane = new ChunkLane(this, toMain);
    this.table = new S3Node(this, [{ pipe: toLane, traffic: this.traffic }]);
    this.gateway = new SimGateway(this, run);
    toLane.serve<MainChunkCalls>({
      ...this.table.mover.router,
      answerWithoutFiles: (body) => this.table.store.answerWithoutFiles(body),
    });
  }

  /** Whether the node's store is complete, which it is not during a store sync. */
  get isWhole(): boolean {
    return this.replica.state.phase !== "syncing";
  }

  /** Whether no task waits: the only timers are those of periodic work. */
  get isAtRest(): boolean {
    return this.isIdleBut(PERIODIC_TIMER);
  }

  rows(snap: Snapshot): S3Rows {
    if (!this.isWhole)
      throw new EngineError("NOT_READY", "this node is copying another node's store");
    const { state } = this.replica;
    return new S3Rows(viewAt({ state, snap }, state.last), state.last);
  }

  read<T>(work: (rows: S3Rows) => T): T {
    return work(this.rows(this.newestSnap()));
  }

  leader(): NodeId | null {
    return this.replica.state.leader;
  }

  chunkSpaces(): readonly Space[] {
    return this.disks.all.filter(({ takesNew }) => takesNew).map(({ files }) => files.space());
  }

  chunkDisks(): readonly ChunkDiskInfo[] {
    return this.disks.all;
  }

  places(): Topology {
    return placesOf(this.replica.state.map);
  }

  mapVersion(): number {
    return this.replica.state.map.version;
  }

  leaving(): readonly NodeId[] {
    return leavingMembers(this.replica.state.map);
  }

  isGateOpen(): boolean {
    const { phase, leader, isSettledLeader } = this.replica.facts(this.monotonicMs());
    const hasLeader =
      phase === "leading" ? isSettledLeader : phase === "following" && leader !== null;
    return this.isServing && hasLeader;
  }

  setServing(isServing: boolean): Future<void> {
    this.isServing = isServing;
    return new Future<void>().resolve();
  }

  /** Runs a job on the worker thread, with a message delay on the way there and on the way back. */
  *inLane<T>(job: Task<T>): Task<T> {
    yield* this.hop();
    try {
      return yield* job;
    } finally {
      yield* this.hop();
    }
  }

  /** Runs a large read at once on the newest rows, and returns its result as a worker thread would. */
  *readLarge<Ask, Result>(read: LargeRead<Ask, Result>, ask: Ask): Task<Result> {
    const { state } = this.replica;
    const view = viewAt({ state, snap: this.newestSnap() }, state.last);
    const stored = treeSnapshot(emptyTree, "a snapshot that only dumps read");
    const steps = read.run({ view, version: state.last, stored, memory: new Map() }, ask);
    let step = steps.next();
    while (step.done !== true) step = steps.next();
    yield* this.hop();
    return step.value;
  }

  private newestSnap(): Snapshot {
    return this.isInStep ? this.snap : this.snapBetweenSteps();
  }

  private *hop(): Task {
    const ms = this.laneDelayMs();
    if (ms > 0) yield* sleep(this, ms, "lane");
  }

  /** Delivers messages in order, each at once or after a delay. */
  private orderedDelivery(to: () => Pick<Pipe<never>, "receive">): (message: PipeMessage) => void {
    const waiting: PipeMessage[] = [];
    return (message) => {
      const ms = this.laneDelayMs();
      if (ms === 0 && waiting.length === 0) to().receive(message);
      else if (waiting.push(message) === 1)
        this.timer(ms, "lane", () => {
          for (; waiting[0] !== undefined; waiting.shift()) to().receive(waiting[0]);
        });
    };
  }

  protected start(): void {
    this.lane.chunks.removeDrafts();
    for (const work of this.table.start()) work.onDone(() => work.result());
    if (this.webhooks.size > 0)
      for (const work of this.table.startFeed()) work.onDone(() => work.result());
    this.hasStarted = true;
    this.audit?.startOn(this.table);
  }

  protected serve({ id, body }: HostRequestEvent<NodeRequest>): boolean {
    if (body.kind === "job") this.tasks.run(body.run(this.table));
    else if (
      this.audit !== null &&
      (body.kind === "chunk.log-add" || body.kind === "chunk.log-find")
    )
      this.emit({ kind: "answer", id, body: this.audit.answer(this.self, this.snap, body) });
    else if (body.kind === "chunk.secret" && this.answerSecret !== null)
      this.emit({ kind: "answer", id, body: this.answerSecret(body.create) });
    else if (body.kind.startsWith("chunk."))
      this.tasks.run(this.table.answer(body), (answer) =>
        this.emit({ kind: "answer", id, body: answer }),
      );
    else return false;
    return true;
  }
}

export const simHostOf = ({ deps }: S3Node): SimS3Host => deps as SimS3Host;

export const smallKeysIn = (
  snap: Snapshot,
  from: Uint8Array,
  limit = Number.POSITIVE_INFINITY,
): Uint8Array[] => Array.from(snap.range("small", from, LAST_KEY, { limit }), ([key]) => key);
