/**
 * The faults of a store sync seed, each aimed at a transfer: the leader, provider or requester
 * dies; links fail silently; disks stall, fill up or return wrong data; an operator forces a
 * provider to sync; old messages are replayed. It draws from the seed's generator
 * and checks nothing itself.
 */
import { equalBytes, utf8 } from "../../base/bytes.ts";
import type { Op } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { applyBatch } from "../../store/memory.ts";
import { treeIterate } from "../../store/tree.ts";
import { syncRows } from "../../sync/records.ts";
import type { SyncState } from "../../sync/state.ts";
import type { PaxosCheckers } from "../paxos/checkers.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import { replayOldMessage } from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { PERFECT_LINK } from "../world/network.ts";
import type { SyncCheckers } from "./checkers.ts";

const FAULTS = [
  "laggard",
  "laggard",
  "provider",
  "requester",
  "leader",
  "handover",
  "cut",
  "mute",
  "crawl",
  "pause",
  "stall",
  "full",
  "force",
  "turn",
  "replay",
  "damage",
] as const;
type Fault = (typeof FAULTS)[number];
const REPLAYED = [
  "sync.chunk",
  "sync.chunk",
  "sync.chunk-ack",
  "sync.start",
  "sync.grant",
  "hold.req",
  "hold.ack",
  "sync.abort",
  "sync.recent",
  "sync.verify",
];
const REPLAYED_DELTA = [
  ...REPLAYED,
  "sync.range-req",
  "sync.range-want",
  "sync.range-digests",
  "sync.range-rows",
];
const ASIDE_MS = 1_500;
/** Over links with this delay, a transfer outlasts an election. */
const CRAWL_MS = [50, 150] as const;
/** Chance of a disk loss between two actions: about two per seed. */
const LOSS_CHANCE = 0.005;
const SECOND_LOSS_CHANCE = 0.05;
const KV_FROM = replicatedKeys.kv(new Uint8Array(0));
const KV_TO = replicatedKeys.kv(new Uint8Array(1).fill(0xff));

export type SyncFaultOptions = {
  readonly cluster: PaxosCluster;
  readonly rng: Prng;
  readonly checkers: SyncCheckers;
  readonly paxos: PaxosCheckers;
  readonly seed: number;
  readonly isDelta: boolean;
  readonly mayLoseDisks: boolean;
};

export class SyncFaults {
  private readonly cluster: PaxosCluster;
  private readonly rng: Prng;
  readonly checkers: SyncCheckers;
  private readonly paxos: PaxosCheckers;
  private readonly kinds: readonly Fault[];
  readonly replayed: readonly string[];
  /** Only a few seeds corrupt a copy, because chunks are no longer compared afterwards. */
  private readonly maySpoil: boolean;
  /** Whether a fault is waiting for a copy that has a row to corrupt. */
  private spoils = false;
  /**
   * The random generator for disk losses, or null if this seed has none. It is separate, to leave other
   * seeds alone.
   */
  private readonly losses: Prng | null;
  /** Nodes that lost their disks, until the new ones vote, with the IDs of the old disks. */
  private readonly lost = new Map<NodeId, Uint8Array>();
  /** Nodes that were started with their old disk again, with the IDs of their new disks. */
  private readonly onOldDisk = new Map<NodeId, Uint8Array>();

  constructor({ cluster, rng, checkers, paxos, seed, isDelta, mayLoseDisks }: SyncFaultOptions) {
    this.cluster = cluster;
    this.rng = rng;
    this.checkers = checkers;
    this.replayed = isDelta ? REPLAYED_DELTA : REPLAYED;
    this.maySpoil = nextChance(rng, 0.15);
    this.paxos = paxos;
    const swarm = new Swarm(seed);
    this.kinds = ["laggard", "force", ...swarm.mix("faults of store sync", FAULTS)];
    this.losses = mayLoseDisks && swarm.isOneIn("lost disks", 4) ? prng(seed ^ 0x10057) : null;
  }

  /** Whether this seed loses disks, and with them the promises that they store. */
  get losesDisks(): boolean {
    return this.losses !== null;
  }

  /** Injects a random fault at this node, unless the fault aims at a role that another node plays. */
  make(any: NodeId): void {
    const { world, nodeIds } = this.cluster;
    const kind = pickRandom(this.rng, this.kinds);
    const role = this.inRole(kind) ?? any;
    switch (kind) {
      case "laggard":
      case "provider":
      case "requester":
      case "leader":
        if (this.downCount() * 2 + 2 < nodeIds.length + 1 && this.cluster.isUp(role))
          world.crashNode(role);
        if (kind !== "laggard" && !this.cluster.isUp(role) && nextChance(this.rng, 0.7))
          world.startNode(role);
        return;
      case "handover":
        if (this.cluster.isUp(role))
          world.request(role, { kind: "paxos.step-aside", forMs: ASIDE_MS });
        return;
      case "cut":
        world.network.cut(any, pickRandom(this.rng, nodeIds));
        return;
      case "mute":
        world.network.setLink(role, pickRandom(this.rng, nodeIds), { ...PERFECT_LINK, loss: 1 });
        return;
      case "crawl":
        for (const to of nodeIds) world.network.changeLink(role, to, { delayMs: CRAWL_MS });
        return;
      case "pause":
        world.pauseNode(any);
        return;
      case "stall":
        world.pauseDisk(any);
        return;
      case "full":
        if (nextChance(this.rng, 0.5))
          world.node(any).faults.full = nextChance(this.rng, 0.5) || "store";
        else world.node(any).faults.fullNext = 1;
        return;
      case "force":
      case "turn":
        if (this.cluster.isUp(role)) world.request(role, { kind: "sync.force" });
        return;
      case "damage":
        this.spoils = this.maySpoil;
        return;
      default:
        replayOldMessage(world, this.rng, { kinds: this.replayed, withinMs: 3_000 });
    }
  }

