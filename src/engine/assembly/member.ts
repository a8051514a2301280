/**
 * A cluster member: Paxos and store sync combined into one core, which both drivers run
 * (docs/design/store-sync.md). The two never import each other. This file passes on what each needs
 * from the other: whether the node must abstain from voting, the version at which a sync ended,
 * which versions are held against trimming, that a sync is needed, and that state changed.
 */

import type { Core, Effect, Event, Snapshot } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import type { OpenWait } from "../base/waits.ts";
import { findVoter, isVoterDisk, majorityOf } from "../paxos/cluster/cluster-map.ts";
import type { PaxosConfig } from "../paxos/config.ts";
import { hasLeaseQuorum } from "../paxos/core/leases.ts";
import { isLeaderReady } from "../paxos/core/reads.ts";
import { RENEW_TIMER } from "../paxos/eligibility.ts";
import { commitP99Us } from "../paxos/gather.ts";
import { setWatched } from "../paxos/paxos.ts";
import { isFirstTerm } from "../paxos/queries.ts";
import type { RegisterOwner } from "../paxos/services/log.ts";
import type { PaxosState } from "../paxos/state.ts";
import { lowestHeldVersion } from "../sync/hold.ts";
import {
  initialSync,
  type PaxosFacts,
  type StoreViews,
  type SyncCall,
  type SyncConfig,
  type SyncDeps,
  type SyncState,
} from "../sync/state.ts";
import { isSyncRequest, mustAbstain, stepSync, takeSynced, waitsForStore } from "../sync/sync.ts";
import { syncWaits } from "../sync/waits.ts";
import type { Answer, WireRequest } from "../wire/messages.ts";
import { assembleReplica, type ReplicaCore } from "./assemble.ts";
import { partForEvent, stripPartNumber, tagWithPart } from "./parts.ts";
import { paxosWaits } from "./paxos-waits.ts";

export type MemberRequest = WireRequest | SyncCall;
type MemberEvent = Event<MemberRequest, Answer>;
type MemberEffect = Effect<WireRequest, Answer>;
/** The combined core of Paxos and store sync. `state` is the Paxos state, as in a replica. */
export type MemberCore = Core<MemberRequest, Answer, WireRequest, Answer> & {
  readonly state: PaxosState;
  readonly sync: SyncState;
  readonly facts: ReplicaCore["facts"];
  /** Whether the member's core handles this request. */
  handles(body: WireRequest): boolean;
  /** Whether a client's request may write. */
  mayWrite(body: MemberRequest): boolean;
};

export type MemberOptions = {
  readonly paxos: PaxosConfig;
  readonly registers: readonly RegisterOwner[];
  readonly sync: SyncConfig;
  readonly views: StoreViews;
  /** Whether the disk is too full to keep old Paxos versions for lagging members. */
  readonly isLowOnSpace: () => boolean;
  /** The free space for the store, in bytes. It is unlimited by default. */
  readonly roomBytes?: () => number;
  /** Whether a client waits for changes of the store. */
  readonly isWatched?: () => boolean;
};

/** The leader measures the store's size once per this many Paxos versions. */
const MEASURE_COUNT = 128;
const PAXOS = 0;
const SYNC = 1;
/** The name under which a driver sees the timer of lease renewals. */
export const MEMBER_RENEW_TIMER = `${PAXOS}.${RENEW_TIMER}`;
type Effects = readonly [paxos: MemberEffect[], sync: MemberEffect[]];
const PARTS = 2;
/** The request ID of an internal notification to store sync, whose reply is discarded. */
const NO_REPLY_ID = 0;

/** Whether client requests of this kind share one proposal or read view if they arrive together (duty 11). */
export const isBatchable = ({ kind }: MemberRequest): boolean =>
  kind.startsWith("kv.") || kind.startsWith("table.");

const partOf = (body: MemberRequest): number => (isSyncRequest(body) ? SYNC : PAXOS);

