/**
 * A simulated merge cluster, for scenarios and seed runs: nodes with roles and seed-derived keys,
 * each node's daemon and register, and the step processes. `assembly/assemble.ts` builds them, as
 * it does for real nodes.
 */

import { assembleDaemon, assembleStep, type StepName } from "../../assembly/assemble.ts";
import { utf8 } from "../../base/bytes.ts";
import { publicKeyOf } from "../../base/ed25519.ts";
import type { Core, Effect } from "../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import { type NodeId, nodeId, REGISTER } from "../../base/ids.ts";
import { immediateTask, spawn, type Task } from "../../host/task.ts";
import { type LogStatus, logStatus } from "../../log/api/status.ts";
import type {
  AddAnswer,
  AddRequest,
  DiskSpaceNotice,
  MergeConfig,
  StepResult,
} from "../../log/merge/config.ts";
import { PUT_BUNDLE_FORMAT } from "../../log/merge/log-format.ts";
import type { FollowPlan } from "../../log/merge/promotion/follow.ts";
import { mergeRows } from "../../log/merge/records.ts";
import { type FollowDeps, followTerm, termToFollow } from "../../operations/log/follow.ts";
import { mergeRoundSteps, stepKey } from "../../operations/log/merge-loop.ts";
import type { Quorums } from "../../operations/members/roles.ts";
import { type LogTerm, type RegisterRow, registerRecord } from "../../paxos/services/register.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { ByteTree } from "../../store/tree.ts";
import { type Answer, answers, requests, type WireRequest } from "../../wire/messages.ts";
import type { PaxosCheckers } from "../paxos/checkers.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import type { WireCodec } from "../world/courier.ts";
import { applyFlush, type DiskImage, DiskSnapshot } from "../world/disk.ts";
import type { LinkFaults } from "../world/network.ts";
import { DAEMON, type KeptOnCrash, LOG_PROCESS, type Process } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import { World } from "../world/world.ts";
import { isRebuilding, withoutOrderFiles } from "./log-files.ts";
import { simulatedRegister } from "./register.ts";
import { type WitnessCounts, Witnesses } from "./witnesses.ts";

export type MergeInput = WireRequest | AddRequest | DiskSpaceNotice;
export type MergeReply = Answer | AddAnswer | StepResult;
export type MergeWorld = World<MergeInput, Answer, WireRequest, MergeReply>;
export type MergeProcess = Process<MergeInput, Answer, WireRequest, MergeReply>;
type MergeCore = Core<MergeInput, Answer, WireRequest, MergeReply>;

export type LogTopology = {
  readonly storages: readonly NodeId[];
  readonly primary: NodeId;
  readonly secondaries: readonly NodeId[];
  readonly frontends: readonly NodeId[];
  readonly backupquorum: number;
  readonly storagequorum: number;
  readonly cosign: "prefer" | "require";
  /**
   * Whether a secondary can take over. The register of signed heads then has its own node, and outlives
   * the primary.
   */
  readonly isPromotable?: boolean;
  readonly witnesses?: WitnessCounts;
  /** An add of this many entries counts as large. If this is set, every log starts in format 2. */
  readonly largeCount?: number;
  /** Whether a secondary takes over by itself. This works only in a world of whole nodes. */
  readonly failover?: "off" | "auto";
};
type OpenShape = { -readonly [Name in keyof LogTopology]: LogTopology[Name] };

export const REGISTER_NODE = nodeId("paxos");

export type MergeWorldOptions = {
  readonly seed: number;
  readonly shape: LogTopology;
  readonly recording: boolean;
  readonly link?: Partial<LinkFaults>;
  readonly flushMs?: readonly [number, number];
  readonly keep?: KeptOnCrash;
  /** The Paxos cluster that hosts the log and its register. Without it, the log gets a world of its own. */
  readonly replicas?: PaxosBackend;
};

