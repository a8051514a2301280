/**
 * `cairn node remove`: permanently removes a member from a running cluster (docs/operations.md).
 * Its roles, chunks and mirrors go to the other members first. They then commit the removal, drop
 * the node from their configs and stop linking to it. If it is running, it reports that it is no
 * longer a member. Never stops its process or touches its directory.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { askCluster } from "../../engine/client/ask-in-turn.ts";
import type { ClientCluster } from "../../engine/client/cluster.ts";
import { askStatuses } from "../../engine/client/cluster.ts";
import { wholeCluster } from "../../engine/client/discover.ts";
import { promised } from "../../engine/host/task.ts";
import { ADMIN_PORTS } from "../../engine/node/task-ports.ts";
import { askToHandOver } from "../../engine/operations/drain.ts";
import { mustBeAsPlanned } from "../../engine/operations/members-now.ts";
import { command } from "../cli/spec.ts";
import { mustBeSpare } from "../volume/held-volumes.ts";
import type { Amendment } from "./log-roles.ts";
import {
  amend,
  lowerQuorumsOption,
  recorded,
  untilApplied,
  untilBackedUp,
  untilSigned,
  type Waiter,
} from "./log-roles.ts";
import {
  chunksText,
  hasMirrorOn,
  lastCopiesText,
  moveChunks,
  moveMirrors,
  volumesIn,
} from "./move-data.ts";
import { planRemoval, planText, type Removal } from "./removal-plan.ts";

export const nodeRemove = command({
  name: "node remove",
  spellings: ["node delete"],
  summary: "Move a member's data to the other members, and remove it permanently",
  details:
    "It hands the member's roles in the log to other members where they would be lacking, and moves its S3 chunks and volume mirrors. It refuses to drop the last copy of anything. --timeout limits the time without progress. If it is interrupted, run it again, or with --cancel.",
  args: [{ name: "node", means: "the member; it may be running, stopped or lost" }],
  options: [
    {
      name: "accept-loss",
      form: "flag",
      means: "remove it even if it holds data that cannot be moved",
    },
    lowerQuorumsOption,
    { name: "cancel", form: "flag", means: "keep a member whose removal was interrupted" },
  ],
  errors: [
    "UNKNOWN_NODE",
    "NODE_CHANGED",
    "NODE_HAS_DATA",
    "MERGE_PRIMARY_STAYS",
    "NEEDS_ANSWER",
    "PAXOS_NO_QUORUM",
    "PAXOS_OUTCOME_UNKNOWN",
    "MERGE_QUORUM_IMPOSSIBLE",
    "VOLUME_CONFLICT",
    "VOLUME_SUSPENDED",
    "BAD_CONFIG",
    "NOT_READY",
    "TIMEOUT",
    "UNAVAILABLE",
  ],
  examples: ["cairn node remove d", "cairn node remove d --yes"],
  async run(ctx) {
    const { nodeId } = await import("../../engine/base/ids.ts");
    const { timeoutMs } = ctx;
    const cluster = await wholeCluster(ctx.cluster);
    const id = nodeId(ctx.args.node);
    if (ctx.options.cancel) {
      const { version } = await keep(cluster, id, timeoutMs);
      return ctx.answer({ id, version }, `${id} stays a member, and takes new data again`);
    }
    const answers = await askStatuses(cluster, timeoutMs, ctx.note);
    const { "accept-loss": acceptsLoss, "lower-quorums": lowerQuorums } = ctx.options;
    const removal = await planRemoval(ctx, cluster, answers, { id, acceptsLoss, lowerQuorums });
    const { others, members } = removal;
    if (!(await ctx.confirm(planText(removal)))) return;
    await promised(mustBeAsPlanned({ ...ADMIN_PORTS, cluster: others, timeoutMs }, members, id));

    const isMarked = await markLeaving(ctx, removal);
    let version: number | null = null;
    try {
      if (isMarked) await handOver(ctx, removal);
      await promised(mustBeAsPlanned({ ...ADMIN_PORTS, cluster: others, timeoutMs }, members, id));
      const body = lowerQuorums && removal.layout !== null ? { id, lowerQuorums } : { id };
      ({ version } = await askCluster(others, "POST /members/remove", timeoutMs, { body }));
    } catch (error) {
      // A listed node that is unknown to the cluster was removed by an earlier run.
      const isGone = error instanceof EngineError && error.code === "UNKNOWN_NODE";
      if (isMarked && !isGone)
        await keep(others, id, timeoutMs).catch(() =>
          ctx.note(`${id} may still be marked as leaving: run this again, or with --cancel`),
        );
      if (!isGone || !cluster.nodes.some((node) => node.id === id)) throw error;
    }
    const { putClusterNode } = await import("../../engine/node/directory/cluster-folder.ts");
    for (const { dir } of cluster.nodes) if (dir !== null) await putClusterNode(dir, id, null); // the next `cairn up` does not start it
    const isChecked = isMarked || removal.census?.chunks === 0;
    await ctx.answer(
      { id, version },
      `${id} is no longer a member; stop it if it is running. You can delete its directory${isChecked ? "" : " once `cairn s3 scrub` succeeds"}`,
    );
  },
});

const keep = (cluster: ClientCluster, id: string, timeoutMs: number) =>
  amend(cluster, { id, isLeaving: false, refusesEntries: false }, timeoutMs);

/** Gives its roles to the heirs, and stops new data from going to it. False if it cannot be marked. */
async function markLeaving(waiter: Waiter, removal: Removal): Promise<boolean> {
  const { id, others, member, heirs, obstacle, lowerQuorums } = removal;
  if (member === null || obstacle !== null) return false;
  const change = (fields: Amendment): Promise<unknown> =>
    amend(others, { ...fields, mayBeDown: id }, waiter.timeoutMs);
  for (const heir of heirs)
    await change({
      id: heir.id,
      roles: recorded(heir.roles),
      ...(heir.roles.includes("storage") && { refusesEntries: false }),
    });
  await untilApplied(waiter, others, heirs);
  await change({ id, isLeaving: true, refusesEntries: true, lowerQuorums });
  return true;
}

