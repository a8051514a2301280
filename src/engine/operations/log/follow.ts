/**
 * How a node takes its role under a new primary (docs/design/promotion.md): which term it follows, and
 * in what order its log and its config change.
 */
import type { Op, Snapshot } from "../../base/effects.ts";
import { invariant } from "../../base/invariant.ts";
import type { Task } from "../../host/task.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import {
  currentFence,
  type FollowPlan,
  planFollow,
  termsAfter,
} from "../../log/merge/promotion/follow.ts";
import type { LogTerm } from "../../paxos/services/register.ts";

export type FollowDeps = {
  /** Returns the current merge config, which `recordTerm` changes. */
  config(): MergeConfig;
  /** Runs `work` on a snapshot of the node's log and its replicated store. */
  read<T>(work: (snap: Snapshot) => T): T;
  /** Throws if the config would be invalid with this primary and epoch. */
  checkTerm(term: LogTerm): Task;
  /** Runs the work while nothing else writes the log, and then starts the log's part of the node again. */
  whileStopped<T>(work: Task<T>): Task<T>;
  /** Truncates the log by committing the batch, after deleting the merge files that refer to the old entries. */
  cutLog(batch: readonly Op[]): Task;
  recordTerm(term: LogTerm): Task;
};

/** Returns the log's newest committed primary and epoch, or null if this node already follows them. */
export function termToFollow(snap: Snapshot, config: MergeConfig): LogTerm | null {
  const epoch = Math.min(config.epoch, currentFence(snap, config).epoch);
  return termsAfter(snap, config.log, epoch)?.last ?? null;
}

/**
 * Switches this node to a new primary and epoch: first its log, then its config. Returns null if the
 * log had already switched, as after a crash in between.
 */
export function* followTerm(deps: FollowDeps, term: LogTerm): Task<FollowPlan | null> {
  yield* deps.checkTerm(term);
  return yield* deps.whileStopped(changeRole(deps, term));
}

function* changeRole(deps: FollowDeps, term: LogTerm): Task<FollowPlan | null> {
  const config = deps.config();
  const following = deps.read((snap) => {
    const first = termsAfter(snap, config.log, currentFence(snap, config).epoch)?.first;
    if (first === undefined || first.epoch > term.epoch) return null;
    return planFollow(snap, config, { first, last: term });
  });
  if (following !== null) yield* deps.cutLog(following.batch);
  const { epoch } = deps.read((snap) => currentFence(snap, config));
  invariant(epoch >= term.epoch, `the log of ${config.self} follows a term before its config does`);
  yield* deps.recordTerm(term);
  return following;
}
