/**
 * `cairn node add`: adds a member to a running cluster (docs/operations.md). It creates the node's
 * directory, with an identity and an empty store. The cluster commits the node's address and keys,
 * which every member reads from its store, and invites it. Once started, the node copies the store
 * and joins automatically. This command never starts it.
 */

import { dirname, join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { majorityAmong } from "../../engine/base/majority.ts";
import { askCluster } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { promised } from "../../engine/host/task.ts";
import { lackingRoles } from "../../engine/node/config/roles.ts";
import type { AddPlan } from "../../engine/node/directory/add.ts";
import { makeFolder, namedFolder } from "../../engine/node/os/make-folder.ts";
import { startCommand } from "../../engine/node/os/start-command.ts";
import { ADMIN_PORTS } from "../../engine/node/task-ports.ts";
import type { MapMember } from "../../engine/operations/members-now.ts";
import {
  mapVoters,
  membersNow,
  namesOf,
  nextRank,
  votersIn,
} from "../../engine/operations/members-now.ts";
import { becomeOwnerFor } from "../../engine/store/os/owner.ts";
import { command } from "../cli/spec.ts";
import { amend, amendable, layoutOf, obstacleIn } from "./log-roles.ts";
import { machineName } from "./machine-name.ts";
import { remoteSibling } from "./remote-sibling.ts";

export const nodeAdd = command({
  name: "node add",
  summary: "Add a member to a running cluster and create its directory",
  details:
    "The new member serves the log. If it votes, it also becomes a secondary or a storage node where the cluster could not lose one. It takes over its share of the S3 chunks in the background.",
  args: [{ name: "node", means: "the new node's name, which must be unused" }],
  options: [
    {
      name: "dir",
      form: "string",
      value: "DIR",
      means: "its directory (default: next to a local member's directory, or else ./NODE)",
    },
    {
      name: "host",
      form: "string",
      value: "HOST",
      means:
        "the machine that it will run on, in a multi-machine cluster; move the directory there afterwards",
    },
    {
      name: "no-vote",
      form: "flag",
      means: "it serves clients and holds chunks and mirrors, but does not enlarge the quorum",
    },
  ],
  errors: [
    "NOT_READY",
    "NODE_EXISTS",
    "NODE_RUNNING",
    "NEEDS_ANSWER",
    "BAD_OPTION",
    "PAXOS_NO_QUORUM",
    "PAXOS_OUTCOME_UNKNOWN",
    "NOT_FOUND",
    "UNAVAILABLE",
  ],
  examples: [
    "cairn node add d",
    "cairn node add gateway1 --no-vote",
    "cairn node add d --host delta --cluster /var/lib/cairn/a --dir ./d --yes",
  ],
  async run(ctx) {
    const { makeAdded, planAdded } = await import("../../engine/node/directory/add.ts");
    const { hasConfig } = await import("../../engine/node/directory/replace.ts");
    const { nodeId } = await import("../../engine/base/ids.ts");
    const cluster = await resolveCluster(ctx.cluster);
    const id = nodeId(ctx.args.node);
    const members = await promised(
      membersNow({ ...ADMIN_PORTS, cluster, timeoutMs: ctx.timeoutMs }),
    );
    const member = members.find((each) => each.id === id);
    if (member !== undefined)
      throw new EngineError("NODE_EXISTS", `${id} is already a member (number ${member.number})`);
    await using remote = await remoteSibling(cluster, ctx.timeoutMs);
    const sibling =
      remote?.dir ??
      cluster.nodes.find((node) => node.id !== id && node.dir !== null && hasConfig(node.dir))?.dir;
    if (sibling == null)
      throw new EngineError(
        "NOT_FOUND",
        `${cluster.name}: no local member directory to copy the config from; pass one with --cluster`,
      );
    const dir =
      ctx.options.dir === undefined && remote === null
        ? join(dirname(sibling), id)
        : namedFolder("--dir", ctx.options.dir ?? id);
    const host =
      ctx.options.host === undefined ? undefined : machineName("--host", ctx.options.host);
    const { clusterAround } = await import("../../engine/node/directory/cluster-folder.ts");
    const listedIn = host === undefined ? await clusterAround(sibling) : null;
    becomeOwnerFor(dir, remote === null ? sibling : dir, ...(listedIn === null ? [] : [listedIn]));
    const plan = await planAdded(id, dir, sibling, host);
    const votes = !ctx.options["no-vote"];
    const layout = await layoutOf(cluster, ctx.timeoutMs);
    if (!votes) amendable(layout);
    const staying = layout?.members.filter(({ isLeaving }) => !isLeaving) ?? [];
    const lacking = votes && layout !== null ? lackingRoles(staying, layout) : [];
    const obstacle = obstacleIn(layout);
    const roles = [...(obstacle === null ? lacking : []), "frontend" as const];
    if (!(await ctx.confirm(planText(plan, votersIn(members), votes, roles)))) return;

    await makeFolder("--dir", dir);
    const { member: added, birth, done } = await makeAdded(plan, mapVoters(members));
    // Before the invitation, so that it cannot join without them.
    if (obstacle === null) await amend(cluster, { id, votes, roles }, ctx.timeoutMs);
    else if (lacking.length > 0)
      ctx.note(
        `${id} does not get the roles ${lacking.join(", ")}, which the cluster lacks: ${obstacle}. Use \`cairn node role ${id} add ROLE\` later`,
      );
    const body = { what: "add", rank: nextRank(members), birth: birth.toHex(), ...added } as const;
    const { version } = await askCluster(cluster, "POST /members/change", ctx.timeoutMs, { body });
    await done();
    const where = plan.host === null ? "" : `move ${dir} to ${plan.host}, and there `;
    await ctx.answer(
      { ...added, dir, birth: birth.toHex(), version, votes, roles },
      `${id} is invited, and ${votes ? "votes" : "serves"} once it has the store; ${where}start it: ${startCommand(dir)}`,
    );
  },
});

function planText(
  { id, dir, host }: AddPlan,
  members: readonly MapMember[],
  votes: boolean,
  roles: readonly string[],
): string {
  const count = members.length + 1;
  const where = host === null ? "" : `, to run on ${host}`;
  const even =
    count % 2 === 0 ? `; ${count} members tolerate no more failures than ${count - 1}` : "";
  const majority = votes
    ? `Once it has copied the store, a majority is ${majorityAmong(count)} of ${count}${even}.`
    : `It does not vote, so a majority is still ${majorityAmong(count - 1)} of ${count - 1}.`;
  const log =
    roles.length === 1
      ? "It also serves the log, but does not order entries or store them for others."
      : `In the log it has the roles ${roles.join(", ")}.`;
  return `${id} joins ${namesOf(members)}, in ${dir}${where}. ${majority} ${log}`;
}
