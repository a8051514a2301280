/**
 * A simulated cluster of symmetric replicas. Names, ranks and disk IDs derive from the seed. Each
 * node is one daemon, which `assembly` builds as it does for real nodes. Volumes and S3 are layers
 * around that core, so one cluster can run any of them, or all.
 */

import { assembleReplica, type ReplicaCore } from "../../assembly/assemble.ts";
import type { ClientPort } from "../../assembly/image.ts";
import {
  assembleMember,
  isBatchable,
  type MemberCore,
  type MemberRequest,
} from "../../assembly/member.ts";
import { utf8 } from "../../base/bytes.ts";
import type { Core, Op } from "../../base/effects.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { sha256 } from "../../base/sha256.ts";
import type { DataFolder } from "../../host/disks.ts";
import { kvStateOf as revisionsIn } from "../../kv/schema.ts";
import { type KvView, kvViewOf } from "../../kv/stored.ts";
import { type Ballot, ballotText } from "../../paxos/ballot.ts";
import { EXPIRY_TIMER } from "../../paxos/clients.ts";
import { allMembers, type ClusterMap, type PaxosMember } from "../../paxos/cluster/cluster-map.ts";
import { PAXOS_TIMING, type PaxosConfig, type PaxosTiming } from "../../paxos/config.ts";
import { hasLeaseQuorum } from "../../paxos/core/leases.ts";
import { isLeaderReady } from "../../paxos/core/reads.ts";
import { RENEW_TIMER } from "../../paxos/eligibility.ts";
import { APPLY_LAG_MAX } from "../../paxos/history.ts";
import type { RegisterOwner } from "../../paxos/services/log.ts";
import { viewAt } from "../../paxos/services/view.ts";
import type { PaxosState } from "../../paxos/state.ts";
import { treeSnapshot, treeStat } from "../../store/memory.ts";
import type { ByteTree } from "../../store/tree.ts";
import { keyText } from "../../store/value.ts";
import { versionsIn } from "../../store/versions.ts";
import { hasSyncFlag } from "../../sync/records.ts";
import type { StoreViews, SyncConfig, SyncState } from "../../sync/state.ts";
import { type Answer, answers, requests, type WireRequest } from "../../wire/messages.ts";
import type { SimHostOptions } from "../host/host.ts";
import { HostWorld } from "../host/world.ts";
import { healNode } from "../seeds/seed-run.ts";
import { monotonicMsOf } from "../world/clocks.ts";
import type { WireCodec } from "../world/courier.ts";
import { describeBody } from "../world/describe.ts";
import { DiskSnapshot } from "../world/disk.ts";
import type { LinkFaults } from "../world/network.ts";
import { type ClientCall, DAEMON, type KeptOnCrash, kindOf } from "../world/process.ts";
import { batchText } from "./batch-text.ts";

export type PaxosWorld = HostWorld<MemberRequest, Answer, WireRequest, Answer>;
export type PaxosCall = ClientCall<Answer>;
type DaemonCore = Core<MemberRequest, Answer, WireRequest, Answer>;
/** Wraps the core of a daemon that starts. `Body` is what the layer sends and receives. */
type Layer<Body> = (options: SimHostOptions<Body>) => Core<Body, Answer, Body, Answer>;

export type SyncProfile = Pick<
  SyncConfig,
  "limits" | "timing" | "isResuming" | "holdsAll" | "mode"
>;