/** The Paxos cluster that the log runs on. `checkers` know what was chosen before any store has it. */
export type PaxosBackend = {
  readonly paxos: PaxosCluster;
  readonly checkers: Pick<PaxosCheckers, "newest" | "valueAt">;
  /** The settings of a real cluster's nodes, which replace the generated roles and quorums. */
  readonly settings?: Map<NodeId, LogSettings>;
};
/** A node's own config, without keys. */
export type LogSettings = Omit<
  MergeConfig,
  "self" | "boot" | `${string}Seed` | `${string}Key` | `${string}Keys`
>;
/** The processes that write a node's log. As on a real node, a promote step outlasts them. */
const LOG_WRITER = /^(fetch\.|backup\.|(log|queue|dist|init)$)/;
const LOG_REQUEST = /^(storage|copy|backup|dist|log)\./;

const wire: WireCodec<MergeInput, Answer, WireRequest, MergeReply> = {
  encodeRequest: (body) => requests.encode(body),
  decodeRequest: (raw) => requests.decode(raw),
  encodeAnswer: (body) => answers.encode(body as Answer),
  decodeAnswer: (raw) => answers.decode(raw),
};

/** Hooks through which a whole node's daemon filters the log core's requests and observes its effects. */
export type DaemonHooks = {
  /** The answer to a request that must not reach the core, or null. */
  refusalOf(id: NodeId, from: NodeId, body: MergeInput): Answer | null;
  observe(id: NodeId, effect: Effect<WireRequest, MergeReply>): void;
};

type Roles = Pick<MergeConfig, "primary" | "secondaries" | "backupquorum">;
/** The roles and quorums in a node's config. */
export type LogRoster = Roles & Pick<MergeConfig, "storages" | "frontends" | "storagequorum">;

/** The log's roles after a promotion: the new primary leaves the secondaries, and the old primary joins them. */
function rolesUnder({ primary, secondaries }: Roles, term: LogTerm): Roles {
  return {
    primary: nodeId(term.primary),
    secondaries: [...secondaries, primary].filter((id) => id !== term.primary).sort(),
    backupquorum: term.backupquorum,
  };
}

/** A world in which wiping or restoring a node's directory keeps its replicated store, as if it had caught up. */
class ReplicatedWorld extends World<MergeInput, Answer, WireRequest, MergeReply> {
  override restoreFolder(id: NodeId, name: string | null): void {
    const { replicated } = this.diskOf(id).dbs;
    super.restoreFolder(id, name);
    this.changeDisk(id, (disk) => ({ ...disk, dbs: { ...disk.dbs, replicated } }));
  }
}

/** A merge cluster in a world: what scenarios and seed runs act on. */
export class MergeCluster {
  /** Called when a node has switched to a new primary's term, with the node's previous disk and epoch. */
  onFollow: ((id: NodeId, before: DiskImage, epoch: number) => void) | null = null;
  /** Called before a node's log is emptied for a rebuild. */
  onRebuild: ((id: NodeId) => void) | null = null;
  daemonHooks: DaemonHooks | null = null;
  /** The merge steps that nodes started by themselves, by process, each with its completion callback. */
  readonly ownSteps = new Map<number, () => void>();
  /** The nodes that have `log.key`. */
  readonly keyHolders: Set<NodeId>;
  /** Whether the real cluster's log requires witnesses, even if the simulation has none. */
  needsWitnesses = false;
  /** For each node, the members that answer in other zones. */
  readonly elsewhere = new Map<NodeId, readonly NodeId[]>();
  /** The nodes whose daemon has stopped the writers of its log. */
  readonly stoppedLogs = new Set<NodeId>();
  /** What each node's `log.damaged/` holds. */
  readonly setAsideLogs = new Map<NodeId, ByteTree>();
  /** The roles and quorums of each node whose config a membership change has rewritten. */
  readonly rosters = new Map<NodeId, LogRoster>();
  /** Earlier roles and quorums. Nodes learn of a change one by one, so the checkers accept any of them. */
  private readonly pastRosters: LogRoster[] = [];
  protected readonly open: OpenShape;
  /** The log term (epoch and primary) that each node follows. Empty until the first promotion. */
  private readonly terms = new Map<NodeId, LogTerm>();
  private newestEpoch: number;
  readonly nodeIds: NodeId[];
  readonly world: MergeWorld;
  readonly witnesses: Witnesses | null;
  /** The name of the process that has a node's storage role and its copy of the log. */
  readonly service: string;
  private readonly seed: number;
  private readonly replicas: PaxosBackend | undefined;
  /** How often each node's daemon has started. The count is part of its boot ID. */
  private readonly boots = new Map<NodeId, number>();
  /** The config shared by all nodes. Cached, since deriving keys is slow. */
  readonly common: Omit<MergeConfig, "self" | "boot" | "logSeed" | "cosignerSeed" | "receiptSeed">;

