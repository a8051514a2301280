/**
 * Words what keeps a leader from trimming old versions. It imports no code of the core, since commands use it.
 */

/** Explains why the leader cannot trim more Paxos versions. */
export function trimLimitText({
  by,
  waitMs,
}: {
  readonly by: string;
  readonly waitMs: number;
}): string {
  switch (by) {
    case "keep":
      return "the newest versions are kept";
    case "hold":
      return "a store sync holds the versions that it needs";
    case "new-leader":
      return `a new leader does not trim for ${Math.ceil(waitMs / 1_000)} s, as the previous leader's holds may still be live`;
    case "apply":
      return "the leader has not applied more";
    case "commit":
      return "the leader is writing earlier trims to its store";
    case "count":
      return "one proposal cannot trim more";
    case "trim":
      return "a trim is under way";
    case "proposals":
      return "proposals are under way";
    default:
      return `member ${by} has not caught up further`;
  }
}
