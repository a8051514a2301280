/**
 * One seed run in which a fault stays (docs/design/progress.md). The checkers of all services run, and
 * these must hold while the fault lasts:
 *   P1  every service acknowledges writes, and loses none
 *   P2  a burst of requests succeeds, as do reads beside it, and its data crosses each link about once
 *   P3  no role goes back and forth, and where every node is slow, none moves
 *   P4  where every node is slow, every service goes on after the loss of any one amid a burst
 *   P5  that node returns, finishes a store sync, and serves
 *   P6  one node behind thin links does not go on pacing a volume
 *   P7  unless it is the only one in a second zone: then its mirror stays clean
 */
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { nextBelow, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { kvReadRequest } from "../paxos/clients.ts";
import { CLIENT_POLL_MS } from "../probes/client.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { assignZonesRequest } from "../seeds/zones.ts";
import { runFor } from "../world/steer.ts";
import { BURSTS, type Burst, LONG_WRITES } from "./bursts.ts";
import { SlowCluster } from "./cluster.ts";
import {
  LASTING_FAULTS,
  type LastingFault,
  LOW_BANDWIDTH_LINKS,
  LOW_BANDWIDTH_NODE,
} from "./faults.ts";

/** The fault begins after about this many events. */
const CALM_EVENTS = 1_000;
/** A write to each service, or a burst, may take this long. That includes a change of every role. */
const SERVED_MS = 120_000;
/** A forced sync is refused while the other nodes lack a version, and is asked for again after this time. */
const FORCE_AGAIN_MS = 10_000;
/** Clients write for at least this long under the fault, which outlasts every fixed timeout. */
const LASTING_MS = 40_000;
/** A thin link carries the largest burst in this time. */
const DRAIN_MS = 15_000;
const WRITE_PAUSE_MS = 3_000;
/** A node is lost up to this long after its clients have sent a second burst. */
const INTO_BURST_MS_MAX = 4_000;
/** How often a leader, owner or primary may change: off a faulty node, and again off a faulty link's other end. */
const ROLE_CHANGES_MAX = 2;
/** The links may carry at most this multiple of the bytes that a burst of requests needs. */
const OVERHEAD_MAX = 1.1;
/** The allowance for headers and heartbeats, beyond the bytes of a burst. */
const CHATTER_BYTES = 256 * 1_024;
/** The time limit for the burst of long writes: half of what it would take over a link of 10 Mbit/s. */
const UNPACED_MS = 6_700;
/** A write that is this late makes an ordinary mirror stale. */
const LATE_MS = 1_200;

export function runSlowSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x5107);
  const cluster = new SlowCluster(seed, rng);
  const fault = LASTING_FAULTS[seed % LASTING_FAULTS.length];
  // The numbers of faults and of bursts are coprime, so each fault meets each burst.
  const burst = BURSTS[seed % BURSTS.length];
  invariant(fault !== undefined && burst !== undefined, "a seed selects a fault and a burst");
  const round = Math.floor(seed / LASTING_FAULTS.length);
  const hasZones = round % 2 === 1;
  const hitsPrimary = new Swarm(round).isOneIn(`${fault.name} on the primary`, 2);
  const begin = (): SeedPart => ({
    act: () => void runFor(cluster.world, CLIENT_POLL_MS),
    recover() {
      const wrong = endure(cluster, rng, fault, burst, { hasZones, hitsPrimary });
      return wrong === null ? null : `${wrong}, with ${fault.name}`;
    },
  });
  return runSeed(cluster.world, how, { seed, rng, events: CALM_EVENTS, driftMax: 100, begin });
}

