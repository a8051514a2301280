/**
 * Says what each request at a replica waits for. It only reads the queues of `clients.ts`.
 */

import type { NodeId } from "../base/ids.ts";
import type { OpenWait, Wait } from "../base/waits.ts";
import { expiryMsOf } from "../paxos/clients.ts";
import { hasLeaseQuorum, leaseHolds } from "../paxos/core/leases.ts";
import { isLeaderReady } from "../paxos/core/reads.ts";
import { hasClientCapacity } from "../paxos/history.ts";
import { isMajorityPresent, otherVoters } from "../paxos/queries.ts";
import type { AwaitedCall } from "../paxos/services/command.ts";
import type { LeaderState } from "../paxos/state/leader.ts";
import type { PaxosState } from "../paxos/state.ts";
import type { WireRequest } from "../wire/messages.ts";

type Obstacle = Omit<Wait, "leftMs">;

const TURN: Obstacle = { reason: "turn", from: [] };

/** The waiting requests, the furthest along first. */
export function* paxosWaits(state: PaxosState, monotonicMs: number): Generator<OpenWait> {
  const { clients, leading, leader } = state;
  const expiryMs = expiryMsOf(state, monotonicMs);
  const open = (call: AwaitedCall, body: WireRequest | null, obstacle: Obstacle): OpenWait => ({
    id: call.id,
    request: body?.kind ?? "write",
    wait: { ...obstacle, leftMs: expiryMs(call) - monotonicMs },
  });
  for (const read of clients.due)
    yield open(read, read.ask, versionObstacle(state, read.onVersion));
  for (const [version, { list }] of clients.outcomes)
    for (const outcome of list) yield open(outcome, null, versionObstacle(state, version));
  for (const [call, { command, to }] of clients.forwards)
    yield open(command, command.body, { reason: "forwarded", from: [to], call });
  const { requestId: call = 0, reads = [] } = clients.versionRequest ?? {};
  for (const read of reads)
    yield open(read, read.ask, { reason: "read-version", from: leaderOf(state), call });
  for (const read of clients.reads)
    yield open(read, read.ask, readObstacle(state, read.onVersion, monotonicMs));
  for (const { id } of leading?.clients.earlyRequests ?? []) {
    const wait = { ...readObstacle(state, 0, monotonicMs), leftMs: null };
    yield { id, request: "paxos.version-req", wait };
  }
  const queued: Obstacle =
    leading !== null
      ? proposalObstacle(state, leading, monotonicMs)
      : leader === null
        ? election(state)
        : { reason: "forward-window", from: [leader] };
  for (const command of clients.queue) yield open(command, command.body, queued);
}

const leaderOf = ({ leader }: PaxosState): NodeId[] => (leader === null ? [] : [leader]);

function election(state: PaxosState): Obstacle {
  const own = state.writing.size > 0 ? [state.config.self] : [];
  return { reason: "election", from: [...own, ...otherVoters(state).map(({ id }) => id)] };
}

/** Versions are chosen in order, so every later one waits for the next. */
function nextAccept(state: PaxosState, leading: LeaderState): Obstacle {
  const version = state.last + 1;
  const own = state.votes.accepted.get(version)?.stored === true ? [] : [state.config.self];
  const others = otherVoters(state).filter(
    ({ number }) => leading.accepts.get(version)?.has(number) !== true,
  );
  return { reason: "accept", subject: version, from: [...own, ...others.map(({ id }) => id)] };
}

function proposalObstacle(state: PaxosState, leading: LeaderState, monotonicMs: number): Obstacle {
  if (!isMajorityPresent(state, monotonicMs)) return leases(state, leading, monotonicMs);
  if (leading.newest > state.last) return nextAccept(state, leading);
  if (state.handover !== null)
    return { reason: "handover", from: otherVoters(state).map(({ id }) => id) };
  return !hasClientCapacity(state)
    ? { reason: "disk", subject: "earlier versions", from: [state.config.self] }
    : TURN;
}

function versionObstacle(state: PaxosState, version: number): Obstacle {
  const { leading, leader, last } = state;
  if (version <= last) return TURN;
  if (leading !== null && leading.newest > last) return nextAccept(state, leading);
  if (leader === null) return election(state);
  return { reason: "version", subject: version, from: leading === null ? [leader] : [] };
}

function readObstacle(state: PaxosState, version: number, monotonicMs: number): Obstacle {
  const { leading, leader } = state;
  if (leading === null && leader === null) return election(state);
  if (leading === null) {
    const earlier = state.clients.versionRequest?.requestId;
    return { reason: "read-version", from: leaderOf(state), ...(earlier && { call: earlier }) };
  }
  if (!isLeaderReady(state)) return nextAccept(state, leading);
  if (hasLeaseQuorum(state, monotonicMs)) return versionObstacle(state, version);
  return leases(state, leading, monotonicMs);
}

function leases(state: PaxosState, leading: LeaderState, monotonicMs: number): Obstacle {
  const lacking = otherVoters(state).filter((each) => !leaseHolds(leading, each, monotonicMs));
  return { reason: "leases", from: lacking.map(({ id }) => id) };
}
