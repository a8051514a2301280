/**
 * One seed run of founding and replacing. Nodes start empty in any order, and clients write as soon as
 * they can. Faults cluster around the steps of the protocol. Most seeds keep a majority of the disks,
 * and then every node must vote in the end. The others lose any disks but the last. Some
 * end with the loss of every founder, which must not lead to a second cluster.
 */
import type { NodeId } from "../../base/ids.ts";
import { majorityAmong } from "../../base/majority.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { PEER_DETECT_MS } from "../../operations/join/callers.ts";
import { kvPutRequest, kvReadRequest } from "../paxos/clients.ts";
import { checkNoFalseOldCopy, findStuckWrite } from "../paxos/liveness.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import {
  drawClockRates,
  endOneFault,
  healLinks,
  healNode,
  replayOldMessage,
  runSeed,
  type SeedPart,
  storesEqual,
} from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { randomPaxosOptions } from "../sync/seed.ts";
import { runFor } from "../world/steer.ts";
import { FoundingCluster, TWIN_ADDRESS } from "./cluster.ts";
import { JOIN_PROCESS } from "./join.ts";
import { JOIN_KINDS } from "./messages.ts";

const SEED_EVENTS = 4_000;
const FAULTS = [
  "wipe",
  "wipe",
  "crash",
  "trap",
  "cut",
  "isolate",
  "pause",
  "stall",
  "replay",
  "twin",
] as const;
/** The trace marks of the founding protocol's steps. A fault is likely to be injected after each. */
const STEPS = ["proposes", "founds", "asks-back", "renews", "invites", "keeps", "reborn"].map(
  (name) => `founding.${name}`,
);
const LATE_KINDS = [
  ...JOIN_KINDS,
  "cluster.read",
  "cluster.renew",
  "cluster.invite",
  "cluster.change",
];
const LATE_MS = 6_000;
const KEYS = ["a", "b", "c"];
const OPEN_MAX = 3;
const KEEP_COUNT = 24;
const WHOLE_MS = 120_000;
const RESTART_MS = 500;

export function runFoundingSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0xf0d1);
  const swarm = new Swarm(seed);
  const isPrepared = swarm.isOneIn("prepared", 2);
  const drawnCount = nextChance(rng, 0.65) ? 3 : 5;
  const losesFounders = swarm.isOneIn("lost founders", 2);
  const cluster = new FoundingCluster({
    ...randomPaxosOptions(seed, rng, false),
    nodeCount: how.nodeCount ?? drawnCount,
    spareCount: nextBelow(rng, 3),
    keepCount: nextChance(rng, 0.5) ? KEEP_COUNT : 2 ** 30,
    isPrepared,
    // Listening uses up the events of a run, and matters only when every founder is lost.
    listenMs: losesFounders ? PEER_DETECT_MS : 0,
  });
  const { world } = cluster;
  world.trace.recording = false;
  drawClockRates(world, rng);
  const lossy = nextChance(rng, 0.4);
  world.network.faults = {
    delayMs: [1, pickRandom(rng, [4, 40, 150])],
    loss: lossy ? 0.02 : 0,
    repeat: lossy ? 0.04 : 0,
    corrupt: 0,
  };
  const begin = (): SeedPart => new FoundingPart(cluster, rng, swarm, losesFounders);
  return runSeed(world, how, { seed, rng, events: SEED_EVENTS, driftMax: 16, begin });
}

class FoundingPart implements SeedPart {
  private readonly cluster: FoundingCluster;
  private readonly rng: Prng;
  private readonly kinds: readonly (typeof FAULTS)[number][];
  private readonly faultShare: number;
  private readonly mayLoseMajority: boolean;
  private readonly losesFounders: boolean;
  private hasLostMajority = false;
  /** The nodes that have run. Each may be a voter by now. */
  private readonly started: Set<NodeId>;
  private stepCount = 0;

