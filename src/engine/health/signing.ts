/**
 * Decides whether the log can sign new entries. A node applies it to what it sees itself, for its
 * metrics and events; an overview applies it to what all nodes report.
 */
import { LOG_HELD_ADVICE } from "../paxos/services/log-hold.ts";

export type SigningState =
  | { readonly state: "ok"; readonly reason: null }
  | { readonly state: "needs-init"; readonly reason: string }
  /** `isHeld` says that the log waits for `log resume`, and for nothing else. */
  | { readonly state: "blocked"; readonly reason: string; readonly isHeld: boolean };

export type SigningFacts = {
  readonly primary: string;
  readonly backupquorum: number;
  readonly secondaries: readonly string[];
  readonly down: readonly string[];
  readonly hasQuorum: boolean;
  /** The primary is known to have no checkpoint. */
  readonly needsInit: boolean;
  /** The error code that stopped the merge. */
  readonly latch: string | null;
  /** The log has entries, and waits for `log resume`. A log that was never used may wait unnoticed. */
  readonly isHeld: boolean;
  /** Entries have been waiting without any progress. */
  readonly isStalled: boolean;
};

/** The merge is stalled if entries wait this long and none is signed. */
export const STALLED_MS = 15_000;

export function assessSigning(facts: SigningFacts): SigningState {
  if (facts.needsInit)
    return {
      state: "needs-init",
      reason: `it has no checkpoint yet: run \`cairn log init\` on ${facts.primary}, or wait a moment if the nodes were started with --peers`,
    };
  const reason = obstacle(facts);
  if (reason === null) return { state: "ok", reason };
  const isHeld = obstacle({ ...facts, isHeld: false, isStalled: false }) === null && facts.isHeld;
  return { state: "blocked", reason, isHeld };
}

function obstacle(facts: SigningFacts): string | null {
  const { primary, backupquorum, secondaries, down, latch } = facts;
  if (latch !== null) return `the merge stopped with ${latch}: see \`cairn log status\``;
  if (facts.isHeld) return LOG_HELD_ADVICE;
  if (down.includes(primary)) return `its primary, ${primary}, is down, cut off or unable to write`;
  if (!facts.hasQuorum) return "the cluster has no quorum";
  const up = secondaries.filter((id) => !down.includes(id));
  if (up.length < backupquorum)
    return `backupquorum is ${backupquorum}, and only ${up.length} of ${secondaries.length} secondaries are up`;
  return facts.isStalled
    ? `entries have waited for over ${STALLED_MS / 1_000} s: see \`cairn merge explain\``
    : null;
}
