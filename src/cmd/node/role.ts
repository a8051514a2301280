/**
 * `cairn node role`: gives a member a role in the log, or takes one away, in a running cluster
 * (docs/operations.md). The cluster commits the roles, and every node writes them into its config.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { wholeCluster } from "../../engine/client/discover.ts";
import { CHANGEABLE_ROLES, checkRoleChange } from "../../engine/node/config/roles.ts";
import { namesOf } from "../../engine/operations/members-now.ts";
import { command } from "../cli/spec.ts";
import {
  amend,
  amendable,
  layoutOf,
  lowerQuorumsOption,
  plusRoles,
  recorded,
  statusesOf,
  untilApplied,
  untilBackedUp,
  untilSigned,
} from "./log-roles.ts";

export const nodeRole = command({
  name: "node role",
  summary: "Give a member a role in the log, or take one away",
  details:
    "Before a running node loses a role, the command waits until its entries are signed, or until enough other secondaries have the log. --timeout limits the time without progress. `log promote` changes the primary.",
  args: [
    { name: "node", means: "the member" },
    { name: "action", means: "add or remove" },
    { name: "role", means: "secondary, storage or frontend" },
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
    const { node: id, action } = ctx.args;
    const { timeoutMs } = ctx;
    const role = CHANGEABLE_ROLES.find((each) => each === ctx.args.role);
    if (action !== "add" && action !== "remove")
      throw new EngineError(
        "USAGE",
        `unknown action ${JSON.stringify(action)}: expected add or remove`,
      );
    if (role === undefined)
      throw new EngineError(
        "USAGE",
        `cannot ${action} the role ${JSON.stringify(ctx.args.role)}: expected ${CHANGEABLE_ROLES.join(", ")}; \`cairn log promote NODE\` changes the primary`,
      );
    const cluster = await wholeCluster(ctx.cluster);
    const layout = amendable(await layoutOf(cluster, timeoutMs));
    const member = layout.members.find((each) => each.id === id);
    if (member === undefined)
      throw new EngineError(
        "UNKNOWN_NODE",
        `${JSON.stringify(id)} is not a member; the members are ${namesOf(layout.members)}. A node that was added is one once it has started and copied the store`,
      );
    if (role === "secondary" && member.roles.includes("primary"))
      throw new EngineError(
        "MERGE_PRIMARY_STAYS",
        `${id} orders and signs the log, so it is no secondary`,
      );
    const changed =
      action === "add"
        ? plusRoles(member, [role])
        : { ...member, roles: member.roles.filter((each) => each !== role) };
    const before = layout.members.filter(({ isLeaving }) => !isLeaving);
    const after = before.map((each) => (each === member ? changed : each));
    const lowerQuorums = ctx.options["lower-quorums"];
    const lowered = checkRoleChange({ before, after, quorums: layout, mayLower: lowerQuorums });

    const isLost = changed.roles.length < member.roles.length;
    const isDrained = isLost && (await statusesOf(cluster)).has(id);
    let { version: ifVersion } = layout;
    if (isDrained && role === "secondary")
      await untilBackedUp(ctx, cluster, after, layout.backupquorum);
    if (isDrained && role === "storage") {
      const closed = await amend(cluster, { id, refusesEntries: true, ifVersion }, timeoutMs);
      ifVersion = closed.version;
      await untilSigned(ctx, cluster, id).catch(async (error: unknown) => {
        await amend(cluster, { id, refusesEntries: member.isLeaving }, timeoutMs);
        throw error;
      });
    }
    const roles = recorded(changed.roles);
    // Until its config has followed, a node that loses the storage role must still refuse entries.
    const reopens = action === "add" && role === "storage" && !member.isLeaving;
    const change = {
      id,
      roles,
      ifVersion,
      lowerQuorums,
      ...(reopens && { refusesEntries: false }),
    };
    const { version } = await amend(cluster, change, timeoutMs);
    await untilApplied(ctx, cluster, [changed]);
    if (lowered.length > 0) ctx.note(`lowered ${lowered.join(" and ")}`);
    await ctx.answer(
      { id, roles: changed.roles, version },
      `${id} has ${roles.length === 0 ? "no role in the log" : `the roles ${changed.roles.join(", ")}`}`,
    );
  },
});
