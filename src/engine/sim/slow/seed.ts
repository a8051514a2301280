/**
 * One seed run in which a fault stays (docs/design/progress.md). The checkers of all services run, and
 * these must hold while the fault lasts:
 *   P1  every service acknowledges writes, and loses none
 *   P2  a burst of large requests succeeds, and its data crosses each link about once
 *   P3  where every node is slow, none loses its role
 *   P4  where every node is slow, every service goes on after the loss of any one
 */
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { nextOf, type Prng, prng } from "../../base/prng.ts";
import { TICK_MS } from "../rehearse/client.ts";
import { runSeed, type SeedPart } from "../seeds/seed-run.ts";
import type { SeedOptions, SeedReport } from "../story/area.ts";
import { runFor } from "../world/steer.ts";
import { BURSTS, type Burst } from "./bursts.ts";
import { SlowCluster } from "./cluster.ts";
import { LASTING_FAULTS, type LastingFault } from "./faults.ts";

/** The fault begins after about this many events. */
const CALM_EVENTS = 1_000;
/** A write to each service, or a burst, may take this long. That includes a change of every role. */
const SERVED_MS = 120_000;
/** Data goes to two other nodes, and first to the leader or owner if that is not the client's node. */
const CROSSINGS_MAX = 3.3;

export function runSlowSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const dice = prng(seed ^ 0x5107);
  const cluster = new SlowCluster(seed, dice);
  const fault = LASTING_FAULTS[seed % LASTING_FAULTS.length];
  const burst = BURSTS[Math.floor(seed / LASTING_FAULTS.length) % BURSTS.length];
  invariant(fault !== undefined && burst !== undefined, "a seed selects a fault and a burst");
  const begin = (): SeedPart => ({
    act: () => void runFor(cluster.world, TICK_MS),
    recover() {
      const wrong = endure(cluster, dice, fault, burst);
      return wrong === null ? null : `${wrong}, with ${fault.name}`;
    },
  });
  return runSeed(cluster.world, how, { seed, dice, events: CALM_EVENTS, driftMax: 100, begin });
}

function endure(
  cluster: SlowCluster,
  dice: Prng,
  fault: LastingFault,
  burst: Burst,
): string | null {
  const { world } = cluster;
  const anyNodeBut = (others: readonly NodeId[]): NodeId =>
    nextOf(
      dice,
      world.nodeIds().filter((id) => !others.includes(id)),
    );
  const before = cluster.roleChanges();
  const struck = fault.start(world, dice);
  const wrong =
    checkServed(cluster, anyNodeBut(struck), "P1") ??
    checkBurst(cluster, anyNodeBut(struck), burst) ??
    checkServed(cluster, anyNodeBut(struck), "P1");
  if (wrong !== null || struck.length > 0) return wrong ?? checkKept(cluster);
  for (const [role, count] of Object.entries(cluster.roleChanges()))
    if (count !== before[role]) return `P3 a working ${role} lost its role around ${burst.name}`;
  const lost = anyNodeBut([]);
  world.crashNode(lost);
  return checkServed(cluster, anyNodeBut([lost]), `P4 without ${lost},`) ?? checkKept(cluster);
}

function waitUntil({ world }: SlowCluster, holds: () => boolean): void {
  const endMs = world.nowMs + SERVED_MS;
  while (world.nowMs < endMs && world.violations.length === 0 && !holds()) runFor(world, TICK_MS);
}

/** Each service gets one write, and another whenever that fails. */
function checkServed(cluster: SlowCluster, via: NodeId, rule: string): string | null {
  const open = new Map(cluster.probes.map((probe) => [probe, probe.write(via)]));
  waitUntil(cluster, () => {
    for (const [probe, attempt] of open) {
      const state = attempt();
      if (state === "acknowledged") open.delete(probe);
      if (state === "failed") open.set(probe, probe.write(via));
    }
    return open.size === 0;
  });
  const unserved = Array.from(open.keys(), ({ service }) => service).join(", ");
  return open.size === 0 ? null : `${rule} no write through ${via} succeeds for ${unserved}`;
}

function checkBurst(cluster: SlowCluster, via: NodeId, burst: Burst): string | null {
  const { queues } = cluster.world.network;
  const bytesBefore = queues.sentBytes;
  const attempts = burst.send(cluster, via);
  waitUntil(cluster, () => attempts.every((attempt) => attempt() !== "waiting"));
  const failedCount = attempts.filter((attempt) => attempt() !== "acknowledged").length;
  if (failedCount > 0) return `P2 ${failedCount} ${burst.name} through ${via} do not succeed`;
  const crossings = (queues.sentBytes - bytesBefore) / burst.bytes;
  if (crossings <= CROSSINGS_MAX) return null;
  return `P2 ${burst.name} through ${via} are sent ${crossings.toFixed(1)} times`;
}

function checkKept({ probes }: SlowCluster): string | null {
  const loss = probes.flatMap((probe) => probe.check().losses).find(({ count }) => count > 0);
  return loss === undefined ? null : `P1 ${loss.service} has lost writes: ${loss.why}`;
}
