/**
 * Replaces a node's `log/` with a copy fetched from the other members (docs/design/log.md). The
 * storage role keeps only its intact entries, so unless it is forced, a rebuild begins only if other
 * nodes hold every entry that has a receipt.
 */
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import { promised } from "../../host/task.ts";
import type { Head } from "../../log/merge/config.ts";
import { readSth } from "../../log/merge/files.ts";
import { rows } from "../../log/merge/records.ts";
import { chooseTarget, fetchCopy, survey, type Target } from "../../log/merge/repair/fetch-copy.ts";
import type { RepairRun } from "../../log/merge/repair/run.ts";
import { salvagePending, salvageTree } from "../../log/merge/repair/salvage.ts";
import { logKeys } from "../../store/keys.ts";
import type { NodeConfig } from "../config/config.ts";
import type { Disk } from "../store/disk.ts";
import { beginRebuild, endRebuild, isRebuilding, setAsideRows } from "./log-files.ts";

/** `always` is forced by an operator. So is `or-salvage`, which falls back on the damaged file. */
export type RebuildWhen = "if-safe" | "always" | "or-salvage";

/**
 * The tree to fetch, or null to keep what is intact in the damaged file. Throws NOT_ALLOWED if only
 * a forced rebuild can go ahead, and UNAVAILABLE if no other node has every signed entry.
 */
export async function planRebuild(
  { dir }: NodeConfig,
  run: RepairRun,
  when: RebuildWhen,
): Promise<Target | null> {
  const { config } = run;
  const signed = newestSigned(run);
  const others = await promised(survey(run));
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
  if (when === "if-safe" && isOnlyStorage && !isRebuilding(dir))
    refuse("with storagequorum 1, a rebuild may lose unsigned entries that only this node stores");
  return target;
}

/** Nothing else may use `log/` meanwhile, nor after a failure, until a later call has succeeded. */
export async function rebuildLog(
  node: NodeConfig,
  disk: Disk,
  run: RepairRun,
  target: Target | null,
): Promise<void> {
  const { dir, merge } = node;
  await beginRebuild(node, disk);
  if (target !== null) await promised(fetchCopy(run, target));
  else await promised(salvageTree(run, setAsideRows(dir), newestSigned(run)?.size ?? 0));
  await promised(salvagePending(run, setAsideRows(dir, logKeys.storage(merge.log))));
  await endRebuild(dir);
}

/** The newest signed head that this node knows of outside `log/`. */
function newestSigned({ config, read }: RepairRun): Pick<Head, "size" | "root"> | null {
  return read((snap) => {
    const register = unlessDamaged(() => rows.register(snap, config.log))?.head ?? null;
    const sth = readSth(snap, config);
    return sth.kind === "ok" && sth.value.size > (register?.size ?? -1) ? sth.value : register;
  });
}