export function assembleMember(options: MemberOptions): MemberCore {
  const member = new Member(options);
  return {
    name: "member",
    memory: member,
    state: member.replica.state,
    sync: member.sync,
    facts: member.replica.facts,
    handles: (body) => isSyncRequest(body) || member.replica.handles(body),
    mayWrite: (body) => partOf(body) === PAXOS && member.replica.mayWrite(body as WireRequest),
    waits: (monotonicMs) => member.waits(monotonicMs),
    step: (event, snap) => member.step(event, snap),
  };
}

function bytesOf({ db, batch }: Extract<MemberEffect, { kind: "write" }>): number {
  let bytes = 0;
  if (db === "replicated")
    for (const op of batch) bytes += op.key.length + (op.op === "put" ? op.value.length : 0);
  return bytes;
}

type SyncFacts = Pick<
  PaxosFacts,
  "leader" | "epoch" | "isTrimming" | "mustSync" | "isSettled" | "hasLeases" | "first"
>;

const isSame = (a: SyncFacts, b: SyncFacts): boolean =>
  a.leader === b.leader &&
  a.epoch === b.epoch &&
  a.isTrimming === b.isTrimming &&
  a.mustSync === b.mustSync &&
  a.isSettled === b.isSettled &&
  a.hasLeases === b.hasLeases &&
  a.first === b.first;

class Member {
  readonly replica: ReplicaCore;
  readonly sync: SyncState;
  private readonly options: MemberOptions;
  private readonly deps: SyncDeps;
  /** Bytes that Paxos wrote to the store while this node was the source of a store sync. */
  private writtenBytes = 0;
  /** The leader's p99 commit latency, from its last LEASE message. */
  private leaderP99Us: number | null = null;
  /** The Paxos state that was last reported to store sync. */
  private reported: SyncFacts = {
    leader: null,
    epoch: 0,
    isTrimming: false,
    mustSync: false,
    isSettled: false,
    hasLeases: false,
    first: 0,
  };
  private reportedApplied = 0;
  private measuredVersion = Number.NEGATIVE_INFINITY;

  constructor(options: MemberOptions) {
    this.options = options;
    this.replica = assembleReplica(options.paxos, options.registers);
    this.sync = initialSync(options.sync);
    this.deps = {
      views: options.views,
      facts: (monotonicMs) => this.facts(monotonicMs),
      commitP99Us: (monotonicMs) => this.p99Us(monotonicMs),
      votes: (peer, birth) => this.votes(peer, birth),
      majority: () => majorityOf(this.replica.state.map),
      writtenBytes: () => this.writtenBytes,
    };
  }

  step(event: MemberEvent, snap: Snapshot): readonly MemberEffect[] {
    const out: Effects = [[], []];
    if (event.kind === "request" && event.body.kind === "paxos.lease" && event.body.leaseMs > 0)
      this.leaderP99Us = event.body.commitP99Us;
    setWatched(this.replica.state, this.options.isWatched?.() === true || waitsForStore(this.sync));
    this.replica.state.applying.roomBytes = this.options.roomBytes?.() ?? Number.POSITIVE_INFINITY;
    this.measureStore();
    const part = partForEvent(event, PARTS, partOf);
    const own = stripPartNumber(event, PARTS);
    if (part !== SYNC) this.stepPart(PAXOS, own, snap, out);
    if (part !== PAXOS) this.stepPart(SYNC, own, snap, out);
    // A peer that is catching up through Paxos keeps its draining transfer alive.
    if (event.kind === "request" && event.body.kind === "paxos.recent-req")
      this.notify({ kind: "sync.recent-asked", peer: event.from }, event, snap, out);
    // In a batch of requests, Paxos and store sync exchange their changes only after the last request.
    if (event.kind !== "request" || event.more !== true) this.carry(event, snap, out);
    return inOrder(out);
  }

  *waits(monotonicMs: number): Generator<OpenWait> {
    yield* syncWaits(this.sync, monotonicMs);
    for (const each of paxosWaits(this.replica.state, monotonicMs)) {
      const { call } = each.wait;
      // Peers know a request by the ID that `tagWithPart` has given it.
      yield call === undefined
        ? each
        : { ...each, wait: { ...each.wait, call: call * PARTS + PAXOS } };
    }
  }

