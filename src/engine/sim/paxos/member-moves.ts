/**
 * Membership changes during a small share of seed runs. They use a separate random generator, so
 * other seeds are unaffected. A change is sent to any node, as by an operator who does not know the
 * leader, and is retried later if rejected. A node may return as a non-voter, whose clients go on.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import {
  isNonVoter,
  nonVotersOf,
  type PaxosMember,
  settingsOf,
} from "../../paxos/cluster/cluster-map.ts";
import { runFor } from "../world/steer.ts";
import type { PaxosCheckers } from "./checkers.ts";
import type { PaxosCluster } from "./world.ts";

const SHARE = 0.12;
/** Percentage of a seed's actions that change membership. */
const MOVES_PERCENT = 3;
/** With fewer members, one more fault would stop all decisions. */
const MEMBERS_MIN = 2;
/** Share of the additions that are without a vote. */
const NON_VOTER_SHARE = 0.5;
const AGAIN_MS = 500;
/** How long pending membership changes get to settle. It exceeds the timeout of a client's request. */
const SETTLE_MS = 5_000;

export class RandomMemberChanges {
  /** Whether this seed changes membership at all. */
  readonly areDrawn: boolean;
  private readonly rng: Prng;
  private readonly cluster: PaxosCluster;
  private readonly checkers: PaxosCheckers;

  constructor(seed: number, cluster: PaxosCluster, checkers: PaxosCheckers) {
    this.rng = prng(seed ^ 0x3e3b);
    this.areDrawn = nextChance(this.rng, SHARE);
    this.cluster = cluster;
    this.checkers = checkers;
  }

  /** Who votes, by the newest map that was chosen. */
  get members(): readonly PaxosMember[] {
    return this.checkers.map?.members ?? this.cluster.members;
  }

  isMember(id: NodeId): boolean {
    return this.members.some((member) => member.id === id);
  }

  /** Adds back every member that left, as a voter. False if that takes longer than `withinMs`. */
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
      if (at !== null && id !== undefined) {
        if (this.isNonVoter(id)) this.ask(at, "remove", id);
        else this.add(at, id, true);
      }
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
    if (!this.areDrawn || nextBelow(this.rng, 100) >= MOVES_PERCENT) return;
    const { cluster, rng } = this;
    const outside = cluster.nodeIds.filter((id) => !this.isMember(id) && !this.isNonVoter(id));
    const joins =
      outside.length > 0 && (this.members.length <= MEMBERS_MIN || nextChance(rng, 0.6));
    const nonVoters = this.checkers.map === null ? [] : nonVotersOf(this.checkers.map);
    const id = joins
      ? pickRandom(rng, outside)
      : pickRandom(rng, [...this.members, ...nonVoters]).id;
    const at = pickRandom(rng, cluster.nodeIds);
    if (!cluster.isUp(at)) return;
    if (joins) this.add(at, id, !nextChance(rng, NON_VOTER_SHARE));
    else if (this.mayLeave(id)) this.ask(at, "remove", id);
  }

  private isNonVoter(id: NodeId): boolean {
    return this.checkers.map !== null && isNonVoter(this.checkers.map, id);
  }

  private add(at: NodeId, id: NodeId, votes: boolean): void {
    const { map } = this.checkers;
    if (map !== null && settingsOf(map, id).votes !== votes) {
      const settings = { ...settingsOf(map, id), votes };
      this.cluster.request(at, { kind: "cluster.amend", ...settings, ifVersion: null });
    }
    this.ask(at, "add", id);
  }

  /** Whether the other members could still decide: a laggard needs a leader to sync, and a leader a majority. */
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