function endure(
  cluster: SlowCluster,
  rng: Prng,
  fault: LastingFault,
  burst: Burst,
  { hasZones, hitsPrimary }: { readonly hasZones: boolean; readonly hitsPrimary: boolean },
): string | null {
  const { world } = cluster;
  const anyNodeBut = (others: readonly NodeId[]): NodeId =>
    pickRandom(
      rng,
      world.nodeIds().filter((id) => !others.includes(id)),
    );
  const before = cluster.roleChanges();
  const struck = fault.start(cluster, rng, hitsPrimary ? cluster.log.primary : anyNodeBut([]));
  const far = hasZones && struck.length === 1 ? struck[0] : undefined;
  if (far !== undefined) setApart(cluster, far, anyNodeBut(struck));
  const checkPace = (via: NodeId): string | null =>
    far === undefined ? checkUnpaced(cluster, via) : checkZoneKept(cluster, via, far);
  const endMs = world.nowMs + LASTING_MS;
  const wrong =
    checkServed(cluster, anyNodeBut(struck), "P1") ??
    checkBurst(cluster, anyNodeBut(struck), anyNodeBut(struck), burst) ??
    (fault === LOW_BANDWIDTH_LINKS
      ? checkOtherBursts(cluster, () => anyNodeBut([]), burst)
      : null) ??
    (fault === LOW_BANDWIDTH_NODE ? checkPace(anyNodeBut(struck)) : null) ??
    checkServedUntil(cluster, () => anyNodeBut(struck), endMs);
  if (wrong !== null) return wrong;
  for (const [role, count] of Object.entries(cluster.roleChanges())) {
    const changeCount = count - (before[role] ?? 0);
    if (changeCount > (struck.length > 0 ? ROLE_CHANGES_MAX : 0))
      return `P3 the ${role} changed ${changeCount} times around ${burst.name}`;
  }
  if (struck.length > 0) return checkKept(cluster);
  const lost = anyNodeBut([]);
  burst.send(cluster, lost);
  runFor(world, nextBelow(rng, INTO_BURST_MS_MAX));
  world.crashNode(lost);
  return (
    checkServed(cluster, anyNodeBut([lost]), `P4 without ${lost},`) ??
    checkSynced(cluster, lost) ??
    checkServed(cluster, lost, "P5") ??
    checkKept(cluster)
  );
}

function checkSynced(cluster: SlowCluster, id: NodeId): string | null {
  const { world, paxos } = cluster;
  world.startNode(id);
  const hasBegun = waitUntil(cluster, () => {
    if (!paxos.isCopying(id)) world.request(id, { kind: "sync.force" });
    return runFor(world, FORCE_AGAIN_MS, () => paxos.isCopying(id)) === "met";
  });
  if (
    hasBegun &&
    waitUntil(cluster, () => paxos.stateOf(id)?.phase === "following" && !paxos.isCopying(id))
  )
    return null;
  return `P5 the store sync of ${id} does not ${hasBegun ? "end" : "begin"}`;
}

function waitUntil({ world }: SlowCluster, holds: () => boolean): boolean {
  const endMs = world.nowMs + SERVED_MS;
  while (world.nowMs < endMs && world.violations.length === 0) {
    if (holds()) return true;
    runFor(world, CLIENT_POLL_MS);
  }
  return false;
}

function checkServedUntil(cluster: SlowCluster, via: () => NodeId, endMs: number): string | null {
  for (;;) {
    const wrong = checkServed(cluster, via(), "P1");
    if (wrong !== null || cluster.world.nowMs >= endMs) return wrong;
    if (runFor(cluster.world, WRITE_PAUSE_MS) !== "time") return null;
  }
}

/** Checks that every service acknowledges a write through `via`. Failed writes are retried. */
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

