/**
 * A replica's state, as plain data (docs/design/paxos.md). Every function of a Paxos part takes a
 * `StepContext`, changes the state in place and appends its effects. Fields that are on disk say so. All
 * others are lost with the process. Safety rests on the part that `core/state.ts` describes, so start
 * reading there.
 */

import type { Effect, Snapshot } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { ZERO_HASH } from "../store/versions.ts";
import type { Answer, WireRequest } from "../wire/messages.ts";
import { type Ballot, NO_BALLOT } from "./ballot.ts";
import { initialMap, type PaxosMember } from "./cluster/cluster-map.ts";
import type { PaxosConfig } from "./config.ts";
import {
  type ChosenHistory,
  type CollectState,
  type Fitness,
  newVotes,
  type PaxosPhase,
  type Votes,
} from "./core/state.ts";
import type { PeerAcks } from "./remembered.ts";
import type { PaxosService } from "./services/services.ts";
import { type ApplyingState, newApplyingState } from "./state/applying.ts";
import { type ClientState, newClientState } from "./state/clients.ts";
import type { LeaderState } from "./state/leader.ts";
import { newPacingState, type PacingState } from "./state/pacing.ts";

/** A leadership transfer in progress (`handover.ts`). Meanwhile the leader proposes nothing new. */
export type Handover = {
  /** The IDs of the `paxos.step-aside` requests to answer when the transfer ends. */
  readonly requestIds: number[];
  /** The leadership offer, set once this node has resigned. `requestId` went to the first of `successors`. */
  offer: { readonly ballot: Ballot; readonly successors: PaxosMember[]; requestId: number } | null;
  /**
   * The followers that have not yet answered the release of their lease, with the ID of that request.
   * Until then, one may forward a write here, whose outcome it could not know if this node were gone.
   */
  readonly unreleased: Map<NodeId, number>;
};

/**
 * The allowed phase transitions. Every phase may fall back to looking, and a sync may start in any.
 */
export const paxosTransitions: Record<PaxosPhase, readonly PaxosPhase[]> = {
  looking: ["electing", "following", "syncing"],
  electing: ["collecting", "looking", "following", "syncing"],
  collecting: ["leading", "looking", "following", "syncing"],
  leading: ["looking", "following", "syncing"],
  following: ["looking", "electing", "syncing"],
  syncing: ["looking"],
};

export type PaxosWrite =
  | { readonly kind: "vote"; readonly ballot: Ballot }
  /** The write of an accepted entry. `beginId` is the ID of the BEGIN to answer, or null on the leader. */
  | {
      readonly kind: "accept";
      readonly version: number;
      readonly ballot: Ballot;
      readonly beginId: number | null;
    }
  | { readonly kind: "apply"; readonly upTo: number };

/** The fields that are `Readonly` here are changed only by the functions in `core/`. */
export type PaxosState = Readonly<ChosenHistory> &
  Fitness & {
    readonly config: PaxosConfig;
    readonly votes: Readonly<Votes>;
    readonly applying: ApplyingState;
    readonly pacing: PacingState;
    readonly clients: ClientState;
    collecting: Readonly<CollectState> | null;
    leading: LeaderState | null;
    /** Who leads, as far as this member knows. */
    leader: NodeId | null;
    /** The ballot that `leader` leads under. */
    leaderBallot: Ballot;
    electing: { readonly epoch: number; readonly acks: Map<number, Uint8Array> } | null;
    handover: Handover | null;
    /** A peer that has trimmed versions which this node lacks, so that a store sync is needed; or null. */
    mustSync: NodeId | null;
    /** The newest ballot and version that each peer has acked, kept to detect a peer restored from an old disk. */
    readonly memory: PeerAcks;
    /**
     * When each member was asked what it remembers of this disk. Infinity once it has answered this
     * process.
     */
    readonly remindedMs: Map<NodeId, number>;
    /**
     * For each peer, our newest request ID when it restarted. Replies up to that ID are from its
     * previous process.
     */
    readonly askedBefore: Map<NodeId, number>;
    /**
     * A peer reported that this disk is an old copy. Only the row `paxos/regressed` records that, and
     * it may not have been written yet for lack of space.
     */
    isToldRegressed: boolean;
    /** Writes in flight by ticket, oldest first. */
    readonly writing: Map<number, { readonly purpose: PaxosWrite; readonly sinceMs: number }>;
    lastTicket: number;
    lastRequestId: number;
  };

export type PaxosEffect = Effect<WireRequest, Answer>;

export type StepContext = {
  readonly state: PaxosState;
  readonly services: readonly PaxosService[];
  readonly snap: Snapshot;
  readonly timeMs: number;
  readonly monotonicMs: number;
  readonly out: PaxosEffect[];
};

export function initialPaxos(config: PaxosConfig): PaxosState {
  return {
    config,
    first: 1,
    last: 0,
    lastHash: ZERO_HASH,
    map: initialMap(config.members),
    phase: "looking",
    isRegressed: false,
    isInDoubt: false,
    votes: newVotes(),
    applying: newApplyingState(),
    pacing: newPacingState(),
    clients: newClientState(),
    collecting: null,
    leading: null,
    leader: null,
    leaderBallot: NO_BALLOT,
    electing: null,
    handover: null,
    mustSync: null,
    memory: { rows: new Map(), unwritten: new Set() },
    remindedMs: new Map(),
    askedBefore: new Map(),
    isToldRegressed: false,
    writing: new Map(),
    lastTicket: 0,
    lastRequestId: 0,
  };
}

/** Records that a successor should lead soon. `number` is null if only the resignation is known. */
export function expectSuccessor({ state, monotonicMs }: StepContext, number: number | null): void {
  state.pacing.succession = { number, untilMs: monotonicMs + state.config.timing.leaseMs };
}

export function setPaxosPhase(ctx: StepContext, next: PaxosPhase): void {
  const { state } = ctx;
  if (state.phase === next) return;
  invariant(
    paxosTransitions[state.phase].includes(next),
    `paxos: ${next} may follow ${state.phase}`,
  );
  state.phase = next;
  if (next !== "electing") state.electing = null;
  if (next !== "collecting") state.collecting = null;
}
