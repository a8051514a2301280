/**
 * The cluster map: the members, each with its number, rank and disk ID, and what the operator has set
 * for them. It is a row of the `cluster` service and changes through Paxos like any other. Before the
 * first version, it comes from the node's config.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { Op, WriteBatch } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import { majorityAmong } from "../../base/majority.ts";
import { NO_TOPOLOGY, type Topology } from "../../base/zones.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { addedField, fixed, list, nullable, struct, text, u32, u53 } from "../../wire/codec.ts";
import {
  MEMBERS_COUNT_MAX,
  memberAddress,
  memberKeys,
  memberSettings,
  zone,
} from "../../wire/paxos-messages.ts";
import { record } from "../../wire/record.ts";

/**
 * A cluster member. `number` is never reused. The eligible member with the lowest `rank` leads. `birth`
 * is the ID of the disk that it votes with.
 */
export type PaxosMember = {
  readonly id: NodeId;
  readonly number: number;
  readonly rank: number;
  readonly birth: Uint8Array;
};

/** A member's settings. They may be set before a node is invited, and take effect when it joins. */
export type MemberSettings = {
  readonly id: string;
  /** Whether the node joins as a voter. It is read only when the node joins. */
  readonly votes: boolean;
  /** The member's roles in the log; the primary is listed as `secondary`. If null, the config files decide. */
  readonly roles: readonly string[] | null;
  /** The member is being removed: it gets no new chunks, and others copy those that it has. */
  readonly isLeaving: boolean;
  /** The member is about to lose the storage role, and takes no more entries from clients. */
  readonly refusesEntries: boolean;
};

/** Format 2 added the map's non-voters and settings. A map without them is encoded as before. */
export const SETTINGS_FORMAT = 2;
/** The most settings entries: enough for every member, and for nodes that are only invited. */
export const SETTINGS_COUNT_MAX = 64;

/**
 * The cluster's membership. `version` is the Paxos version that set it, or 0 if it comes from the
 * config. `lastNumber` is the highest member number ever assigned.
 */
export type ClusterMap = {
  readonly version: number;
  readonly lastNumber: number;
  /** The members that vote. */
  readonly members: readonly PaxosMember[];
  /** Members that learn what is chosen and serve clients, but count towards no majority. */
  readonly nonVoters?: readonly PaxosMember[];
  readonly settings?: readonly MemberSettings[];
  /** Zones and capacities, which need format 3. Only members have them. */
  readonly places?: Topology;
};

const MAP_KEY = replicatedKeys.clusterMap();

const memberList = list(
  struct({ id: text(32), number: u32, rank: u32, birth: fixed(8) }),
  MEMBERS_COUNT_MAX,
);
const row = record("cluster map", {
  version: u53,
  lastNumber: u32,
  members: memberList,
  nonVoters: addedField(1, memberList),
  settings: addedField(2, list(struct(memberSettings), SETTINGS_COUNT_MAX)),
  places: addedField(
    3,
    list(struct({ id: text(32), zone, configured: zone, capacityBytes: u53 }), MEMBERS_COUNT_MAX),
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
  value: row.encode({
    ...map,
    nonVoters: orNull(map.nonVoters),
    settings: orNull(map.settings),
    places: orNull(map.places),
  }),
});

const orNull = <T>(items: readonly T[] = []): readonly T[] | null =>
  items.length === 0 ? null : items;

export function decodeMap(raw: Uint8Array): ClusterMap {
  const { version, lastNumber, members, nonVoters, settings, places } = row.decode(raw);
  return {
    version,
    lastNumber,
    members: members as readonly PaxosMember[],
    ...(nonVoters === null ? {} : { nonVoters: nonVoters as readonly PaxosMember[] }),
    ...(settings === null ? {} : { settings }),
    ...(places === null ? {} : { places }),
  };
}

export const initialMap = (members: readonly PaxosMember[]): ClusterMap => ({
  version: 0,
  lastNumber: members.reduce((highest, { number }) => Math.max(highest, number), 0),
  members,
});

/** Returns the cluster map that a batch writes, or null if it leaves the map unchanged. */
export function mapInBatch(ops: WriteBatch): ClusterMap | null {
  for (const op of ops)
    if (op.op === "put" && equalBytes(op.key, MAP_KEY)) return decodeMap(op.value);
  return null;
}

export function findVoter({ members }: ClusterMap, id: string): PaxosMember | null {
  for (const member of members) if (member.id === id) return member;
  return null;
}

export const nonVotersOf = ({ nonVoters }: ClusterMap): readonly PaxosMember[] => nonVoters ?? [];

export const isNonVoter = ({ nonVoters }: ClusterMap, id: string): boolean =>
  nonVoters?.some((member) => member.id === id) === true;

/** Voters and non-voters: the nodes that serve clients and hold data. */
export const allMembers = ({ members, nonVoters }: ClusterMap): readonly PaxosMember[] =>
  nonVoters === undefined ? members : [...members, ...nonVoters];

export const anyMemberOf = (map: ClusterMap, id: string): PaxosMember | null =>
  allMembers(map).find((member) => member.id === id) ?? null;

export const settingsOf = ({ settings }: ClusterMap, id: string): MemberSettings =>
  settings?.find((each) => each.id === id) ?? {
    id,
    votes: true,
    roles: null,
    isLeaving: false,
    refusesEntries: false,
  };

export const placesOf = ({ places }: ClusterMap): Topology => places ?? NO_TOPOLOGY;

/** The members whose data is being moved to the others. */
export const leavingMembers = ({ settings = [] }: ClusterMap): NodeId[] =>
  settings.flatMap(({ id, isLeaving }) => (isLeaving ? [id as NodeId] : []));

export const isLeaving = (map: ClusterMap, id: string): boolean =>
  leavingMembers(map).some((each) => each === id);

/** The members that stay, but have begun to give up the storage role and still have it. */
export const closingStorages = ({ settings = [] }: ClusterMap): string[] =>
  settings.flatMap(({ id, roles, isLeaving, refusesEntries }) =>
    refusesEntries && !isLeaving && (roles?.includes("storage") ?? true) ? [id] : [],
  );

/** A majority of all voting members, including those that are down. */
export const majorityOf = (map: ClusterMap): number => majorityAmong(map.members.length);

/** Whether a vote counts: the cluster map must list disk ID `birth` for the member with this `number`. */
export function isVoterDisk(map: ClusterMap, number: number, birth: Uint8Array): boolean {
  for (const member of map.members)
    if (member.number === number) return equalBytes(member.birth, birth);
  return false;
}