export type PaxosWorldOptions = {
  readonly seed: number;
  readonly nodeCount: number;
  /** A real cluster's names, voters and log, which replace those derived from the seed. */
  readonly real?: Pick<PaxosCluster, "nodeIds" | "members" | "log">;
  /** The log's primary, which alone may change the register. By default it is `a`. */
  readonly primary?: string;
  /** Extra nodes that are not members. They do not vote until they are added. */
  readonly spareCount?: number;
  readonly recording: boolean;
  /** How many versions a trim keeps. By default no run is long enough for one. */
  readonly keepCount?: number;
  /** How many chosen versions may wait to be applied. Defaults to the value of a real node. */
  readonly lagCount?: number;
  readonly timing?: Partial<PaxosTiming>;
  /** Enables store sync. Without it, a node that falls too far behind never catches up. */
  readonly sync?: SyncProfile;
  /** Gives the first two members the same rank, so that their numbers break the tie. */
  readonly sharesRank?: boolean;
  readonly link?: Partial<LinkFaults>;
  readonly flushMs?: readonly [number, number];
  readonly keep?: KeptOnCrash;
  /** The codec for services that have messages of their own. */
  readonly wire?: WireCodec<unknown, Answer, never, Answer>;
  readonly describe?: (body: unknown) => string;
};

export const paxosWire: WireCodec<WireRequest, Answer, WireRequest, Answer> = {
  encodeRequest: (body) => requests.encode(body),
  decodeRequest: (raw) => requests.decode(raw),
  encodeAnswer: (body) => answers.encode(body),
  decodeAnswer: (raw) => answers.decode(raw),
};

/** Timers that repeat forever in a settled cluster. */
const PERIODIC: readonly string[] = [RENEW_TIMER, EXPIRY_TIMER];
export const NODES_MAX = 9;
const nameAt = (at: number): NodeId => String.fromCharCode(97 + at) as NodeId;

export class PaxosCluster {
  readonly world: PaxosWorld;
  /** The names of all nodes. The other services share this array, which changes with the membership. */
  readonly nodeIds: NodeId[];
  /** The machines that `node add` has made, with the voters that their configs list. */
  protected readonly added = new Map<NodeId, readonly PaxosMember[]>();
  /** The cluster's initial voters. */
  readonly members: readonly PaxosMember[];
  readonly keepCount: number;
  /** The rows that the services add to the first version. */
  readonly foundingOps: Op[] = [];
  /** The ID of the cluster's log, whose signed head the Paxos service `log` stores. */
  readonly log: Uint8Array;
  readonly options: PaxosWorldOptions;
  private readonly clusterId: Uint8Array;
  /** The ID of the disk that each node has now. */
  private readonly births = new Map<NodeId, Uint8Array>();
  private readonly layers: { readonly folder: DataFolder; readonly wrap: Layer<never> }[] = [];
  private bootCount = 0;
  private viewCount = 0;
  /** Cores of the daemons that run, or ran last. */
  private readonly cores = new Map<NodeId, ReplicaCore | MemberCore>();
  /** The open snapshots of each node's latest process. */
  private readonly views = new Map<NodeId, ReadonlyMap<number, ByteTree>>();

  constructor(options: PaxosWorldOptions) {
    const {
      seed,
      nodeCount,
      spareCount = 0,
      keepCount = 2 ** 30,
      sharesRank = false,
      wire: ownWire = paxosWire,
      timing: _,
      sync: __,
      real,
      ...rest
    } = options;
    this.options = options;
    this.keepCount = keepCount;
    this.clusterId = sha256OfText(`${seed}/cluster`).slice(0, 8);
    this.log = real?.log ?? sha256OfText(`${seed}/log`).slice(0, 8);
    this.nodeIds =
      real?.nodeIds ?? Array.from({ length: nodeCount + spareCount }, (_, at) => nameAt(at));
    for (const [at, id] of this.nodeIds.entries())
      this.births.set(id, sha256OfText(`${seed}/${at}/birth`).slice(0, 8));
    this.members =
      real?.members ??
      Array.from({ length: nodeCount }, (_, at) => ({
        id: nameAt(at),
        number: at + 1,
        rank: sharesRank && at === 1 ? 0 : at,
        birth: this.birthOf(nameAt(at)),
      }));
    const periodic = (timer: string): boolean => PERIODIC.includes(timer.replace(/^0\./, ""));
    this.world = new HostWorld({
      seed,
      wire: ownWire as typeof paxosWire,
      describe: describePaxos,
      periodic,
      joins: isBatchable,
      ...rest,
    });
    for (const id of this.nodeIds) this.world.addNode(id, { daemon: () => this.start(id) });
  }

