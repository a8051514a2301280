/**
 * The one rule by which a watched copy destroys: an object of the target is deleted or replaced for good only
 * if it came from this source, and the source's history has since replaced or deleted it.
 */
import type { Origin } from "./marks.ts";

/**
 * What becomes of the target's own objects, from the strongest to the weakest. Under `hold` the source is new
 * to the target, and they wait for the operator. `first` is the very first comparison, which destroys them.
 * Under `follow` they make way, and under `merge` only for a later change.
 */
const STANCES = ["hold", "first", "follow", "merge"] as const;
export type Stance = (typeof STANCES)[number];

/** The most ETags that are remembered for one name. */
const REPLACED_COUNT_MAX = 64;

/** What is known about the reasons to look at a name. */
export type Evidence = {
  readonly stance: Stance;
  /** The places that the last change came through, or null if the only reason is a comparison. */
  readonly via: readonly string[] | null;
  /** The ETags that the changes replaced or deleted. One is empty if its change found no object, and null if unknown. */
  readonly replaced: readonly (string | null)[];
  /** The time and the ETag of the last change, or null if there is none. */
  readonly last: { readonly timeMs: number; readonly etag: string } | null;
};

export function joinedEvidence(earlier: Evidence, later: Evidence): Evidence {
  const replaced = [...new Set([...earlier.replaced, ...later.replaced])];
  const stances = [earlier.stance, later.stance];
  if (replaced.length > REPLACED_COUNT_MAX) stances.push("follow");
  return {
    stance: STANCES.find((each) => stances.includes(each)) ?? "hold",
    via: later.via ?? earlier.via,
    replaced: replaced.slice(0, REPLACED_COUNT_MAX),
    last: later.last ?? earlier.last,
  };
}

/** An object of the target that the source does not have under that name. */
export type Obstacle = {
  readonly origin: Origin;
  readonly etag: string;
  readonly writtenMs: number;
  /** The target copies back, and has yet to send it. */
  readonly isUnsent: boolean;
  /** The target copies back, and has sent it. */
  readonly wasSent: boolean;
  /** The target is not a Cairn, so what 0.7.0 copied there has no mark. */
  readonly mayLackMark: boolean;
  /** When the source's object was written, or null if the source has none. */
  readonly rivalMs: number | null;
};

/**
 * Under `destroy` and `keep` the target follows the source, and under `keep` the object is set aside first.
 * Under `stay` it has won against the source's change. Under `hold` nothing happens until the operator decides.
 */
export type Fate = "destroy" | "keep" | "stay" | "hold";

export function fateOf(obstacle: Obstacle, evidence: Evidence, isSourceAccepted: boolean): Fate {
  const { origin, etag, writtenMs, isUnsent, wasSent, mayLackMark, rivalMs } = obstacle;
  const { stance, replaced, last } = evidence;
  if (replaced.includes(etag)) return "destroy";
  // A source whose machines were all put back to an older copy has the same history, but older objects.
  if (origin === "source") return rivalMs === null || rivalMs >= writtenMs ? "destroy" : "keep";
  if (origin === "earlier" || (isUnsent && stance === "merge")) return "keep";
  if (stance === "hold" || origin === "other") return isSourceAccepted ? "keep" : "hold";
  if (stance === "first" && !isUnsent) return "destroy";
  // A source of 0.7.0 does not say what a change replaced, and is followed as that release did.
  if (replaced.includes(null)) return mayLackMark ? "destroy" : "keep";
  // The source has had it and has moved on, though a comparison has taken the place of that change.
  if (wasSent && last === null) return "keep";
  return stance === "merge" && writtenMs > (rivalMs ?? last?.timeMs ?? 0) ? "stay" : "keep";
}

/** Whether a target that lacks the source's object must have had an earlier one, and so has deleted it. */
export const wasDeletedInTarget = ({ stance, replaced, last }: Evidence, etag: string): boolean =>
  stance === "merge" && last?.etag === etag && replaced.every(Boolean);
