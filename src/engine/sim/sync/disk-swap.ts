/**
 * A fault in which a replaced disk comes back. It happens once in a few three-member seeds, and
 * uses a separate random generator, so other seeds are unaffected. One of the two remaining members
 * accepts the replacement but never learns that it is chosen. After the other has committed more
 * with the new disk, the first is left alone with the old disk. A member that relied only on the
 * map that it knows to be chosen would decide those versions again.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, prng } from "../../base/prng.ts";
import { mapInBatch } from "../../paxos/cluster/cluster-map.ts";
import { kvPutRequest, type PaxosClients } from "../paxos/clients.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import { Swarm } from "../seeds/swarm.ts";
import { runFor } from "../world/steer.ts";
import type { SyncFaults } from "./faults.ts";

/** One of this many seeds has the swap, if it has three members. */
const SWAP_EVERY = 4;
/** Percentage of a seed's actions that trigger the swap, until it has happened. */
const PERCENT = 2;
/** Time for an election, the copy of a small store and a few versions. */
const TURN_MS = 4_000;
const WRITE_MS = 100;
const OPEN_MAX = 4;

export class DiskSwap {
  private readonly cluster: PaxosCluster;
  private readonly clients: PaxosClients;
  private readonly faults: SyncFaults;
  private readonly rng: Prng;
  private isDue: boolean;

  constructor(seed: number, cluster: PaxosCluster, clients: PaxosClients, faults: SyncFaults) {
    this.cluster = cluster;
    this.clients = clients;
    this.faults = faults;
    this.rng = prng(seed ^ 0x5a4b);
    this.isDue = new Swarm(seed).isOneIn("disk swap", SWAP_EVERY) && cluster.nodeIds.length === 3;
  }

  maybe(): void {
    if (!this.isDue || nextBelow(this.rng, 100) >= PERCENT) return;
    this.isDue = false;
    this.calm();
    const leader = this.cluster.leader();
    const others = this.cluster.nodeIds.filter((id) => id !== leader);
    if (nextChance(this.rng, 0.5)) others.reverse();
    const [swapped, deaf] = others;
    if (leader === null || swapped === undefined || deaf === undefined) return;
    const birth = this.cluster.freshBirth(swapped);
    this.swap(leader, swapped, birth, deaf);
    this.calm();
    if (this.isMember(swapped, birth)) this.faults.putDisk(swapped, birth);
  }

  private swap(leader: NodeId, swapped: NodeId, birth: Uint8Array, deaf: NodeId): void {
    const { cluster } = this;
    const { world } = cluster;
    world.crashNode(swapped);
    cluster.request(leader, {
      kind: "cluster.change",
      what: "replace",
      id: swapped,
      rank: 0,
      birth,
    });
    this.run(() =>
      [...(cluster.stateOf(deaf)?.votes.accepted.values() ?? [])].some(
        ({ ops, stored }) => stored && mapInBatch(ops) !== null,
      ),
    );
    world.network.cut(leader, deaf);
    this.run(() => this.isMember(swapped, birth));
    world.crashNode(deaf);
    if (!this.isMember(swapped, birth)) return;
    const old = this.faults.putDisk(swapped, birth);
    this.run();
    world.crashNode(leader);
    this.faults.putDisk(swapped, old);
    world.startNode(deaf);
    this.run();
  }

  private isMember(id: NodeId, birth: Uint8Array): boolean {
    return (
      this.clients.checkers.map?.members.some(
        (member) => member.id === id && equalBytes(member.birth, birth),
      ) === true
    );
  }

  /** Runs the world while clients keep writing. */
  private run(isMet: () => boolean = () => false, withinMs = TURN_MS): void {
    const { world } = this.cluster;
    const isOver = (): boolean => isMet() || world.violations.length > 0;
    for (
      const endMs = world.nowMs + withinMs;
      world.nowMs < endMs && !isOver();
      runFor(world, WRITE_MS, isOver)
    ) {
      const at = this.cluster.leader();
      if (at !== null && this.clients.openCount < OPEN_MAX)
        this.clients.ask(at, kvPutRequest("swap", this.clients.nextValue()));
    }
  }

  /** Heals all nodes and links, and lets the cluster settle. */
  private calm(): void {
    this.cluster.world.network.heal();
    this.cluster.reviveNodes();
    this.run(undefined, 2 * TURN_MS);
  }
}