  /** Adds a stopped machine to the cluster. A removed node's machine is reused. */
  addMachine(id: NodeId, voters: readonly PaxosMember[]): void {
    if (!this.world.nodes.has(id)) this.world.addNode(id, { daemon: () => this.start(id) });
    this.added.set(id, voters);
    this.nodeIds.push(id);
  }

  /** Adds a service to every daemon that starts from now on. Returns the world, typed for the service's messages. */
  addLayer<Body>(folder: DataFolder, wrap: Layer<Body>): HostWorld<Body, Answer> {
    this.layers.push({ folder, wrap: wrap as unknown as Layer<never> });
    return this.world as unknown as HostWorld<Body, Answer>;
  }

  /** The node's monotonic clock. */
  monotonicMs(id: NodeId): number {
    return monotonicMsOf(this.world.node(id), this.world.nowMs);
  }

  birthOf(id: NodeId): Uint8Array {
    return this.births.get(id) ?? new Uint8Array(8);
  }

  /** The ID of the node's next disk. */
  freshBirth(id: NodeId): Uint8Array {
    return sha256OfText(`${this.options.seed}/${id}/${this.world.eventCount}`).slice(0, 8);
  }

  /** Swaps the node's disk for the disk with the ID `next`, saved earlier or else empty. Returns the old ID. */
  loseDisk(id: NodeId, next: Uint8Array | null = null): Uint8Array {
    if (this.isUp(id)) this.world.crashNode(id, "none");
    const was = this.birthOf(id);
    this.world.saveFolder(id, was.toHex());
    const birth = next ?? this.freshBirth(id);
    this.world.restoreFolder(
      id,
      this.world.node(id).saved.has(birth.toHex()) ? birth.toHex() : null,
    );
    this.births.set(id, birth);
    return was;
  }

  protected start(id: NodeId): DaemonCore {
    const registers = [this.registerOwnerOf(id)];
    const paxos = this.configOf(id);
    const { sync } = this.options;
    const core =
      sync === undefined
        ? assembleReplica(paxos, registers)
        : assembleMember({
            paxos,
            registers,
            sync: withAdded(this.syncConfigOf(paxos, sync), this.added),
            views: this.viewsOf(id),
            isLowOnSpace: () => this.world.node(id).faults.full !== false,
          });
    this.cores.set(id, core);
    const { world } = this;
    const node = world.node(id);
    return this.layers.reduce(
      (inner, { folder, wrap }) =>
        wrap({
          self: id,
          inner: inner as Core<never, Answer, never, Answer>,
          files: world.filesOf(id, folder),
          rng: world.rng,
          members: () => allMembers(core.state.map).map((member) => member.id),
          monotonicMs: () => monotonicMsOf(node, world.nowMs),
          isDiskPaused: () => node.faults.paused,
          flushMs: () => node.faults.flushMs,
        }) as DaemonCore,
      core as DaemonCore,
    );
  }

  /** The log's initial primary and epoch, which apply until the first head is signed. */
  protected registerOwnerOf(_self: NodeId): RegisterOwner {
    return { log: this.log, epoch: 1, primary: this.options.primary ?? "a" };
  }

  /** The replica of the daemon that the node runs, ran last, or is starting. */
  coreOf(id: NodeId): ReplicaCore | MemberCore {
    const core = this.cores.get(id);
    invariant(core !== undefined, `${id} has started`);
    return core;
  }

