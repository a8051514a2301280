/**
 * The cluster map: the voting members, each with its number, rank and disk ID. It is a row of the
 * `cluster` service and changes through Paxos like any other. Before the first version, it comes
 * from the node's config.
 */
import { equalBytes } from "../base/bytes.ts";
import type { Batch, Op } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { majorityAmong } from "../base/majority.ts";
import { replicatedKeys } from "../store/keys.ts";
import { fixed, list, nullable, struct, text, u32, u53 } from "../wire/codec.ts";
import { MEMBERS_COUNT_MAX, memberAddress, memberKeys } from "../wire/paxos-messages.ts";
import { record } from "../wire/record.ts";

/**
 * `number` is never reused. The eligible member with the lowest `rank` leads. `birth` is the ID of
 * the disk that it votes with.
 */
export type Member = {
  readonly id: NodeId;
  readonly number: number;
  readonly rank: number;
  readonly birth: Uint8Array;
};

/**
 * `version` is the version that set this map, or 0 for the config's map. `lastNumber` is the
 * highest member number ever assigned.
 */
export type ClusterMap = {
  readonly version: number;
  readonly lastNumber: number;
  readonly members: readonly Member[];
};

const MAP_KEY = replicatedKeys.clusterMap();

const row = record("cluster map", {
  version: u53,
  lastNumber: u32,
  members: list(
    struct({ id: text(32), number: u32, rank: u32, birth: fixed(8) }),
    MEMBERS_COUNT_MAX,
  ),
});

export const memberKeysRow = record("member keys", memberKeys);

/**
 * The addresses of an added node, or null if it was removed. Members without such a row use the
 * addresses in the config.
 */
export const memberAddressRow = record("member address", { address: nullable(memberAddress) });

/** An invitation for a node that becomes a member once it has the store. */
export const invitationRow = record("cluster invitation", { rank: u32, birth: fixed(8) });

export const putMap = (map: ClusterMap): Op => ({
  op: "put",
  key: MAP_KEY,
  value: row.encode(map),
});

export function decodeMap(raw: Uint8Array): ClusterMap {
  const { version, lastNumber, members } = row.decode(raw);
  return {
    version,
    lastNumber,
    members: members.map((member) => ({ ...member, id: member.id as NodeId })),
  };
}

export const configMap = (members: readonly Member[]): ClusterMap => ({
  version: 0,
  lastNumber: members.reduce((highest, { number }) => Math.max(highest, number), 0),
  members,
});

/** The map that a batch puts, or null. */
export function mapIn(ops: Batch): ClusterMap | null {
  for (const op of ops)
    if (op.op === "put" && equalBytes(op.key, MAP_KEY)) return decodeMap(op.value);
  return null;
}

export function memberOf({ members }: ClusterMap, id: string): Member | null {
  for (const member of members) if (member.id === id) return member;
  return null;
}

/** A majority of all voting members, including those that are down. */
export const majorityOf = (map: ClusterMap): number => majorityAmong(map.members.length);

/** Whether this disk's vote counts, which it does if the map names it. */
export function birthCounts(map: ClusterMap, number: number, birth: Uint8Array): boolean {
  for (const member of map.members)
    if (member.number === number) return equalBytes(member.birth, birth);
  return false;
}
