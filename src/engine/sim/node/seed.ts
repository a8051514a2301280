/**
 * One seed run of whole nodes. The parts of the areas `sync`, `volume`, `table` and `promotion` take
 * turns on one cluster, so each meets the faults of the others, and all their checkers run. Paxos
 * trims early: a node that was down copies a store while its volumes, chunks and log go on. Every
 * second seed also has an operator, and in every twelfth the members change. A sixth of the
 * seeds store objects as shards.
 */

import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { promotionPart } from "../log/promotion-seed.ts";
import { logFormatForSeed, MergeRun } from "../log/run.ts";
import { diskSeedPart } from "../operations/disk-part.ts";
import { failoverPart } from "../operations/failover-seed.ts";
import { LogAutomation } from "../operations/log-automation.ts";
import { memberSeedPart } from "../operations/member-part.ts";
import { SimMembership } from "../operations/members.ts";
import { Operations } from "../operations/operations.ts";
import { OperatorPart } from "../operations/seed-part.ts";
import { PaxosCluster } from "../paxos/world.ts";
import { awaitConversions, withClassChanges } from "../s3/erasure-seed.ts";
import { randomS3Settings, s3SeedPart } from "../s3/seed.ts";
import { S3Sim } from "../s3/simulation.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { drawClockRates, healNode, runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { randomPaxosOptions, SyncPart } from "../sync/seed.ts";
import { VolumeCluster } from "../volume/cluster.ts";
import { FAST_PAXOS, laneCountsForSeed, randomLimits, volumeSeedPart } from "../volume/seed.ts";
import { runFor } from "../world/steer.ts";
import { defaultLogRoles, WHOLE_NODE_WIRE } from "./cluster.ts";

const SEED_EVENTS = 15_000;
/** The event budget of a seed whose log merges automatically. It is lower, since recovery takes more events. */
const AUTOMATIC_SEED_EVENTS = 12_000;
/** The chance, per action, that the store's fsync fails. Each service's part fails the syncs of its own files. */
const STORE_FSYNC_CHANCE = 0.002;
const OPERATOR_CHANCE = 0.15;
const BURST_COUNT = 6;
const BURST_PAUSE_MS = 30;

/** Whether the log merges automatically in this seed. Otherwise the seed run starts each merge step. */
const isLogAutomatic = (seed: number): boolean => seed % 3 === 0;

/** Only every second seed has an operator, because the operator ends faults to let its drains succeed. */
const hasOperator = (seed: number): boolean => seed % 2 === 0;

/** A quarter of the seeds have data disks. None of those has the operator that drains nodes. */
const hasDataDisks = (seed: number): boolean => seed % 4 === 3;

/** The seeds that change members have an automatic log, no drains, and a node to spare. */
const changesMembers = (seed: number): boolean => seed % 12 === 9;

/** Four seeds in a row have an operator, a change of members and data disks among them. */
const hasShards = (seed: number): boolean => seed % 24 >= 20;

/** With shards, the members change from four, five or six nodes, so that every code meets a removal. */
const changingCountOf = (seed: number): number =>
  hasShards(seed) ? 4 + (Math.floor(seed / 24) % 3) : 4;

export function runNodeSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x40de);
  const drawnCount = pickRandom(rng, [3, 3, 3, 4, 5]);
  const members = randomPaxosOptions(seed, rng, nextChance(rng, 0.1));
  const paxos = new PaxosCluster({
    ...members,
    ...WHOLE_NODE_WIRE,
    nodeCount: how.nodeCount ?? (changesMembers(seed) ? changingCountOf(seed) : drawnCount),
    timing: { ...members.timing, ...FAST_PAXOS },
  });
  drawClockRates(paxos.world, rng);
  const begin = (): SeedPart => allParts(seed, rng, paxos);
  const events = isLogAutomatic(seed) ? AUTOMATIC_SEED_EVENTS : SEED_EVENTS;
  return runSeed(paxos.world, how, { seed, rng, events, driftMax: 60, begin });
}