  protected syncConfigOf({ cluster, self, birth }: PaxosConfig, profile: SyncProfile): SyncConfig {
    const members = [...this.members].sort((a, b) => a.rank - b.rank).map(({ id }) => id);
    return {
      cluster,
      self,
      birth,
      members,
      nonce: sha256OfText(`${this.options.seed}/${self}/${++this.bootCount}`).slice(0, 8),
      ...profile,
    };
  }

  /** The number of open snapshots. One that is never closed would pin freed pages forever. */
  openViewCount(id: NodeId): number {
    return this.views.get(id)?.size ?? 0;
  }

  /** The store snapshots of a node's process. Each pins the root of the disk's immutable tree. */
  private viewsOf(id: NodeId): StoreViews {
    const open = new Map<number, ByteTree>();
    this.views.set(id, open);
    return {
      open: () => {
        open.set(++this.viewCount, this.world.node(id).disk.dbs.replicated);
        return this.viewCount;
      },
      read: (view) => treeSnapshot(open.get(view) ?? null, `${id} view ${view}`),
      close: (view) => invariant(open.delete(view), `view ${view} of ${id} is closed once`),
      stat: () => treeStat(this.world.node(id).disk.dbs.replicated),
      fileBytes: () => treeStat(this.world.node(id).disk.dbs.replicated).fileBytes,
    };
  }

  protected configOf(self: NodeId): PaxosConfig {
    const { timing, lagCount = APPLY_LAG_MAX } = this.options;
    return {
      cluster: this.clusterId,
      self,
      birth: this.birthOf(self),
      members: this.added.get(self) ?? this.members,
      timing: { ...PAXOS_TIMING, ...timing },
      foundingOps: this.foundingOps,
      keepCount: this.keepCount,
      lagCount,
    };
  }

  /** The node's sync state; null if it is down or has no sync. */
  syncOf(id: NodeId): SyncState | null {
    const core = this.isUp(id) ? this.cores.get(id) : undefined;
    return core !== undefined && "sync" in core ? core.sync : null;
  }

  /** Whether the node's store is incomplete, because it is copying another's. */
  isCopying(id: NodeId): boolean {
    return this.stateOf(id)?.phase === "syncing" || hasSyncFlag(this.snapOf(id));
  }

  /** The state of a node's daemon, or null where it is down. */
  stateOf(id: NodeId): PaxosState | null {
    return this.isUp(id) ? (this.cores.get(id)?.state ?? null) : null;
  }

  /** The key-value store at a node's newest chosen version. Null if the node is down, syncing or without revisions. */
  revisionsOf(id: NodeId): KvView | null {
    const paxos = this.stateOf(id);
    if (paxos === null || this.isCopying(id)) return null;
    const view = viewAt({ state: paxos, snap: this.snapOf(id) }, paxos.last);
    const state = revisionsIn(view);
    return state === null ? null : kvViewOf(view, state);
  }

  isUp(id: NodeId): boolean {
    return this.world.node(id).running.has(DAEMON);
  }

  snapOf(id: NodeId): DiskSnapshot {
    return new DiskSnapshot(this.world.node(id).disk, id);
  }

  /**
   * Whether the node's disk could vote and catch up through Paxos alone, whether or not the node is
   * up.
   */
  isWhole(id: NodeId): boolean {
    const snap = this.snapOf(id);
    const first = Math.max(...this.nodeIds.map((other) => this.stateOf(other)?.first ?? 1));
    return !hasSyncFlag(snap) && versionsIn(snap).last + 1 >= first;
  }

  /**
   * Whether another store has the latest membership change. Until then a replacement is unfinished and
   * `cairn node replace` has not returned, so losing a disk would be a second loss (see the scenario
   * `replaced-and-nobody-knows`).
   */
  isKnownWithout(id: NodeId, change: ClusterMap | null): boolean {
    if (change === null) return true;
    const hasIt = (snap: DiskSnapshot): boolean =>
      !hasSyncFlag(snap) && versionsIn(snap).last >= change.version;
    return this.nodeIds.some((other) => other !== id && hasIt(this.snapOf(other)));
  }

