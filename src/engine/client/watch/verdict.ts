/**
 * The one table by which a watched copy decides about a name (docs/design/watch.md). It overwrites or deletes
 * only what it has written itself, or what it has proved to be older. It makes no request.
 */
import type { Evidence } from "./evidence.ts";
import type { Origin } from "./marks.ts";

type Written = {
  readonly etag: string;
  /** When the object was first written, by the clock of the site where that happened. */
  readonly writtenMs: number;
};

export type TargetObject = Written & {
  readonly origin: Origin;
  /** Whether the target's own copy has sent it to the source. Null if the target does not copy back. */
  readonly isSent: boolean | null;
  /** Its store is not Cairn, and its metadata leaves no room for a mark. */
  readonly cannotBeMarked: boolean;
};

export type Facts = Evidence & {
  /** `isEcho` means that the source has got its object from the target, and `isRecentEcho` since that one's last restore. */
  readonly source: (Written & { readonly isEcho: boolean; readonly isRecentEcho: boolean }) | null;
  readonly target: TargetObject | null;
  /** The greatest difference. `attributes` are tags and locks, and a missing object differs in `data`. */
  readonly difference: "none" | "attributes" | "headers" | "data";
  /** Both have an object, and the source's is the later write. Both directions agree on that. */
  readonly isSourceLater: boolean;
  /**
   * What the target says of its changes of this name, or null until the table has asked. It is `behind` if its
   * copy to the source has a comparison or a third site's change ahead, and `elsewhere` if it only has others.
   */
  readonly outbox: "empty" | "waiting" | "behind" | "elsewhere" | null;
  /** The target's watermark covers the source's object. It comes with `outbox`. */
  readonly wasReceived: boolean;
  /** In a refill, the ETags that a target which lacks the object has removed under its name since its restore. */
  readonly removed: readonly string[];
  readonly deletesExtra: boolean;
  readonly overwrites: boolean;
  /** The operator has named this source with `--new-source`. */
  readonly isAccepted: boolean;
};

export type Verdict =
  /** Nothing is to be done. */
  | "none"
  /** The table needs `outbox`, which costs a request. */
  | "ask"
  /** The name fails until the other direction has sent the target's change. */
  | "wait"
  /** The name fails until the source has the target's object, or the operator decides. */
  | "hold"
  /** The target's object came from another source, and this one has it too. */
  | "adopt"
  /** The target gets the source's tags and locks. */
  | "amend"
  /** The target gets the source's object, or loses its own if the source has none. */
  | "follow"
  /** The same, once the target's object has been kept aside. */
  | "displace"
  /** The source's write wins over the target's deletion. */
  | "revive"
  /** The target's object wins. */
  | "stay";

export function verdictOf(facts: Facts): Verdict {
  const { source, target, difference, reason } = facts;
  if (reason === "check" && !isLost(facts)) return "none";
  if (source === null)
    return target === null || !facts.deletesExtra ? "none" : onDeletion(facts, target);
  if (target !== null && difference === "none") return target.origin === "other" ? "adopt" : "none";
  if (target !== null && !facts.overwrites) return "none";
  if (difference === "attributes") return onReturn(facts) ?? "amend";
  if (target !== null && isUnsent(facts, target) && !facts.isSourceLater) return "wait";
  // A target that is filled again has lost its own objects, and its changes wait for their return.
  const isRefill = reason === "refill" && facts.last === null;
  // A write that the restored site has never seen wins over its deletion, like any concurrent one.
  if (isRefill && target === null && facts.removed.length > 0)
    return facts.removed.includes(source.etag) || source.isEcho ? "none" : "revive";
  const objection = onAbsence(facts) ?? (isRefill ? null : onReturn(facts));
  if (objection !== null) return objection;
  if (target === null) return wasDeletedInTarget(facts) ? "revive" : "follow";
  const verdict = onObstacle(facts, target);
  return verdict === "displace" && difference === "headers" ? "follow" : verdict;
}

