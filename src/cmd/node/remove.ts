/**
 * `cairn node remove`: permanently removes a member from a running cluster (docs/operations.md).
 * Its roles, chunks and mirrors go to the other members first. They then commit the removal, drop
 * the node from their configs and stop linking to it. If it is running, it learns of that and
 * exits. Never touches its directory.
 */

import { fetchStatuses } from "../../engine/client/cluster.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { putClusterNode } from "../../engine/config/cluster-file.ts";
import {
  cancelRemoval,
  removalCancelledText,
  removeMember,
} from "../../engine/operations/members/remove.ts";
import { runOperation } from "../cli/operate.ts";
import { command } from "../cli/spec.ts";
import { createProgressLine } from "../volume/view.ts";
import { lowerQuorumsOption } from "./role.ts";

export const nodeRemove = command({
  name: "node remove",
  spellings: ["node delete"],
  summary: "Move a member's data to the other members, and remove it permanently",
  details:
    "It hands the member's roles in the log to other members where they would be lacking, and moves its S3 chunks and volume mirrors. It refuses to drop the last copy of anything, or a shard that an object needs. Objects whose erasure code needs more members than will remain are converted first, and it refuses if they will not fit. --timeout limits the time without progress. If it is interrupted, run it again, or with --cancel.",
  args: [{ name: "node", description: "the member; it may be running, stopped or lost" }],
  options: [
    {
      name: "accept-loss",
      type: "flag",
      description: "remove it even if it holds data that cannot be moved",
    },
    lowerQuorumsOption,
    {
      name: "notice",
      type: "duration",
      value: "TIME",
      hasVariable: true,
      description: "let it serve this long while its `/readyz` fails, so that a balancer drops it",
    },
    { name: "cancel", type: "flag", description: "keep a member whose removal was interrupted" },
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
    const cluster = await discoverCluster(ctx.cluster);
    const id = nodeId(ctx.args.node);
    if (ctx.options.cancel) {
      const { version } = await runOperation(ctx, cluster, (deps) => cancelRemoval(deps, id));
      return ctx.answer({ id, version }, removalCancelledText(id));
    }
    const answers = await fetchStatuses(cluster, ctx.timeoutMs, ctx.logLine);
    const { "accept-loss": acceptsLoss, "lower-quorums": lowerQuorums } = ctx.options;
    const request = { id, acceptsLoss, lowerQuorums, noticeMs: ctx.options.notice };
    const removed = await runOperation(ctx, cluster, (deps) =>
      removeMember({ ...deps, progress: () => createProgressLine(ctx.logLine) }, answers, request),
    );
    if (removed === null) return;
    for (const { dir } of cluster.nodes) if (dir !== null) await putClusterNode(dir, id, null); // the next `cairn up` does not start it
    const { version, isChecked } = removed;
    await ctx.answer(
      { id, version },
      `${id} is no longer a member, and exits if the others reach it. You can delete its directory${isChecked ? "" : " once `cairn s3 scrub` succeeds"}`,
    );
  },
});