  /** Ends every node's faults, and starts those that are down. */
  reviveNodes(): void {
    for (const id of this.nodeIds) {
      healNode(this.world, id);
      if (!this.isUp(id)) this.world.startNode(id);
    }
  }

  startNodes(): void {
    for (const id of this.nodeIds) this.world.startNode(id);
  }

  /** Whether the node stands for a real node whose disk was not captured. */
  hasUnseenDisk(_id: NodeId): boolean {
    return false;
  }

  nodesWithPort(_port: ClientPort): readonly NodeId[] {
    return this.nodeIds;
  }

  isSettledAt(id: NodeId): boolean {
    const state = this.stateOf(id);
    return state !== null && isLeaderReady(state) && hasLeaseQuorum(state, this.monotonicMs(id));
  }

  /** The running node that leads under the newest ballot, or null. It may not have settled yet. */
  leader(): NodeId | null {
    let best: { id: NodeId; round: number } | null = null;
    for (const id of this.nodeIds) {
      const leading = this.stateOf(id)?.leading;
      if (leading && (best === null || leading.ballot.round > best.round))
        best = { id, round: leading.ballot.round };
    }
    return best?.id ?? null;
  }

  /** Sends a request to a node. The sender, `from`, defaults to a client. */
  request(id: NodeId, body: WireRequest, from: NodeId = CLIENT): PaxosCall {
    return this.world.request(id, body, DAEMON, from);
  }
}

/** Extends a sync config, so that a running node may copy the store of a member that was added later. */
const withAdded = (config: SyncConfig, added: ReadonlyMap<NodeId, unknown>): SyncConfig => ({
  ...config,
  get members() {
    return [...new Set([...config.members, ...added.keys()])];
  },
});

/** Fields that are the same in every message of a world. */
const OMITTED = ["cluster", "birth", "hash"];

/** A message in one line: ballots as `5.2`, accepted entries by version and ballot, batches by what they change. */
export function describePaxos(body: unknown): string {
  if (typeof body !== "object" || body === null) return describeBody(body);
  const shown: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(body))
    if (!OMITTED.includes(name))
      shown[name] = isBallot(value)
        ? ballotText(value)
        : isBound(name, value)
          ? keyName(value)
          : value;
  if ("accepted" in body)
    shown["accepted"] = (body.accepted as readonly { version: number; ballot: Ballot }[]).map(
      (entry) => `${entry.version}:${ballotText(entry.ballot)}`,
    );
  // Only Paxos batches are summarised. A store sync chunk also has a `batch`, but of rows rather than
  // changes.
  if ("batch" in body && kindOf(body).startsWith("paxos."))
    shown["batch"] = batchText(body.batch as Uint8Array);
  if ("batches" in body) shown["batches"] = (body.batches as Uint8Array[]).map(batchText);
  return describeBody(shown);
}

/** Whether a message field holds a store key: a bound of a sync chunk, or a sync's cursor. */
const isBound = (name: string, value: unknown): value is Uint8Array =>
  value instanceof Uint8Array && ["lo", "hi", "cursor"].includes(name);
/** A readable store key. Numbers after the last slash are in hex. */
export function keyName(key: Uint8Array): string {
  const slash = key.lastIndexOf(0x2f) + 1;
  return key.length === 0 ? "first" : `${keyText(key.slice(0, slash))}${keyText(key.slice(slash))}`;
}

const isBallot = (value: unknown): value is Ballot =>
  typeof value === "object" && value !== null && "round" in value && "member" in value;

export const sha256OfText = (text: string): Uint8Array => sha256(utf8(text));

/**
 * How many chosen versions may wait to be applied. In every fourth seed, as on a real node, that is
 * more than a trim keeps or a new leader sends ahead.
 */
export const applyLagForSeed = (seed: number, usual: number): number =>
  seed % 4 === 3 ? 8 * usual : usual;
