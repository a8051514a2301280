/**
 * `cairn node role`: gives a member a role in the log, or takes one away, in a running cluster
 * (docs/operations.md). The cluster commits the roles, and every node writes them into its config.
 */
import { discoverCluster } from "../../engine/client/discover.ts";
import { changeRole, parseRoleEdit, rolesText } from "../../engine/operations/members/log-roles.ts";
import { runOperation } from "../cli/operate.ts";
import { command } from "../cli/spec.ts";

export const lowerQuorumsOption = {
  name: "lower-quorums",
  type: "flag",
  description: "go ahead even if the log's backupquorum or storagequorum must be lowered",
} as const;

export const nodeRole = command({
  name: "node role",
  summary: "Give a member a role in the log, or take one away",
  details:
    "Before a running node loses a role, the command waits until its entries are signed, or until enough other secondaries have the log. --timeout limits the time without progress. `log promote` changes the primary.",
  args: [
    { name: "node", description: "the member" },
    { name: "action", description: "add or remove" },
    { name: "role", description: "secondary, storage or frontend" },
  ],
  options: [lowerQuorumsOption],
  errors: [
    "UNKNOWN_NODE",
    "MERGE_QUORUM_IMPOSSIBLE",
    "MERGE_PRIMARY_STAYS",
    "NODE_CHANGED",
    "NOT_READY",
    "PAXOS_NO_QUORUM",
    "PAXOS_OUTCOME_UNKNOWN",
    "TIMEOUT",
    "UNAVAILABLE",
  ],
  examples: ["cairn node role d add secondary", "cairn node role b remove storage"],
  async run(ctx) {
    const edit = parseRoleEdit(ctx.args.action, ctx.args.role);
    const changed = await runOperation(ctx, await discoverCluster(ctx.cluster), (deps) =>
      changeRole(deps, ctx.args.node, edit, ctx.options["lower-quorums"]),
    );
    await ctx.answer(changed, rolesText(changed));
  },
});
