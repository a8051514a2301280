/**
 * Membership changes during a small share of seed runs. They use a separate random generator, so
 * other seeds are unaffected. A change is sent to any node, as by an operator who does not know the
 * leader, and is retried later if rejected.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, nextOf, type Prng, prng } from "../../base/prng.ts";
import type { Member } from "../../paxos/cluster-map.ts";
import { runFor } from "../world/steer.ts";
import type { PaxosCheckers } from "./checkers.ts";
import type { PaxosCluster } from "./world.ts";

const SHARE = 0.12;
/** Percentage of a seed's actions that change membership. */
const MOVES_PERCENT = 3;
/** With fewer members, one more fault would stop all decisions. */
const MEMBERS_MIN = 2;
const AGAIN_MS = 500;
/** Longer than a client's call waits. */
const SETTLE_MS = 5_000;

export class MemberMoves {
  /** Whether this seed changes membership at all. */
  readonly areDrawn: boolean;
  private readonly dice: Prng;
  private readonly cluster: PaxosCluster;
  private readonly checkers: PaxosCheckers;

  constructor(seed: number, cluster: PaxosCluster, checkers: PaxosCheckers) {
    this.dice = prng(seed ^ 0x3e3b);
    this.areDrawn = nextChance(this.dice, SHARE);
    this.cluster = cluster;
    this.checkers = checkers;
  }

  /** Who votes, by the newest map that was chosen. */
  get members(): readonly Member[] {
    return this.checkers.map?.members ?? this.cluster.members;
  }

  isMember(id: NodeId): boolean {
    return this.members.some((member) => member.id === id);
  }

  /** Adds back every member that left. False if that takes longer than `withinMs`. */
  bringBack(withinMs: number): boolean {
    const { cluster } = this;
    const { world } = cluster;
    this.settle(); // otherwise a removal may still be in flight
    const missing = (): NodeId[] => cluster.nodeIds.filter((id) => !this.isMember(id));
    for (
      const endMs = world.nowMs + withinMs;
      missing().length > 0 && world.nowMs < endMs && world.violations.length === 0;
    ) {
      const at = cluster.leader();
      const [id] = missing();
      if (at !== null && id !== undefined) this.ask(at, "add", id);
      runFor(world, AGAIN_MS, () => world.violations.length > 0);
    }
    this.settle();
    return missing().length === 0;
  }

  /**
   * Runs all nodes until pending changes are decided and known. A change is chosen by the previous
   * voters, and until a new member learns of it, the death of one of two may leave no one who can
   * be elected.
   */
  settle(): void {
    const { world } = this.cluster;
    this.cluster.reviveNodes();
    runFor(world, SETTLE_MS, () => world.violations.length > 0);
  }

  /** Occasionally adds or removes a member. */
  maybe(): void {
    if (!this.areDrawn || nextBelow(this.dice, 100) >= MOVES_PERCENT) return;
    const { cluster, dice } = this;
    const outside = cluster.nodeIds.filter((id) => !this.isMember(id));
    const joins =
      outside.length > 0 && (this.members.length <= MEMBERS_MIN || nextChance(dice, 0.6));
    const id = joins ? nextOf(dice, outside) : nextOf(dice, this.members).id;
    const at = nextOf(dice, cluster.nodeIds);
    if (cluster.isUp(at) && (joins || this.mayLeave(id)))
      this.ask(at, joins ? "add" : "remove", id);
  }

  /**
   * The remaining members must be able to decide, since a laggard needs a leader to sync, and a
   * leader needs a majority.
   */
  private mayLeave(id: NodeId): boolean {
    const others = this.members.filter((member) => member.id !== id);
    return (
      others.length >= MEMBERS_MIN &&
      others.filter((member) => this.cluster.isWhole(member.id)).length * 2 > others.length
    );
  }

  private ask(at: NodeId, what: "add" | "remove", id: NodeId): void {
    const { cluster } = this;
    cluster.request(at, {
      kind: "cluster.change",
      what,
      id,
      rank: cluster.nodeIds.indexOf(id),
      birth: cluster.birthOf(id),
    });
  }
}