  constructor({ seed, shape, replicas, ...rest }: MergeWorldOptions) {
    this.replicas = replicas;
    this.service = replicas === undefined ? DAEMON : LOG_PROCESS;
    this.seed = seed;
    this.open = { ...shape };
    const holders = [...shape.storages, shape.primary, ...shape.secondaries, ...shape.frontends];
    this.nodeIds = [...new Set([...holders, ...(replicas?.paxos.nodeIds ?? [])])].sort();
    this.keyHolders = new Set(this.nodeIds);
    this.common = this.commonConfig();
    this.newestEpoch = Math.max(...this.nodeIds.map((id) => this.epochOf(id)));
    const seedOf = (id: NodeId): Uint8Array => this.secret(id, "witness");
    const log = { ...this.common, ...replicas?.settings?.get(shape.primary) };
    const witnesses = shape.witnesses && new Witnesses(shape.witnesses, log, seedOf);
    this.witnesses = witnesses ?? null;
    if (replicas === undefined) {
      // A primary without secondaries stands for a cluster of one, whose register can be rolled back.
      const Kind = shape.secondaries.length > 0 ? ReplicatedWorld : World;
      this.world = new Kind({ seed, wire, periodic: () => false, ...rest });
      for (const id of new Set([...this.nodeIds, this.registerNode])) this.world.addNode(id, {});
    } else {
      this.world = replicas.paxos.world as unknown as MergeWorld;
      this.world.courier.serviceOf = ({ kind }) => (LOG_REQUEST.test(kind) ? LOG_PROCESS : DAEMON);
    }
    for (const id of this.nodeIds) this.serveOn(id);
    for (const id of witnesses?.ids ?? []) {
      this.world.addNode(id, {});
      this.world.setService(id, DAEMON, () => witnesses?.coreOf(id) as MergeCore);
    }
    if (replicas !== undefined) return;
    const { registerNode } = this;
    this.world.setService(
      registerNode,
      REGISTER,
      () => simulatedRegister(this.config(registerNode)) as MergeCore,
    );
    if (shape.isPromotable === true) this.world.courier.registerNode = REGISTER_NODE;
  }

  /** Sets up the log on a new machine, with a copy of the config of the node `sibling`. */
  addMachine(id: NodeId, sibling: NodeId): void {
    const term = this.terms.get(sibling);
    const settings = this.replicas?.settings?.get(sibling);
    if (term !== undefined) this.terms.set(id, term);
    if (settings !== undefined) this.replicas?.settings?.set(id, settings);
    Object.assign(this.common.cosignerKeys, { [id]: publicKeyOf(this.secret(id, "cosigner")) });
    Object.assign(this.common.receiptKeys, { [id]: publicKeyOf(this.secret(id, "receipt")) });
    const { primary, secondaries, storages, frontends, backupquorum, storagequorum } =
      this.config(sibling);
    const roles = { primary, secondaries, storages, frontends: [...new Set([...frontends, id])] };
    this.takeRoster(id, { ...roles, backupquorum, storagequorum });
    this.nodeIds.push(id);
    this.serveOn(id);
  }

  private serveOn(id: NodeId): void {
    this.world.setService(id, this.service, () => {
      this.boots.set(id, (this.boots.get(id) ?? 0) + 1);
      if (this.shape.largeCount !== undefined) this.raiseFormat(id);
      return this.daemonOf(id);
    });
  }

