/**
 * Finds a leader behind a link that drops large packets (docs/design/progress.md). Its leases pass, but
 * forwarded writes never reach it, so it sees nothing overdue. A follower cannot tell whose link is at
 * fault. So it only reports the loss, and the leader sends a large probe to all followers.
 */
import { mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { majorityOf } from "./cluster-map.ts";
import { envelope, sendPaxos } from "./effects.ts";
import { otherVoters } from "./queries.ts";
import type { LeaderState } from "./state/leader.ts";
import type { StepContext } from "./state.ts";

/** A command below this size fits into a packet of any link, so its loss has another cause. */
const SMALL_BYTES = 1_000;
/** The padding of a large probe, which fills a jumbo frame. */
export const LARGE_PROBE_BYTES = 10_000;

/**
 * Reports a forwarded command that has timed out, if it was large. The report is a COMMIT of version
 * 0 under the leader's own ballot, which an earlier release ignores as late.
 */
export function reportLostForward(ctx: StepContext, leader: NodeId, bytes: number): void {
  const { state } = ctx;
  if (bytes < SMALL_BYTES) return;
  const ballot = state.leaderBallot;
  sendPaxos(ctx, leader, { kind: "paxos.commit", ...envelope(state), ballot, reached: 0 });
}

/** Sends the large probe, unless one is under way. It is a padded call, which every follower refuses. */
export function sendLargeProbe(ctx: StepContext, leading: LeaderState, reporter: NodeId): void {
  const { state, monotonicMs } = ctx;
  if (leading.pacing.largeProbe !== null) return;
  mark(ctx, "paxos.large-probe", `${reporter} got no answer to a large write: probes its links`);
  const call = {
    kind: "paxos.call",
    ...envelope(state),
    ballot: leading.ballot,
    run: state.clients.run,
    from: state.config.self,
    body: new Uint8Array(LARGE_PROBE_BYTES),
  } as const;
  const requestIds = otherVoters(state).map(({ id }) =>
    sendPaxos(ctx, id, { ...call, number: state.lastRequestId + 1 }),
  );
  leading.pacing.largeProbe = { sentMs: monotonicMs, unanswered: new Set(requestIds) };
}

/** Ends a large probe that is `afterMs` old. Returns whether it has failed to reach a majority. */
export function endLargeProbe(
  { state, monotonicMs }: StepContext,
  { pacing }: LeaderState,
  afterMs: number,
): boolean {
  const probe = pacing.largeProbe;
  if (probe === null || monotonicMs - probe.sentMs <= afterMs) return false;
  pacing.largeProbe = null;
  return state.map.members.length - probe.unanswered.size < majorityOf(state.map);
}
