/**
 * Keeps a cluster from outgrowing the nodes that would found a new one if their disks were lost: the rest
 * must be no majority (docs/design/founding.md). Those nodes list only each other in `--peers`, or have
 * prepared directories whose copies have not expired.
 */
import { EngineError } from "../../base/errors.ts";
import { allMembers, settingsOf } from "../../paxos/cluster-map.ts";
import { outgrows, shortListAmong, unexpiredText } from "../../paxos/founding.ts";
import { invitedIn } from "../../paxos/services/cluster.ts";
import { type MemberParts, replicaOf } from "../daemon/member-routes.ts";
import { askHello } from "./exchange.ts";
import { permitOf } from "./prepared.ts";

export type GrowthParts = MemberParts & {
  /** The names in this node's `--peers`. Empty if it was started without them. */
  readonly listed: readonly string[];
};

/** Throws NOT_READY if the cluster may not have these nodes too. */
export async function mustNotOutgrow(
  parts: GrowthParts,
  newcomers: Iterable<string>,
): Promise<void> {
  const { node } = parts.config;
  const { map, chosen } = replicaOf(parts);
  const present = new Set([...allMembers(map()).map(({ id }) => id), ...chosen(invitedIn)]);
  const names = [...new Set([...present, ...newcomers])];
  if (names.length === present.size) return;
  const lists = new Map<string, readonly string[]>([[node.self.name, parts.listed]]);
  const permits = [await permitOf(node)];
  const ask = async (member: (typeof node.members)[number]): Promise<void> => {
    const said = await askHello(node, member);
    if (said.kind !== "member") return;
    lists.set(member.name, said.listed ?? []);
    permits.push(said.permit ?? null);
  };
  await Promise.all(node.members.filter(({ name }) => name !== node.self.name).map(ask));
  const voters = names.filter((name) => settingsOf(map(), name).votes);
  const [longest] = permits
    .flatMap((permit) => (permit !== null && outgrows(voters, permit.founders) ? permit : []))
    .sort((a, b) => b.forMs - a.forMs);
  if (longest !== undefined) throw new EngineError("NOT_READY", unexpiredText(longest));
  const short = shortListAmong(names, lists);
  if (short !== null)
    throw new EngineError(
      "NOT_READY",
      `first restart ${short.join(", ")} with all ${names.length} nodes in --peers: with the present list, a start on empty disks would found a second cluster`,
    );
}
