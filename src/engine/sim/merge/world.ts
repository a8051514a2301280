/**
 * A simulated merge cluster, for scenarios and seed runs: nodes with roles and seed-derived keys,
 * each node's daemon and register, and the step processes. `assembly/assemble.ts` builds them, as
 * it does for real nodes.
 */

import { assembleDaemon, assembleStep, type StepName } from "../../assembly/assemble.ts";
import { utf8 } from "../../base/bytes.ts";
import { publicKeyOf } from "../../base/ed25519.ts";
import type { Core } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { type NodeId, nodeId } from "../../base/ids.ts";
import type {
  AddAnswer,
  AddRequest,
  MergeConfig,
  SpaceRequest,
  StepResult,
} from "../../merge/config.ts";
import type { Term } from "../../paxos/register.ts";
import { type Answer, answers, type Request, requests } from "../../wire/messages.ts";
import type { WireCodec } from "../world/courier.ts";
import type { DiskImage } from "../world/disk.ts";
import type { LinkFaults } from "../world/network.ts";
import type { Keep, Process } from "../world/process.ts";
import { World } from "../world/world.ts";
import { simulatedRegister } from "./register.ts";
import { type Followed, followedDisk, rolesUnder } from "./terms.ts";

export type MergeIn = Request | AddRequest | SpaceRequest;
export type MergeReply = Answer | AddAnswer | StepResult;
export type MergeWorld = World<MergeIn, Answer, Request, MergeReply>;
export type MergeProcess = Process<MergeIn, Answer, Request, MergeReply>;
type MergeCore = Core<MergeIn, Answer, Request, MergeReply>;

export type MergeShape = {
  readonly storages: readonly NodeId[];
  readonly primary: NodeId;
  readonly secondaries: readonly NodeId[];
  readonly frontends: readonly NodeId[];
  readonly backupquorum: number;
  readonly storagequorum: number;
  readonly cosign: "prefer" | "require";
  /** The register is served by a node of its own instead of the primary, and so outlives it. */
  readonly isPromotable?: boolean;
};
type OpenShape = { -readonly [Name in keyof MergeShape]: MergeShape[Name] };

export const REGISTER_NODE = nodeId("paxos");

export type MergeWorldOptions = {
  readonly seed: number;
  readonly shape: MergeShape;
  readonly recording: boolean;
  readonly link?: Partial<LinkFaults>;
  readonly flushMs?: readonly [number, number];
  readonly keep?: Keep;
};

const wire: WireCodec<MergeIn, Answer, Request, MergeReply> = {
  encodeRequest: (body) => requests.encode(body),
  decodeRequest: (raw) => requests.decode(raw),
  encodeAnswer: (body) => answers.encode(body as Answer),
  decodeAnswer: (raw) => answers.decode(raw),
};

/** A node that gets an old or empty directory catches up with the replicated store. */
class ReplicatedWorld extends World<MergeIn, Answer, Request, MergeReply> {
  override restoreFolder(id: NodeId, name: string | null): void {
    const { replicated } = this.diskOf(id).dbs;
    super.restoreFolder(id, name);
    this.changeDisk(id, (disk) => ({ ...disk, dbs: { ...disk.dbs, replicated } }));
  }
}

/** A merge cluster in a world: what stories and seed runs act on. */
export class MergeCluster {
  /** Called when a node has followed a term, with the disk and the epoch that it had before. */
  onFollow: ((id: NodeId, before: DiskImage, epoch: number) => void) | null = null;
  protected readonly open: OpenShape;
  /** The term that each node follows, once there is one. */
  private readonly terms = new Map<NodeId, Term>();
  private newestEpoch = 1;
  readonly nodeIds: readonly NodeId[];
  readonly world: MergeWorld;
  private readonly seed: number;
  /** How often each node's daemon has started, which names its runs. */
  private readonly boots = new Map<NodeId, number>();
  /** The config shared by all nodes. Cached, since deriving keys is slow. */
  private readonly common: Omit<
    MergeConfig,
    "self" | "boot" | "logSeed" | "cosignerSeed" | "receiptSeed"
  >;

  constructor({ seed, shape, ...rest }: MergeWorldOptions) {
    this.seed = seed;
    this.open = { ...shape };
    this.nodeIds = [
      ...new Set([...shape.storages, shape.primary, ...shape.secondaries, ...shape.frontends]),
    ].sort();
    this.common = this.commonConfig();
    // A primary without secondaries stands for a cluster of one, whose register can be rolled back.
    const Kind = shape.secondaries.length > 0 ? ReplicatedWorld : World;
    this.world = new Kind({ seed, wire, periodic: () => false, ...rest });
    for (const id of this.nodeIds) {
      this.world.addNode(id, {
        daemon: () => {
          this.boots.set(id, (this.boots.get(id) ?? 0) + 1);
          return assembleDaemon(this.config(id)) as MergeCore;
        },
        ...(id === this.registerNode
          ? { register: () => simulatedRegister(this.config(id)) as MergeCore }
          : {}),
      });
    }
    if (shape.isPromotable !== true) return;
    const register = (): MergeCore => simulatedRegister(this.config(REGISTER_NODE)) as MergeCore;
    this.world.addNode(REGISTER_NODE, { register });
    this.world.courier.registerNode = REGISTER_NODE;
  }

