/**
 * One random run of the feed of changes. Clients write while nodes crash and pause, links are cut, and
 * webhooks go down or lose their answers. The webhook `two` stays dead until the others have caught up.
 *   F-lost    each subscriber has every change, or was told of a gap after it
 *   F-gap     no subscriber is told of a gap while the backlog is within its limit
 *   F-live    a dead subscriber holds up neither a write nor another subscriber
 *   F-clean   a feed keeps no more than its limit, and nothing once all have caught up
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { deletionOf } from "../../s3/metadata/commands.ts";
import { subscriberLags } from "../../s3/metadata/feed/read.ts";
import { findVersion } from "../../s3/metadata/objects.ts";
import { prefixes, stampText } from "../../s3/metadata/schema.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { healLinks, healNode, runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { runFor } from "../world/steer.ts";
import { bucketOf } from "./cluster.ts";
import { EMPTY_OBJECT } from "./command-parts.ts";
import { failureCodeOf, type SimS3Request } from "./replies.ts";
import { FeedSim, SUBSCRIPTION, WEBHOOK_NAMES } from "./subscribers.ts";

const EVENTS_MAX = 3_000;
const KEYS = ["k1", "k2", "k3"];
const READY_MS = 60_000;
/** This exceeds the timeout of a request, and the longest wait of a delivery. */
const SETTLE_MS = 12_000;
const NO_LIMIT = 1_000_000;

class FeedRun implements SeedPart {
  private readonly sim: FeedSim;
  private readonly rng: Prng;
  private readonly weighted: readonly ((id: NodeId) => unknown)[];
  private readonly isVersioned: boolean;
  /** The stamps of the acknowledged commands that changed an object. */
  private readonly stamps: number[] = [];

  constructor(sim: FeedSim, rng: Prng) {
    this.sim = sim;
    this.rng = rng;
    const { cluster, world } = sim;
    const table: readonly (readonly [number, (id: NodeId) => unknown])[] = [
      [16, (id) => this.put(id)],
      [4, (id) => this.remove(id)],
      [3, (id) => sim.pull(id)],
      [
        4,
        () =>
          this.setState(
            pickRandom(rng, WEBHOOK_NAMES),
            pickRandom(rng, ["up", "up", "down", "deaf"]),
          ),
      ],
      [1, (id) => world.crashNode(cluster.leader() ?? id)],
      [1, (id) => cluster.nodeAt(id) && world.pauseNode(id)],
      [1, (id) => world.network.cut(id, pickRandom(rng, cluster.ids))],
      [3, () => this.mend()],
      [3, () => runFor(world, nextBelow(rng, 2_500))],
    ];
    this.weighted = table.flatMap(([weight, action]) => Array(weight).fill(action));
    sim.begin();
    const slowestMs = pickRandom(rng, [2, 50, 600]);
    sim.webhookMs = () => nextBelow(rng, slowestMs);
    this.isVersioned = nextChance(rng, 0.5);
    const versioned = { kind: "set-bucket", versioning: "Enabled", isPublic: null } as const;
    if (this.isVersioned)
      sim.wait([sim.send(cluster.newest(), (inBucket) => ({ ...versioned, ...inBucket }))]);
  }

  act(): void {
    pickRandom(this.rng, this.weighted)(pickRandom(this.rng, this.sim.cluster.ids));
  }

  recover(): string | null {
    const { sim } = this;
    const { world, cluster } = sim;
    this.mend();
    this.setState("one", "up");
    this.setState("two", "down");
    sim.webhookMs = () => 1;
    runFor(world, SETTLE_MS);
    runFor(world, READY_MS, () => cluster.ids.every((id) => cluster.isGateOpen(id)));
    const last = this.put(cluster.newest());
    sim.wait([last]);
    if (failureCodeOf(last) !== null) return "F-live a write fails after the faults have ended";
    const { changesKept } = cluster.settings;
    const early = this.catchUp(["one", SUBSCRIPTION], changesKept);
    this.setState("two", "up");
    return early ?? this.catchUp(["two"], 0);
  }

