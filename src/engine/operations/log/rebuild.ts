/**
 * Replaces a node's `log/` with a copy fetched from the other members (docs/design/log.md). The
 * storage role keeps only its intact entries, so unless it is forced, a rebuild begins only if other
 * nodes hold every entry that has a receipt.
 */
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import type { TreeHead } from "../../log/merge/config.ts";
import { readSth } from "../../log/merge/files.ts";
import { isLogUpgradeDue, PUT_BUNDLE_FORMAT } from "../../log/merge/log-format.ts";
import { mergeRows } from "../../log/merge/records.ts";
import {
  chooseTarget,
  type FetchTarget,
  fetchCopy,
  surveyCopies,
} from "../../log/merge/repair/fetch-copy.ts";
import type { RepairRun } from "../../log/merge/repair/run.ts";
import { type IntactRows, salvagePending, salvageTree } from "../../log/merge/repair/salvage.ts";
import { logKeys } from "../../store/keys.ts";

/** The previous `log/`, kept until the next rebuild. */
export const DAMAGED_LOG_DIR = "log.damaged";
/** While this file exists, `log/` is incomplete and nothing may use it. */
export const REBUILD_FILE = "log.rebuild";

/** Operations on a node's whole log database: checking, closing and rebuilding it. */
export type LogFiles = {
  /** What is wrong with the database's own pages, or null. */
  auditPages(): Task<string | null>;
  /** Returns and clears a merge step's report of a failed read, or null if there is none. */
  takeSuspect(): string | null;
  close(): Task;
  isRebuilding(): boolean;
  /**
   * Sets the damaged log aside, opens an empty one, and deletes the merge files that refer to the old
   * one. After a crash it may be called again: only the first `log/` is kept.
   */
  beginRebuild(): Task;
  /** The rows that are intact in the log that was set aside, from this key on. */
  setAsideRows(from?: Uint8Array): IntactRows;
  endRebuild(): Task;
};

/** When to rebuild. An operator forces `always` and `or-salvage`; the latter falls back on the damaged file. */
export type RebuildPolicy = "if-safe" | "always" | "or-salvage";

/**
 * Chooses the member's copy from which to rebuild the log, or null to salvage the damaged file. Throws
 * NOT_ALLOWED if only a forced rebuild can go ahead, and UNAVAILABLE if no other node has every signed
 * entry.
 */
export function* planRebuild(
  files: LogFiles,
  run: RepairRun,
  when: RebuildPolicy,
): Task<FetchTarget | null> {
  const { config } = run;
  const signed = newestSigned(run);
  const others = yield* surveyCopies(run);
  const refuse = (why: string): never => {
    throw new EngineError("NOT_ALLOWED", why);
  };
  if (when === "if-safe" && others.missing.length > 0)
    refuse(`a rebuild waits for ${others.missing.join(", ")}: silent or damaged too`);
  const target = chooseTarget(config, others, signed);
  if (target === null) {
    const why = `no other node has all ${signed?.size ?? 0} signed entries`;
    if (when === "always") throw new EngineError("UNAVAILABLE", why);
    return when === "or-salvage" ? null : refuse(`${why}, so a rebuild keeps only what is intact`);
  }
  const isOnlyStorage = config.storagequorum < 2 && config.storages.includes(config.self);
  if (when === "if-safe" && isOnlyStorage && !files.isRebuilding())
    refuse("with storagequorum 1, a rebuild may lose unsigned entries that only this node stores");
  return target;
}

/** Rebuilds `log/`. Nothing else may use it meanwhile, or after a failure, until a later call succeeds. */
export function* rebuildLog(files: LogFiles, run: RepairRun, target: FetchTarget | null): Task {
  yield* files.beginRebuild();
  if (unlessDamaged(() => run.read(isLogUpgradeDue)) === true)
    yield* run.write([PUT_BUNDLE_FORMAT]);
  if (target !== null) yield* fetchCopy(run, target);
  else yield* salvageTree(run, files.setAsideRows(), newestSigned(run)?.size ?? 0);
  yield* salvagePending(run, files.setAsideRows(logKeys.storage(run.config.log)));
  yield* files.endRebuild();
}

/** The newest signed head that this node knows of outside `log/`. */
function newestSigned({ config, read }: RepairRun): Pick<TreeHead, "size" | "root"> | null {
  return read((snap) => {
    const register = unlessDamaged(() => mergeRows.register(snap, config.log))?.head ?? null;
    const sth = readSth(snap, config);
    return sth.kind === "ok" && sth.value.size > (register?.size ?? -1) ? sth.value : register;
  });
}