  /** The roles in the newest term that any node follows. */
  get shape(): MergeShape {
    return this.open;
  }

  get registerNode(): NodeId {
    return this.shape.isPromotable === true ? REGISTER_NODE : this.shape.primary;
  }

  epochOf(id: NodeId): number {
    return this.terms.get(id)?.epoch ?? 1;
  }

  /** Whether the node is the primary of the newest term, and knows it. */
  isPrimary(id: NodeId): boolean {
    return id === this.shape.primary && this.epochOf(id) === this.newestEpoch;
  }

  /** Restarts a node's merge under the register's newest term. Null if there is no newer one. */
  follow(id: NodeId): Followed | null {
    const { world, registerNode } = this;
    const config = this.config(id);
    const register = { id: registerNode, disk: world.diskOf(registerNode) };
    if (followedDisk(world.diskOf(id), config, register) === null) return null;
    for (const process of [...world.live()]) if (process.node === id) world.kill(process);
    const before = world.diskOf(id);
    const followed = followedDisk(before, config, register);
    if (followed === null) return null;
    const { term, disk } = followed;
    world.changeDisk(id, () => disk);
    this.terms.set(id, term);
    if (term.epoch > this.newestEpoch) Object.assign(this.open, rolesUnder(this.common, term));
    this.newestEpoch = Math.max(this.newestEpoch, term.epoch);
    this.onFollow?.(id, before, config.epoch);
    world.startNode(id);
    return followed;
  }

  /** This node's equivalent of config.toml. Keys are derived from the seed and the name. */
  config(self: NodeId): MergeConfig {
    const term = this.terms.get(self);
    const roles = term === undefined ? this.common : rolesUnder(this.common, term);
    return {
      ...this.common,
      ...roles,
      epoch: this.epochOf(self),
      self,
      boot: `${self}.${this.boots.get(self) ?? 0}`,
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
      log: sha256(origin).slice(0, 8),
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

  private secret(id: NodeId, purpose: string): Uint8Array {
    return sha256(`${this.seed}/${id}/${purpose}`);
  }

  startNodes(ids: readonly NodeId[] = [...new Set([...this.nodeIds, this.registerNode])]): void {
    for (const id of ids) this.world.startNode(id);
  }

  /** Starts a step; refused with MERGE_STEP_BUSY while another instance of it runs. */
  startStep(
    name: StepName,
    id = name.step === "promote" ? name.node : this.shape.primary,
  ): MergeProcess {
    if (this.world.running(id, "daemon") === null)
      throw new EngineError("UNAVAILABLE", `${id} is down`);
    const config = this.config(id);
    if (name.step !== "promote" && config.primary !== id)
      throw new EngineError("NOT_READY", `${id} does not know yet that it is the primary`);
    const core = assembleStep(config, name) as unknown as MergeCore;
    return this.world.startProcess(id, core.name, core);
  }

  get roundSteps(): readonly (readonly StepName[])[] {
    return roundOf(this.shape);
  }

  /** Runs the world until these steps have ended, at most `limitMs` of virtual time. */
  runSteps(steps: readonly StepName[], limitMs = 60_000): MergeProcess[] {
    const started = steps.map((step) => this.startStep(step));
    const endMs = this.world.nowMs + limitMs;
    while (
      started.some((process) => process.end === null) &&
      (this.world.nextMs() ?? Number.POSITIVE_INFINITY) <= endMs
    )
      this.world.step();
    return started;
  }

  /** Makes the first head; the nodes must be up. */
  init(): void {
    const [made] = this.runSteps([{ step: "init" }]);
    const result = made === undefined ? null : resultOf(made);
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

export function resultOf(process: MergeProcess): StepResult | null {
  return process.end?.kind === "done" ? (process.end.body as StepResult) : null;
}

/** Names of a comma-separated list, checked. */
export const namesOf = (text: string): NodeId[] => (text === "" ? [] : text.split(",").map(nodeId));

/** Every step of one round, in order: each group may run side by side. */
export function roundOf({
  storages,
  secondaries,
}: Pick<MergeShape, "storages" | "secondaries">): readonly (readonly StepName[])[] {
  return [
    storages.map((storage) => ({ step: "fetch", storage }) as const),
    [{ step: "queue" }],
    secondaries.map((secondary) => ({ step: "backup", secondary }) as const),
    [{ step: "dist" }],
  ];
}

export const processName = (step: StepName): string =>
  step.step === "fetch"
    ? `fetch.${step.storage}`
    : step.step === "backup"
      ? `backup.${step.secondary}`
      : step.step;
