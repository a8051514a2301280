/**
 * `cairn node replace`: gives a member a new disk after its old one is lost (docs/operations.md).
 * It recreates the directory. One proposal, committed without this member's vote, swaps the disk ID
 * and keys named in the plan for the new ones. From then on the new disk votes and the old one
 * never can. The command returns when a majority has applied the proposal. The node syncs its store
 * once it is started.
 */

import { join } from "node:path";
import type { BodyOf } from "../../engine/admin/table.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import {
  type ClientCluster,
  type ClientNode,
  fetchStatuses,
  LOCATE_MS,
  requestEach,
} from "../../engine/client/cluster.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { enclosingClusterDir, putClusterNode } from "../../engine/config/cluster-file.ts";
import { installationAmong, replaceAdvice } from "../../engine/health/installation.ts";
import { type MapMember, toPaxosVoters } from "../../engine/operations/members/members-now.ts";
import {
  commitReplacement,
  confirmReplacement,
  planReplacement,
} from "../../engine/operations/members/replace.ts";
import { endpointText } from "../../engine/os/endpoint.ts";
import { makeFolder, resolveDirOption } from "../../engine/os/make-folder.ts";
import { startCommand } from "../../engine/os/start-command.ts";
import { becomeOwnerForCopy, becomeOwnerOf } from "../../engine/store/os/owner.ts";
import { runOperation } from "../cli/operate.ts";
import type { Context } from "../cli/spec.ts";
import { command } from "../cli/spec.ts";
import { parseHostName } from "./machine-name.ts";
import { fetchMemberConfig } from "./remote-sibling.ts";

