/**
 * One seed run of store sync. Members trim early, so a node that was down must copy a store. Writes
 * continue throughout, and faults target transfers: the provider, requester or leader dies, links
 * fail, disks fill up, an operator forces a sync. A third of the seeds use delta copies, and in a
 * quarter snapshots expire quickly. Every invariant is checked after every event. At the end all
 * faults are healed: every node must have joined, have an equal store and accept writes, and no
 * hold may remain.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { kvRequestOf } from "../../kv/commands.ts";
import { SYNC_TIMING, type SyncTiming } from "../../sync/state.ts";
import { PaxosCheckers } from "../paxos/checkers.ts";
import { drawConcurrency, kvDeleteRequest, kvPutRequest, PaxosClients } from "../paxos/clients.ts";
import { checkNoFalseOldCopy, findStuckWrite } from "../paxos/liveness.ts";
import { RandomMemberChanges } from "../paxos/member-moves.ts";
import { applyLagForSeed, PaxosCluster, type PaxosWorldOptions } from "../paxos/world.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import {
  drawClockRates,
  endOneFault,
  healLinks,
  healNode,
  runSeed,
  type SeedPart,
  storesEqual,
} from "../seeds/seed-run.ts";
import { runFor } from "../world/steer.ts";
import { ageStore, replaceEveryMember } from "./ageing.ts";
import { DiskSwap } from "./disk-swap.ts";
import { SyncFaults } from "./faults.ts";
import { syncCheckersFor } from "./watch.ts";

export const SYNC_SEED_EVENTS = 8_000;
const KEYS = Array.from({ length: 24 }, (_, n) => `key-${n}`);
const OPEN_MAX = 8;
const WHOLE_MS = 120_000;
/** The chance that an aged seed's leader compacts the revisions before a write, and how much it keeps. */
const SWEEP_CHANCE = 0.1;
const HISTORY_BYTES = 1_024;

/** A twentieth of the real timings: the same order of timeouts in fewer events. */
const TIMING = Object.fromEntries(
  Object.entries(SYNC_TIMING).map(([name, ms]) => [name, Math.max(20, ms / 20)]),
) as unknown as SyncTiming;

/** This short lifetime of a snapshot is a few round trips of the slowest link. */
const SHORT_AGE_MS = 800;

export function runSyncSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x57ac);
  const isBasic = nextChance(rng, 0.3);
  const lossy = nextChance(rng, 0.4);
  const drawnCount = nextChance(rng, 0.6) ? 3 : 5;
  const cluster = new PaxosCluster({
    ...randomPaxosOptions(seed, rng, isBasic),
    nodeCount: how.nodeCount ?? drawnCount,
  });
  const { world } = cluster;
  drawClockRates(world, rng);
  world.network.faults = {
    delayMs: [1, pickRandom(rng, [4, 40])],
    loss: lossy ? 0.02 : 0,
    repeat: lossy ? 0.04 : 0,
    corrupt: lossy ? 0.002 : 0,
  };
  const part = new SyncPart({ seed, rng, cluster, isAlone: true });
  const begin = (): SeedPart => {
    cluster.startNodes();
    runFor(world, 3_000);
    return part;
  };
  return runSeed(world, how, { seed, rng, events: SYNC_SEED_EVENTS, driftMax: 40, begin });
}

/** Random settings for members that trim early and sync in small chunks. `isBasic` disables windowing and resume. */
export function randomPaxosOptions(
  seed: number,
  rng: Prng,
  isBasic: boolean,
): Omit<PaxosWorldOptions, "nodeCount"> {
  const profile = prng(seed ^ 0xde17a);
  const isDelta = nextChance(profile, 1 / 3);
  return {
    seed,
    recording: false,
    keepCount: 6,
    lagCount: applyLagForSeed(seed, 6),
    timing: { trimWaitMs: TIMING.holdWaitMs },
    sync: {
      limits: {
        chunkBytes: 1_024,
        chunkKeys: 1 + nextBelow(rng, 8),
        windowChunks: isBasic ? 1 : 4,
        windowBytes: 8_192,
      },
      timing: nextChance(profile, 0.25) ? { ...TIMING, snapshotAgeMaxMs: SHORT_AGE_MS } : TIMING,
      isResuming: !isBasic,
      mode: isDelta ? "delta" : "full",
      holdsAll: isBasic,
    },
    flushMs: [0, pickRandom(rng, [2, 30])],
    keep: "random",
  };
}

type Setting = {
  readonly seed: number;
  readonly rng: Prng;
  readonly cluster: PaxosCluster;
  /** Whether no other service runs. Only then may disks be replaced, members change and a minority stay down. */
  readonly isAlone: boolean;
};

export class SyncPart implements SeedPart {
  readonly checkers: PaxosCheckers;
  private readonly rng: Prng;
  private readonly cluster: PaxosCluster;
  private readonly isAlone: boolean;
  private readonly clients: PaxosClients;
  readonly faults: SyncFaults;
  private readonly moves: RandomMemberChanges;
  private readonly swap: DiskSwap;
  private readonly faultShare: number;
  /** The nodes that run at the end. Without disk losses or other services, that is a bare majority. */
  private readonly left: readonly NodeId[];
  /** Whether the store has revisions, whose history must be kept short. */
  private isAged = false;

