/**
 * What a node's other parts may know of its replica. Every function only reads the core's state.
 */

import type { MemberCore } from "../assembly/member.ts";
import type { OwedWork } from "../base/backlog.ts";
import { equalBytes } from "../base/bytes.ts";
import type { Snapshot } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { paxosBacklog } from "../paxos/backlog.ts";
import { anyMemberOf, type ClusterMap, invitationRow } from "../paxos/cluster/cluster-map.ts";
import type { PaxosConfig } from "../paxos/config.ts";
import { whyNoVote } from "../paxos/eligibility.ts";
import { type ReplicaFacts, replicaFacts } from "../paxos/paxos.ts";
import { isInSuccession } from "../paxos/queries.ts";
import { type View, viewAt } from "../paxos/services/view.ts";
import { isStillSilent, leadsMajority, lostMembers } from "../paxos/silence.ts";
import { type TrimFacts, trimFacts } from "../paxos/trim.ts";
import { replicatedKeys } from "../store/keys.ts";
import { explainSyncState, type SyncStatus, statusOf } from "../sync/status.ts";
import { mustAbstain } from "../sync/sync.ts";

export type ReplicaView = {
  facts(): ReplicaFacts;
  /** Reads the newest chosen state, which may be ahead of the store. Throws NOT_READY during a sync. */
  chosen<T>(work: (view: View, version: number) => T): T;
  /** The newest cluster map that is known to be chosen. */
  map(): ClusterMap;
  /** Returns the voters in the newest chosen cluster map. */
  memberIds(): readonly NodeId[];
  /** Returns how far the Paxos history could be trimmed, or null unless this node leads. */
  trim(): TrimFacts | null;
  backlog(): OwedWork[];
  sync(): SyncStatus;
  /** Lines that explain why the replica is or is not syncing. */
  explainSync(): readonly string[];
  /** Whether this node leads, has heard from a leader within a lease, or awaits a resigned leader's successor. */
  hasQuorum(): boolean;
  /** Members from which nothing is heard. */
  silent(): readonly NodeId[];
  isStillSilent(member: NodeId): boolean;
  /**
   * Why connecting to a member is futile: it has a different identity, or does not recognise this
   * node.
   */
  refusalOf(member: NodeId): EngineError | undefined;
  /** Whether this node is in its newest known cluster map. An added node is not, until it has the store. */
  isMember(): boolean;
  /** Why this node's disk has no vote; null if it has one, as far as it knows. */
  voteless(): string | null;
};

export type ReplicaSource = Pick<ReplicaView, "refusalOf"> & {
  readonly core: Pick<MemberCore, "state" | "sync">;
  monotonicMs(): number;
  /** Reads the store, also while it is incomplete. */
  read<T>(work: (snap: Snapshot) => T): T;
};

export function replicaView({ core, monotonicMs, read, refusalOf }: ReplicaSource): ReplicaView {
  const facts = (): ReplicaFacts => replicaFacts(core.state, monotonicMs());
  return {
    facts,
    chosen(work) {
      const { state } = core;
      requireNotSyncing(core);
      return read((snap) => work(viewAt({ state, snap }, state.last), state.last));
    },
    map: () => core.state.map,
    memberIds: () => core.state.map.members.map(({ id }) => id),
    trim: () => trimFacts(core.state, monotonicMs()),
    backlog: () => paxosBacklog(core.state, monotonicMs()),
    sync: () => statusOf(core.sync, monotonicMs()),
    explainSync: () => explainSyncState(core.sync, facts(), monotonicMs()),
    hasQuorum() {
      if (isInSuccession(core.state, monotonicMs())) return true;
      const { phase, leader } = facts();
      return phase === "leading"
        ? leadsMajority(core.state, monotonicMs())
        : phase === "following" && leader !== null;
    },
    silent: () => lostMembers(core.state, monotonicMs()),
    isStillSilent: (member) => isStillSilent(core.state, member, monotonicMs()),
    refusalOf,
    isMember: () => anyMemberOf(core.state.map, core.state.config.self) !== null,
    voteless: () => whyNoVote(core.state, () => read((snap) => isInvited(snap, core.state.config))),
  };
}

/** Throws NOT_READY during a sync. */
export function requireNotSyncing({ sync }: ReplicaSource["core"]): void {
  if (mustAbstain(sync))
    throw new EngineError("NOT_READY", "this node is copying another node's store");
}

/** Whether this disk has been invited to join, according to its own store. */
function isInvited(snap: Snapshot, { self, birth }: PaxosConfig): boolean {
  const row = snap.get("replicated", replicatedKeys.invitation(self));
  return row !== undefined && equalBytes(invitationRow.decode(row).birth, birth);
}