function allParts(seed: number, rng: Prng, paxos: PaxosCluster): SeedPart {
  const { world, nodeIds } = paxos;
  const swarm = new Swarm(seed);
  const store = new SyncPart({ seed, rng, cluster: paxos, isAlone: false });
  const coding = hasShards(seed) ? { isStandardCoded: true } : undefined;
  const s3 = new S3Sim({ paxos, coding, settings: randomS3Settings(rng) });
  const volumes = new VolumeCluster({
    paxos,
    limits: randomLimits(rng),
    laneCounts: laneCountsForSeed(seed),
  });
  for (const id of nodeIds) world.filesOf(id, "chunks").syncMs = [0, pickRandom(rng, [1, 8, 40])];
  const table = hasShards(seed)
    ? withClassChanges(
        s3SeedPart(s3, rng, swarm, () => awaitConversions(s3)),
        s3,
        rng,
      )
    : s3SeedPart(s3, rng, swarm);
  const replicas = { paxos, checkers: store.checkers };
  const shape = {
    ...defaultLogRoles(nodeIds),
    ...logFormatForSeed(Math.floor(seed / 12) + seed), // so that each kind of seed meets both formats
    failover: "auto",
  } as const;
  const log = new MergeRun({ seed, shape, recording: false, replicas });
  const operations = new Operations({ paxos, s3: s3.cluster, volumes, log: log.cluster });
  // The volume recovers first, because it ends with a power cut that the others must survive too.
  const volume = volumeSeedPart(volumes, rng, { isAlone: false, swarm });
  const auto = isLogAutomatic(seed) ? new LogAutomation(operations) : null;
  const logPart = auto === null ? promotionPart(log, rng) : failoverPart(log, auto, rng);
  const parts = [volume, store, inBursts(logPart, paxos, rng), table];
  const turns = parts.flatMap((part) => Array<SeedPart>(1 + nextBelow(rng, 4)).fill(part));
  const operator = hasOperator(seed) ? new OperatorPart(operations, s3.checkers, rng) : null;
  if (operator !== null) parts.push(operator);
  const disks = hasDataDisks(seed) ? diskSeedPart(operations, s3.checkers, rng) : null;
  if (disks !== null) parts.unshift(disks);
  if (auto !== null && changesMembers(seed)) {
    const checkers = [store.checkers, store.faults.checkers, log.checkers, s3.checkers];
    const members = new SimMembership(operations, auto, checkers);
    const part = memberSeedPart({ operations, members, s3Checkers: s3.checkers, rng }, () => {
      volume.faults.endAll();
      for (const id of nodeIds) s3.cluster.setFull(id, false);
    });
    parts.unshift(part);
    turns.push(part);
  }
  return {
    lateKinds: store.lateKinds,
    age() {
      for (const part of parts) part.age?.();
    },
    act() {
      if (operator !== null && nextChance(rng, OPERATOR_CHANCE)) operator.act();
      else if (disks !== null && nextChance(rng, OPERATOR_CHANCE)) disks.act();
      else if (nextChance(rng, STORE_FSYNC_CHANCE))
        world.node(pickRandom(rng, nodeIds)).faults.failNext = 1;
      else pickRandom(rng, turns).act();
    },
    recover() {
      for (const id of nodeIds) {
        healNode(world, id);
        world.filesOf(id, "chunks").failsNextSync = false;
      }
      for (const part of parts) {
        const wrong = part.recover();
        if (wrong !== null || world.violations.length > 0) return wrong;
      }
      return null;
    },
  };
}

/** Gives a seed part several actions per turn, since the log signs only after four merge steps in a row. */
export const inBursts = (part: SeedPart, { world }: PaxosCluster, rng: Prng): SeedPart => ({
  act() {
    for (let left = BURST_COUNT; left > 0 && world.violations.length === 0; left--) {
      part.act();
      runFor(world, nextBelow(rng, BURST_PAUSE_MS), () => world.violations.length > 0);
    }
  },
  recover: () => part.recover(),
});
