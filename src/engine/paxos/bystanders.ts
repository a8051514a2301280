/**
 * Bystanders: followers that a version does not wait for. A proposal goes at once to just enough
 * followers for a majority with the leader, and to followers that have clients. The others learn
 * chosen versions in batches and write no votes for them. They are asked to vote if another
 * follower does not answer. This choice affects only speed, never what is decided.
 */
import type { NodeId } from "../base/ids.ts";
import { majorityOf } from "./cluster/cluster-map.ts";
import { isLeaderReady } from "./core/reads.ts";
import { newestMap } from "./core/voters.ts";
import { otherVoters } from "./queries.ts";
import type { LeaderState } from "./state/leader.ts";
import type { PaxosState, StepContext } from "./state.ts";

/** How often the leader sends COMMIT to bystanders: the followers that it does not ask to vote. */
export const LAZY_COMMIT_MS = 25;
/**
 * How long a version waits before it goes to bystanders, while the leader commits its store. Followers
 * usually commit at the same time, so another follower would not be faster.
 */
const APPLYING_MS = 150;
/**
 * With fewer versions per renewal than this, there are no bystanders: there is little to save, and
 * more copies sooner are better.
 */
const BUSY_COUNT = 8;

/** How long a version may be in flight before it is sent to all followers. */
export const broadcastAfterMs = ({ applying }: PaxosState): number =>
  applying.stage === "asked" ? APPLYING_MS : LAZY_COMMIT_MS;

/** Picks the followers that are spared from voting: those whose ACCEPT was least needed since the last renewal. */
export function pickBystanders({ state, monotonicMs }: StepContext, leading: LeaderState): void {
  const { awaitedCounts: helped, callers, bystanders } = leading.pacing;
  bystanders.clear();
  if (isLeaderReady(state) && Math.max(...helped.values()) >= BUSY_COUNT) {
    const others = otherVoters(state).map(({ id }) => id);
    const byHelp = others.toSorted((a, b) => (helped.get(b) ?? 0) - (helped.get(a) ?? 0));
    for (const id of byHelp.slice(majorityOf(newestMap(state)) - 1))
      if ((callers.get(id) ?? Number.NEGATIVE_INFINITY) < monotonicMs - state.config.timing.renewMs)
        bystanders.add(id);
  }
  helped.clear();
}

/**
 * A follower sent a request for its clients. They wait until it learns what is chosen, so it stops
 * being a bystander.
 */
export function activateFollower(
  { monotonicMs }: StepContext,
  leading: LeaderState,
  member: NodeId,
): void {
  const { pacing } = leading;
  pacing.callers.set(member, monotonicMs);
  if (!pacing.bystanders.delete(member)) return;
  pacing.announced = Math.min(pacing.announced, pacing.announcedToBystanders);
  pacing.announceWhen = "now";
}

/** Has all followers vote again, because a follower is not answering or the membership is about to change. */
export function clearBystanders(leading: LeaderState): void {
  const { pacing } = leading;
  if (pacing.bystanders.size > 0)
    pacing.announced = Math.min(pacing.announced, pacing.announcedToBystanders);
  pacing.bystanders.clear();
  pacing.awaitedCounts.clear();
}
