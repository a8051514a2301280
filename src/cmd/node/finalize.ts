/**
 * `cairn node finalize`: ends an upgrade, after which the earlier release no longer runs
 * (docs/operations.md).
 */

import { resolveCluster } from "../../engine/client/cluster.ts";
import { finalizeCluster } from "../../engine/operations/finalize.ts";
import { runOperation } from "../cli/operate.ts";
import { command } from "../cli/spec.ts";

export const nodeFinalize = command({
  name: "node finalize",
  summary: "End an upgrade: use the new formats, and give up the earlier release",
  details:
    "Every member must answer and run this release. Until this command, or the first use of a feature that needs a new format, the nodes can go back to the earlier release.\nA new or restored cluster is finalized from the start. Running the command again does no harm.",
  args: [],
  options: [],
  errors: ["NOT_READY", "NEEDS_ANSWER", "PAXOS_NO_QUORUM", "PAXOS_OUTCOME_UNKNOWN", "UNAVAILABLE"],
  examples: ["cairn node finalize", "cairn node finalize --yes"],
  async run(ctx) {
    const result = await runOperation(ctx, await resolveCluster(ctx.cluster), finalizeCluster);
    if (result === null) return;
    await ctx.answer(
      result,
      result.wasFinalized ? "the cluster is already finalized" : "the upgrade is finalized",
    );
  },
});
