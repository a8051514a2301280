/**
 * Plans `cairn node remove`: what the member holds, who takes over its roles, and whether it may go
 * at all. It changes nothing.
 */

import type { Layout, MemberRoles, VolumeAnswer } from "../../engine/admin/answers.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { majorityAmong } from "../../engine/base/majority.ts";
import type { ClientCluster, NodeAnswer } from "../../engine/client/cluster.ts";
import { promised } from "../../engine/host/task.ts";
import { checkRoleChange, lackingRoles, withRole } from "../../engine/node/config/roles.ts";
import { ADMIN_PORTS } from "../../engine/node/task-ports.ts";
import type { MapMember } from "../../engine/operations/members-now.ts";
import { membersNow, namesOf, votersIn } from "../../engine/operations/members-now.ts";
import { mirrorsText, mustBeSpare } from "../volume/held-volumes.ts";
import { layoutOf, obstacleIn, plusRoles, type Waiter } from "./log-roles.ts";
import type { Census } from "./move-data.ts";
import {
  censusOf,
  chunksText,
  hasMirrorOn,
  lastCopiesText,
  mirrorTarget,
  volumesIn,
} from "./move-data.ts";

type Asked = {
  readonly id: string;
  readonly acceptsLoss: boolean;
  readonly lowerQuorums: boolean;
};

export type Removal = Asked & {
  /** Every node, under the name that it reports. */
  readonly cluster: ClientCluster;
  /** The other members that are serving. */
  readonly others: ClientCluster;
  readonly members: readonly MapMember[];
  readonly layout: Layout | null;
  /** Null for a node that is only invited, or that a recovery took out of the map. */
  readonly member: MemberRoles | null;
  readonly isRunning: boolean;
  /** Why its data cannot be moved first, or null. */
  readonly obstacle: string | null;
  /** The members that stay, with their roles afterwards, and those of them that gain one. */
  readonly staying: readonly MemberRoles[];
  readonly heirs: readonly MemberRoles[];
  /** The members that may get a mirror. */
  readonly candidates: readonly string[];
  readonly lowered: readonly string[];
  readonly census: Census | null;
  /** Its mirrors that will be moved, and the others that have data. */
  readonly moved: readonly VolumeAnswer[];
  readonly left: readonly VolumeAnswer[];
  /** What is lost with it, or null. */
  readonly loss: string | null;
};

/** `answers` are the nodes' `/status`. Throws if the member must stay. */
export async function planRemoval(
  waiter: Waiter,
  given: ClientCluster,
  answers: readonly NodeAnswer[],
  asked: Asked,
): Promise<Removal> {
  const { id, acceptsLoss, lowerQuorums } = asked;
  const { timeoutMs } = waiter;
  const nodes = answers.map(({ node, value }) => ({ ...node, id: value?.id ?? node.id }));
  const configured = answers.flatMap(({ value }) => value?.members ?? []);
  const known = configured.findLast((each) => each.id === id);
  if (known?.roles.includes("primary"))
    throw new EngineError("MERGE_PRIMARY_STAYS", `${id} orders and signs the log`);
  // A node must not decide its own removal.
  const rest = { ...given, nodes: nodes.filter((node) => node.id !== id) };
  const members = await promised(membersNow({ ...ADMIN_PORTS, cluster: rest, timeoutMs }));
  const isMember = (name: string): boolean => members.some((each) => each.id === name);
  if (!isMember(id) && known === undefined && !nodes.some((node) => node.id === id))
    throw new EngineError(
      "UNKNOWN_NODE",
      `${id} is not a member; the members are ${namesOf(members)}`,
    );
  const running = nodes.filter((node, at) => answers[at]?.value != null && isMember(node.id));
  const others = { ...given, nodes: running.filter((node) => node.id !== id) };
  const isRunning = running.some((node) => node.id === id);

  const layout = await layoutOf(others, timeoutMs, id);
  const obstacle = obstacleIn(layout);
  const member = layout?.members.find((each) => each.id === id) ?? null;
  const before = layout?.members.filter((each) => each.id !== id && !each.isLeaving) ?? [];
  const candidates = before.flatMap(
    (each) => others.nodes.find((node) => node.id === each.id)?.id ?? [],
  );
  const isMoving = member !== null && obstacle === null;
  const staying =
    isMoving && layout !== null ? inherited(member, before, candidates, layout) : before;
  const lowered =
    layout === null || member === null
      ? []
      : checkRoleChange({
          before: [...before, member],
          after: staying,
          quorums: layout,
          mayLower: lowerQuorums,
        });

  const census = await censusOf(waiter, others, id);
  const volumes = await volumesIn(others, timeoutMs);
  const held = volumes.filter((volume) => hasMirrorOn(volume, id));
  const isRead = isMoving && isRunning;
  const moved = held.filter((each) => isRead && mirrorTarget(each, volumes, candidates));
  const left = held.filter((each) => each.epoch > 0 && !moved.includes(each));
  if (!acceptsLoss) mustBeSpare(id, left);
  const loss = lastCopiesText(id, isRead ? null : census, left);
  if (loss !== null && !acceptsLoss)
    throw new EngineError("NODE_HAS_DATA", `${id} stays a member: ${loss}`);
  const heirs = staying.filter((each) => !before.includes(each));
  const cluster = { ...given, nodes };
  const roles = { layout, member, obstacle, staying, heirs, lowered };
  const data = { candidates, census, moved, left, loss };
  return { ...asked, cluster, others, members, isRunning, ...roles, ...data };
}

