/**
 * One Paxos seed run of the area `sync`. The seed determines the cluster and the order of client
 * requests and faults. In the safety phase, every invariant is checked after every event. In the
 * liveness phase (L1) a majority is healed and the rest stay down: writes must succeed within ten
 * virtual seconds, and all live stores must become equal.
 */

import { equalBytes, utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { majorityAmong } from "../../base/majority.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { firstVersionIn } from "../../paxos/core/commit.ts";
import { storedAccepted } from "../../paxos/records.ts";
import { decodeBatch } from "../../store/batch.ts";
import { versionsIn } from "../../store/versions.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import {
  delayMessages,
  endOneFault,
  healLinks,
  healNode,
  replayOldMessage,
  runSeed,
  type SeedPart,
  storesEqual,
} from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { PERFECT_LINK } from "../world/network.ts";
import { runFor } from "../world/steer.ts";
import { PaxosCheckers } from "./checkers.ts";
import {
  drawConcurrency,
  kvDeleteRequest,
  kvPutRequest,
  kvReadRequest,
  PaxosClients,
} from "./clients.ts";
import { RandomHandovers } from "./handovers.ts";
import { checkNoFalseOldCopy, findStuckWrite } from "./liveness.ts";
import { RandomMemberChanges } from "./member-moves.ts";
import { applyLagForSeed, PaxosCluster } from "./world.ts";

/** Default length of the safety phase: a few dozen seconds of virtual time with a dozen faults. */
export const SEED_EVENTS = 6_000;
/** The number of Paxos versions that a trim keeps. */
const KEEP_COUNT = 12;
const FAULTS = [
  "crash",
  "cut",
  "isolate",
  "pause",
  "full",
  "fsync",
  "slow",
  "replay",
  "late",
  "disk",
  "wipe",
  "coup",
  "duel",
] as const;
const REPLAYED = [
  "paxos.begin",
  "paxos.collect",
  "paxos.lease",
  "paxos.commit",
  "paxos.elect",
  "paxos.accept",
  "paxos.last",
  "paxos.lease-ack",
  "paxos.version",
];
const KEYS = ["a", "b", "c"];
/** The maximum number of client requests in flight. */
const OPEN_MAX = 24;
const EQUAL_MS = 10_000;
/** A late message may outlast a lease and an election. */
const LATE_MS = 3_000;

export function runPaxosSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const part = new PaxosPart(seed, how.nodeCount);
  const { rng, cluster } = part;
  return runSeed(cluster.world, how, {
    seed,
    rng,
    events: SEED_EVENTS,
    driftMax: 30,
    begin: () => part.begin(),
  });
}

class PaxosPart implements SeedPart {
  readonly rng: Prng;
  readonly cluster: PaxosCluster;
  private readonly clients: PaxosClients;
  private readonly moves: RandomMemberChanges;
  private readonly handovers: RandomHandovers;
  private readonly kinds: readonly (typeof FAULTS)[number][];
  /** A node that lost its disk, until the cluster has accepted the new one. */
  private lost: NodeId | null = null;
  /**
   * Percentage of actions that are faults. It is low, since leases and pipelines need quiet periods
   * to fill.
   */
  private readonly faultShare: number;

  constructor(seed: number, nodeCount: number | undefined) {
    this.rng = prng(seed ^ 0x5eed);
    const swarm = new Swarm(seed);
    const drawnCount = nextChance(this.rng, 0.7) ? 3 : 5;
    const slow = nextChance(this.rng, 0.3);
    const lossy = nextChance(this.rng, 0.5);
    this.cluster = new PaxosCluster({
      seed,
      nodeCount: nodeCount ?? drawnCount,
      recording: false,
      keepCount: KEEP_COUNT,
      lagCount: applyLagForSeed(seed, 8),
      timing: { trimWaitMs: 1_000, requestMs: 3_000 },
      sharesRank: swarm.isOneIn("shared rank", 2),
      flushMs: [0, slow ? 40 : 4],
      keep: "random",
    });
    const { world, nodeIds } = this.cluster;
    for (const id of nodeIds) world.node(id).clockRate = 0.96 + nextBelow(this.rng, 81) / 1_000;
    world.network.faults = {
      delayMs: [1, slow ? 120 : 12],
      loss: lossy ? 0.03 : 0,
      repeat: lossy ? 0.05 : 0,
      corrupt: lossy ? 0.003 : 0,
    };
    const checkers = new PaxosCheckers(this.cluster);
    this.clients = new PaxosClients(this.cluster, checkers);
    this.moves = new RandomMemberChanges(seed, this.cluster, checkers);
    this.handovers = new RandomHandovers(seed, this.cluster, this.clients);
    world.check = () => checkers.check() ?? this.clients.check();
    this.kinds = swarm.mix("faults of Paxos", FAULTS);
    this.faultShare = pickRandom(this.rng, [2, 4, 8]);
  }

  begin(): this {
    this.cluster.startNodes();
    runFor(this.cluster.world, 2_000);
    return this;
  }

  recover(): string | null {
    this.heal();
    return checkNoFalseOldCopy(this.cluster);
  }

