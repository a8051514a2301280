/**
 * `GET /members/roles` and `POST /members/amend` on the admin port (docs/http-api.md): the members
 * with their roles in the log, and changes to their settings in the cluster map. A change is checked
 * against the newest map, and is committed only if that map is still the newest.
 */

import type { Layout, MemberRoles } from "../../admin/answers.ts";
import type { AnswerTo, BodyOf } from "../../admin/table.ts";
import { EngineError } from "../../base/errors.ts";
import { nodeId } from "../../base/ids.ts";
import { mustBe } from "../../kv/api/routes.ts";
import { readCounters } from "../../log/merge/storage/state.ts";
import {
  allMembers,
  type ClusterMap,
  isNonVoter,
  type MemberSettings,
  SETTINGS_FORMAT,
  settingsOf,
} from "../../paxos/cluster-map.ts";
import { clusterFormatOf } from "../../paxos/finalized.ts";
import type { NodeConfig } from "../config/config.ts";
import type { LiveConfig } from "../config/live-config.ts";
import { ADDED_ROLES } from "../config/member-text.ts";
import { checkRoleChange, decidedRoles } from "../config/roles.ts";
import type { LogHost } from "../log/log-host.ts";
import type { Replica } from "../replica/replica.ts";
import type { S3Host } from "../s3/host.ts";
import type { Disk } from "../store/disk.ts";

/** Null parts are not open yet. */
export type MemberParts = {
  readonly config: LiveConfig;
  readonly s3: S3Host;
  readonly disk: Disk | null;
  readonly log: LogHost | null;
  readonly replica: Replica | null;
  readonly isClosing: boolean;
};

export function replicaOf({ replica, isClosing }: MemberParts): Replica {
  if (replica === null || isClosing)
    throw new EngineError("NOT_READY", "the node's store is not open");
  return replica;
}

/** A linearizable read. */
export async function newestMap(parts: MemberParts): Promise<ClusterMap> {
  mustBe(await replicaOf(parts).ask({ kind: "cluster.read" }), "cluster.is");
  return replicaOf(parts).map();
}

/** A config follows the map a second later, so the map comes first. */
const membersOf = (map: ClusterMap, { members }: NodeConfig): MemberRoles[] =>
  allMembers(map).map(({ id }) => {
    const settings = settingsOf(map, id);
    const configured = members.find(({ name }) => name === id)?.roles ?? ADDED_ROLES;
    const roles = decidedRoles(configured, settings.roles ?? configured);
    return { ...settings, votes: !isNonVoter(map, id), roles };
  });

/** An older release cannot read a map with settings. */
export async function formatObstacle(
  parts: MemberParts,
  mayBeDown: string | null,
): Promise<string | null> {
  const replica = replicaOf(parts);
  if (replica.chosen(clusterFormatOf) >= SETTINGS_FORMAT) return null;
  const ids = allMembers(replica.map()).map(({ id }) => id);
  const doubt = await parts.s3.doubtAbout(ids, mayBeDown);
  return doubt && `every member must be known to run this release, but ${doubt}`;
}

export async function layoutOf(parts: MemberParts, mayBeDown: string | null): Promise<Layout> {
  const map = await newestMap(parts);
  const { node } = parts.config;
  const { backupquorum, storagequorum } = node.merge;
  return {
    version: map.version,
    members: membersOf(map, node),
    backupquorum,
    storagequorum,
    entries: entriesOf(parts),
    obstacle: await formatObstacle(parts, mayBeDown),
  };
}

function entriesOf({ disk, log, config }: MemberParts): Layout["entries"] {
  if (disk === null || log === null || log.care.isClosed) return null;
  return log.guard(() => {
    using snap = disk.snapshot();
    const { nextSeq, settledSeq } = readCounters(snap, config.node.merge);
    return { stored: nextSeq, signed: settledSeq };
  });
}

export async function amend(
  parts: MemberParts,
  asked: BodyOf<"POST /members/amend">,
): Promise<AnswerTo<"POST /members/amend">> {
  const id = nodeId(asked.id);
  const map = await newestMap(parts);
  const obstacle = await formatObstacle(parts, asked.mayBeDown ?? null);
  if (obstacle !== null) throw new EngineError("NOT_READY", obstacle);
  const { node } = parts.config;
  const members = membersOf(map, node);
  const member = members.find((each) => each.id === id);
  if (member !== undefined && asked.votes !== undefined)
    throw new EngineError("NODE_EXISTS", `${id} is already a member, so its vote cannot change`);
  if (member === undefined && (asked.isLeaving ?? asked.refusesEntries) !== undefined)
    throw new EngineError("UNKNOWN_NODE", `${id} is not a member`);
  if (asked.isLeaving === true && member?.roles.includes("primary") === true)
    throw new EngineError("MERGE_PRIMARY_STAYS", `${id} orders and signs the log`);
  const known = settingsOf(map, id);
  const settings: MemberSettings = {
    id,
    votes: asked.votes ?? known.votes,
    roles: asked.roles === undefined ? known.roles : [...new Set(asked.roles)],
    isLeaving: asked.isLeaving ?? known.isLeaving,
    refusesEntries: asked.refusesEntries ?? known.refusesEntries,
  };
  const others = map.settings?.filter((each) => each.id !== id) ?? [];
  const next = membersOf({ ...map, settings: [...others, settings] }, node);
  const stays = ({ isLeaving }: MemberRoles): boolean => !isLeaving;
  const [before, after] = [members.filter(stays), next.filter(stays)];
  checkRoleChange({ before, after, quorums: node.merge, mayLower: asked.lowerQuorums === true });
  // The settings of a node that has not joined affect no other.
  const ifVersion = asked.ifVersion ?? (member === undefined ? null : map.version);
  const answer = await replicaOf(parts).ask({ kind: "cluster.amend", ...settings, ifVersion });
  return { version: mustBe(answer, "cluster.is").version };
}