export const nodeReplace = command({
  name: "node replace",
  summary: "Rebuild a member whose disk is lost, with an empty store",
  details:
    "A config that is lost is derived from another member's, and listens as that one does. The node copies or rebuilds its S3 chunks from the other nodes after it has started. Run `cairn s3 scrub` before you replace another node: it waits for that.",
  args: [{ name: "node", description: "the member; its process must be stopped" }],
  options: [
    {
      name: "dir",
      type: "string",
      value: "DIR",
      description:
        "its directory (default: its previous one in the cluster's data directory, or else ./NODE)",
    },
    {
      name: "host",
      type: "string",
      value: "HOST",
      description: "another machine for it to run on; move the directory there afterwards",
    },
  ],
  errors: [
    "NODE_EXISTS",
    "NODE_RUNNING",
    "NODE_CHANGED",
    "NEEDS_ANSWER",
    "BAD_OPTION",
    "PAXOS_NO_QUORUM",
    "PAXOS_OUTCOME_UNKNOWN",
    "UNKNOWN_NODE",
    "NOT_FOUND",
    "UNAVAILABLE",
    "NOT_READY",
    "TIMEOUT",
  ],
  examples: [
    "cairn node replace c",
    "cairn node replace c --dir ./cluster/c --yes",
    "cairn node replace c --host delta --cluster /var/lib/cairn/a --dir ./c",
  ],
  async run(ctx) {
    const { checkReplaceable, hasConfig, replaceNode } = await import(
      "../../engine/node/directory/replace.ts"
    );
    const { nodeId } = await import("../../engine/base/ids.ts");
    const cluster = await discoverCluster(ctx.cluster);
    const id = nodeId(ctx.args.node);
    const known = cluster.nodes.find((node) => node.id === id);
    const given = ctx.options.dir ?? (cluster.nodes.every((node) => node.dir === null) ? id : null);
    const dir = given === null ? known?.dir : resolveDirOption("--dir", given);
    if (dir === undefined || dir === null)
      throw new EngineError(
        "NOT_FOUND",
        `${cluster.name}: cannot find the directory of ${id}; pass it with --dir`,
      );
    const planned = await runOperation(ctx, cluster, (deps) => planReplacement(deps, id));
    const { members, member } = planned;
    const others = { ...cluster, nodes: cluster.nodes.filter((node) => node.id !== id) };
    const local = others.nodes.flatMap((node) => node.dir ?? []).filter(hasConfig); // another folder may be lost too
    if (ctx.options.dir === undefined && given !== null) await warnOfOtherWay(ctx, others, id, dir);
    await using remote = hasConfig(dir) ? null : await fetchMemberConfig(cluster, ctx.timeoutMs);
    const siblings = remote === null ? local : [remote.dir];
    const host =
      ctx.options.host === undefined ? undefined : parseHostName("--host", ctx.options.host);
    const listedIn = host === undefined ? [] : await Promise.all(siblings.map(enclosingClusterDir));
    const changed = listedIn.filter((each) => each !== null);
    becomeOwnerOf(dir, ...changed);
    becomeOwnerForCopy(dir, local[0] ?? dir, ...changed);
    const options = { host, voters: toPaxosVoters(members) };
    const { isNewIdentity, isDamaged } = await checkReplaceable(dir, id, siblings, options);
    const kept = isDamaged
      ? ` Its damaged store is kept as ${join(dir, "store", "replaced.mdb")}; delete that once ${id} is ready.`
      : "";
    const directory = { dir, host, isNewIdentity, remark: kept };
    if (!(await runOperation(ctx, cluster, (deps) => confirmReplacement(deps, planned, directory))))
      return;

    await makeFolder("--dir", dir);
    const replacement = await replaceNode(dir, id, siblings, options);
    const { node, birth, keys, areKeysKnown, lacksLog, done } = replacement;
    const { peer, log, admin, roles } = node.self;
    const address = {
      peer: endpointText(peer),
      log: endpointText(log),
      admin: endpointText(admin),
    };
    const moved = host === undefined ? {} : { ...address, isMoved: true };
    const disk = { birth: birth.toHex(), ...keys, ...moved };
    const version = await runOperation(ctx, cluster, (deps) =>
      commitReplacement(deps, planned, disk, roles),
    );
    // With `isDecided`, each node checks the keys against its store. New addresses come only from the
    // store.
    const reported = { id, ...keys, isDecided: true };
    const deaf = host === undefined ? await sendMemberKeys(others, reported, ctx.timeoutMs) : [];
    await done(deaf.flatMap((each) => each.dir ?? []));
    if (host !== undefined) for (const sibling of siblings) await putClusterNode(sibling, id, null); // `cairn up` no longer runs it
    if (lacksLog)
      ctx.logLine(
        `${id} signs the log but has no copy of it: once started, it fetches one from the other nodes`,
      );
    for (const { id: other, error } of areKeysKnown
      ? []
      : deaf.filter((each) => mayBeMember(each.id, members)))
      ctx.logLine(
        `${other} has not received the new keys of ${id}: ${error.message}. It gets them from the cluster when it is back, and cannot talk to ${id} until then. If only these two nodes are left, copy the [[member]] of ${id} from the new config.toml into that of ${other}`,
      );
    const votes = member === null ? "once it has the store" : `from version ${version} on`;
    const [nbd, s3] = [node.listen.nbd, node.listen.s3].map((at) => at && endpointText(at));
    if (isNewIdentity)
      ctx.logLine(`${id} listens for NBD on ${nbd ?? "no port"}, and for S3 on ${s3 ?? "no port"}`);
    const where = host === undefined ? "" : `move ${dir} to ${host}, and there `;
    const text = `${id} ${member?.votes === false ? "serves" : "votes"} with its new disk ${votes}; ${where}start it: ${startCommand(dir)}`;
    await ctx.answer(
      {
        id,
        dir,
        birth: birth.toHex(),
        was: member?.birth ?? null,
        version,
        isNewIdentity,
        ...keys,
        nbd,
        s3,
      },
      text,
    );
  },
});

/**
 * Whether a configured node may still be a member. A recovery removes members but leaves them in
 * configs. A node that is known only by address is assumed to be a member.
 */
const mayBeMember = (id: string, members: readonly MapMember[]): boolean =>
  id.includes(":") || members.some((member) => member.id === id);

/**
 * Sends the keys to the running nodes, which update their own configs, also on other machines.
 * Returns those that could not be reached.
 */
async function sendMemberKeys(
  { nodes }: ClientCluster,
  body: BodyOf<"POST /members/keys">,
  timeoutMs: number,
): Promise<(ClientNode & { readonly error: EngineError })[]> {
  const reported = await requestEach(nodes, (node) =>
    callAdminPort(node, "POST /members/keys", timeoutMs, { body }),
  );
  return reported.flatMap(({ node, error }) => (error === null ? [] : { ...node, error }));
}

/** Says that a member which starts from settings needs no directory from this machine. */
async function warnOfOtherWay(
  ctx: Pick<Context, "logLine">,
  others: ClientCluster,
  id: string,
  dir: string,
): Promise<void> {
  const answers = await fetchStatuses(others, LOCATE_MS);
  const installation = installationAmong(answers.map(({ value }) => ({ status: value })));
  if (installation?.peers)
    ctx.logLine(
      `this writes ${id}'s directory to ${dir} on this machine. These nodes start from settings, so there is a shorter way: ${replaceAdvice(id, installation)}`,
    );
}