  act(): void {
    this.moves.maybe();
    this.handovers.maybe();
    const roll = nextBelow(this.rng, 100);
    if (this.lost !== null && roll >= 90) this.admitNewDisk(this.lost);
    else if (roll < this.faultShare) this.strike(this.drawVictim());
    else if (roll < this.faultShare + 8) this.revive();
    else this.askTogether();
  }

  private askTogether(): void {
    const id = pickRandom(this.rng, this.cluster.nodeIds);
    if (!this.cluster.isUp(id)) return;
    for (
      let left = drawConcurrency(this.rng);
      left > 0 && this.clients.openCount < OPEN_MAX;
      left--
    )
      this.ask(id);
  }

  private ask(id: NodeId): void {
    const key = pickRandom(this.rng, KEYS);
    const roll = nextBelow(this.rng, 10);
    if (roll < 4) this.clients.ask(id, kvPutRequest(key, this.clients.nextValue()));
    else if (roll < 5)
      this.clients.ask(
        id,
        kvPutRequest(key, this.clients.nextValue(), {
          ifMatch: this.clients.checkers.valueAt(kvKey(key), Number.MAX_SAFE_INTEGER).version,
        }),
      );
    else if (roll < 6)
      this.clients.ask(id, kvPutRequest(key, this.clients.nextValue(), { ifNoneMatch: true }));
    else if (roll < 7) this.clients.ask(id, kvDeleteRequest(key));
    else this.clients.ask(id, kvReadRequest(key, nextChance(this.rng, 0.1)));
  }

  /** Ends one standing fault, most often by starting a node that is down. */
  private revive(): void {
    const { world, nodeIds } = this.cluster;
    const id = pickRandom(this.rng, nodeIds);
    if (!this.cluster.isUp(id)) world.startNode(id);
    else endOneFault(world, id);
  }

  private drawVictim(): NodeId {
    const any = pickRandom(this.rng, this.cluster.nodeIds);
    return nextChance(this.rng, 0.5) ? (this.cluster.leader() ?? any) : any;
  }

  strike(id: NodeId): void {
    const { world, nodeIds } = this.cluster;
    switch (pickRandom(this.rng, this.kinds)) {
      case "late":
        delayMessages(world, this.rng, { from: id, withinMs: LATE_MS });
        if (nextChance(this.rng, 0.5)) world.network.isolate(id, nodeIds);
        return;
      case "crash":
        if (this.cluster.isUp(id)) world.crashNode(id);
        if (nextChance(this.rng, 0.6)) world.startNode(id);
        return;
      case "cut": {
        const other = pickRandom(this.rng, nodeIds);
        world.network.cut(id, other);
        if (nextChance(this.rng, 0.5)) world.network.cut(other, id);
        return;
      }
      case "isolate":
        world.network.isolate(id, nodeIds);
        return;
      case "pause":
        world.pauseNode(id);
        return;
      case "full":
        if (nextChance(this.rng, 0.5))
          world.node(id).faults.full = nextChance(this.rng, 0.5) || "store";
        else world.node(id).faults.fullNext = 1 + nextBelow(this.rng, 2);
        return;
      case "fsync":
        if (nextChance(this.rng, 0.3)) world.node(id).faults.failNext = 1;
        return;
      case "slow":
        for (const other of nodeIds)
          if (other !== id)
            world.network.setLink(id, other, { ...PERFECT_LINK, delayMs: [100, 900] });
        return;
      case "wipe":
        if (this.lost === null && nextChance(this.rng, 0.5))
          this.wipe(pickRandom(this.rng, nodeIds));
        return;
      case "duel":
        this.duel();
        return;
      case "coup":
        this.isolateLeader(this.cluster.leader() ?? id);
        return;
      case "disk":
        world.pauseDisk(id);
        return;
      default:
        replayOldMessage(world, this.rng, { kinds: REPLAYED, withinMs: LATE_MS });
    }
  }

  private wipe(id: NodeId): void {
    if (!this.cluster.isKnownWithout(id, this.clients.checkers.change)) return;
    this.lost = id;
    this.clients.checkers.diskReplaced(id);
    this.cluster.loseDisk(id);
    this.cluster.world.startNode(id);
  }

  /** Asks a random node to replace the member's disk, until the map shows the new one. */
  private admitNewDisk(id: NodeId): void {
    const member = this.clients.checkers.map?.members.find((each) => each.id === id);
    const birth = this.cluster.birthOf(id);
    if (member !== undefined && equalBytes(member.birth, birth)) this.lost = null;
    else {
      const at = pickRandom(this.rng, this.cluster.nodeIds);
      if (this.cluster.isUp(at))
        this.cluster.request(at, { kind: "cluster.change", what: "replace", id, rank: 0, birth });
    }
  }