  constructor(cluster: FoundingCluster, rng: Prng, swarm: Swarm, losesFounders: boolean) {
    this.cluster = cluster;
    this.losesFounders = losesFounders;
    this.rng = rng;
    this.kinds = swarm.mix("faults of founding", FAULTS);
    this.faultShare = pickRandom(rng, [2, 4, 8]);
    this.mayLoseMajority = nextChance(rng, 0.25);
    this.started = new Set(cluster.founders);
  }

  act(): void {
    const { cluster, rng } = this;
    const stepCount = STEPS.reduce(
      (sum, name) => sum + (cluster.world.trace.marks.get(name) ?? 0),
      0,
    );
    const isAtStep = stepCount > this.stepCount;
    this.stepCount = stepCount;
    const id = pickRandom(rng, cluster.nodeIds);
    const roll = nextBelow(rng, 100);
    if (isAtStep && roll < 50) {
      const waiting = cluster.nodeIds.filter((each) => !cluster.isUp(each) && cluster.joinOf(each));
      this.strike(waiting.length > 0 && nextChance(rng, 0.6) ? pickRandom(rng, waiting) : id);
    } else if (roll < this.faultShare) this.strike(id);
    else if (roll < this.faultShare + 20) this.revive(id);
    else if (roll < 60 && cluster.isUp(id) && cluster.clients.openCount < OPEN_MAX) {
      const key = pickRandom(rng, KEYS);
      cluster.clients.ask(
        id,
        nextChance(rng, 0.3) ? kvReadRequest(key) : kvPutRequest(key, cluster.clients.nextValue()),
      );
    }
  }

  recover(): string | null {
    const { cluster } = this;
    const { world, nodeIds } = cluster;
    const isBroken = (): boolean => world.violations.length > 0;
    healLinks(world);
    world.crashPoints.clear();
    for (const id of nodeIds) healNode(world, id);
    const isWhole = (): boolean => nodeIds.every((id) => cluster.votes(id));
    const endMs = world.nowMs + (this.hasLostMajority ? LATE_MS : WHOLE_MS);
    while (world.nowMs < endMs && !isWhole() && !isBroken()) {
      cluster.startNodes(); // A spare node keeps exiting until the founders list it.
      runFor(world, RESTART_MS, isBroken);
    }
    if (isBroken() || (this.hasLostMajority && !isWhole())) return null;
    if (!isWhole()) return `L1 not every node votes after the last fault: ${cluster.statusLine()}`;
    const stuck = findStuckWrite(cluster, cluster.clients, nodeIds);
    if (stuck !== null) return stuck;
    runFor(world, WHOLE_MS, () => isBroken() || storesEqual(world, nodeIds));
    if (isBroken()) return null;
    if (!storesEqual(world, nodeIds)) return "L1 the stores stay different";
    const wrong = checkNoFalseOldCopy(cluster);
    if (wrong === null && this.losesFounders) this.loseFounders();
    return wrong;
  }

  /** Loses all founders, but leaves one sign of the cluster: a later member that calls, or a marked data disk. */
  private loseFounders(): void {
    const { cluster, rng } = this;
    const { world, founders, nodeIds } = cluster;
    const later = nodeIds.filter((id) => !founders.includes(id));
    const hasCaller = later.length > 0 && nextChance(rng, 0.6);
    if (!hasCaller) for (const id of later) world.crashNode(id);
    for (const id of founders) {
      cluster.diskReplaced(id);
      // An empty founder waits for all proposals. A prepared founder sees only its own data disk, so
      // each keeps it.
      const keepsDataDisk = !hasCaller && (id === founders[0] || cluster.prepared !== null);
      if (keepsDataDisk) cluster.loseDirectory(id);
      else cluster.loseDisk(id);
    }
    cluster.hasStalePeers = true;
    const isBroken = (): boolean => world.violations.length > 0;
    for (const id of founders) {
      world.startNode(id);
      runFor(world, nextBelow(rng, RESTART_MS), isBroken);
    }
    runFor(world, PEER_DETECT_MS + 2 * RESTART_MS, isBroken);
  }