  raiseFormat(id: NodeId): void {
    const batch = [PUT_BUNDLE_FORMAT];
    this.world.changeDisk(id, (disk) => applyFlush(disk, { change: "commit", db: "log", batch }));
  }

  takeRoster(id: NodeId, roster: LogRoster): void {
    this.pastRosters.push({ ...this.open }, roster);
    this.rosters.set(id, roster);
    if (this.isPrimary(id)) Object.assign(this.open, roster);
  }

  /** The nodes that may count towards a quorum, and its smallest size, over all past and present roles. */
  quorumEver(role: "storages" | "secondaries", setting: keyof Quorums): [NodeId[], number] {
    const all = [this.shape, ...this.pastRosters];
    return [
      [...new Set(all.flatMap((each) => each[role]))],
      Math.min(...all.map((each) => each[setting])),
    ];
  }

  private daemonOf(id: NodeId): MergeCore {
    const { elsewhere } = this;
    const config = {
      ...this.config(id),
      get elsewhere() {
        return elsewhere.get(id) ?? [];
      },
    };
    const core = assembleDaemon(config) as MergeCore;
    const step: MergeCore["step"] = (event, snap) => {
      Object.assign(config, this.rosters.get(id));
      const hooks = this.daemonHooks;
      const refusal = event.kind === "request" && hooks?.refusalOf(id, event.from, event.body);
      if (refusal) return [{ kind: "answer", id: event.id, body: refusal }];
      const effects = core.step(event, snap);
      for (const effect of effects) hooks?.observe(id, effect);
      return effects;
    };
    return { name: core.name, memory: core, step };
  }

  /** The roles in the newest term that any node follows. */
  get shape(): LogTopology {
    return this.open;
  }

  /** The node that stores the log's register (its signed head and epoch). With Paxos, every node has a copy. */
  get registerNode(): NodeId {
    const isApart = this.shape.isPromotable === true && this.replicas === undefined;
    return isApart ? REGISTER_NODE : this.shape.primary;
  }

  /** A value that changes whenever the register may have changed. */
  get registerVersion(): unknown {
    return this.replicas?.checkers.newest ?? this.world.diskOf(this.registerNode);
  }

  /** The register's newest decided value. */
  register(): RegisterRow | null {
    const { replicas, registerNode, common } = this;
    if (replicas === undefined)
      return mergeRows.register(
        new DiskSnapshot(this.world.diskOf(registerNode), registerNode),
        common.log,
      );
    const { value } = replicas.checkers.valueAt(
      replicatedKeys.register(common.log),
      Number.POSITIVE_INFINITY,
    );
    return value === null ? null : registerRecord.decode(value);
  }

  /** The register's rows after an earlier `registerVersion`, oldest first. One event can decide several versions. */
  registerRowsAfter(seen: unknown): RegisterRow[] {
    const { replicas, common } = this;
    if (replicas === undefined) return [this.register() ?? []].flat();
    const key = replicatedKeys.register(common.log);
    const found: RegisterRow[] = [];
    let { version, value } = replicas.checkers.valueAt(key, Number.POSITIVE_INFINITY);
    while (value !== null && version > Number(seen)) {
      found.unshift(registerRecord.decode(value));
      ({ version, value } = replicas.checkers.valueAt(key, version - 1));
    }
    return found;
  }

  /** The processes of the merge steps that are running. */
  steps(): MergeProcess[] {
    return [...this.world.live()].filter(
      ({ node, name }) => !this.world.node(node).services.has(name),
    );
  }

  /** The boot ID of a node's latest start. */
  bootOf(id: NodeId): string {
    return `${id}.${this.boots.get(id) ?? 0}`;
  }

  epochOf(id: NodeId): number {
    return this.terms.get(id)?.epoch ?? this.replicas?.settings?.get(id)?.epoch ?? 1;
  }

