/**
 * One seed run of promotion. Secondaries are promoted at any moment, also two at once, and every
 * node learns of it at a moment of its own, so deposed primaries keep working. The merge's
 * invariants are checked after every event. At the end, every receipt must be signed.
 */

import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { mergeRoundSteps, stepKey } from "../../operations/log/merge-loop.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { endOneFault, replayOldMessage, runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { DAEMON } from "../world/process.ts";
import { logFormatForSeed, MergeRun } from "./run.ts";
import { type LogTopology, type MergeCluster, parseNodeIds } from "./world.ts";

const SEED_EVENTS = 3_000;
const DRIFT_MS_MAX = 5_000;
const ENTRY_COUNT = 2_000;
const FAULTS = ["crash", "primary", "kill", "cut", "pause", "full", "late", "replay"] as const;
const DECISIONS = ["register.swap", "register.promote"];
const REPLAYED = [...DECISIONS, "dist.publish", "backup.verify", "copy.order", "storage.settle"];

export function runPromotionSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x9e0);
  const [slow, lossy] = [nextChance(rng, 0.3), nextChance(rng, 0.3)];
  const run = new MergeRun({
    seed,
    shape: { ...randomRoles(rng), ...logFormatForSeed(seed) },
    recording: false,
    flushMs: [0, slow ? 30 : 4],
    keep: "random",
  });
  const { world } = run.cluster;
  const loss = lossy ? 0.02 : 0;
  world.network.faults = { delayMs: [1, slow ? 200 : 10], loss, repeat: 2 * loss, corrupt: 0 };
  const plan = { seed, rng, events: SEED_EVENTS, driftMax: 40, driftMs: DRIFT_MS_MAX };
  return runSeed(world, how, { ...plan, begin: () => promotionPart(run, rng) });
}

type Fault = (typeof FAULTS)[number];

export const randomFaultKinds = (rng: Prng): Fault[] => FAULTS.filter(() => nextChance(rng, 0.5));

export function promotionPart(run: MergeRun, rng: Prng): SeedPart {
  const { cluster } = run;
  const allowed = randomFaultKinds(rng);
  // This node learns of no promotion until the end, and so misses several terms.
  const sleeper =
    cluster.nodeIds.length > 2 && nextChance(rng, 0.3) ? pickRandom(rng, cluster.nodeIds) : null;
  const act = (): void => {
    const roll = nextBelow(rng, 100);
    const id = pickRandom(rng, cluster.nodeIds);
    if (roll < 15) addRandomEntries(run, rng);
    else if (roll < 72) step(cluster, rng);
    else if (roll < 73) promoteAtRandom(cluster, rng, nextChance(rng, 0.3) ? 2 : 1);
    else if (roll < 86) void (id !== sleeper && isUp(cluster, id) && cluster.follow(id));
    else if (roll < 96) healOneFault(cluster, rng);
    else if (allowed.length > 0) injectFault(cluster, rng, pickRandom(rng, allowed));
  };
  return { act, recover: () => run.heal() };
}

/** Draws random roles: two to four nodes can be the primary, and sometimes other nodes store and serve. */
export function randomRoles(rng: Prng): LogTopology {
  const [primary, ...secondaries] = parseNodeIds("a,b,c,d").slice(0, 2 + nextBelow(rng, 3)) as [
    NodeId,
    ...NodeId[],
  ];
  const isShared = nextChance(rng, 0.6);
  return {
    primary,
    secondaries,
    storages: isShared ? [primary, ...secondaries].slice(0, 3) : parseNodeIds("s,t"),
    frontends: isShared ? [primary, ...secondaries] : parseNodeIds("f"),
    backupquorum: nextChance(rng, 0.6) ? 1 : nextBelow(rng, secondaries.length + 1),
    storagequorum: 2,
    cosign: "prefer",
    isPromotable: true,
  };
}

const isUp = ({ world }: MergeCluster, id: NodeId): boolean => world.running(id, DAEMON) !== null;

export function addRandomEntries(run: MergeRun, rng: Prng): void {
  const entries = Array.from({ length: 1 + nextBelow(rng, 8) }, () =>
    utf8(`entry ${nextBelow(rng, ENTRY_COUNT)}`),
  );
  run.add(pickRandom(rng, run.cluster.shape.storages), entries);
}

/** Starts a step on any node that believes that it is the primary. */
function step(cluster: MergeCluster, rng: Prng): void {
  const primaries = cluster.nodeIds.filter(
    (id) => isUp(cluster, id) && cluster.config(id).primary === id,
  );
  if (primaries.length === 0) return;
  const id = pickRandom(rng, primaries);
  const name = pickRandom(rng, pickRandom(rng, mergeRoundSteps(cluster.config(id))));
  if (cluster.world.running(id, stepKey(name)) === null) cluster.startStep(name, id);
}

export function promoteAtRandom(cluster: MergeCluster, rng: Prng, count: number): void {
  // The old primary goes on signing while the request is on its way.
  if (nextChance(rng, 0.3))
    cluster.world.network.hold({ kind: "register.promote", from: "*", to: "*" });
  for (let i = 0; i < count; i++) {
    const node = pickRandom(rng, cluster.shape.secondaries);
    const { secondaries, backupquorum: before } = cluster.config(node);
    const backupquorum = nextChance(rng, 0.8) ? before : nextBelow(rng, secondaries.length + 1);
    if (isUp(cluster, node) && cluster.world.running(node, "promote") === null)
      cluster.startStep({ step: "promote", node, backupquorum });
  }
}

export function healOneFault(cluster: MergeCluster, rng: Prng): void {
  const { world } = cluster;
  const id = pickRandom(rng, cluster.nodeIds);
  const { registerNode } = cluster;
  if (world.runningOn(registerNode).length === 0) world.startNode(registerNode);
  else if (!isUp(cluster, id)) {
    world.crashNode(id);
    world.startNode(id);
  } else if (world.network.holdList().length > 0)
    for (const kind of DECISIONS)
      for (const frame of world.network.release({ kind, from: "*", to: "*" }))
        world.courier.launch(frame, nextBelow(rng, 50));
  else endOneFault(world, id);
}

export function injectFault(cluster: MergeCluster, rng: Prng, kind: Fault): void {
  const { world, nodeIds, shape } = cluster;
  const id = pickRandom(rng, nodeIds);
  const steps = cluster.steps();
  const faults: Record<typeof kind, () => unknown> = {
    crash: () => world.crashNode(nextChance(rng, 0.2) ? cluster.registerNode : id),
    primary: () => world.crashNode(shape.primary),
    kill: () => steps.length > 0 && world.kill(pickRandom(rng, steps)),
    cut: () => world.network.cut(id, pickRandom(rng, nodeIds)),
    pause: () => world.pauseNode(id),
    full: () => Object.assign(world.node(id).faults, { full: true }),
    late: () => world.network.hold({ kind: pickRandom(rng, DECISIONS), from: "*", to: "*" }),
    replay: () => replayOldMessage(world, rng, { kinds: REPLAYED, withinMs: 5_000 }),
  };
  faults[kind]();
}