  /** Waits until these subscribers have no backlog and the feed has at most `keptCount` changes, and checks them. */
  private catchUp(names: readonly string[], keptCount: number): string | null {
    const { sim } = this;
    const { world, cluster } = sim;
    for (const untilMs = world.nowMs + READY_MS; ; runFor(world, 1_000)) {
      sim.wait([sim.pull(cluster.newest())]);
      const rows = cluster.rowsAt(cluster.newest());
      if (rows === null) return "F-live no node has a whole store";
      const late = subscriberLags(rows).find(
        ({ name, backlog }) => names.includes(name) && backlog > 0,
      );
      const count = Array.from(rows.scan(prefixes.change)).length;
      if (late === undefined && count <= keptCount) break;
      if (world.nowMs > untilMs)
        return late
          ? `F-live ${late.name} stays behind`
          : `F-clean the feed keeps ${count} changes`;
    }
    return names.map((name) => this.check(name)).find(Boolean) ?? null;
  }

  private check(name: string): string | null {
    const { cluster, subscribers } = this.sim;
    const [subscriber, rows] = [subscribers.get(name), cluster.rowsAt(cluster.newest())];
    if (subscriber === undefined || rows === null) return `F-live ${name} cannot be checked`;
    if (subscriber.comparedVersion > 0 && cluster.settings.changesKept === NO_LIMIT)
      return `F-gap ${name} was told of a gap`;
    // A write whose answer was lost counts too, if it is what the bucket has now.
    const newest = KEYS.map((key) => findVersion(rows, bucketOf(rows), key, null)?.version.stamp);
    const lost = [...this.stamps, ...newest].find((stamp) => stamp && subscriber.lacks(stamp));
    if (lost !== undefined) return `F-lost ${name} lacks the change ${stampText(lost)}`;
    const deleted = KEYS.find((key, at) => {
      const last = subscriber.arrivals
        .filter((each) => each.key === key)
        .sort((a, b) => a.stamp - b.stamp)
        .at(-1);
      return (
        newest[at] === undefined &&
        last?.event.includes("Created") &&
        subscriber.comparedVersion === 0
      );
    });
    return deleted === undefined ? null : `F-lost ${name} lacks the deletion of ${deleted}`;
  }

  private put(id: NodeId): SimS3Request {
    const key = pickRandom(this.rng, KEYS);
    return this.sim.send(
      id,
      (inBucket) => ({ kind: "put", ...inBucket, ...EMPTY_OBJECT, key }),
      (stamp) => this.stamps.push(stamp),
    );
  }

  /** Without versioning, a deletion changes nothing if the key is absent. */
  private remove(id: NodeId): void {
    const items = [deletionOf(pickRandom(this.rng, KEYS))];
    this.sim.send(
      id,
      (inBucket) => ({
        kind: "delete",
        ...inBucket,
        items,
        agreedMs: null,
        bypasses: null,
        via: null,
      }),
      (stamp) => this.isVersioned && this.stamps.push(stamp),
    );
  }

  private setState(name: string, state: "up" | "down" | "deaf"): void {
    Object.assign(this.sim.subscribers.get(name) ?? {}, { state });
  }

  private mend(): void {
    const { world, cluster } = this.sim;
    healLinks(world);
    for (const id of cluster.ids) {
      healNode(world, id);
      world.startNode(id);
    }
  }
}

export function runFeedSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x4665_6564);
  const drawnCount = pickRandom(rng, [3, 3, 3, 5]);
  const settings = { changesKept: pickRandom(rng, [4, NO_LIMIT, NO_LIMIT]) };
  const sim = new FeedSim({ seed, nodeCount: how.nodeCount ?? drawnCount, settings });
  const begin = (): SeedPart => new FeedRun(sim, rng);
  return runSeed(sim.world, how, { seed, rng, events: EVENTS_MAX, driftMax: 50, begin });
}
