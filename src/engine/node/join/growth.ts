/**
 * Keeps a cluster from outgrowing the `--peers` of its members (docs/design/founding.md). Nodes that list
 * only each other found a new cluster when their disks are lost, so the rest must be no majority.
 */
import { EngineError } from "../../base/errors.ts";
import { allMembers } from "../../paxos/cluster-map.ts";
import { shortListAmong } from "../../paxos/founding.ts";
import { invitedIn } from "../../paxos/services/cluster.ts";
import { type MemberParts, replicaOf } from "../daemon/member-routes.ts";
import { askHello } from "./exchange.ts";

export type GrowthParts = MemberParts & {
  /** The names in this node's `--peers`. Empty if it was started without them. */
  readonly listed: readonly string[];
};

/** Throws NOT_READY if the cluster may not have these nodes too. */
export async function mustStayListed(
  parts: GrowthParts,
  newcomers: Iterable<string>,
): Promise<void> {
  const { node } = parts.config;
  const { map, chosen } = replicaOf(parts);
  const present = new Set([...allMembers(map()).map(({ id }) => id), ...chosen(invitedIn)]);
  const names = [...new Set([...present, ...newcomers])];
  if (names.length === present.size) return;
  const lists = new Map<string, readonly string[]>([[node.self.name, parts.listed]]);
  const ask = async (member: (typeof node.members)[number]): Promise<void> => {
    const said = await askHello(node, member);
    if (said.kind === "member") lists.set(member.name, said.listed ?? []);
  };
  await Promise.all(node.members.filter(({ name }) => name !== node.self.name).map(ask));
  const short = shortListAmong(names, lists);
  if (short !== null)
    throw new EngineError(
      "NOT_READY",
      `first restart ${short.join(", ")} with all ${names.length} nodes in --peers: with the present list, a start on empty disks would found a second cluster`,
    );
}
