/**
 * Replaces a node's `log/` with a copy fetched from the other members (docs/design/log.md). The
 * storage role's rows are given up with it, so unless it is forced, it begins only if other nodes
 * hold every entry that has a receipt.
 */
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import type { Head } from "../../merge/config.ts";
import { readSth } from "../../merge/files.ts";
import { rows } from "../../merge/records.ts";
import { chooseTarget, fetchCopy, survey, type Target } from "../../merge/repair/fetch-copy.ts";
import type { RepairPorts } from "../../merge/repair/ports.ts";
import type { NodeConfig } from "../config/config.ts";
import type { Disk } from "../disk/disk.ts";
import { beginRebuild, endRebuild, isRebuilding } from "./log-files.ts";

/**
 * The tree to fetch. Throws UNAVAILABLE if no other node has every signed entry, and NOT_ALLOWED
 * if only a forced rebuild can go ahead.
 */
export async function planRebuild(
  { dir }: NodeConfig,
  ports: RepairPorts,
  isForced: boolean,
): Promise<Target> {
  const { config } = ports;
  const signed = newestSigned(ports);
  const others = await survey(ports);
  const target = chooseTarget(config, others, signed);
  if (isForced) return target;
  if (others.missing.length > 0)
    throw new EngineError(
      "NOT_ALLOWED",
      `a rebuild waits for ${others.missing.join(", ")}: silent or damaged too`,
    );
  if (config.storagequorum < 2 && config.storages.includes(config.self) && !isRebuilding(dir))
    throw new EngineError(
      "NOT_ALLOWED",
      "with storagequorum 1, a rebuild loses the unsigned entries that only this node stores",
    );
  return target;
}

/** Nothing else may use `log/` meanwhile, nor after a failure, until a later call has succeeded. */
export async function rebuildLog(
  node: NodeConfig,
  disk: Disk,
  ports: RepairPorts,
  target: Target,
): Promise<void> {
  await beginRebuild(node, disk);
  await fetchCopy(ports, target);
  await endRebuild(node.dir);
}

/** The newest signed head that this node knows of outside `log/`. */
function newestSigned({ config, read }: RepairPorts): Pick<Head, "size" | "root"> | null {
  return read((snap) => {
    const register = unlessDamaged(() => rows.register(snap, config.log))?.head ?? null;
    const sth = readSth(snap, config);
    return sth.kind === "ok" && sth.value.size > (register?.size ?? -1) ? sth.value : register;
  });
}