function onDeletion(facts: Facts, target: TargetObject): Verdict {
  if (isUnsent(facts, target)) return "wait";
  const verdict = onObstacle(facts, target);
  // An empty source is more likely a mistake than an order to empty the target.
  return facts.isSourceEmpty && verdict !== "hold" ? "none" : verdict;
}

/** Decides about an object of the target that is in the source's way. The first row that fits counts. */
function onObstacle(facts: Facts, target: TargetObject): Verdict {
  const { source, reason, last } = facts;
  const { origin, writtenMs, isSent } = target;
  const unlessAccepted = facts.isAccepted ? "displace" : "hold";
  if (wasReplacedInSource(facts, target)) return "follow";
  // A source whose machines were all put back to an older copy has the same history, but older objects.
  if (origin === "source")
    return source === null || source.writtenMs >= writtenMs ? "follow" : "displace";
  if (origin === "earlier") return "displace";
  // A rebuilt source begins like any new one, and its later writes may only be those of an empty application.
  if (reason === "first") return unlessAccepted;
  // It has lost against the source's later write, or it would still wait.
  if (isSent === false) return "displace";
  // The source has had it and has moved on, so the two are not concurrent and no clock is asked.
  if (isSent === true) return "displace";
  if (origin === "other") return unlessAccepted;
  const rivalMs = source?.writtenMs ?? last?.timeMs;
  return rivalMs !== undefined && writtenMs <= rivalMs ? "displace" : "stay";
}

/** Whether a change has done away with this very write. An equal ETag alone may be a later write of the same data. */
function wasReplacedInSource({ replaced, last }: Facts, target: TargetObject): boolean {
  const alike = replaced.filter(({ etag }) => etag === target.etag);
  if (last === null || alike.length === 0) return false;
  return (
    isFromSource(target) ||
    target.cannotBeMarked ||
    target.isSent === true ||
    alike.some(({ writtenMs }) => writtenMs === target.writtenMs) ||
    target.writtenMs <= last.timeMs
  );
}

/**
 * What speaks against a comparison's filling in an object that the target lacks, or null. If the target has
 * had it, and its changes may be on their way to the source, then it has deleted it.
 */
function onAbsence({ source, target, reason, last, outbox, wasReceived }: Facts): Verdict | null {
  if (target !== null || last !== null) return null;
  if (reason !== "gap" && reason !== "check" && source?.isRecentEcho !== true) return null;
  if (outbox === null) return "ask";
  const hasHad = wasReceived || reason === "check" || source?.isEcho === true;
  return hasHad && outbox !== "empty" ? "none" : null;
}

/**
 * What speaks against giving the target what it has had before, or null. It may have changed that name
 * since. If it has not, this is an undo or a loss. If both objects would go back, the later one does.
 */
function onReturn(facts: Facts): Verdict | null {
  const { source, target, outbox } = facts;
  if (source?.isEcho !== true && facts.reason !== "check") return null;
  if (target !== null && isFromSource(target) && facts.isSourceLater) return null;
  if (outbox === null) return "ask";
  if (outbox === "waiting") return facts.reason === "check" ? "none" : "wait";
  // In a ring, the target's next change may be on its way through another site.
  return outbox === "elsewhere" && facts.last === null && source?.isEcho === true ? "none" : null;
}

const isFromSource = ({ origin }: TargetObject): boolean =>
  origin === "source" || origin === "earlier";

/** Whether the other direction has yet to bring this object, or to bring it back after a restore. */
const isUnsent = ({ last }: Facts, { origin, isSent }: TargetObject): boolean =>
  isSent === false && (origin === "earlier" ? last === null : origin !== "source");

/** Whether the target lacks the source's object, or has gone back to an older copy of it. */
const isLost = ({ source, target }: Facts): boolean =>
  source !== null &&
  (target === null || (target.origin === "source" && target.writtenMs < source.writtenMs));

/** Whether a target that lacks the source's object must have had an earlier one, and so has deleted it. */
const wasDeletedInTarget = ({ reason, replaced, last, source }: Facts): boolean =>
  reason === "change" && last?.etag === source?.etag && replaced.every(({ etag }) => etag);
