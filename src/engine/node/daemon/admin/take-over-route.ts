/**
 * Connects a daemon to the take-over of a restored cluster: its route, and the job that follows the store.
 */
import type { AnswerTo } from "../../../admin/table.ts";
import { trustOfNode } from "../../../calls/client-trust.ts";
import { lookForOldCluster } from "../../../calls/old-cluster.ts";
import { withValues } from "../../../config/checked-edit.ts";
import { statedValueOf } from "../../../config/settings/commanded.ts";
import { futureOf, taskOf, toPromise } from "../../../host/task.ts";
import type { NodeParts } from "../../../operations/deps.ts";
import {
  followRestored,
  restoredOf,
  type TakeOverParts,
  takeOver,
} from "../../../operations/restored/take-over.ts";
import type { SettingsKeeper } from "../../../operations/settings/keeper.ts";
import { BEAT_MS } from "../../../os/beat.ts";
import { random } from "../../../os/random.ts";
import { PeriodicJobs } from "../chores.ts";
import type { DaemonState } from "../state.ts";

function takeOverPartsOf(daemon: DaemonState, parts: NodeParts): TakeOverParts {
  const { config, s3, events } = daemon;
  const keeper = (): SettingsKeeper => daemon.requireServices().settings.keeper;
  return {
    ...parts,
    clusterId: config.node.clusterId.toHex(),
    random,
    keyring: () => s3.secret.keyring(),
    lookFor: (old, rootKey) => taskOf(lookForOldCluster(old, rootKey, trustOfNode(config.node))),
    *statedKeys() {
      yield* keeper().catchUp();
      return Object.keys(config.settings.ledger?.settings ?? {});
    },
    set(settings) {
      const stated = Object.entries(settings).map(([key, value]) => [
        key,
        statedValueOf(key, JSON.stringify(value)),
      ]);
      return keeper().command(Object.fromEntries(stated));
    },
    runsAsTrial: () => config.node.isTrial,
    *stopRunningAsTrial() {
      yield* futureOf(config.take((text) => withValues(text, { cluster: { trial: undefined } })));
      events.info("the cluster has taken over, and is no trial any more", {});
    },
  };
}

/** Whether the cluster is a trial. While the store is closed, the node's own settings say so. */
export const isTrial = ({ member, config, isClosing }: DaemonState): boolean =>
  (member === null || isClosing ? null : restoredOf(member.nodeParts))?.isTrial ??
  config.node.isTrial;

export const takeOverRoute = (
  daemon: DaemonState,
  isDryRun: boolean,
): Promise<AnswerTo<"POST /backup/take-over">> =>
  toPromise(takeOver(takeOverPartsOf(daemon, daemon.requireMember().nodeParts), isDryRun));

/** Makes the node follow a take-over. Returns a function that stops that. */
export function startTakeOverChore(daemon: DaemonState, parts: NodeParts): () => void {
  const chores = new PeriodicJobs(daemon.events);
  const own = takeOverPartsOf(daemon, parts);
  chores.repeat(BEAT_MS, "take-over not followed", () => toPromise(followRestored(own)));
  return () => chores.close();
}
