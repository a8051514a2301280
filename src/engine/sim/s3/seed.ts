/**
 * One random run of the S3 cluster: clients that write, copy and read, garbage collection without any grace period, and scrub,
 * under power cuts, kills, failed fsyncs, pauses, partitions, late messages, full disks and damaged copies. Then the faults
 * end, the operator's commands run, and every object and every disk is checked.
 */

import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { SCRUB_PERIOD_MS } from "../../host/scrub-schedule.ts";
import type { S3Settings } from "../../s3/chunks/deps.ts";
import { filesOn, nodesOf } from "../../s3/metadata/layout.ts";
import { COPY_COUNT } from "../../s3/metadata/schema.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { healLinks, healNode, runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { assignZonesRequest, zonesOfSeed } from "../seeds/zones.ts";
import type { Frame } from "../world/network.ts";
import { DAEMON } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import type { S3ClusterOptions } from "./cluster.ts";
import { failureCodeOf, outcomeText, type SimS3Request } from "./replies.ts";
import { S3Sim } from "./simulation.ts";

const EVENTS_MAX = 4_000;
const BLOCK_BYTES = 16;
export const S3_SEED_KEYS = ["k1", "k2", "k3", "k4"];
/** The time to settle exceeds a link's timeout, so that every request in flight has ended. */
const SETTLE_MS = 12_000;
const READY_MS = 60_000;
/** How often an aged seed writes and deletes every key before its faults begin. */
const AGEING_ROUNDS = 8;

export function runS3Seed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x5333_5333);
  const drawnCount = pickRandom(rng, [3, 4, 4, 5]);
  const sim = randomS3Sim(seed, rng, how.nodeCount ?? drawnCount);
  const { world, cluster } = sim;
  const begin = (): SeedPart => {
    const part = s3SeedPart(sim, rng, new Swarm(seed));
    const zones = zonesOfSeed(seed);
    if (zones !== null)
      cluster.run(cluster.newest(), function* ({ deps }) {
        yield* deps.ask(assignZonesRequest(cluster.ids, zones));
      });
    return part;
  };
  return runSeed(world, how, { seed, rng, events: EVENTS_MAX, driftMax: 50, begin });
}

/** Makes a cluster with random settings, disks and links. */
export function randomS3Sim(
  seed: number,
  rng: Prng,
  nodeCount: number,
  coding?: S3ClusterOptions["coding"],
): S3Sim {
  const flushMs = [0, pickRandom(rng, [1, 8, 40])] as const;
  const sim = new S3Sim({
    seed,
    nodeCount,
    coding,
    flushMs,
    keep: "random",
    settings: randomS3Settings(rng),
  });
  const { world, cluster } = sim;
  const faults = {
    delayMs: [1, pickRandom(rng, [2, 10, 30])] as const,
    loss: pickRandom(rng, [0, 0, 0.005]),
    repeat: pickRandom(rng, [0, 0.02]),
    corrupt: 0,
  };
  // A node's messages to itself stand for function calls, which no network touches.
  for (const from of cluster.ids)
    for (const to of cluster.ids) if (from !== to) world.network.setLink(from, to, faults);
  for (const id of cluster.ids) world.filesOf(id, "chunks").syncMs = flushMs;
  return sim;
}

export const randomS3Settings = (rng: Prng): Partial<S3Settings> => ({
  blockBytes: BLOCK_BYTES,
  inlineBytes: pickRandom(rng, [0, 8, 8, 24]),
  goneAfterMs: pickRandom(rng, [500, 500, 3_000, 600_000]),
  scrubPeriodMs: pickRandom(rng, [3_000, SCRUB_PERIOD_MS, SCRUB_PERIOD_MS]),
});

/** Waits for background work after the faults have ended, and returns what is wrong. */
type Settle = () => string | null;