  private stepPart(part: number, event: MemberEvent, snap: Snapshot, out: Effects): void {
    const effects =
      part === SYNC
        ? stepSync(this.sync, event, snap, this.deps)
        : this.replica.step(event as Event<WireRequest, Answer>, snap);
    if (part === PAXOS && this.sync.transfers.size > 0)
      for (const effect of effects)
        if (effect.kind === "write") this.writtenBytes += bytesOf(effect);
    for (const effect of effects)
      if (effect.kind !== "answer" || effect.id !== NO_REPLY_ID)
        out[part === SYNC ? SYNC : PAXOS].push(tagWithPart(effect, part, PARTS));
  }

  /** The store's size decides how much history a leader keeps. */
  private measureStore(): void {
    const { state } = this.replica;
    if (state.leading === null || state.applying.applied - this.measuredVersion < MEASURE_COUNT)
      return;
    this.measuredVersion = state.applying.applied;
    state.applying.storeBytes = this.options.views.stat().liveBytes;
  }

  private notify(
    body: SyncCall,
    { timeMs, monotonicMs }: MemberEvent,
    snap: Snapshot,
    out: Effects,
  ): void {
    this.stepPart(
      SYNC,
      { kind: "request", id: NO_REPLY_ID, from: this.options.sync.self, body, timeMs, monotonicMs },
      snap,
      out,
    );
  }

  private facts(monotonicMs: number): PaxosFacts {
    const { state } = this.replica;
    const { phase, leader, round, first, last, isTrimming, mustSync, isFull } =
      this.replica.facts(monotonicMs);
    const isJoined = phase === "following" || phase === "leading";
    return {
      // The ballot identifies a leader's term. A failed election's epoch may be above the leader's.
      epoch: round,
      leader: isJoined ? leader : null,
      first,
      last,
      isTrimming,
      mustSync: mustSync !== null,
      isLowOnSpace: this.options.isLowOnSpace(),
      isFull,
      isSettled: isLeaderReady(state),
      hasLeases: hasLeaseQuorum(state, monotonicMs),
      isFirstTerm: state.leading !== null && isFirstTerm(state.leading),
    };
  }

  private votes(peer: NodeId, birth: Uint8Array): boolean {
    const { map } = this.replica.state;
    const member = findVoter(map, peer);
    return member !== null && isVoterDisk(map, member.number, birth);
  }

  private p99Us(monotonicMs: number): number | null {
    const { leading } = this.replica.state;
    return leading === null ? this.leaderP99Us : commitP99Us(leading, monotonicMs);
  }

  /**
   * Passes changes between Paxos and store sync. Abstaining comes first, so that the rest of this step
   * already acts as a node whose store is incomplete.
   */
  private carry(event: MemberEvent, snap: Snapshot, out: Effects): void {
    const { replica, sync } = this;
    if (mustAbstain(sync) && replica.state.phase !== "syncing")
      for (const effect of replica.beginSync(event, snap))
        out[PAXOS].push(tagWithPart(effect, PAXOS, PARTS));
    if (takeSynced(sync) !== null)
      for (const effect of replica.endSync(event, snap))
        out[PAXOS].push(tagWithPart(effect, PAXOS, PARTS));
    const now = this.facts(event.monotonicMs);
    if (!isSame(now, this.reported) || replica.state.applying.applied !== this.reportedApplied) {
      this.reported = now;
      this.reportedApplied = replica.state.applying.applied;
      this.notify({ kind: "sync.facts" }, event, snap, out);
    }
    replica.hold(lowestHeldVersion(sync, event.monotonicMs));
  }
}

/**
 * Orders the effects of Paxos and store sync. The driver drops the effects after a write that finds no
 * space (duty 4), so the part that writes nothing goes first and never depends on the other's write.
 */
function inOrder({ [PAXOS]: paxos, [SYNC]: sync }: Effects): readonly MemberEffect[] {
  if (sync.length === 0) return paxos;
  return paxos.some(({ kind }) => kind === "write") ? [...sync, ...paxos] : [...paxos, ...sync];
}
