/**
 * The phases of a data disk, and the events that change them (docs/design/disks.md). Pure.
 * Invariant: a disk becomes `emptied` only on evidence, and `given-up` only by the operator's act.
 */
import { invariant } from "../../base/invariant.ts";

/** One uninterrupted period in which a disk is in use, identified by a unique `key`. */
export type DiskUsePeriod = { readonly key: number; readonly isApart: boolean };

/** Why a disk is out of use. */
export type DiskProblem = {
  readonly state: "missing" | "foreign" | "failed" | "stalled";
  readonly reason: string;
  /** Whether the disk failed while in use, so that health checks do not put it back into use. */
  readonly isLasting?: boolean;
  /** The directory of the other disk that this one duplicates. */
  readonly sameAs?: string;
};

export type DiskPhase =
  /** The disk's first check has not ended. */
  | { readonly name: "unchecked"; readonly isListed: boolean }
  | { readonly name: "serving"; readonly use: DiskUsePeriod }
  /** The disk is configured but unusable. `wasLeaving`: it was removed from the config since its last use. */
  | { readonly name: "out"; readonly trouble: DiskProblem; readonly wasLeaving: boolean }
  /** The disk was removed from the config and is being emptied. The last `emptyCount` checks found no data. */
  | { readonly name: "emptying"; readonly use: DiskUsePeriod; readonly emptyCount: number }
  /** The disk is to be emptied, but out of use. The node reports it and waits. */
  | { readonly name: "stranded"; readonly trouble: DiskProblem }
  /** The disk was removed from the config while it was lost. If it returns, it is still emptied. */
  | { readonly name: "given-up"; readonly trouble: DiskProblem }
  | { readonly name: "emptied" };

export type DiskEvent =
  | { readonly kind: "listed" | "unlisted" }
  /** The operator has run `use-disk`. */
  | { readonly kind: "accepted" }
  /** The disk's ownership marker was found under another path, which is in use. */
  | { readonly kind: "moved" }
  | { readonly kind: "usable"; readonly use: DiskUsePeriod }
  | { readonly kind: "troubled"; readonly trouble: DiskProblem }
  | { readonly kind: "searched"; readonly hasData: boolean };

export const DISK_UNRESPONSIVE: DiskProblem = {
  state: "stalled",
  reason: "it has not answered yet",
};
/** A disk must be found empty this many times in a row, so that every worker has stopped filling it. */
const EMPTY_CHECKS = 3;

export const isDiskListed = (phase: DiskPhase): boolean =>
  phase.name === "unchecked" ? phase.isListed : phase.name === "serving" || phase.name === "out";

/** Whether a disk is known to be lost. A stalled disk is not. */
const isLost = ({ state }: DiskProblem): boolean => state !== "stalled";

export function nextDiskPhase(phase: DiskPhase, event: DiskEvent): DiskPhase {
  switch (event.kind) {
    case "listed":
      return isDiskListed(phase) ? phase : listed(phase);
    case "unlisted":
      return unlisted(phase);
    case "troubled":
      return troubled(phase, event.trouble);
    case "accepted":
      if (!("trouble" in phase)) return phase;
      return { ...phase, trouble: { ...phase.trouble, isLasting: false } };
    case "moved":
      if (isDiskListed(phase) || !("trouble" in phase)) return phase;
      return isLost(phase.trouble) ? { name: "emptied" } : phase;
    case "usable":
      invariant(!("use" in phase), "a disk has one use at a time");
      if (isDiskListed(phase)) return { name: "serving", use: event.use };
      return phase.name === "emptied" ? phase : { name: "emptying", use: event.use, emptyCount: 0 };
    case "searched": {
      if (phase.name !== "emptying") return phase;
      const emptyCount = event.hasData ? 0 : phase.emptyCount + 1;
      return emptyCount < EMPTY_CHECKS ? { ...phase, emptyCount } : { name: "emptied" };
    }
  }
}

function listed(phase: DiskPhase): DiskPhase {
  if ("use" in phase) return { name: "serving", use: phase.use };
  if ("trouble" in phase) return { name: "out", trouble: phase.trouble, wasLeaving: true };
  return { name: "unchecked", isListed: true };
}

function unlisted(phase: DiskPhase): DiskPhase {
  if (phase.name === "unchecked") return { ...phase, isListed: false };
  if (phase.name === "serving") return { name: "emptying", use: phase.use, emptyCount: 0 };
  if (phase.name !== "out") return phase;
  const { trouble, wasLeaving } = phase;
  return { name: isLost(trouble) || wasLeaving ? "given-up" : "stranded", trouble };
}

function troubled(phase: DiskPhase, trouble: DiskProblem): DiskPhase {
  if (phase.name === "emptied") return phase;
  if (phase.name === "emptying") return { name: "stranded", trouble };
  if ("trouble" in phase) {
    // Removing a disk clears its failure, so that the next disk mounted there is tried.
    const isGone = trouble.state === "missing" || trouble.state === "foreign";
    return phase.trouble.isLasting === true && !isGone ? phase : { ...phase, trouble };
  }
  const out: DiskPhase = { name: "out", trouble, wasLeaving: false };
  // The operator may have changed the list while the node was stopped.
  return isDiskListed(phase) ? out : unlisted(out);
}