/** Starts the nodes, creates the bucket, and returns the S3 clients and faults of a seed run. */
export function s3SeedPart(sim: S3Sim, rng: Prng, swarm: Swarm, settle?: Settle): SeedPart {
  sim.cluster.begin();
  const laneMs = pickRandom(rng, [0, 2, 40]);
  if (laneMs > 0) sim.cluster.laneDelayMs = () => nextBelow(rng, laneMs + 1);
  const actions = new Actions(sim, rng, swarm, pickRandom(rng, [0.3, 0.9, 0.9]));
  return {
    age: () => age(sim, rng),
    act: () => actions.act(),
    strike: (id) => actions.strike(id),
    recover: () => recover(sim, nextChance(rng, 0.5), settle),
  };
}

/** Deletes and rewrites every object many times. One disk is full in every second round. */
function age(sim: S3Sim, rng: Prng): void {
  const { clients, cluster } = sim;
  const anyNode = (): NodeId => pickRandom(rng, cluster.ids);
  const full = anyNode();
  for (let left = AGEING_ROUNDS; left > 0; left--) {
    cluster.setFull(full, left % 2 === 0);
    sim.wait(S3_SEED_KEYS.map((key) => clients.remove(anyNode(), key)));
    sim.wait([sim.round(anyNode())]);
    sim.wait(
      S3_SEED_KEYS.map((key) => clients.put(anyNode(), key, nextBelow(rng, 5 * BLOCK_BYTES))),
    );
  }
}

type Action = (id: NodeId, key: string) => unknown;

class Actions {
  private readonly sim: S3Sim;
  private readonly rng: Prng;
  private readonly weighted: readonly Action[];
  private readonly faults: readonly Action[];
  /** The fraction of garbage collections that are periodic rounds, and not the operator's. */
  private readonly roundShare: number;
  private onceCount = 0;

  constructor(sim: S3Sim, rng: Prng, swarm: Swarm, roundShare: number) {
    this.roundShare = roundShare;
    this.sim = sim;
    this.rng = rng;
    const { clients, cluster, world } = sim;
    const size = (): number => nextBelow(rng, pickRandom(rng, [2, 5, 14]) * BLOCK_BYTES);
    const table: readonly (readonly [number, Action])[] = [
      [10, (id, key) => clients.put(id, key, size())],
      [2, (id, key) => clients.put(id, key, 4 * BLOCK_BYTES, { cut: nextBelow(rng, 64) })],
      [10, (id, key) => clients.get(id, key, nextChance(rng, 0.2))],
      [2, (id, key) => clients.remove(id, key)],
      [5, (id, key) => clients.copy(id, pickRandom(rng, S3_SEED_KEYS), key)],
      [0.5, (id) => clients.count(id)],
      [2, () => this.race(size())],
      [5, (id) => this.upload(id, size())],
      [3, (id) => sim.expire(id)],
      [4, () => cluster.ids.map((id) => this.collect(id, nextChance(rng, 0.7)))],
      [1, (id) => sim.scrub(id)],
      [2, () => this.harm()],
      [1, (id) => this.crash(id)],
      [6, (id) => this.strike(id)],
      [4, (id) => this.mend(id)],
      [1, () => runFor(world, nextBelow(rng, 3_000))],
    ];
    this.weighted = table.flatMap(([weight, action]) => Array(2 * weight).fill(action));
    const delayRepair = (): void => this.delayRepair();
    this.faults = swarm.mix<Action>("faults of S3", [
      (id) => this.crash(id),
      (id) => world.network.cut(id, pickRandom(rng, cluster.ids)),
      (id) => cluster.nodeAt(id) && world.pauseNode(id),
      (id) => cluster.setFull(id, true),
      (id) => this.failSync(id),
      (id) => this.delayCommand(id, size()),
      (id) => this.delayCompletion(id, size()),
      delayRepair,
      delayRepair,
      (id) => this.collectBehind(id, size()),
    ]);
  }

  strike(id: NodeId): void {
    pickRandom(this.rng, this.faults)(id, pickRandom(this.rng, S3_SEED_KEYS));
  }

  act(): void {
    const { rng, sim } = this;
    pickRandom(rng, this.weighted)(pickRandom(rng, sim.cluster.ids), pickRandom(rng, S3_SEED_KEYS));
  }

  private collect(id: NodeId, isStale: boolean): SimS3Request {
    const isRound = nextChance(this.rng, this.roundShare);
    return isRound ? this.sim.round(id, isStale) : this.sim.collect(id, isStale);
  }

