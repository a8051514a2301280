/**
 * A member's eligibility: whether it may ack and promise, and how it falls back to looking for a
 * leader (docs/design/paxos.md).
 */
import { equalBytes } from "../base/bytes.ts";
import { armTimer, mark } from "../base/effect-list.ts";
import { failNoOpReplies } from "./clients.ts";
import { anyMemberOf } from "./cluster/cluster-map.ts";
import { requeueReads } from "./core/reads.ts";
import { whyNoPromise } from "./core/votes.ts";
import { envelope, type PaxosRefusal, refuse, sendPaxos } from "./effects.ts";
import { otherVoters } from "./queries.ts";
import { type PaxosState, type StepContext, setPaxosPhase } from "./state.ts";

export const ELECT_TIMER = "elect";
export const RENEW_TIMER = "renew";
export const COLLECT_TIMER = "collect";

/**
 * Limit on writes in flight. Each vote is an unanswered request, and at 64 the leader's connection
 * is no longer read, so its leases and commits would be missed. And on a stalled disk, repeated
 * elections would queue so many votes that none would be in time.
 */
export const PENDING_WRITES_MAX = 32;
export const isDiskBacklogged = ({ writing }: PaxosState): boolean =>
  writing.size >= PENDING_WRITES_MAX;

/** Why this member cannot ack, promise or collect now, even for itself; or null. */
export function whyAbstains({ state, monotonicMs }: StepContext): PaxosRefusal | null {
  if (state.phase !== "syncing" && isDiskBacklogged(state)) return "busy";
  return whyNoPromise(state, monotonicMs);
}

/**
 * Why this disk has no vote, if an operator must fix it. Without a known leader our map may be
 * outdated, so a different disk ID is not reported. A missing member still is: a node that rejoins
 * has another disk or an invitation.
 */
export function whyNoVote(state: PaxosState, isInvited: () => boolean): string | null {
  const { isRegressed, map, config, leader } = state;
  if (isRegressed)
    return "its disk is missing data that it acknowledged, so it is an old copy (PAXOS_REGRESSED)";
  if (config.isBackup === true)
    return "its disk is a backup (if the other disks are lost, stop it and run `cairn node recover DIR`)";
  const self = anyMemberOf(map, config.self);
  // Before the first version the map is the config's, which lacks nodes added since.
  if (self === null)
    return map.version === 0 || isInvited() ? null : "it is no longer a member of the cluster";
  if (leader === null) return null;
  return equalBytes(self.birth, config.birth)
    ? null
    : `its disk (ID ${config.birth.toHex()}) is not the one that the members know (ID ${self.birth.toHex()})`;
}

/** How long a member ranks itself last, so that others get to lead. */
const DEMOTED_MS = 60_000;

export function rankSelfLast(ctx: StepContext, why: string): void {
  const { state, monotonicMs } = ctx;
  if (monotonicMs >= state.pacing.demotedUntilMs)
    mark(ctx, "paxos.demoted", `ranks itself last for ${DEMOTED_MS / 1_000} s: ${why}`);
  state.pacing.demotedUntilMs = monotonicMs + DEMOTED_MS;
}

/**
 * Stops electing, collecting, leading or following. Promises, accepted entries and the granted
 * lease remain.
 */
export function becomeLooking(ctx: StepContext): void {
  const { state } = ctx;
  if (state.phase === "looking" || state.phase === "syncing") return;
  requeueReads(state.clients);
  if (state.leading !== null) {
    failNoOpReplies(ctx);
    for (const { id } of state.leading.clients.earlyRequests)
      refuse(ctx, id, "not-leader", "stopped leading before it could read");
    state.leading = null;
    ctx.out.push({ kind: "disarm", timer: RENEW_TIMER });
  }
  state.leader = null;
  setPaxosPhase(ctx, "looking");
  armElection(ctx);
}

/**
 * Asks all members for their versions. The replies lead to a catch-up, or show that a sync is
 * needed.
 */
export function probeVersions(ctx: StepContext): void {
  for (const { id } of otherVoters(ctx.state))
    sendPaxos(ctx, id, { kind: "paxos.probe", ...envelope(ctx.state) });
}

/**
 * Schedules the next election, which hearing from a leader cancels. It is never before the granted
 * lease expires.
 */
export function armElection(ctx: StepContext): void {
  const { state, monotonicMs } = ctx;
  const { electMs } = state.config.timing;
  const leftMs = Math.max(
    0,
    state.votes.quietUntilMs - monotonicMs,
    (state.votes.lease?.untilMs ?? 0) - monotonicMs,
  );
  armTimer(ctx, ELECT_TIMER, Math.ceil(leftMs) + electMs, electMs);
}