function checkBurst(
  cluster: SlowCluster,
  via: NodeId,
  reader: NodeId,
  burst: Burst,
): string | null {
  const { queues } = cluster.world.network;
  const bytesBefore = queues.sentBytes;
  const attempts = burst.send(cluster, via);
  const { clients } = cluster.paxos;
  let reading = clients.ask(reader, kvReadRequest("absent"));
  waitUntil(cluster, () => {
    if (reading.body?.kind === "kv.value") reading = clients.ask(reader, kvReadRequest("absent"));
    return attempts.every((attempt) => attempt() !== "waiting");
  });
  const failedCount = attempts.filter((attempt) => attempt() !== "acknowledged").length;
  if (failedCount > 0) return `P2 ${failedCount} ${burst.name} through ${via} do not succeed`;
  const crossings = (queues.sentBytes - bytesBefore - CHATTER_BYTES) / burst.bytes;
  waitUntil(cluster, () => reading.state !== "waiting");
  if (reading.body?.kind !== "kv.value")
    return `P2 a read through ${reader} fails beside ${burst.name}`;
  if (crossings <= burst.crossings * OVERHEAD_MAX) return null;
  return `P2 ${burst.name} through ${via} are sent ${crossings.toFixed(1)} times`;
}

/** Thin links are what bursts test, so they meet every kind. Each waits for the last copies of the one before. */
function checkOtherBursts(cluster: SlowCluster, via: () => NodeId, done: Burst): string | null {
  for (const burst of BURSTS.filter((each) => each !== done)) {
    runFor(cluster.world, DRAIN_MS);
    const wrong = checkServed(cluster, via(), "P1") ?? checkBurst(cluster, via(), via(), burst);
    if (wrong !== null) return wrong;
  }
  return null;
}

/**
 * Checks that one slow node does not throttle a volume. The first burst reveals the node, and the last is
 * timed. An owner cannot measure its links during a resync, so after one it gets another burst.
 */
function checkUnpaced(cluster: SlowCluster, via: NodeId): string | null {
  const { world } = cluster;
  const checkWithin = (limitMs: number): string | null => {
    const startMs = world.nowMs;
    const attempts = LONG_WRITES.send(cluster, via);
    waitUntil(cluster, () => attempts.every((attempt) => attempt() === "acknowledged"));
    const tookMs = world.nowMs - startMs;
    return tookMs < limitMs ? null : `P6 long writes through ${via} take ${tookMs} ms`;
  };
  const resyncCount = (): number => world.trace.marks.get("volume.resync-start") ?? 0;
  const countBefore = resyncCount();
  return (
    checkWithin(SERVED_MS) ??
    (resyncCount() > countBefore ? checkWithin(SERVED_MS) : null) ??
    checkWithin(UNPACED_MS)
  );
}

/** Puts `far` into a zone of its own, and the other nodes into another. */
function setApart(cluster: SlowCluster, far: NodeId, via: NodeId): void {
  const { world } = cluster;
  const ids = world.nodeIds();
  const zones = ids.map((id) => (id === far ? "far" : "near"));
  const request = assignZonesRequest(ids, zones);
  let call = world.request(via, request);
  waitUntil(cluster, () => {
    if (call.body?.kind === "refused") call = world.request(via, request);
    return call.body !== null;
  });
}

/** Checks that neither a late write nor a burst of long ones makes the mirror on `far` stale. */
function checkZoneKept(cluster: SlowCluster, via: NodeId, far: NodeId): string | null {
  const { world } = cluster;
  const staleCount = (): number => world.trace.marks.get("volume.mirror-stale") ?? 0;
  const countBefore = staleCount();
  const isClean = (): boolean => staleCount() === countBefore;
  const writes = { kind: "volume.write", from: "*", to: far };
  world.network.hold(writes);
  for (const probe of cluster.probes) probe.write(via);
  runFor(world, LATE_MS);
  for (const frame of world.network.release(writes)) world.courier.launch(frame, 0);
  const attempts = LONG_WRITES.send(cluster, via);
  const isDone = (): boolean => attempts.every((attempt) => attempt() === "acknowledged");
  waitUntil(cluster, () => !isClean() || isDone());
  if (!isClean()) return `P7 the mirror on ${far}, the only one in its zone, became stale`;
  return isDone() ? null : `P7 long writes through ${via} do not succeed`;
}

function checkKept({ probes }: SlowCluster): string | null {
  const loss = probes.flatMap((probe) => probe.check().losses).find(({ count }) => count > 0);
  return loss === undefined ? null : `P1 ${loss.service} has lost writes: ${loss.why}`;
}