  /** A node's log status. Null while its log is being rebuilt, or its rows cannot be read. */
  statusOf(id: NodeId): LogStatus | null {
    const disk = this.world.diskOf(id);
    if (isRebuilding(disk)) return null;
    return unlessDamaged(() => logStatus(new DiskSnapshot(disk, id), this.config(id))) ?? null;
  }

  canTakeOver(id: NodeId): boolean {
    return this.config(id).failover === "auto" && this.keyHolders.has(id);
  }

  /** Whether the node is the primary of the newest term, and knows it. */
  isPrimary(id: NodeId): boolean {
    return id === this.shape.primary && this.epochOf(id) === this.newestEpoch;
  }

  /** Restarts a node's merge under the register's newest term. Null if it can follow no newer one. */
  follow(id: NodeId): { readonly term: LogTerm; readonly following: FollowPlan | null } | null {
    if (this.replicas?.paxos.isCopying(id) === true || this.stoppedLogs.has(id)) return null;
    const deps = this.followDepsOf(id);
    const term = deps.read((snap) => termToFollow(snap, deps.config()));
    return term && { term, following: spawn(followTerm(deps, term)).result() };
  }

  /** Synchronous dependencies for following a term. Without replicas, the register's disk acts as the node's store. */
  followDepsOf(id: NodeId): FollowDeps {
    const { world } = this;
    return {
      config: () => this.config(id),
      read: (work) => {
        const { dbs, files } = world.diskOf(id);
        const { replicated } = this.replicas ? dbs : world.diskOf(this.registerNode).dbs;
        return work(new DiskSnapshot({ dbs: { ...dbs, replicated }, files }, id));
      },
      checkTerm: () => immediateTask(() => {}),
      whileStopped: (work) => this.changingRole(id, work),
      cutLog: (batch) =>
        immediateTask(() => {
          const bare = withoutOrderFiles(world.diskOf(id), this.common.folder);
          world.changeDisk(id, () => applyFlush(bare, { change: "commit", db: "log", batch }));
        }),
      recordTerm: (term) => immediateTask(() => this.recordTerm(id, term)),
    };
  }

  /** Kills the processes that write the node's log, until `resumeLog`. Without Paxos, that is every process. */
  stopLog(id: NodeId): void {
    this.stoppedLogs.add(id);
    for (const process of [...this.world.live()])
      if (process.node === id && (this.replicas === undefined || LOG_WRITER.test(process.name)))
        this.world.kill(process);
  }

  resumeLog(id: NodeId): void {
    this.stoppedLogs.delete(id);
    this.world.startNode(id);
  }

  private *changingRole<T>(id: NodeId, work: Task<T>): Task<T> {
    this.stopLog(id);
    const before = this.world.diskOf(id);
    const epoch = this.config(id).epoch;
    try {
      const result = yield* work;
      this.onFollow?.(id, before, epoch);
      return result;
    } finally {
      this.resumeLog(id);
    }
  }

  protected recordTerm(id: NodeId, term: LogTerm): void {
    this.terms.set(id, term);
    const roster = this.rosters.get(id);
    const roles = rolesUnder(roster ?? this.common, term);
    if (term.epoch > this.newestEpoch) Object.assign(this.open, roles);
    this.newestEpoch = Math.max(this.newestEpoch, term.epoch);
    if (roster !== undefined) this.takeRoster(id, { ...roster, ...roles });
  }

  /** This node's equivalent of config.toml. Keys are derived from the seed and the name. */
  config(self: NodeId): MergeConfig {
    const term = this.terms.get(self);
    const own = { ...this.common, ...this.replicas?.settings?.get(self) };
    const roles = this.rosters.get(self) ?? (term === undefined ? own : rolesUnder(own, term));
    return {
      ...own,
      ...roles,
      ...this.witnesses?.configOf(self),
      epoch: this.epochOf(self),
      self,
      boot: this.bootOf(self),
      logSeed: self === roles.primary ? this.secret(this.common.primary, "log") : null,
      cosignerSeed: this.secret(self, "cosigner"),
      receiptSeed: this.secret(self, "receipt"),
    };
  }

