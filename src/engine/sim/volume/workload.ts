/**
 * The clients of a seed run. They work on a few small regions, so that requests overlap often.
 * Half of them move to a new owner at once. The others stay until their connection is closed.
 * They go straight to the owner. Those of `gateway-clients.ts` go through gateways, in a region of their own.
 */
import { nextBelow, nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import type { Owner } from "../../volume/owner/owner.ts";
import type { BlockRange } from "../../volume/runs.ts";
import { DATA, HOLE, type VolumeMap, ZERO } from "../../wire/volume-messages.ts";
import type { VolumeCluster } from "./cluster.ts";
import { BLOCK_SECTORS, type IoRequest, OwnerConnection, sectorsOf } from "./connection.ts";
import { GatewayClients } from "./gateway-clients.ts";
import { VolumeHistory } from "./history.ts";

const CLIENTS = 4;
const OPEN_MAX = 8;
/** The most blocks in a write, which must fit in one of a seed run's small journal segments. */
const WRITE_BLOCKS_MAX = 12;

export type WorkloadOptions = {
  readonly cluster: VolumeCluster;
  readonly rng: Prng;
  readonly map: VolumeMap;
  readonly regions: readonly BlockRange[];
  readonly visited: BlockRange;
  readonly keepsAnswered: boolean;
};

export class Workload {
  readonly regions: readonly BlockRange[];
  readonly visitors: GatewayClients;
  readonly history: VolumeHistory;
  private readonly options: WorkloadOptions;
  private readonly clients: (OwnerConnection | undefined)[] = [];
  private readonly opened: OwnerConnection[] = [];
  /** The percentage of requests that are flushes. */
  private readonly flushShare: number;
  /** The share of actions that go to the attached clients. */
  readonly visitorShare: number;
  private connectionCount = 0;
  private lastValue = 0;

  constructor(options: WorkloadOptions) {
    const { world } = options.cluster;
    this.options = options;
    this.regions = options.regions;
    this.history = new VolumeHistory((invariant) =>
      world.violations.push({ invariant, at: world.eventCount }),
    );
    this.flushShare = pickRandom(options.rng, [3, 10, 25]);
    this.visitorShare = pickRandom(options.rng, [0, 0, 0.3, 0.9]);
    const draw = (regions: readonly BlockRange[]): IoRequest => this.draw(regions);
    this.visitors = new GatewayClients({ ...options, region: options.visited, draw });
  }

  /** The number of requests in flight on open connections. */
  get openCount(): number {
    return this.clients.reduce(
      (sum, each) => sum + (each?.isAlive === true ? each.open.size : 0),
      this.visitors.openCount,
    );
  }

  connect(owner: Owner): OwnerConnection {
    const { cluster, keepsAnswered } = this.options;
    const id = String(++this.connectionCount);
    const client = new OwnerConnection({
      id,
      cluster,
      history: this.history,
      owner,
      keepsAnswered,
    });
    this.opened.push(client);
    return client;
  }

  disconnect(): void {
    for (const client of this.opened.splice(0))
      if (client.isAlive) this.options.cluster.act(client.node, () => client.close());
  }

  /** One client sends a few requests, or disconnects. */
  act(): void {
    const { cluster, rng, map } = this.options;
    if (nextChance(rng, this.visitorShare)) {
      this.visitors.act();
      return;
    }
    const slot = nextBelow(rng, CLIENTS);
    const before = this.clients[slot];
    const newest = cluster.activeOwner(map.id);
    const movesOn = slot < CLIENTS / 2 && (newest?.state.epoch ?? 0) > (before?.epoch ?? 0);
    if (before?.isAlive !== true || movesOn) {
      if (before?.isAlive === true) cluster.act(before.node, () => before.close());
      this.clients[slot] = newest && this.connect(newest);
    }
    const client = this.clients[slot];
    if (client === undefined) {
      cluster.wake(pickRandom(rng, cluster.nodeIds), map);
      return;
    }
    if (nextChance(rng, 0.02)) cluster.act(client.node, () => client.close());
    for (let left = pickRandom(rng, [1, 1, 2, 4]); left > 0 && client.open.size < OPEN_MAX; left--)
      client.submit(this.draw(this.regions));
  }

  drawRange(blocksMax: number, regions = this.regions): BlockRange {
    const { rng } = this.options;
    const region = pickRandom(rng, regions);
    const count = 1 + nextBelow(rng, Math.min(region.count, pickRandom(rng, [1, 3, blocksMax])));
    return { first: region.first + nextBelow(rng, region.count - count + 1), count };
  }

  /** A write of a value that no other write has. */
  writeOf(range: BlockRange): Extract<IoRequest, { kind: "write" }> {
    const sectors = sectorsOf(range);
    return { kind: "write", content: DATA, sectors, value: ++this.lastValue, isFua: false };
  }

  draw(regions: readonly BlockRange[]): IoRequest {
    const { rng } = this.options;
    if (nextBelow(rng, 100) < this.flushShare) return { kind: "flush" };
    const roll = nextBelow(rng, 100);
    if (roll < 35) return { kind: "read", range: this.drawRange(32, regions) };
    if (roll < 40) return { kind: "extents", range: this.drawRange(32, regions) };
    const isFua = nextBelow(rng, 200) < this.flushShare;
    if (roll < 48) {
      const sectors = sectorsOf(this.drawRange(32, regions));
      return { kind: "write", content: pickRandom(rng, [ZERO, HOLE]), sectors, value: 0, isFua };
    }
    const write = { ...this.writeOf(this.drawRange(WRITE_BLOCKS_MAX, regions)), isFua };
    if (roll < 88) return write;
    const from = write.sectors.from + nextBelow(rng, BLOCK_SECTORS);
    const to = Math.max(from + 1, write.sectors.to - nextBelow(rng, BLOCK_SECTORS));
    return { ...write, sectors: { from, to } };
  }
}
