/**
 * Decides whether a store may be replaced when it is not simply too far behind. It may not until a
 * majority without this node shows that it has everything stored here, because this may be one of
 * the copies that made a version chosen. This file evaluates the replies of one probe round;
 * `requester.ts` sends the probes and acts on the result.
 */
import type { Requester, StepContext } from "./state.ts";

/**
 * Whether this store may be part of the majority that holds a chosen version, so that clearing it needs
 * the others' confirmation. A cleared store has nothing left to lose, and no cluster map that says who
 * votes.
 */
export const needsQuorumCheck = ({ isForced, flag }: Requester): boolean =>
  isForced && flag?.isCleared !== true;

/**
 * Counts the other voters that have this version. A replacement disk that does not vote yet is not
 * counted, whatever it holds.
 */
export function countVotersWith({ state, deps }: StepContext, version: number): number {
  let count = 0;
  for (const [peer, reply] of state.requester.replies)
    if (!reply.synchronizing && reply.last >= version && deps.votes(peer, reply.birth)) count++;
  return count;
}