  private race(size: number): void {
    const key = `once${++this.onceCount}`;
    for (const id of this.sim.cluster.ids) this.sim.clients.put(id, key, size, { isOnce: true });
  }

  private upload(id: NodeId, size: number): void {
    const { rng } = this;
    const { clients, cluster } = this.sim;
    const key = "k1";
    const step = clients.uploads.has(key) ? nextBelow(rng, 8) : 0;
    if (step === 0) clients.begin(id, key);
    else if (step === 1) clients.abort(id, key);
    else if (step === 2)
      clients.copyPart(id, pickRandom(rng, S3_SEED_KEYS), key, 1 + nextBelow(rng, 2));
    else clients.part(id, key, 1 + nextBelow(rng, 2), size);
    if (step >= 6) clients.complete(pickRandom(rng, cluster.ids), key);
    if (step === 1 || step >= 6) clients.uploads.delete(key);
  }

  /** Damages at most one file of a chunk, so that enough intact ones always remain. */
  private harm(): void {
    const { rng } = this;
    const { checkers } = this.sim;
    const chunks = checkers.chunks.filter((chunk) => !checkers.wasHarmed(chunk));
    if (chunks.length === 0) return;
    const chunk = pickRandom(rng, chunks);
    const blockCount = Math.ceil(chunk.size / BLOCK_BYTES / (chunk.shards[0]?.dataCount ?? 1));
    const index = nextChance(rng, 0.3) ? null : nextBelow(rng, blockCount);
    const files = nodesOf(chunk).flatMap((node) =>
      filesOn(chunk, node).map((id) => ({ node, id })),
    );
    const { node, id } = pickRandom(rng, files);
    checkers.damageCopy(node, id, index);
  }

  private crash(id: NodeId): void {
    const { cluster, world } = this.sim;
    if (cluster.nodeAt(id) !== null && nextChance(this.rng, 0.3)) world.killByName(id, DAEMON);
    else world.crashNode(id);
    if (nextChance(this.rng, 0.6)) world.startNode(id);
  }

  private failSync(id: NodeId): void {
    this.sim.world.filesOf(id, "chunks").failsNextSync = true;
  }

  private mend(id: NodeId): void {
    const { cluster, world } = this.sim;
    const down = cluster.ids.find((each) => !cluster.nodeAt(each) || world.node(each).paused) ?? id;
    healNode(world, down);
    world.startNode(down);
    cluster.setFull(id, false);
    for (const from of cluster.ids)
      for (const to of cluster.ids) if (world.network.isCut(from, to)) world.network.heal(from, to);
  }

  /** Returns the next commands of a node after `send`, which then do not reach the leader. */
  private intercept(id: NodeId, withinMs: number, send: () => unknown): Frame[] {
    const { world } = this.sim;
    const match = { kind: "paxos.call", from: id, to: "*" };
    world.network.hold(match);
    send();
    runFor(world, withinMs, () => world.network.held.length > 0);
    return world.network.release(match);
  }

  /** Delays the completion of an upload until another node has replaced its part. */
  private delayCompletion(id: NodeId, size: number): void {
    const { sim } = this;
    const { world, cluster, clients } = sim;
    const [key, other] = ["k1", cluster.leader() ?? id];
    sim.wait([clients.begin(id, key)]);
    sim.wait([clients.part(id, key, 1, size)]);
    const frames = this.intercept(id, 500, () => clients.complete(id, key));
    sim.wait([clients.part(other, key, 1, size)]);
    clients.uploads.delete(key);
    for (const frame of frames) world.courier.launch(frame, 1);
  }

  /** Delays a node's PUT commit until the node has given up on it and garbage has been collected. */
  private delayCommand(id: NodeId, size: number): void {
    const { sim, rng } = this;
    const { world, cluster } = sim;
    const frames = this.intercept(id, 500, () =>
      sim.clients.put(id, pickRandom(rng, S3_SEED_KEYS), size),
    );
    if (frames.length > 0) {
      runFor(world, 5_500);
      sim.wait([sim.expire(id)]);
      sim.wait(cluster.ids.map((each) => this.collect(each, false)));
    }
    for (const frame of frames) world.courier.launch(frame, 1);
  }