  private commonConfig(): MergeCluster["common"] {
    const origin = `sim.example/${this.seed}`;
    const keys = (purpose: string): Record<string, Uint8Array> =>
      Object.fromEntries(this.nodeIds.map((id) => [id, publicKeyOf(this.secret(id, purpose))]));
    return {
      ...this.shape,
      log: this.replicas?.paxos.log ?? sha256(origin).slice(0, 8),
      origin,
      logName: "main",
      folder: "merge",
      epoch: 1,
      promiseMs: 600_000,
      intervalMs: 50,
      cosignWaitMs: 200,
      storageKeepMs: 3_600_000,
      logPublicKey: publicKeyOf(this.secret(this.shape.primary, "log")),
      cosignerKeys: keys("cosigner"),
      receiptKeys: keys("receipt"),
    };
  }

  protected secret(id: NodeId, purpose: string): Uint8Array {
    return sha256(`${this.seed}/${id}/${purpose}`);
  }

  startNodes(
    ids: readonly NodeId[] = [
      ...new Set([...this.nodeIds, this.registerNode, ...(this.witnesses?.ids ?? [])]),
    ],
  ): void {
    for (const id of ids) this.world.startNode(id);
  }

  /** Starts a step; refused with MERGE_STEP_BUSY while another instance of it runs. */
  startStep(name: StepName, id = this.nodeOf(name)): MergeProcess {
    if (this.world.running(id, DAEMON) === null)
      throw new EngineError("UNAVAILABLE", `${id} is down`);
    if (this.stoppedLogs.has(id) || isRebuilding(this.world.diskOf(id)))
      throw new EngineError("NOT_READY", `the log of ${id} is being rebuilt`);
    const config = this.config(id);
    if (name.step !== "promote" && config.primary !== id)
      throw new EngineError("NOT_READY", `${id} does not know yet that it is the primary`);
    const core = assembleStep(config, name) as unknown as MergeCore;
    const isOfLoop = ["fetch", "queue", "backup", "dist"].includes(name.step);
    return this.world.startProcess(id, core.name, core, isOfLoop ? "step-start" : "start");
  }

  private nodeOf(name: StepName): NodeId {
    return name.step === "promote" ? name.node : this.shape.primary;
  }

  get roundSteps(): readonly (readonly StepName[])[] {
    return mergeRoundSteps(this.shape);
  }

  /** Runs the world until these steps have ended, at most `limitMs` of virtual time. */
  runSteps(steps: readonly StepName[], limitMs = 60_000): MergeProcess[] {
    const { world, ownSteps } = this;
    const isRunByNode = (name: StepName): boolean =>
      ownSteps.has(world.running(this.nodeOf(name), stepKey(name))?.id ?? 0);
    if (steps.some(isRunByNode)) runFor(world, limitMs, () => !steps.some(isRunByNode));
    const started = steps.map((step) => this.startStep(step));
    const endMs = this.world.nowMs + limitMs;
    while (
      started.some((process) => process.end === null) &&
      (this.world.nextMs() ?? Number.POSITIVE_INFINITY) <= endMs
    )
      this.world.step();
    return started;
  }

  /** Signs the log's first, empty tree head. The nodes must be up. */
  init(): void {
    const [made] = this.runSteps([{ step: "init" }]);
    const result = made === undefined ? null : stepResultOf(made);
    if (result === null || result.error !== undefined)
      throw new EngineError(
        "FAILED",
        `the first head was not made: ${result?.error?.detail ?? "no result"}`,
      );
  }
}

function sha256(text: string): Uint8Array {
  const out = new Uint8Array(32);
  Bun.SHA256.hash(utf8(text), out);
  return out;
}

export function stepResultOf(process: MergeProcess): StepResult | null {
  return process.end?.kind === "done" ? (process.end.body as StepResult) : null;
}

/** Parses and validates a comma-separated list of node names. */
export const parseNodeIds = (text: string): NodeId[] =>
  text === "" ? [] : text.split(",").map(nodeId);
