/**
 * The attached clients of a seed run. They share one small region, connect to any node, and stay
 * through changes of owner. Now and then one gives up, and goes on through another connection.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import type { BlockRange } from "../../volume/runs.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { AttachedClient } from "./attached.ts";
import { ClientHistory } from "./client-history.ts";
import type { VolumeCluster } from "./cluster.ts";
import type { IoRequest } from "./connection.ts";

const CLIENTS = 3;
const OPEN_MAX = 6;

export type GatewayClientsOptions = {
  readonly cluster: VolumeCluster;
  readonly rng: Prng;
  readonly map: VolumeMap;
  readonly region: BlockRange;
  readonly keepsAnswered: boolean;
  draw(regions: readonly BlockRange[]): IoRequest;
};

export class GatewayClients {
  readonly region: BlockRange;
  private readonly options: GatewayClientsOptions;
  private readonly history: ClientHistory;
  private readonly clients: (AttachedClient | undefined)[] = [];
  private connectionCount = 0;

  constructor(options: GatewayClientsOptions) {
    const { world } = options.cluster;
    this.options = options;
    this.region = options.region;
    this.history = new ClientHistory((invariant) =>
      world.violations.push({ invariant, at: world.eventCount }),
    );
  }

  /** The number of requests in flight on open connections. */
  get openCount(): number {
    return this.clients.reduce((sum, each) => sum + (each?.isAlive ? each.open.size : 0), 0);
  }

  /** Some client that is attached now. */
  any(): AttachedClient | undefined {
    return this.clients.find((each) => each?.isAlive === true && each.isReady);
  }

  connect(node: NodeId): AttachedClient {
    const { cluster, map, keepsAnswered } = this.options;
    const id = `n${++this.connectionCount}`;
    const { history } = this;
    return new AttachedClient({
      id,
      cluster,
      history,
      map,
      node,
      keepsAnswered: () => keepsAnswered,
    });
  }

  /** One client sends a few requests, or gives up. */
  act(): void {
    const { cluster, rng, draw } = this.options;
    const slot = nextBelow(rng, CLIENTS);
    let client = this.clients[slot];
    const isStuck = client !== undefined && client.open.size >= OPEN_MAX;
    if (client?.isAlive !== true || nextChance(rng, isStuck || client.hasFailed ? 0.3 : 0.02)) {
      client?.giveUp("closed");
      client = this.connect(pickRandom(rng, cluster.nodeIds));
      this.clients[slot] = client;
    }
    for (let left = pickRandom(rng, [1, 2, 4]); left > 0 && client.open.size < OPEN_MAX; left--)
      client.submit(draw([this.region]));
  }

  /** Sends a request through one of the clients that are attached now. */
  submit(request: IoRequest): void {
    const client = this.any();
    if (client !== undefined && client.open.size < OPEN_MAX) client.submit(request);
  }

  /** Every client leaves. */
  end(): void {
    for (const client of this.clients.splice(0)) client?.giveUp("closed");
  }
}
