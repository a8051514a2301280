/**
 * `cairn node add`: adds a member to a running cluster (docs/operations.md). It creates the node's
 * directory, with an identity and an empty store. The cluster commits the node's address and keys,
 * which every member reads from its store, and invites it. Once started, the node copies the store
 * and joins automatically. This command never starts it.
 */
import { dirname, join } from "node:path";
import { fromHex } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import type { NodeId } from "../../engine/base/ids.ts";
import { majorityAmong } from "../../engine/base/majority.ts";
import type { AddPlan } from "../../engine/node/folder/add.ts";
import { startCommand } from "../../engine/node/os/start-command.ts";
import { makeFolder, namedFolder } from "../cli/make-folder.ts";
import { command } from "../cli/spec.ts";
import { resolveCluster } from "../client/cluster.ts";
import type { Fields } from "../client/http-answer.ts";
import { membersNow, namesOf, nextRank } from "../client/members-now.ts";
import { postCluster } from "../client/operate.ts";
import { machineName } from "./machine-name.ts";

export const nodeAdd = command({
  name: "node add",
  summary: "Add a member to a running cluster and create its directory",
  args: [{ name: "node", means: "the new node's name, which must be unused" }],
  options: [
    {
      name: "dir",
      form: "string",
      value: "DIR",
      means: "its directory (default: next to a local member's directory)",
    },
    {
      name: "host",
      form: "string",
      value: "HOST",
      means:
        "the machine that it will run on, in a multi-machine cluster; move the directory there afterwards",
    },
  ],
  errors: [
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
    "cairn node add d --host delta --cluster /var/lib/cairn/a --dir ./d --yes",
  ],
  async run(ctx) {
    const { makeAdded, planAdded } = await import("../../engine/node/folder/add.ts");
    const { hasConfig } = await import("../../engine/node/folder/replace.ts");
    const { nodeId } = await import("../../engine/base/ids.ts");
    const cluster = await resolveCluster(ctx.cluster);
    const id = nodeId(ctx.args.node);
    const members = await membersNow(cluster, ctx.timeoutMs);
    const member = members.find((each) => each["id"] === id);
    if (member !== undefined)
      throw new EngineError(
        "NODE_EXISTS",
        `${id} is already a member (number ${member["number"]})`,
      );
    const sibling = cluster.nodes.find(
      (node) => node.id !== id && node.dir !== null && hasConfig(node.dir),
    )?.dir;
    if (sibling == null)
      throw new EngineError(
        "NOT_FOUND",
        `${cluster.name}: no local member directory to copy the config from; pass one with --cluster`,
      );
    const dir =
      ctx.options.dir === undefined
        ? join(dirname(sibling), id)
        : namedFolder("--dir", ctx.options.dir);
    const host =
      ctx.options.host === undefined ? undefined : machineName("--host", ctx.options.host);
    const plan = await planAdded(id, dir, sibling, host);
    if (!(await ctx.confirm(planText(plan, members)))) return;

    await makeFolder("--dir", dir);
    const { member: added, birth, done } = await makeAdded(plan, members.map(voterOf));
    const invitation = { what: "add", rank: nextRank(members), birth: birth.toHex(), ...added };
    const { version } = await postCluster(cluster, "/members/change", invitation, ctx.timeoutMs);
    await done();
    const where = plan.host === null ? "" : `move ${dir} to ${plan.host}, and there `;
    await ctx.answer(
      { ...added, dir, birth: birth.toHex(), version },
      `${id} is invited, and votes once it has the store; ${where}start it: ${startCommand(dir)}`,
    );
  },
});

function planText({ id, dir, host }: AddPlan, members: readonly Fields[]): string {
  const count = members.length + 1;
  const where = host === null ? "" : `, to run on ${host}`;
  const even =
    count % 2 === 0 ? `; ${count} members tolerate no more failures than ${count - 1}` : "";
  return `${id} joins ${namesOf(members)}, in ${dir}${where}. Once it has copied the store, a majority is ${majorityAmong(count)} of ${count}${even}. It also serves the log, but does not order entries or store them for others.`;
}

const voterOf = ({
  id,
  number,
  rank,
  birth,
}: Fields): { id: NodeId; number: number; rank: number; birth: Uint8Array } => ({
  id: String(id) as NodeId,
  number: Number(number),
  rank: Number(rank),
  birth: fromHex(String(birth)) ?? new Uint8Array(0),
});
