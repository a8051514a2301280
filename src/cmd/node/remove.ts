/**
 * `cairn node remove`: permanently removes a member from a running cluster (docs/operations.md).
 * The others commit the change, drop the node from their configs and stop linking to it. If it is
 * running, it reports that it is no longer a member. Never stops its process or touches its
 * directory.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { majorityAmong } from "../../engine/base/majority.ts";
import { command } from "../cli/spec.ts";
import { askNodes, type NodeAnswer } from "../client/cluster.ts";
import { wholeCluster } from "../client/discover.ts";
import { type Fields, fieldsOf } from "../client/http-answer.ts";
import { membersNow, mustBeAsPlanned, namesOf } from "../client/members-now.ts";
import { postCluster } from "../client/operate.ts";
import { mirrorsText, mustBeSpare, volumesOn } from "../volume/held-volumes.ts";

/** A hung node delays the plan by at most this long. */
const STATUS_MS = 1_000;

export const nodeRemove = command({
  name: "node remove",
  summary: "Permanently remove a member from a running cluster",
  details:
    "The other nodes then copy its S3 chunks from the remaining copies. Run `cairn s3 scrub` before you remove another node: it waits for that.",
  args: [{ name: "node", means: "the member; it may be running, stopped or lost" }],
  options: [],
  errors: [
    "UNKNOWN_NODE",
    "NODE_CHANGED",
    "MERGE_PRIMARY_STAYS",
    "NEEDS_ANSWER",
    "PAXOS_NO_QUORUM",
    "PAXOS_OUTCOME_UNKNOWN",
    "MERGE_QUORUM_IMPOSSIBLE",
    "VOLUME_CONFLICT",
    "BAD_CONFIG",
    "UNAVAILABLE",
  ],
  examples: ["cairn node remove d", "cairn node remove d --yes"],
  async run(ctx) {
    const { nodeId } = await import("../../engine/base/ids.ts");
    const cluster = await wholeCluster(ctx.cluster);
    const id = nodeId(ctx.args.node);
    const answers = await askNodes(cluster, "/status", ctx.timeoutMs, ctx.note);
    // a node known only by address reports its name; a node must not decide its own removal
    const others = {
      ...cluster,
      nodes: answers.flatMap(({ node, value }) =>
        (value?.["id"] ?? node.id) === id ? [] : [node],
      ),
    };
    const roles = rolesOf(answers);
    if (roles.get(id)?.includes("primary") === true)
      throw new EngineError("MERGE_PRIMARY_STAYS", `${id} orders and signs the log`);
    const members = await membersNow(others, ctx.timeoutMs);
    const isListed = cluster.nodes.some((node) => node.id === id);
    if (!members.some((each) => each["id"] === id) && !roles.has(id) && !isListed)
      throw new EngineError(
        "UNKNOWN_NODE",
        `${id} is not a member; the members are ${namesOf(members)}`,
      );
    const volumes = await volumesOn(others, id, ctx.timeoutMs);
    mustBeSpare(id, volumes);
    const mirrors = mirrorsText(
      id,
      volumes,
      "move to members without one, or stay stale until there is such a member",
    );
    const hasBuckets = (
      await askNodes(others, "/s3/status", Math.min(ctx.timeoutMs, STATUS_MS))
    ).some(({ value }) => Number(value?.["buckets"]) > 0);
    const objects = hasBuckets
      ? " S3 objects with no copy on another node are lost: run `cairn s3 scrub` first if a node was recently added, removed or down."
      : "";
    if (!(await ctx.confirm(planText(id, members, roles) + mirrors + objects))) return;
    await mustBeAsPlanned(others, members, id, ctx.timeoutMs);

    const map = await postCluster(others, "/members/remove", { id }, ctx.timeoutMs).catch(
      (error: unknown) => {
        if (isListed && error instanceof EngineError && error.code === "UNKNOWN_NODE")
          return { version: null }; // an earlier run already got this far
        throw error;
      },
    );
    const { putClusterNode } = await import("../../engine/node/folder/cluster-folder.ts");
    for (const { dir } of others.nodes) if (dir !== null) await putClusterNode(dir, id, null); // the next `cairn up` does not start it
    await ctx.answer(
      { id, version: map["version"] },
      `${id} is no longer a member; stop it if it is running. You can delete its directory${hasBuckets ? " once `cairn s3 scrub` succeeds" : ""}`,
    );
  },
});

type Roles = ReadonlyMap<unknown, readonly unknown[]>;

/** The roles of all nodes, from the configs of those that answered. */
const rolesOf = (answers: readonly NodeAnswer[]): Roles =>
  new Map(
    answers.flatMap(({ value }) => {
      const members: readonly Fields[] = Array.isArray(value?.["members"])
        ? value["members"].map(fieldsOf)
        : [];
      return members.map(({ id, roles }) => [id, Array.isArray(roles) ? roles : []] as const);
    }),
  );

function planText(id: string, members: readonly Fields[], roles: Roles): string {
  const rest = members.filter((each) => each["id"] !== id);
  const wanted = majorityAmong(rest.length);
  const spare = rest.length - wanted;
  const away = spare === 0 ? "none may be down" : `${spare} may be down`;
  return `${id} will be removed permanently, and its disk can never rejoin. A majority is then ${wanted} of ${namesOf(rest)}: ${away}.${logText(id, rest, roles)}`;
}

/** Describes what the log loses with this node. */
function logText(id: string, rest: readonly Fields[], roles: Roles): string {
  const lost = (role: string): boolean => roles.get(id)?.includes(role) === true;
  if (!lost("storage") && !lost("secondary")) return "";
  const keeps = rest.filter((other) => roles.get(other["id"])?.includes("secondary") === true);
  const left =
    keeps.length === 0
      ? "is signed without a copy on any other node"
      : `has its copies on ${namesOf(keeps)}`;
  return ` The log ${left}; unmerged entries stored only on ${id} are lost.`;
}