  /**
   * Cuts off the leader while it may still read on its leases. The nodes that granted them fall
   * silent or restart.
   */
  private isolateLeader(leader: NodeId): void {
    const { world, nodeIds } = this.cluster;
    const isQuiet = nextChance(this.rng, 0.5);
    const first = pickRandom(this.rng, nodeIds);
    if (isQuiet) {
      for (const [from, to] of [
        [leader, first],
        [first, leader],
      ] as const)
        world.network.cut(from, to);
      runFor(world, 600 + nextBelow(this.rng, 900), () => world.violations.length > 0);
    }
    for (const other of nodeIds) {
      for (const [from, to] of [
        [leader, other],
        [other, leader],
      ] as const)
        world.network.cut(from, to);
      if (isQuiet || other === leader || !this.cluster.isUp(other)) continue;
      world.crashNode(other);
      world.startNode(other);
    }
    for (let i = 0; i < 16 && world.violations.length === 0; i++) {
      for (const id of [leader, pickRandom(this.rng, nodeIds)]) {
        if (!this.cluster.isUp(id) || this.clients.openCount >= OPEN_MAX) continue;
        this.clients.ask(
          id,
          id === leader ? kvReadRequest("a") : kvPutRequest("a", this.clients.nextValue()),
        );
      }
      runFor(world, 70, () => world.violations.length > 0);
    }
  }

  /**
   * Restarts all nodes and cuts the link between the first two, which may share a rank. Both can
   * then win and collect at once.
   */
  private duel(): void {
    const { world, nodeIds } = this.cluster;
    const [one, two, ...others] = nodeIds as [NodeId, NodeId, ...NodeId[]];
    for (const [from, to] of [
      [one, two],
      [two, one],
    ] as const)
      world.network.cut(from, to);
    for (const other of others)
      world.network.setLink(one, other, { ...PERFECT_LINK, delayMs: [50, 500] });
    for (const id of nodeIds) {
      if (this.cluster.isUp(id)) world.crashNode(id);
      world.startNode(id);
    }
    runFor(world, 2_500, () => world.violations.length > 0);
  }

  // ── liveness phase ───────────────────────────────────────────────────────────────────────────────────────────────

  /** Brings a majority back on healthy links. The other nodes stay down. */
  private heal(): void {
    const { world, nodeIds } = this.cluster;
    healLinks(world);
    // A pending change would alter who must be present at the end.
    if (this.moves.areDrawn) this.moves.settle();
    const live = this.drawMajority();
    if (live.length * 2 <= this.moves.members.length) return;
    for (const id of nodeIds) {
      healNode(world, id);
      if (!live.includes(id) && this.cluster.isUp(id)) world.crashNode(id);
      if (live.includes(id) && !this.cluster.isUp(id)) world.startNode(id);
    }
    const wrong = findStuckWrite(this.cluster, this.clients, live);
    if (wrong !== null) this.broken(wrong);
    if (world.violations.length > 0) return;
    runFor(world, EQUAL_MS, () => world.violations.length > 0 || storesEqual(world, live));
    if (world.violations.length === 0 && !storesEqual(world, live))
      this.broken(
        `L1 stores of ${live.join(", ")} are not equal ${EQUAL_MS / 1_000} s after the last write`,
      );
  }

  private drawMajority(): NodeId[] {
    const nodeIds = this.cluster.nodeIds.filter((id) => this.moves.isMember(id));
    const least = majorityAmong(nodeIds.length);
    // A node behind the others' trim point needs store sync, which this phase does not test.
    const first = Math.max(...nodeIds.map((id) => this.firstLeftBy(id)));
    const left = nodeIds.filter(
      (id) => versionsIn(this.cluster.snapOf(id)).last + 1 >= first && !this.isForeign(id),
    );
    const count = Math.min(left.length, least + nextBelow(this.rng, nodeIds.length - least + 1));
    return Array.from(
      { length: count },
      () => left.splice(nextBelow(this.rng, left.length), 1)[0] as NodeId,
    );
  }

  /**
   * The first version left by any trim that this node applied, knows of or accepted. A proposed
   * trim does not wait for a node that is down, and may be chosen before it returns.
   */
  private firstLeftBy(id: NodeId): number {
    const snap = this.cluster.snapOf(id);
    const state = this.cluster.stateOf(id);
    const accepted = [...storedAccepted(snap)].map(({ version, batch }) => ({
      version,
      ops: decodeBatch(batch).batch,
    }));
    accepted.push(...(state?.votes.accepted.values() ?? []));
    const newest = Math.max(
      versionsIn(snap).last,
      state?.last ?? 0,
      ...accepted.map(({ version }) => version),
    );
    const next = newest + 1 - KEEP_COUNT; // a trim does not wait for a node that has not joined yet
    return Math.max(
      next,
      versionsIn(snap).first,
      state?.first ?? 1,
      ...accepted.map(({ ops }) => firstVersionIn(ops) ?? 1),
    );
  }

  /** Whether a node's disk differs from the disk that the cluster map lists for it. */
  private isForeign(id: NodeId): boolean {
    const member = this.clients.checkers.map?.members.find((each) => each.id === id);
    return member !== undefined && !equalBytes(member.birth, this.cluster.birthOf(id));
  }

  private broken(invariant: string): void {
    const { world } = this.cluster;
    world.violations.push({ invariant, at: world.eventCount });
  }
}

const kvKey = (key: string): Uint8Array => utf8(`kv/key/${key}`);