  private revive(id: NodeId): void {
    const { world } = this.cluster;
    if (this.cluster.joinOf(id) === null) this.start(id);
    else if (world.node(id).paused || nextChance(this.rng, 0.25)) endOneFault(world, id);
  }

  private start(id: NodeId): void {
    if (!this.started.has(id) && nextChance(this.rng, 0.8)) return;
    this.started.add(id);
    this.cluster.world.startNode(id);
  }

  strike(id: NodeId): void {
    const { cluster, rng } = this;
    const { world, nodeIds } = cluster;
    switch (pickRandom(rng, this.kinds)) {
      case "wipe":
        if (this.wipe(id) && nextChance(rng, 0.7)) this.start(id);
        break;
      case "crash":
        world.crashNode(id);
        break;
      case "trap":
        world.crashAt({
          process: JOIN_PROCESS,
          kind: "mark",
          what: pickRandom(rng, STEPS),
          keep: "random",
        });
        break;
      case "cut":
        world.network.cut(id, pickRandom(rng, world.nodeIds()));
        break;
      case "isolate":
        world.network.isolate(id, world.nodeIds());
        break;
      case "pause":
        if (cluster.joinOf(id) !== null) world.pauseNode(id);
        break;
      case "stall":
        for (const { frame } of world.courier.frames()) {
          if (!LATE_KINDS.includes(frame.kind) || nextChance(rng, 0.5)) continue;
          world.courier.pluck(frame);
          world.courier.launch(frame, nextBelow(rng, pickRandom(rng, [LATE_MS / 4, LATE_MS])));
        }
        break;
      case "replay":
        replayOldMessage(world, rng, { kinds: LATE_KINDS, withinMs: LATE_MS });
        break;
      default: {
        const name = pickRandom(rng, nodeIds);
        if (cluster.prepared !== null || !cluster.hasAddress(name)) break;
        cluster.startTwin(name, nextChance(rng, 0.5));
        world.network.cut(TWIN_ADDRESS, name); // Otherwise the duplicate detects the original and exits.
      }
    }
  }

  private wipe(id: NodeId): boolean {
    const { cluster } = this;
    if (cluster.isLastDisk(id)) return false;
    if (!this.leavesMajority(id)) {
      if (!this.mayLoseMajority || nextChance(this.rng, 0.7)) return false;
      this.hasLostMajority = true;
    }
    cluster.diskReplaced(id);
    // Before the cluster exists, a marked data disk would make the node wait for an operator.
    if (cluster.clients.checkers.map !== null && nextChance(this.rng, 0.5))
      cluster.loseDirectory(id);
    else cluster.loseDisk(id);
    return true;
  }

  /** Whether a majority remains without this node's disk, in the cluster and in any that may yet be founded. */
  private leavesMajority(id: NodeId): boolean {
    const { cluster } = this;
    const { founders, nodeIds, keepCount } = cluster;
    const { map, change, newest } = cluster.clients.checkers;
    const isLeft = (each: NodeId): boolean =>
      each !== id &&
      cluster.dirOf(each).life === "started" &&
      !cluster.isCopying(each) &&
      cluster.clients.checkers.appliedOn(each) >=
        Math.max(change?.version ?? 0, newest - keepCount / 2);
    const left = nodeIds.filter(isLeft).map((each) => cluster.birthOf(each).toHex());
    const countIn = (births: string): number => left.filter((each) => births.includes(each)).length;
    if (map !== null)
      return (
        countIn(map.members.map(({ birth }) => birth.toHex()).join()) >=
        majorityAmong(this.started.size)
      );
    return founders.every((each) => {
      const { config, life } = cluster.dirOf(each);
      const births =
        config?.voters.map(({ birth }) => birth).join() ??
        cluster.joinOf(each)?.newcomer?.founder.report().proposal;
      return (
        !births ||
        (life === "prepared" && cluster.joinOf(each) === null) ||
        countIn(births) >= majorityAmong(founders.length)
      );
    });
  }
}