/** Throws NODE_HAS_DATA, or whatever keeps a mirror or the log from moving. */
async function handOver(waiter: Waiter, removal: Removal): Promise<void> {
  const { id, cluster, others, member, layout, census, isRunning, acceptsLoss } = removal;
  const refuse = (why: string | null): void => {
    if (why === null) return;
    if (!acceptsLoss) throw new EngineError("NODE_HAS_DATA", `${id} stays a member: ${why}`);
    waiter.note(`going ahead, although ${why}`);
  };
  const attempt = (work: Promise<void>): Promise<void> =>
    work.catch((error: unknown) => {
      if (!acceptsLoss || !(error instanceof EngineError)) throw error;
      refuse(error.message);
    });
  if (census !== null && census.short > 0)
    waiter.note(`copying ${chunksText(census.short, census.shortBytes)} to the other members`);
  refuse(await moveChunks(waiter, others, removal));
  if (isRunning) {
    await attempt(moveMirrors(waiter, others, id, removal.candidates));
    if (layout !== null && member?.roles.includes("secondary") === true)
      await attempt(untilBackedUp(waiter, cluster, removal.staying, layout.backupquorum));
    if (member?.roles.includes("storage") === true) await attempt(untilSigned(waiter, cluster, id));
  }
  const volumes = await volumesIn(others, waiter.timeoutMs);
  const left = volumes.filter((volume) => volume.epoch > 0 && hasMirrorOn(volume, id));
  if (!acceptsLoss) mustBeSpare(id, left);
  refuse(lastCopiesText(id, null, left));
  // A leader that removes itself leaves the cluster without one until the next election.
  const node = cluster.nodes.find((each) => each.id === id);
  if (isRunning && node !== undefined)
    await promised(askToHandOver(ADMIN_PORTS, node)).catch((error: unknown) => {
      if (!(error instanceof EngineError)) throw error;
      waiter.note(`${id} handed nothing over, so clients may see a pause: ${error.message}`);
    });
}
