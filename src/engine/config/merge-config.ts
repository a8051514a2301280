/**
 * The settings of the log's merge and of its publishing (docs/configuration.md), and the checks between them.
 */
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import type { MergeConfig } from "../log/merge/config.ts";
import { type PublishConfig, parseTarget } from "./publish-config.ts";
import type { SettingValues } from "./settings/values.ts";

type Knobs = Pick<
  MergeConfig,
  | "backupquorum"
  | "storagequorum"
  | "promiseMs"
  | "intervalMs"
  | "cosign"
  | "cosignWaitMs"
  | "storageKeepMs"
  | "failover"
>;

export function readKnobs(
  values: SettingValues,
  secondaries: readonly NodeId[],
  storages: readonly NodeId[],
): Knobs {
  const { promiseMs, intervalMs, cosign, cosignWaitMs, storageKeepMs, failover } =
    values.section("merge");
  const merge: Knobs = {
    backupquorum: values.getOr("merge.backupquorum", Math.min(1, secondaries.length)),
    storagequorum: values.getOr("merge.storagequorum", Math.min(2, storages.length)),
    ...{ promiseMs, intervalMs, cosign, cosignWaitMs, storageKeepMs, failover },
  };
  if (merge.backupquorum > secondaries.length)
    throw new EngineError(
      "MERGE_QUORUM_IMPOSSIBLE",
      `backupquorum is ${merge.backupquorum}, and there are ${secondaries.length} secondaries (${secondaries.join(", ")})`,
    );
  if (storages.length === 0)
    values.refuse("merge.storagequorum", "has nothing to count: no member has the role storage");
  if (merge.storagequorum > storages.length)
    values.refuse(
      "merge.storagequorum",
      `is ${merge.storagequorum}, and there are ${storages.length} storage nodes (${storages.join(", ")})`,
    );
  // New log entries are rejected once the oldest pending one has waited half of `promiseMs`, so a merge
  // round must take much less than that.
  const roundMs = merge.intervalMs + merge.cosignWaitMs;
  if (roundMs * 4 > merge.promiseMs)
    values.refuse(
      "merge.promiseMs",
      `is ${merge.promiseMs}: expected at least 4 × (intervalMs + cosignWaitMs) = ${roundMs * 4}`,
    );
  if (merge.storageKeepMs < merge.promiseMs)
    values.refuse(
      "merge.storageKeepMs",
      `is ${merge.storageKeepMs}, less than promiseMs, ${merge.promiseMs}`,
    );
  return merge;
}

export function readPublishConfig(values: SettingValues, dir: string): PublishConfig {
  const names = values.get("merge.publish") ?? [];
  if (new Set(names).size < names.length) values.refuse("merge.publish", "lists a target twice");
  const s3 = values.section("publish");
  if ((s3.accessKey === null) !== (s3.secretKey === null))
    values.refuse("publish.accessKey", "and secretKey must be set together");
  return { targets: names.flatMap((name) => parseTarget(name, dir) ?? []), s3 };
}