/** Gives the leaving member's roles to running voters, for as long as the cluster lacks them. */
function inherited(
  leaving: MemberRoles,
  staying: readonly MemberRoles[],
  running: readonly string[],
  layout: Layout,
): MemberRoles[] {
  const after = [...staying];
  for (const [at, member] of staying.entries()) {
    const lacking = lackingRoles(after, layout).filter((role) => leaving.roles.includes(role));
    const heir = plusRoles(member, lacking);
    if (member.votes && running.includes(member.id) && heir.roles.length > member.roles.length)
      after[at] = heir;
  }
  return after;
}

export function planText(removal: Removal): string {
  const { id, members, member, obstacle, heirs, lowered, census, moved, left, loss } = removal;
  const rest = votersIn(members).filter((each) => each.id !== id);
  const wanted = majorityAmong(rest.length);
  const spare = rest.length - wanted;
  const isMoving = member !== null && obstacle === null;
  const sentences = [
    `${id} will be removed permanently, and its disk can never rejoin.`,
    `A majority is then ${wanted} of ${namesOf(rest)}: ${spare === 0 ? "none" : spare} may be down.`,
    ...heirs.map((heir) => `${heir.id} will have the roles ${heir.roles.join(", ")}.`),
    logText(removal),
    lowered.length > 0 && `This lowers ${lowered.join(" and ")}.`,
    isMoving &&
      census !== null &&
      census.short > 0 &&
      `First, ${chunksText(census.short, census.shortBytes)} are copied to other members.`,
    moved.length > 0 &&
      `Its mirrors of ${moved.map(({ name }) => name).join(", ")} are moved first.`,
    mirrorsText(
      id,
      left,
      "move to members without one, or stay stale until there is such a member",
    ).trim(),
    obstacle !== null && `Its data and roles are not moved first: ${obstacle}.`,
    census === null &&
      "S3 objects with no copy on another node are lost: run `cairn s3 scrub` first if a node was recently added, removed or down.",
    loss !== null && `WARNING: ${loss}.`,
  ];
  return sentences.filter(Boolean).join(" ");
}

/** Describes what the log loses with this node. */
function logText({ id, member, staying, isRunning, obstacle }: Removal): string {
  if (!member?.roles.some((role) => role === "storage" || role === "secondary")) return "";
  const keeps = withRole(staying, "secondary");
  const copies =
    keeps.length === 0
      ? "is signed without a copy on any other node"
      : `has its copies on ${keeps.join(", ")}`;
  const isDrained = isRunning && obstacle === null;
  return `The log ${copies}${isDrained ? "" : `; unmerged entries stored only on ${id} are lost`}.`;
}
