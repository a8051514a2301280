/**
 * A replica's state, as plain data (docs/design/paxos.md). Every function of a Paxos part takes a
 * `Turn`, changes the state in place and appends its effects. Fields that are on disk say so. All
 * others are lost with the process, and safety does not depend on them.
 */
import { u64be } from "../base/bytes.ts";
import { answer, mark } from "../base/effect-list.ts";
import type { Batch, Effect, Op, Snapshot } from "../base/effects.ts";
import type { Hash, NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { acceptsKeys } from "../store/keys.ts";
import { ZERO_HASH } from "../store/versions.ts";
import type { Answer, Request } from "../wire/messages.ts";
import { type Ballot, NO_BALLOT } from "./ballot.ts";
import {
  birthCounts,
  type ClusterMap,
  configMap,
  type Member,
  majorityOf,
  memberOf,
} from "./cluster-map.ts";
import { emptyLayer, type Layer } from "./layer.ts";
import { type Memory, takeUnwritten } from "./remembered.ts";
import type { Service } from "./services.ts";

export type PaxosTiming = {
  /** Counted by the leader from its send, less the margin; by a member from receipt. */
  readonly leaseMs: number;
  readonly renewMs: number;
  /** Until an election without an outcome is tried again. */
  readonly electMs: number;
  readonly collectMs: number;
  /** Until a client is told that it is not known what became of its request. */
  readonly requestMs: number;
  /**
   * A new leader does not trim for this long, by which time its predecessor's holds have expired.
   */
  readonly trimWaitMs: number;
};

export const PAXOS_TIMING: PaxosTiming = {
  leaseMs: 1_000,
  renewMs: 300,
  electMs: 250,
  collectMs: 1_000,
  requestMs: 5_000,
  trimWaitMs: 60_000,
};

export type PaxosConfig = {
  /** First 8 bytes of what names the cluster. */
  readonly cluster: Uint8Array;
  readonly self: NodeId;
  /** Random, made with the data folder; another one is another disk. */
  readonly birth: Uint8Array;
  /** The cluster map of version 0. */
  readonly members: readonly Member[];
  readonly timing: PaxosTiming;
  /** Trim leaves so many versions at least (`paxos_min`). */
  readonly keepCount: number;
  /** Chosen versions that may wait to be applied. A node that is killed loses them: trimming leaves them for its return. */
  readonly lagCount: number;
};

/** A chosen version that waits to be applied. There are thousands, and the collector looks at all that they keep. */
export type Chosen = Pick<Entry, "version" | "ballot" | "batch">;

/** A version above `last`, accepted or about to be learned. */
export type Entry = {
  readonly version: number;
  readonly ballot: Ballot;
  readonly batch: Uint8Array;
  readonly hash: Hash;
  readonly prev: Hash | null;
  readonly ops: Batch;
  /** What it makes of rows; made when first looked up. */
  layer: Layer | null;
  /** Whether it is on this disk. */
  stored: boolean;
};

/** Who waits for an outcome: a client of this node, or a member that sent the request on. */
export type Call = {
  readonly id: number;
  readonly isForwarded: boolean;
  readonly deadlineMs: number;
};
export type Command = Call & { readonly from: NodeId; readonly body: Request };
export type Outcome = Call & { readonly body: Answer };
/** A read, or an outcome that changed nothing: it may leave only where a read might. */
export type Read = Call & {
  readonly ask: Request | null;
  readonly outcome: Answer | null;
  readonly onVersion: number;
};

export type Collecting = {
  readonly ballot: Ballot;
  /** The newest map known when it was asked under: a newer one found means to ask again. */
  readonly mapVersion: number;
  ownStored: boolean;
  readonly lasts: Map<
    number,
    { readonly birth: Uint8Array; readonly last: number; readonly accepted: readonly Entry[] }
  >;
};

export type Leading = {
  readonly ballot: Ballot;
  /** Its text, which each version carries. */
  readonly name: Uint8Array;
  readonly sinceMs: number;
  /** The first version that is this leader's own: it is settled once that is chosen. */
  readonly ownVersion: number;
  /** Newest version proposed. */
  newest: number;
  /** Cluster maps that are proposed and not chosen, by version. */
  readonly maps: { readonly version: number; readonly map: ClusterMap }[];
  /** Births that accepted each version in flight, by member number. */
  readonly accepts: Map<number, Map<number, Uint8Array>>;
  readonly sentAtMs: Map<number, number>;
  /** Until when each member's lease may be counted on. */
  readonly heldUntilMs: Map<number, number>;
  /** When each LEASE under way was sent, by request. */
  readonly leases: Map<number, number>;
  /** Newest version each member said it has applied. An ACCEPT says nothing of the versions below. */
  readonly reached: Map<number, number>;
  /** What was chosen when each member last answered or caught up: so far it may have come in memory. */
  readonly heardAtVersion: Map<number, number>;
  lastHeldMs: number;
  /** Members that a version does not go to at once (`bystanders.ts`). */
  readonly bystanders: Set<NodeId>;
  /** Members that said since the last renewal that they vote on nothing for now: a BEGIN would be refused once more. */
  readonly away: Set<NodeId>;
  /** How many versions waited for each member's ACCEPT since the last renewal. */
  readonly helped: Map<NodeId, number>;
  /** When each member last asked something for its clients. */
  readonly callers: Map<NodeId, number>;
  /** The version that every member was told to be chosen, and the one that bystanders were. */
  told: number;
  bystandersTold: number;
  /** The newest version that did not go to bystanders. */
  passedBy: number;
  /** The timer after which they learn, or are asked, runs. */
  isPassingBy: boolean;
  /** Whether a COMMIT is to go: by its timer, or in this step, since a member has clients that wait for what is chosen. */
  telling: "never" | "soon" | "now";
  /** What waits is looked at again by a timer. */
  isGathering: boolean;
  trimVersion: number;
  /** How long versions took lately: when chosen, and for how long they were in flight. */
  readonly took: { readonly atMs: number; readonly tookMs: number }[];
  /** The newest history row that this leader proposed, by service: what it proposed is chosen, or it leads no more. */
  readonly histories: Map<string, number>;
};

export type Phase = "looking" | "electing" | "collecting" | "leading" | "following" | "syncing";
/** Who may follow whom; every phase may fall back to looking, and a sync may begin in any. */
export const paxosTransitions: Record<Phase, readonly Phase[]> = {
  looking: ["electing", "following", "syncing"],
  electing: ["collecting", "looking", "following", "syncing"],
  collecting: ["leading", "looking", "following", "syncing"],
  leading: ["looking", "following", "syncing"],
  following: ["looking", "electing", "syncing"],
  syncing: ["looking"],
};

export type Purpose =
  | { readonly kind: "vote"; readonly ballot: Ballot }
  /** `asked`: the request that its ACCEPT answers; null where this member leads. */
  | {
      readonly kind: "accept";
      readonly version: number;
      readonly ballot: Ballot;
      readonly asked: number | null;
    }
  | { readonly kind: "apply"; readonly upTo: number };

export type PaxosState = {
  readonly config: PaxosConfig;
  phase: Phase;
  /** Odd: electing. Even: settled. On disk before it is sent. Invariant: never falls, over crashes too. */
  epoch: number;
  /** On disk before any answer under it leaves. Invariant: never falls. */
  promised: Ballot;
  /** What the promise's own row is known to say. Invariant: no accepted row on disk is of a higher ballot than that row. */
  storedPromise: Ballot;
  /** The highest ballot seen anywhere: the next own one is above it. */
  seen: Ballot;
  /** Versions above `last` that this member accepted, each on disk before its ACCEPT leaves. */
  readonly accepted: Map<number, Entry>;
  /** Chosen versions that are not applied, without a gap, the first behind `applied`. */
  readonly unapplied: Chosen[];
  unappliedBytes: number;
  /** Versions that trims erased since the store's last commit began: the next one deletes their rows. */
  erasedCount: number;
  /** What these make of rows, laid over the snapshot by reads: those of the commit under way, and those that came since. */
  leaving: Layer;
  waiting: Layer;
  /** The newest of them, which are not in `waiting` yet (`waitingLayer`). */
  readonly unlaid: Entry[];
  /** Accepted rows up to here are gone from the disk: the next write of the acceptor takes along those that are applied. */
  dropped: number;
  /** Versions held: chosen ones are `[first, last]`, of which those up to `applied` are in the store. */
  first: number;
  last: number;
  /** SHA-256 of the batch of `last`: zeros where there is none. */
  lastHash: Hash;
  applied: number;
  /** Applying waits for more to come, is due, or is on its way to disk. */
  applying: "idle" | "waits" | "due" | "asked";
  /** How often its timer fired for what waits, and until when more is expected. */
  applyWaits: number;
  comesUntilMs: number;
  /** Somebody waits for changes of the store itself: they are not to be late. */
  isFollowed: boolean;
  /** A write found no space: applying is tried again after a while. */
  isFull: boolean;
  /** Versions up to here did not fit into the store, and none did since. */
  refusedUpTo: number | null;
  map: ClusterMap;
  /** Nobody is acked or promised before this: a lease given before the start may still run. */
  quietUntilMs: number;
  /** The lease given to a leader: nobody else is acked or promised until it is over. */
  lease: { readonly ballot: Ballot; readonly leader: NodeId; readonly untilMs: number } | null;
  /** Who leads, as far as this member knows. */
  leader: NodeId | null;
  /** The ballot that `leader` leads under. */
  leaderBallot: Ballot;
  /** Names this run of the process to a leader: the wall clock at its start. */
  run: number;
  /** The one candidate acked in an epoch. */
  acked: { readonly epoch: number; readonly candidate: NodeId } | null;
  electing: { readonly epoch: number; readonly acks: Map<number, Uint8Array> } | null;
  collecting: Collecting | null;
  leading: Leading | null;
  /** Elections won in a row whose COLLECT did not end. */
  failedCollects: number;
  /** This member ranks itself last until then. */
  demotedUntilMs: number;
  /** Acks of others since a leader was there: none of them made a majority. */
  vainAcks: number;
  /** A candidate that was acked and never led: its answers do not reach it. */
  shunned: { readonly candidate: NodeId; readonly epoch: number; readonly untilMs: number } | null;
  /** The catch-up under way. */
  fetching: { readonly peer: NodeId; readonly requestId: number } | null;
  /** Is asked for more as soon as what was learned is in the store. */
  fetchNext: NodeId | null;
  /** A peer whose first version is beyond what this node could take up. */
  mustSync: NodeId | null;
  /** The lowest version that a hold protects from trimming. */
  held: number | null;
  /** What other members acked to this one, or asked it for. */
  readonly memory: Memory;
  /** When each member was asked what it remembers of this disk; Infinity: it told this run. */
  readonly remindedMs: Map<NodeId, number>;
  /** Newest request to each peer when its process began: answers up to there are of its earlier run. */
  readonly askedBefore: Map<NodeId, number>;
  /** This disk is an old copy: it votes no more. On disk. */
  isRegressed: boolean;
  /** It was a peer that said so: nothing on this disk shows it but the row `paxos/regressed`, which may have found no room yet. */
  isToldRegressed: boolean;
  /** A write was refused for lack of space, or may be under way since before a sync: nothing is voted until the disk has been read again. */
  isInDoubt: boolean;
  /** By ticket, the oldest first. */
  readonly writing: Map<number, { readonly purpose: Purpose; readonly sinceMs: number }>;
  lastTicket: number;
  lastRequestId: number;
  /** Commands not proposed and not sent on. */
  queue: Command[];
  queueBytes: number;
  /**
   * Since when something was asked of whom, and nothing came from there; long since where its link was lost over it, and a leader's. What errors
   * and `/health` name the silent by: members that are asked nothing, as followers by each other, are not silent.
   */
  readonly unansweredMs: Map<NodeId, number>;
  /** Calls taken in this run, by sender: a repeated one is not done twice, whoever leads by then. */
  readonly calls: Map<NodeId, { readonly run: number; readonly numbers: Set<number> }[]>;
  /** Commands that a leader was asked for, by request. */
  readonly forwards: Map<number, { readonly command: Command; readonly to: NodeId }>;
  /** Outcomes by the version they were computed on, and the hash that it must have. */
  readonly outcomes: Map<number, { readonly hash: Hash; readonly list: readonly Outcome[] }>;
  /** Reads that wait for a leader's word that was not asked for yet. */
  reads: Read[];
  /** Those that the word under way is for: a later read must not join them. */
  asked: { readonly requestId: number; readonly reads: readonly Read[] } | null;
  /** Reads that wait until this node has come to a version. */
  due: Read[];
  isSweeping: boolean;
  /** A step has read as much as one may: reads go on by a timer. */
  isReadingLater: boolean;
};

export type PaxosEffect = Effect<Request, Answer>;

export type Turn = {
  readonly state: PaxosState;
  readonly services: readonly Service[];
  readonly snap: Snapshot;
  readonly timeMs: number;
  readonly upMs: number;
  readonly out: PaxosEffect[];
};

export function initialPaxos(config: PaxosConfig): PaxosState {
  return {
    config,
    phase: "looking",
    epoch: 0,
    promised: NO_BALLOT,
    storedPromise: NO_BALLOT,
    seen: NO_BALLOT,
    accepted: new Map(),
    unapplied: [],
    unappliedBytes: 0,
    erasedCount: 0,
    leaving: emptyLayer(),
    waiting: emptyLayer(),
    unlaid: [],
    dropped: 0,
    first: 1,
    last: 0,
    lastHash: ZERO_HASH,
    applied: 0,
    applying: "idle",
    applyWaits: 0,
    comesUntilMs: 0,
    isFollowed: false,
    isFull: false,
    refusedUpTo: null,
    map: configMap(config.members),
    quietUntilMs: 0,
    lease: null,
    leader: null,
    leaderBallot: NO_BALLOT,
    run: 0,
    acked: null,
    electing: null,
    collecting: null,
    leading: null,
    failedCollects: 0,
    demotedUntilMs: 0,
    vainAcks: 0,
    shunned: null,
    fetching: null,
    fetchNext: null,
    mustSync: null,
    held: null,
    memory: { rows: new Map(), unwritten: new Set() },
    remindedMs: new Map(),
    askedBefore: new Map(),
    isRegressed: false,
    isToldRegressed: false,
    isInDoubt: false,
    writing: new Map(),
    lastTicket: 0,
    lastRequestId: 0,
    queue: [],
    queueBytes: 0,
    unansweredMs: new Map(),
    calls: new Map(),
    forwards: new Map(),
    outcomes: new Map(),
    reads: [],
    asked: null,
    due: [],
    isSweeping: false,
    isReadingLater: false,
  };
}

// ------------------------------------------------------------------ questions

/** A chosen version that is not applied. */
export const unappliedAt = ({ unapplied }: PaxosState, version: number): Chosen | undefined =>
  unapplied[version - (unapplied[0]?.version ?? 0)];

export const selfOf = (state: PaxosState): Member | null => memberOf(state.map, state.config.self);

/** Members other than this node: nobody sends to itself. */
export const othersOf = ({ map, config }: PaxosState): readonly Member[] =>
  map.members.filter(({ id }) => id !== config.self);

/** Whether this node's disk counts, and nothing is in doubt about it. */
export function canVote(state: PaxosState): boolean {
  const self = selfOf(state);
  return (
    state.phase !== "syncing" &&
    !state.isInDoubt &&
    !state.isRegressed &&
    self !== null &&
    birthCounts(state.map, self.number, state.config.birth)
  );
}

export const leaseRuns = ({ lease }: PaxosState, upMs: number): boolean =>
  lease !== null && lease.untilMs > upMs;

/** The newest known cluster map: chosen, or proposed by this leader. */
export const newestMap = ({ leading, map }: PaxosState): ClusterMap =>
  leading?.maps.at(-1)?.map ?? map;

/** The map that says who a peer is: the newest, or the chosen one for a member that is being removed, whose vote that may take. */
export const mapOf = (state: PaxosState, peer: NodeId): ClusterMap =>
  memberOf(newestMap(state), peer) === null ? state.map : newestMap(state);

/** The map in force for a version: those of versions below it. */
export const mapFor = ({ leading, map }: PaxosState, version: number): ClusterMap =>
  leading?.maps.findLast((each) => each.version < version)?.map ?? map;

/** No leader before this one was ever settled: a majority had neither chosen nor accepted anything. So nobody ever granted a hold. */
export const isFirstReign = ({ ownVersion }: Leading): boolean => ownVersion === 1;

export const isSettled = ({ leading, last }: PaxosState): boolean =>
  leading !== null && last >= leading.ownVersion;

/** Whether a member's lease holds at this moment, as the leader counts it. */
export const leaseHolds = (
  { heldUntilMs }: Leading,
  { number }: Pick<Member, "number">,
  upMs: number,
): boolean => (heldUntilMs.get(number) ?? 0) > upMs;

/** Whether a majority's leases hold at this moment, this member's own included. */
export function leasesHold({ leading, map, config }: PaxosState, upMs: number): boolean {
  if (leading === null) return false;
  let count = 0;
  for (const member of map.members)
    if (member.id === config.self || leaseHolds(leading, member, upMs)) count++;
  return count >= majorityOf(map);
}

// ------------------------------------------------------------------ effects

/** What every message of Paxos says. BEGIN and ACCEPT name the fields themselves: each put would pay for the spread. */
export const scopeOf = ({
  config,
  epoch,
}: PaxosState): {
  readonly cluster: Uint8Array;
  readonly epoch: number;
  readonly birth: Uint8Array;
} => ({
  cluster: config.cluster,
  epoch,
  birth: config.birth,
});

export function send({ state, out, upMs }: Turn, to: NodeId, body: Request): number {
  if (!state.unansweredMs.has(to)) state.unansweredMs.set(to, upMs);
  const requestId = ++state.lastRequestId;
  out.push({ kind: "send", to, requestId, body });
  return requestId;
}

/** Why a member does not do what it was asked, and what the asker may not know. */
export type Refusal =
  | "stranger"
  | "synchronizing"
  | "quiet"
  | "leased"
  | "behind"
  | "promised"
  | "epoch"
  | "rank"
  | "gap"
  | "stale"
  | "trimmed"
  | "not-leader"
  | "busy";

export function refuse(turn: Turn, id: number, why: Refusal, text: string): void {
  const { state } = turn;
  mark(turn, `paxos.${why}`, text);
  const { promised, first, last } = state;
  answer(turn, id, {
    kind: "paxos.refused",
    ...scopeOf(state),
    why,
    promised,
    first,
    last,
    leader: state.leader ?? "",
  });
}

/**
 * One commit of what this member's vote rests on, with what it remembers of others. What is listed behind it waits for it.
 * Entries that are applied go with it: until then they lie there and say nothing that the versions do not.
 */
export function writeVote({ state, out, upMs }: Turn, purpose: Purpose, rows: Batch): void {
  const batch: Op[] = [];
  if (state.applied > state.dropped && !state.isRegressed) {
    batch.push(
      {
        op: "delRange",
        key: acceptsKeys.accepted(0),
        end: acceptsKeys.accepted(state.applied + 1),
      },
      { op: "put", key: acceptsKeys.applied(), value: u64be(state.applied) },
    );
    state.dropped = state.applied;
  }
  for (const row of rows) batch.push(row);
  takeUnwritten(state.memory, batch);
  out.push({ kind: "write", ticket: ticketOf(state, purpose, upMs), db: "accepts", batch });
}

/** What was listed from this place on rests on no write of this step, and waits for none: one may stall, or be refused. */
export function moveAhead({ out }: Turn, from: number): void {
  if (from === out.length) return;
  const write = out.findIndex(({ kind }) => kind === "write");
  if (write >= 0 && write < from) out.splice(write, 0, ...out.splice(from));
}

/** One commit of chosen versions to the store. It waits for no vote, and no vote for it. */
export function writeApply({ state, out, upMs }: Turn, upTo: number, batch: Batch): void {
  out.push({
    kind: "write",
    ticket: ticketOf(state, { kind: "apply", upTo }, upMs),
    db: "replicated",
    batch,
  });
}

function ticketOf(state: PaxosState, purpose: Purpose, sinceMs: number): number {
  state.writing.set(++state.lastTicket, { purpose, sinceMs });
  return state.lastTicket;
}

export function enter(turn: Turn, next: Phase): void {
  const { state } = turn;
  if (state.phase === next) return;
  invariant(
    paxosTransitions[state.phase].includes(next),
    `paxos: ${next} may follow ${state.phase}`,
  );
  state.phase = next;
  if (next !== "electing") state.electing = null;
  if (next !== "collecting") state.collecting = null;
}
