/**
 * Chooses a sync provider (docs/design/store-sync.md). A candidate must have joined, not be syncing
 * itself, belong to this cluster, and have every version that this node has had. Preferred, in order:
 * members that have what a resumed copy needs, followers, fast responders, lower ranks. Each member's
 * last reply is kept, so that the choice can be explained. Sends nothing.
 */
import { equalBytes } from "../base/bytes.ts";
import type { NodeId } from "../base/ids.ts";
import type { VersionRange } from "../store/versions.ts";
import { type ResumePoint, resumePoint } from "./records.ts";
import type { SyncState, TimedProbeReply } from "./state.ts";

/** A member rated as a sync provider. `why` says why it cannot provide, and `behind` why another is preferred. */
export type ProviderCandidate = {
  readonly peer: NodeId;
  readonly why: string | null;
  readonly behind: string | null;
};

/** The version that a provider must have: the newest that this node had before, or ever served. */
export function neededVersion({ requester }: SyncState, own: VersionRange): number {
  return requester.flag === null ? Math.max(requester.floor, own.last) : requester.floor;
}

/**
 * The minimum version that a sync request demands of its provider. A forced sync uses the version at
 * the time of the request, since under writes every probe reply would look behind. Versions received
 * since then are replayed before the flag is cleared.
 */
export const minProviderVersion = (state: SyncState, own: VersionRange): number =>
  state.requester.isForced && state.requester.flag === null
    ? Math.max(state.requester.floor, state.requester.forcedAtVersion)
    : neededVersion(state, own);

/** Whether Paxos cannot catch up: every member that is ahead has trimmed the next version. */
export function cannotCatchUp(own: VersionRange, replies: Iterable<TimedProbeReply>): boolean {
  let isBehind = false;
  for (const reply of replies) {
    if (reply.synchronizing || reply.last <= own.last) continue;
    if (own.last + 1 >= reply.first) return false;
    isBehind = true;
  }
  return isBehind;
}

/** Providers' probe latencies are compared in buckets of this width. */
const PROBE_STEP_MS = 5;
/**
 * After this many failed transfers in a row from one provider, any other is preferred, even one
 * where the copy must start over.
 */
const PROVIDER_FAILURES_MAX = 3;

/** Where an interrupted copy resumes, or null if there is none. */
export const resumePointIfAny = ({
  config,
  requester: { cursor },
}: SyncState): ResumePoint | null =>
  cursor === null || cursor.isDelta || !config.isResuming ? null : resumePoint(cursor);

/** Whether a member could resume the partial copy, except that it has not yet reached the copy's version. */
export const isBehindCopy = (
  { first, last }: VersionRange,
  { oldest, version }: ResumePoint,
): boolean => first <= oldest + 1 && last < version;

/** For each sort criterion, the explanation for a candidate that loses on it. */
const BEHIND = [
  "",
  "follows nobody",
  "broke off before",
  "lacks versions that the copy began with",
  "leads",
  "answers later",
  null,
] as const;

/** All other members: the best provider first, and those that cannot provide last. */
export function rankProviders(
  state: SyncState,
  own: VersionRange,
  monotonicMs: number,
): readonly ProviderCandidate[] {
  const { config, requester } = state;
  const point = resumePointIfAny(state);
  const rated = config.members.flatMap((peer, rank) => {
    if (peer === config.self) return [];
    const reply = requester.replies.get(peer);
    const why = objection(state, own, peer, reply, monotonicMs);
    const rounds = Math.floor((requester.failures.get(peer) ?? 0) / PROVIDER_FAILURES_MAX);
    const startsOver =
      point !== null &&
      !(reply !== undefined && reply.first <= point.oldest && point.version <= reply.last);
    const steps = Math.floor((reply?.tookMs ?? 0) / PROBE_STEP_MS);
    return [
      {
        peer,
        why,
        order: [
          Number(why !== null),
          Number(reply?.leader === ""),
          rounds,
          Number(startsOver),
          Number(reply?.leader === peer),
          steps,
          rank,
        ],
      },
    ];
  });
  rated.sort((a, b) => byFirstDifference(a.order, b.order));
  return rated.map(({ peer, why, order }) => ({
    peer,
    why,
    behind: BEHIND[firstDifference(order, rated[0]?.order ?? order)] ?? null,
  }));
}

const firstDifference = (a: readonly number[], b: readonly number[]): number =>
  a.findIndex((value, at) => value !== b[at]);

function byFirstDifference(a: readonly number[], b: readonly number[]): number {
  const at = firstDifference(a, b);
  return at < 0 ? 0 : (a[at] ?? 0) - (b[at] ?? 0);
}

function objection(
  state: SyncState,
  own: VersionRange,
  peer: NodeId,
  reply: TimedProbeReply | undefined,
  monotonicMs: number,
): string | null {
  if (reply === undefined) return "says nothing";
  if (!equalBytes(reply.cluster, state.config.cluster)) return "is of another cluster";
  if (reply.synchronizing) return "is synchronizing itself";
  // Without a leader, an intact voter does not sync: the election may need its vote.
  const { flag, isVoteless } = state.requester;
  if (reply.leader === "" && flag === null && own.last > 0 && !isVoteless) return "follows nobody";
  const floor = minProviderVersion(state, own);
  if (reply.last < floor) return `has ${reply.last}, below the floor ${floor}`;
  if ((state.requester.avoided.get(peer) ?? 0) > monotonicMs)
    return "was busy or wrong a moment ago";
  return null;
}