  constructor({ seed, rng, cluster, isAlone }: Setting) {
    const { world, nodeIds } = cluster;
    const checkers = new PaxosCheckers(cluster);
    const watched = syncCheckersFor(cluster);
    this.rng = rng;
    this.cluster = cluster;
    this.isAlone = isAlone;
    this.checkers = checkers;
    this.clients = new PaxosClients(cluster, checkers);
    world.addCheck(() => checkers.check() ?? this.clients.check() ?? watched.check());
    this.faultShare = pickRandom(rng, [2, 5, 10]);
    this.faults = new SyncFaults({
      cluster,
      rng,
      checkers: watched,
      paxos: checkers,
      seed,
      isDelta: cluster.options.sync?.mode === "delta",
      mayLoseDisks: isAlone,
    });
    this.moves = new RandomMemberChanges(seed, cluster, checkers);
    this.swap = new DiskSwap(seed, cluster, this.clients, this.faults);
    this.left =
      this.faults.losesDisks || !isAlone ? nodeIds : leastMajority(nodeIds, prng(seed ^ 0x1ef7));
  }

  get lateKinds(): readonly string[] {
    return this.faults.replayed;
  }

  age(): void {
    const { cluster, rng, checkers, faults } = this;
    const store = { cluster, rng, checkers, faults, write: () => this.write() };
    // With fewer members, a lost disk takes the majority with it.
    if (this.isAlone && cluster.nodeIds.length >= 3) replaceEveryMember(store);
    this.isAged = true;
    ageStore(store);
  }

  recover(): string | null {
    return this.heal() ?? (this.faults.losesDisks ? null : checkNoFalseOldCopy(this.cluster));
  }

  /**
   * Membership changes and disk losses are not combined: with two members, one lost disk loses the
   * majority.
   */
  private get isMoving(): boolean {
    return this.isAlone && this.moves.areDrawn && !this.faults.losesDisks;
  }

  act(): void {
    this.faults.injectPending();
    if (this.isMoving) this.moves.maybe();
    else if (this.isAlone && !this.faults.losesDisks) this.swap.maybe();
    const roll = nextBelow(this.rng, 100);
    if (roll < this.faultShare) this.strike(pickRandom(this.rng, this.cluster.nodeIds));
    else if (roll < this.faultShare + 5) this.revive();
    else this.write();
  }

  strike(id: NodeId): void {
    this.faults.make(id);
  }

  private write(): void {
    const id = this.cluster.leader();
    if (id === null) return;
    if (this.isAged && nextChance(this.rng, SWEEP_CHANCE))
      this.cluster.request(id, kvRequestOf({ kind: "sweep", keepBytes: HISTORY_BYTES }));
    for (
      let left = drawConcurrency(this.rng);
      left > 0 && this.clients.openCount < OPEN_MAX;
      left--
    ) {
      const key = pickRandom(this.rng, KEYS);
      this.clients.ask(
        id,
        nextChance(this.rng, 0.2)
          ? kvDeleteRequest(key)
          : kvPutRequest(key, this.clients.nextValue()),
      );
    }
  }

  private revive(): void {
    const { world, nodeIds } = this.cluster;
    const id = pickRandom(this.rng, nodeIds);
    if (!this.cluster.isUp(id)) world.startNode(id);
    else endOneFault(world, id);
  }

  /** L1: once the faults end, the remaining nodes recover and each serves clients. */
  private heal(): string | null {
    const { world, nodeIds } = this.cluster;
    this.faults.end();
    healLinks(world);
    if (this.isMoving && !this.moves.bringBack(WHOLE_MS))
      return "L1 a member that left is not taken in again";
    if (world.violations.length > 0) return null;
    for (const id of nodeIds) {
      healNode(world, id);
      const [isUp, stays] = [this.cluster.isUp(id), this.left.includes(id)];
      if (isUp && !stays) world.crashNode(id);
      if (!isUp && stays) world.startNode(id);
    }
    runFor(world, WHOLE_MS, () => world.violations.length > 0 || this.isWhole());
    if (world.violations.length > 0) return null;
    return this.isWhole() ? findStuckWrite(this.cluster, this.clients, this.left) : this.notWhole();
  }

  private notWhole(): string {
    const phases = this.cluster.nodeIds.map(
      (id) =>
        `${id} ${this.cluster.stateOf(id)?.phase} ${this.cluster.syncOf(id)?.requester.phase} ${this.cluster.stateOf(id)?.last}`,
    );
    return `L1 not whole ${WHOLE_MS / 1_000} s after the last fault: ${phases.join(", ")}`;
  }

  private isWhole(): boolean {
    const { world } = this.cluster;
    const isQuiet = this.left.every((id) => {
      const state = this.cluster.syncOf(id);
      return (
        state?.requester.phase === "joined" &&
        state.transfers.size + state.holds.size + this.cluster.openViewCount(id) === 0
      );
    });
    return isQuiet && storesEqual(world, this.left);
  }
}

function leastMajority(nodeIds: readonly NodeId[], rng: Prng): readonly NodeId[] {
  const left = [...nodeIds];
  while ((left.length - 1) * 2 > nodeIds.length) left.splice(nextBelow(rng, left.length), 1);
  return left;
}
