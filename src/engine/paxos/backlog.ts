/**
 * Says which of its own work a replica owes: an election, or a trim. It changes nothing.
 */
import type { OwedWork } from "../base/backlog.ts";
import { lostMembers } from "./silence.ts";
import type { PaxosState } from "./state.ts";
import { owedTrim } from "./trim.ts";

export function paxosBacklog(state: PaxosState, monotonicMs: number): OwedWork[] {
  if (["leading", "following", "syncing"].includes(state.phase))
    return owedTrim(state, monotonicMs);
  const silent = lostMembers(state, monotonicMs);
  const absence = silent.length === 0 ? "" : `, and has no answer from ${silent.join(", ")}`;
  return [{ job: "election", subject: "a leader", reason: `it is ${state.phase}${absence}` }];
}