  /** Runs between actions: injects the faults that wait for a copy to start or be in progress. */
  injectPending(): void {
    if (this.losses !== null) this.loseDisks(this.losses);
    const id = this.find(
      ({ requester }) => requester.phase === "copying" || requester.phase === "clearing",
    );
    if (id !== null && this.spoils) this.corruptCopy(id);
  }

  /** Changes a copied row and gives it a valid checksum, so that only the root digest reveals it. */
  private corruptCopy(id: NodeId): void {
    const { world } = this.cluster;
    if (syncRows.flag(this.cluster.snapOf(id))?.isCleared !== true) return;
    const rows = [...treeIterate(world.node(id).disk.dbs.replicated, KV_FROM, KV_TO)];
    if (rows.length === 0) return;
    this.spoils = false;
    this.checkers.damaged = true;
    const [key] = pickRandom(this.rng, rows);
    const wrong: Op = { op: "put", key, value: utf8("of nobody") };
    world.changeDisk(id, (disk) => ({
      ...disk,
      dbs: { ...disk.dbs, replicated: applyBatch(disk.dbs.replicated, [wrong], 1) },
    }));
  }

  /**
   * Up to two of five disks may be lost at once. Each new disk syncs as a learner and votes once
   * the members agree. Some nodes are then started with the old disk, which still believes that it
   * votes.
   */
  private loseDisks(rng: Prng): void {
    const { cluster, lost, onOldDisk: misled } = this;
    for (const [id, old] of lost) this.replace(rng, id, old);
    for (const [id, fresh] of misled) if (nextChance(rng, 0.1)) this.restoreNewDisk(id, fresh);
    const goneCount = lost.size + misled.size;
    if (
      (goneCount + 1) * 2 >= cluster.nodeIds.length ||
      !nextChance(rng, goneCount === 0 ? LOSS_CHANCE : SECOND_LOSS_CHANCE)
    )
      return;
    const id = pickRandom(rng, cluster.nodeIds);
    const others = cluster.nodeIds.filter(
      (other) => other !== id && !lost.has(other) && !misled.has(other) && cluster.isWhole(other),
    );
    // The remaining complete stores must be a majority.
    if (lost.has(id) || misled.has(id) || others.length * 2 <= cluster.nodeIds.length) return;
    if (cluster.isKnownWithout(id, this.paxos.change)) lost.set(id, this.putDisk(id, null));
  }

  /** Gives the node the disk with this ID, or an empty one. Returns the ID of the old disk. */
  putDisk(id: NodeId, next: Uint8Array | null): Uint8Array {
    this.paxos.diskReplaced(id);
    this.checkers.diskReplaced(id);
    const was = this.cluster.loseDisk(id, next);
    this.cluster.world.startNode(id);
    return was;
  }

  private restoreNewDisk(id: NodeId, fresh: Uint8Array): void {
    this.onOldDisk.delete(id);
    this.putDisk(id, fresh);
  }

  /** Gives the nodes that run on their old disks the new ones back, before the cluster heals. */
  end(): void {
    for (const [id, fresh] of this.onOldDisk) this.restoreNewDisk(id, fresh);
  }

  private replace(rng: Prng, id: NodeId, old: Uint8Array): void {
    const birth = this.cluster.birthOf(id);
    const member = this.paxos.map?.members.find((each) => each.id === id);
    if (member !== undefined && equalBytes(member.birth, birth)) {
      this.lost.delete(id);
      if (nextChance(rng, 0.5)) this.onOldDisk.set(id, this.putDisk(id, old));
    } else if (nextChance(rng, 0.1)) {
      const at = this.cluster.leader();
      if (at !== null)
        this.cluster.request(at, { kind: "cluster.change", what: "replace", id, rank: 0, birth });
    }
  }

  /** The node that currently plays the role that a fault targets, if any. */
  private inRole(kind: Fault): NodeId | null {
    if (kind === "leader" || kind === "handover") return this.cluster.leader();
    if (kind === "provider" || kind === "turn" || kind === "mute")
      return this.find(({ transfers }) => transfers.size > 0);
    if (kind === "requester" || kind === "crawl")
      return this.find(({ requester }) => requester.flag !== null);
    return null;
  }

  private find(plays: (state: SyncState) => boolean): NodeId | null {
    for (const id of this.cluster.nodeIds) {
      const state = this.cluster.syncOf(id);
      if (state !== null && plays(state)) return id;
    }
    return null;
  }

  private downCount(): number {
    return this.cluster.nodeIds.filter((id) => !this.cluster.isUp(id)).length;
  }
}
