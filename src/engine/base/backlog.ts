/**
 * Background work that a node owes, and why it is not done. Each worker derives its rows from its own
 * guards when it is asked, so a real node and the REPL say the same (docs/reference/repl.md).
 */
import { type Wait, waitText } from "./waits.ts";

export type BackgroundJob =
  | "repair"
  | "conversion"
  | "rebalancing"
  | "collection"
  | "migration"
  | "delivery"
  | "upkeep"
  | "election"
  | "trimming"
  | "takeover"
  | "resync"
  | "growth"
  | "cleanup"
  | "snapshot"
  | "signing"
  | "publication";

export type Obstacle = {
  /** The guard that is false, with its values. */
  readonly reason: string;
  /** The time after which a timer lifts the guard. A mere retry does not count. */
  readonly leftMs?: number;
  /** Whether something else must change first, such as a node or a disk. */
  readonly isBlocked?: boolean;
  /** The messages that the work waits for. */
  readonly wait?: Wait;
};

export type OwedWork = Obstacle & { readonly job: BackgroundJob; readonly subject: string };

/** A worker lists at most this many of its subjects. */
export const OWED_PER_JOB_MAX = 20;

/** Whether one node's list may leave out subjects of a job. */
export const isCutShort = (owed: readonly OwedWork[]): boolean =>
  Map.groupBy(owed, ({ job }) => job)
    .values()
    .some(({ length }) => length >= OWED_PER_JOB_MAX);

/** The reason as a sentence. `sources` replace the bare names of the nodes that owe a message. */
export const obstacleText = ({ reason, wait }: Obstacle, sources?: readonly string[]): string =>
  wait === undefined ? reason : `${reason}; ${waitText(wait, sources)}`;

/** Says something of several nodes, as in `e is down` or `e, f are down`. */
export const nodesAre = (nodes: readonly string[], state: string): string =>
  `${nodes.join(", ")} ${nodes.length === 1 ? "is" : "are"} ${state}`;