  /** Crashes a chunk's holder, and delays the repair's `placed` command until its sender has collected garbage. */
  private delayRepair(): void {
    const { sim, rng } = this;
    const { world, cluster } = sim;
    if (cluster.ids.length <= COPY_COUNT || cluster.settings.goneAfterMs > 3_000) return;
    for (const each of cluster.ids) this.mend(each);
    runFor(world, SETTLE_MS, () => cluster.ids.every((each) => cluster.isGateOpen(each)));
    const followers = cluster.ids.filter((each) => each !== cluster.leader());
    const id = pickRandom(rng, followers);
    sim.wait(S3_SEED_KEYS.map((key) => sim.clients.put(id, key, 2 * BLOCK_BYTES)));
    const chunk = sim.checkers.chunks.find((each) => !nodesOf(each).includes(id));
    const victim = chunk && nodesOf(chunk).find((each) => followers.includes(each));
    if (victim === undefined) return;
    world.crashNode(victim);
    runFor(world, cluster.settings.goneAfterMs / 2);
    const frames = this.intercept(id, 6_000, () => sim.scrub(id));
    for (let left = frames.length > 0 ? 1 + nextBelow(rng, 3) : 0; left > 0; left--)
      sim.wait([this.collect(id, nextChance(rng, 0.5))]);
    for (const frame of frames) world.courier.launch(frame, 1);
    world.startNode(victim);
  }

  /** A node cut off from Paxos stores a chunk from a writer whose restart it has missed, then collects garbage. */
  private collectBehind(id: NodeId, size: number): void {
    const { sim } = this;
    const { world, cluster } = sim;
    const leader = cluster.leader();
    const writer = cluster.ids.find((each) => each !== id && each !== leader);
    if (leader === null || writer === undefined) return;
    world.crashNode(writer);
    world.startNode(writer);
    runFor(world, 3_000, () => cluster.isGateOpen(writer));
    world.network.cut(leader, id);
    sim.wait([sim.clients.put(writer, "k3", size)]);
    this.collect(id, true);
  }
}

/** Ends all faults. Returns what is wrong afterwards. With `byRounds`, the periodic collection must suffice. */
function recover(sim: S3Sim, byRounds: boolean, settle?: Settle): string | null {
  const { world, cluster } = sim;
  const { ids } = cluster;
  healLinks(world);
  for (const id of ids) {
    cluster.setFull(id, false);
    world.filesOf(id, "chunks").failsNextSync = false;
    healNode(world, id);
    world.startNode(id);
  }
  runFor(world, SETTLE_MS);
  if (runFor(world, READY_MS, () => ids.every((id) => cluster.isGateOpen(id))) !== "met")
    return "S-live some gate stays shut after the faults have ended";
  const unsettled = settle?.() ?? null;
  if (unsettled !== null) return unsettled;
  // Rebalancing follows a scrub, and a chunk that is moving has a partial or an extra copy.
  const { rebalanceBytesPerSecond } = cluster.settings;
  Object.assign(cluster.settings, { rebalanceBytesPerSecond: 0 });
  const fault = tidy(sim, byRounds);
  Object.assign(cluster.settings, { rebalanceBytesPerSecond });
  return fault;
}

function tidy(sim: S3Sim, byRounds: boolean): string | null {
  const { cluster, clients, checkers } = sim;
  const { ids } = cluster;
  sim.wait(ids.map((id) => sim.scrub(id)));
  sim.wait(ids.map((id) => sim.expire(id)));
  sim.wait(ids.map((id) => (byRounds ? sim.round(id) : sim.collect(id))));
  const gets = [...clients.histories.byKey.keys()].map((key, at) =>
    clients.get(ids[at % ids.length] as NodeId, key),
  );
  sim.wait(gets);
  const failed = gets.find((get) => ![null, "NOT_FOUND"].includes(failureCodeOf(get)));
  if (failed !== undefined) return `S-live ${failed.text}: ${outcomeText(failed)}`;
  return checkers.checkClean() ?? (byRounds ? checkers.checkQueueIsEmpty() : null);
}
