/**
 * Planned stops during a share of the seed runs. They use a separate random generator, so other
 * seeds are unaffected. Some handovers meet a cut link, or a successor that is leaving too.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { runFor } from "../world/steer.ts";
import { kvPutRequest, kvReadRequest, type PaxosClients } from "./clients.ts";
import type { PaxosCluster } from "./world.ts";

const SHARE = 0.25;
/** The percentage of actions that are leadership handovers, in seeds that have them. */
const HANDOVER_PERCENT = 4;
const ASIDE_MS = 1_500;
const OPEN_MAX = 24;

export class RandomHandovers {
  private readonly areDrawn: boolean;
  private readonly rng: Prng;
  private readonly cluster: PaxosCluster;
  private readonly clients: PaxosClients;

  constructor(seed: number, cluster: PaxosCluster, clients: PaxosClients) {
    this.rng = prng(seed ^ 0xa51de);
    this.areDrawn = nextChance(this.rng, SHARE);
    this.cluster = cluster;
    this.clients = clients;
  }

  maybe(): void {
    const { cluster, rng } = this;
    const { world, nodeIds } = cluster;
    if (!this.areDrawn || nextBelow(rng, 100) >= HANDOVER_PERCENT) return;
    const leader = cluster.leader() ?? pickRandom(rng, nodeIds);
    if (nextChance(rng, 0.3)) this.stepAside(pickRandom(rng, nodeIds));
    this.stepAside(leader);
    // The old leader then never hears of its successor, while its leases would still run.
    if (nextChance(rng, 0.4))
      for (const other of nodeIds) if (other !== leader) world.network.cut(other, leader);
    for (let left = nextBelow(rng, 10); left > 0 && world.violations.length === 0; left--) {
      for (const id of [leader, pickRandom(rng, nodeIds)])
        if (cluster.isUp(id) && this.clients.openCount < OPEN_MAX)
          this.clients.ask(
            id,
            id === leader ? kvReadRequest("a") : kvPutRequest("a", this.clients.nextValue()),
          );
      runFor(world, 40, () => world.violations.length > 0);
    }
    if (cluster.isUp(leader) && nextChance(rng, 0.5)) {
      world.crashNode(leader);
      world.startNode(leader);
    }
  }

  private stepAside(id: NodeId): void {
    if (this.cluster.isUp(id))
      this.cluster.request(id, { kind: "paxos.step-aside", forMs: ASIDE_MS });
  }
}
