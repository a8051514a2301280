/**
 * The state of applying: chosen versions on their way into the store, and the space for them.
 */
import type { PaxosEntry } from "../core/state.ts";
import { emptyOverlay, type RowOverlay } from "../services/overlay.ts";

/**
 * A chosen version that waits to be applied. It has few fields, because there are thousands and the
 * garbage collector scans them all.
 */
export type ChosenEntry = Pick<PaxosEntry, "version" | "ballot" | "batch">;

export type ApplyingState = {
  /** The newest version in the store. */
  applied: number;
  /** Chosen but unapplied versions, consecutive from `applied` + 1. */
  readonly unapplied: ChosenEntry[];
  unappliedBytes: number;
  /** Versions that trims erased since the store's last commit began: the next one deletes their rows. */
  erasedCount: number;
  /** The append-only rows chosen since the store's last commit began, not counting each version's first. */
  appendedCount: number;
  /** Rows that large versions have deleted since the last commit began. */
  deletedCount: number;
  /** The last version of a large backlog that is being applied in several commits. */
  partsUpTo: number;
  /** The row changes being committed to the store. Reads overlay these, and the newer ones in `waiting`. */
  leaving: RowOverlay;
  waiting: RowOverlay;
  /** The newest unapplied versions, not yet merged into `waiting` (see `mergeWaiting`). */
  readonly unmerged: PaxosEntry[];
  /**
   * Accepted rows up to this version are deleted from disk. The acceptor's next write deletes those
   * applied since.
   */
  dropped: number;
  /** Whether applying is idle, waiting for more versions, due, or being written. */
  stage: "idle" | "waits" | "due" | "asked";
  /** How many times the apply timer has postponed the commit of the current backlog. */
  applyWaits: number;
  comesUntilMs: number;
  /** The end of the pause after a store commit, during which even sparse writes postpone the next commit. */
  restsUntilMs: number;
  /** A client is watching the store, so applying must not be delayed long. */
  isFollowed: boolean;
  /** A write found no space: applying is tried again after a while. */
  isFull: boolean;
  /** The free disk space for the store, as the driver last reported it. */
  roomBytes: number;
  /** The free bytes of each follower that has reported low space, by member number (`space.ts`). */
  readonly peerFreeBytes: Map<number, number>;
  /** Bytes that the store holds, as a leader last measured them. */
  storeBytes: number;
  /** The last version of a commit that failed on a full disk, or null once a commit has succeeded. */
  refusedUpTo: number | null;
  /** The lowest version that running store syncs protect from trimming, or null. */
  held: number | null;
};

export const newApplyingState = (): ApplyingState => ({
  applied: 0,
  unapplied: [],
  unappliedBytes: 0,
  erasedCount: 0,
  appendedCount: 0,
  deletedCount: 0,
  partsUpTo: 0,
  leaving: emptyOverlay(),
  waiting: emptyOverlay(),
  unmerged: [],
  dropped: 0,
  stage: "idle",
  applyWaits: 0,
  comesUntilMs: 0,
  restsUntilMs: 0,
  isFollowed: false,
  isFull: false,
  roomBytes: Number.POSITIVE_INFINITY,
  peerFreeBytes: new Map(),
  storeBytes: 0,
  refusedUpTo: null,
  held: null,
});
