/**
 * The `cluster` service (docs/design/paxos.md). It stores the members and their disk IDs, the keys of
 * members that got a new identity, the addresses of added members, their zones, and the reservation of
 * a drain. Each proposal makes at most one membership change, effective from the next version. A
 * replacement disk is admitted by a proposal that is decided without its vote. A new node is first
 * invited: it copies the store without voting, finds the invitation there, and asks to join.
 * `cluster.finalize` raises the service's format, so its sender first makes sure that every member
 * reads it.
 */

import { equalBytes, fromUtf8 } from "../../base/bytes.ts";
import type { Op } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { topologyOf } from "../../base/zones.ts";
import { AFTER_ALL_NAMES, replicatedKeys } from "../../store/keys.ts";
import { putNumber } from "../../store/versions.ts";
import { type Answer, type RequestOf, refused, type WireRequest } from "../../wire/messages.ts";
import { MEMBERS_COUNT_MAX } from "../../wire/paxos-messages.ts";
import {
  allMembers,
  anyMemberOf,
  type ClusterMap,
  decodeMap,
  invitationRow,
  memberAddressRow,
  memberKeysRow,
  nonVotersOf,
  type PaxosMember,
  placesOf,
  putMap,
  SETTINGS_COUNT_MAX,
  SETTINGS_FORMAT,
  settingsOf,
} from "../cluster/cluster-map.ts";
import {
  clusterFormatOf,
  FLOOR_FORMAT,
  finalizedFormatOf,
  PUT_FINALIZED,
  RELEASE_FORMAT,
  ZONES_FORMAT,
} from "../cluster/finalized.ts";
import { bootNumberOf, putReservation, reservationIn } from "../cluster/reservation.ts";
import { decideAuthority } from "./authority.ts";
import type { PaxosCommand } from "./command.ts";
import { traitsRow } from "./member-traits.ts";
import { decideRestored } from "./restored.ts";
import { type CommandResult, type PaxosService, prefixStripper } from "./services.ts";
import { decideSettings } from "./settings-row.ts";
import type { View } from "./view.ts";

type Change = RequestOf<"cluster.change">;
type Invite = RequestOf<"cluster.invite">;
type Renew = RequestOf<"cluster.renew" | "cluster.move">;
type Amend = RequestOf<"cluster.amend">;
type Address = Invite["address"];
type Disk = Pick<Invite, "id" | "birth">;
type Write =
  | Amend
  | Change
  | Invite
  | Renew
  | RequestOf<
      | "cluster.boot"
      | "cluster.settings"
      | "cluster.forget"
      | "cluster.finalize"
      | "cluster.place"
      | "cluster.reserve"
      | "cluster.traits"
      | "cluster.authority"
      | "cluster.restored"
    >;

const isWrite = (body: WireRequest): body is Write =>
  body.kind === "cluster.change" ||
  body.kind === "cluster.amend" ||
  body.kind === "cluster.move" ||
  body.kind === "cluster.boot" ||
  body.kind === "cluster.settings" ||
  body.kind === "cluster.renew" ||
  body.kind === "cluster.forget" ||
  body.kind === "cluster.finalize" ||
  body.kind === "cluster.place" ||
  body.kind === "cluster.reserve" ||
  body.kind === "cluster.traits" ||
  body.kind === "cluster.authority" ||
  body.kind === "cluster.restored" ||
  body.kind === "cluster.invite";

export const clusterService: PaxosService = {
  name: "cluster",
  format: RELEASE_FORMAT,
  formatAt: () => 1,
  handles: (body) => isWrite(body) || body.kind === "cluster.read",
  keysOf: (body) => (isWrite(body) ? keysOf(body) : []),
  isAlone: (body) =>
    body.kind === "cluster.change" ||
    body.kind === "cluster.amend" ||
    body.kind === "cluster.move" ||
    body.kind === "cluster.invite" ||
    body.kind === "cluster.place" ||
    body.kind === "cluster.renew", // two of these in one proposal would not see each other's changes
  evaluate: ({ body }: PaxosCommand, view, version) => {
    invariant(isWrite(body), `cluster does not write ${body.kind}`);
    if (body.kind === "cluster.boot") return boot(body.id, view, version);
    const map = mapOf(view);
    if (body.kind === "cluster.change") return change(body, map, view, version);
    if (body.kind === "cluster.invite") return invite(body, map, view, version);
    if (body.kind === "cluster.renew") return renew(body, map, view, version);
    if (body.kind === "cluster.settings") return decideSettings(body, view, mapAnswer(map));
    if (body.kind === "cluster.move") return move(body, map, view, version);
    if (body.kind === "cluster.amend") return updateSettings(body, map, view, version);
    if (body.kind === "cluster.finalize") return finalize(body.readers, map, view);
    if (body.kind === "cluster.place") return place(body, map, view, version);
    if (body.kind === "cluster.reserve") return reserve(body, map, view);
    if (body.kind === "cluster.traits") return recordTraits(body, map);
    if (body.kind === "cluster.authority") return decideAuthority(body, view, mapAnswer(map));
    if (body.kind === "cluster.restored") return decideRestored(body, view, mapAnswer(map));
    return forget(body.id, map, view);
  },
  read: (_, view) => mapAnswer(mapOf(view)),
  nameOf: prefixStripper("cluster/"),
};

function keysOf(body: Write): Uint8Array[] {
  switch (body.kind) {
    case "cluster.change":
      return [replicatedKeys.clusterMap()];
    case "cluster.amend":
    case "cluster.place":
      return [replicatedKeys.clusterMap(), FORMAT_KEY];
    case "cluster.finalize":
      return [PUT_FINALIZED.key, FORMAT_KEY];
    case "cluster.move":
      return [
        ...keysOf({ ...body, kind: "cluster.renew" }),
        replicatedKeys.memberAddress(body.id),
        FORMAT_KEY,
      ];
    case "cluster.settings":
      return [replicatedKeys.settings()];
    case "cluster.boot":
      return [replicatedKeys.boot(body.id)];
    case "cluster.authority":
      return [replicatedKeys.authority()];
    case "cluster.restored":
      return [replicatedKeys.restored()];
    case "cluster.reserve":
      return [replicatedKeys.reservation(), replicatedKeys.boot(body.id)];
    case "cluster.renew":
      return [
        replicatedKeys.clusterMap(),
        replicatedKeys.memberKeys(body.id),
        replicatedKeys.invitation(body.id),
      ];
    case "cluster.traits":
      return [replicatedKeys.memberTraits(body.id)];
    case "cluster.forget":
      return [replicatedKeys.memberAddress(body.id), replicatedKeys.memberTraits(body.id)];
    case "cluster.invite":
      return [
        replicatedKeys.memberAddress(body.id),
        replicatedKeys.memberKeys(body.id),
        replicatedKeys.invitation(body.id),
      ];
  }
}

const FORMAT_KEY = replicatedKeys.serviceFormat("cluster");

const raiseFormat = (view: View, format: number): Op => ({
  op: "put",
  key: FORMAT_KEY,
  value: Uint8Array.of(Math.max(format, clusterFormatOf(view))),
});

const putKeys = (body: Invite | Renew): Op => ({
  op: "put",
  key: replicatedKeys.memberKeys(body.id),
  value: memberKeysRow.encode(body),
});

const putAddress = (id: string, address: Address | null): Op => ({
  op: "put",
  key: replicatedKeys.memberAddress(id),
  value: memberAddressRow.encode({ address }),
});

/** Reads the cluster map from the store. The first leader wrote the config's map in its first version. */
export function mapOf(view: View): ClusterMap {
  const found = view.get(replicatedKeys.clusterMap());
  invariant(found !== null, "a cluster that decided anything has a map");
  return decodeMap(found.value);
}

export const mapAnswer = ({ version, members }: ClusterMap): Answer => ({
  kind: "cluster.is",
  version,
  members,
});

function boot(id: string, view: View, version: number): CommandResult {
  const next = bootNumberOf(view, id) + 1;
  return {
    ops: [putNumber(replicatedKeys.boot(id), next)],
    outcome: { kind: "cluster.booted", boot: next, version },
  };
}

const notMember = (id: string, map: ClusterMap): Answer =>
  refused("UNKNOWN_NODE", `${id} is not a member; the members are ${names(map)}`);

function reserve(
  { id, run }: RequestOf<"cluster.reserve">,
  map: ClusterMap,
  view: View,
): CommandResult {
  const member = anyMemberOf(map, id);
  if (member === null) return { ops: [], outcome: notMember(id, map) };
  const held = reservationIn(view, map);
  if (held !== null) return { ops: [], outcome: refused("NODE_CHANGED", `${held.id} is reserved`) };
  return { ops: [putReservation(view, member, run)], outcome: mapAnswer(map) };
}

function place(
  { changes }: RequestOf<"cluster.place">,
  map: ClusterMap,
  view: View,
  version: number,
): CommandResult {
  let places = placesOf(map);
  for (const { id, zone, configured, capacityBytes } of changes) {
    if (anyMemberOf(map, id) === null) return { ops: [], outcome: notMember(id, map) };
    const was = topologyOf(places, id);
    // A repeated report of the same configured value must not undo a later change by the operator.
    if (configured === was.configured) continue;
    const next = {
      id,
      zone: zone ?? was.zone,
      configured: configured ?? was.configured,
      capacityBytes: capacityBytes ?? was.capacityBytes,
    };
    places = [...places.filter((each) => each.id !== id), next];
  }
  const next = { ...map, version, places };
  return { ops: [putMap(next), raiseFormat(view, ZONES_FORMAT)], outcome: mapAnswer(next) };
}

/** Writes a member's traits, unless they come late from a disk that has been replaced. */
function recordTraits({ id, traits }: RequestOf<"cluster.traits">, map: ClusterMap): CommandResult {
  const birth = anyMemberOf(map, id)?.birth;
  if (birth === undefined || !equalBytes(birth, traits.birth))
    return { ops: [], outcome: refused("NODE_CHANGED", `that is not the disk of a member ${id}`) };
  const key = replicatedKeys.memberTraits(id);
  return { ops: [{ op: "put", key, value: traitsRow.encode(traits) }], outcome: mapAnswer(map) };
}

/** Clears a removed member's address and traits, unless a node of that name has been invited or has joined since. */
function forget(id: string, map: ClusterMap, view: View): CommandResult {
  const isBack = anyMemberOf(map, id) !== null || view.get(replicatedKeys.invitation(id)) !== null;
  const key = replicatedKeys.memberTraits(id);
  const traits: Op[] = view.get(key) === null ? [] : [{ op: "del", key }];
  return { ops: isBack ? [] : [putAddress(id, null), ...traits], outcome: mapAnswer(map) };
}

function invite(body: Invite, map: ClusterMap, view: View, version: number): CommandResult {
  const { ops, outcome } = changeWithKeys("add", body, map, view, version);
  return {
    ops: outcome.kind === "refused" ? [] : [putAddress(body.id, body.address), ...ops],
    outcome,
  };
}

/**
 * Adds a member or replaces its disk. Of two replacements for one disk, the second is refused. A repeat
 * of the same request is allowed, since its reply may have been lost.
 */
function renew(body: Renew, map: ClusterMap, view: View, version: number): CommandResult {
  const { id, was, birth } = body;
  const is = anyMemberOf(map, id)?.birth;
  if (was !== null && is !== undefined && !equalBytes(is, was) && !equalBytes(is, birth))
    return {
      ops: [],
      outcome: refused(
        "NODE_CHANGED",
        `expected ${id} to have disk ${was.toHex()}, but it now has disk ${is.toHex()}`,
      ),
    };
  return changeWithKeys(was === null ? "add" : "replace", body, map, view, version);
}

function move(
  body: RequestOf<"cluster.move">,
  map: ClusterMap,
  view: View,
  version: number,
): CommandResult {
  const { ops, outcome } = renew(body, map, view, version);
  return {
    ops:
      outcome.kind === "refused"
        ? []
        : [putAddress(body.id, body.address), ...ops, raiseFormat(view, SETTINGS_FORMAT)],
    outcome,
  };
}

function updateSettings(
  { kind: _, ifVersion, ...settings }: Amend,
  map: ClusterMap,
  view: View,
  version: number,
): CommandResult {
  if (ifVersion !== null && ifVersion !== map.version) {
    const text = `the members were changed by version ${map.version}, after version ${ifVersion} was read`;
    return { ops: [], outcome: refused("NODE_CHANGED", text) };
  }
  const others = (map.settings ?? []).filter(({ id }) => id !== settings.id);
  // At the limit, evict the oldest settings of a node that never joined.
  const unused = others.find(({ id }) => anyMemberOf(map, id) === null);
  const kept = others.filter((each) => others.length < SETTINGS_COUNT_MAX || each !== unused);
  const next = { ...map, version, settings: [...kept, settings] };
  return { ops: [putMap(next), raiseFormat(view, SETTINGS_FORMAT)], outcome: mapAnswer(next) };
}

/** Lists the nodes that are invited but have not joined yet. */
export function invitedNodes(view: View): string[] {
  const from = replicatedKeys.invitation("");
  const rows = view.range(from, replicatedKeys.invitation(AFTER_ALL_NAMES));
  return Array.from(rows, ({ key }) => fromUtf8(key.subarray(from.length)));
}

/**
 * Finalizes an upgrade. The new format locks out the previous release, whatever the other services have
 * written. Without `readers`, it only raises the cluster to the previous release's format.
 */
function finalize(readers: readonly string[], map: ClusterMap, view: View): CommandResult {
  const nodes = [...allMembers(map).map(({ id }) => id), ...invitedNodes(view)];
  if (readers.length > 0 && nodes.some((id) => !readers.includes(id)))
    return { ops: [], outcome: refused("NOT_READY", "the members have just changed") };
  const format = readers.length > 0 ? RELEASE_FORMAT : FLOOR_FORMAT;
  const value = Uint8Array.of(Math.max(format, finalizedFormatOf(view)));
  const marker: Op = { op: "put", key: PUT_FINALIZED.key, value };
  return { ops: [marker, raiseFormat(view, format)], outcome: mapAnswer(map) };
}

/**
 * Writes the change and the keys together or not at all: the keys of a refused change would
 * overwrite the valid ones.
 */
function changeWithKeys(
  what: "add" | "replace",
  body: Invite | Renew,
  map: ClusterMap,
  view: View,
  version: number,
): CommandResult {
  const { id, rank, birth } = body;
  const { ops, outcome } = change(
    { kind: "cluster.change", what, id, rank, birth },
    map,
    view,
    version,
  );
  const refusal = outcome.kind === "refused" ? outcome : clashOf(body, map, view);
  return refusal === null
    ? { ops: [putKeys(body), ...ops], outcome }
    : { ops: [], outcome: refusal };
}

/**
 * Checks for a clash with nodes that are invited or have just joined, which configs learn of only
 * seconds later.
 *
 * Gap: members' addresses are compared by the config, since a member may have moved since its row
 * was written. For about three seconds, nothing checks the address of a node that joined at once.
 */
function clashOf(body: Invite | Renew, map: ClusterMap, view: View): Answer | null {
  const from = replicatedKeys.invitation("");
  for (const row of view.range(from, replicatedKeys.invitation(AFTER_ALL_NAMES))) {
    const other = fromUtf8(row.key.subarray(from.length));
    const { birth } = invitationRow.decode(row.value);
    const how =
      other === body.id
        ? differenceOf(body, birth, view)
        : likenessOf(body, { id: other, birth }, view);
    if (how !== null)
      return refused(
        "NODE_EXISTS",
        `${other} is already invited, ${how}: to cancel that, run \`cairn node remove ${other}\``,
        other === body.id && !equalBytes(birth, body.birth) ? { mine: birth } : {},
      );
  }
  const owner = allMembers(map).find(
    (member) => member.id !== body.id && hasKey(member, body.key, view),
  );
  return owner === undefined
    ? null
    : refused("NODE_EXISTS", `${owner.id} is a member, with the key of ${body.id}`);
}

/** Whether `key` is registered for this node. A key is valid only with the disk ID it was registered with. */
function hasKey({ id, birth }: Disk, key: Uint8Array, view: View): boolean {
  const found = view.get(replicatedKeys.memberKeys(id));
  const keys = found === null ? null : memberKeysRow.decode(found.value);
  return keys !== null && equalBytes(keys.birth, birth) && equalBytes(keys.key, key);
}

/**
 * Returns how a repeated invitation differs from the stored one, or null. It must not differ, since
 * members read an invitation only once.
 */
function differenceOf(body: Invite | Renew, invited: Uint8Array, view: View): string | null {
  const { id, birth } = body;
  const address = addressOf(id, view);
  // `node replace` made this invitation, and may change its disk again, because the primary cannot be
  // removed.
  if (body.kind !== "cluster.invite" && address === null) return null;
  if (!equalBytes(invited, birth)) return `with disk ${invited.toHex()}, not ${birth.toHex()}`;
  if (body.kind === "cluster.invite" && addressText(address) !== addressText(body.address))
    return `at ${addressText(address)}, not ${addressText(body.address)}`;
  const keys = view.get(replicatedKeys.memberKeys(id));
  return keys !== null && equalBytes(keys.value, memberKeysRow.encode(body))
    ? null
    : "with other keys";
}

function likenessOf(body: Invite | Renew, other: Disk, view: View): string | null {
  if (body.kind === "cluster.invite" && addressOf(other.id, view)?.peer === body.address.peer)
    return `at ${body.address.peer}`;
  return hasKey(other, body.key, view) ? `with the key of ${body.id}` : null;
}

function addressOf(id: string, view: View): Address | null {
  const found = view.get(replicatedKeys.memberAddress(id));
  return found === null ? null : memberAddressRow.decode(found.value).address;
}

const addressText = (address: Address | null): string =>
  address === null
    ? "its old address"
    : `${address.peer} (log ${address.log}, admin ${address.admin})`;

function change(body: Change, map: ClusterMap, view: View, version: number): CommandResult {
  const { what, id, rank, birth } = body;
  const key = replicatedKeys.invitation(id);
  // A late cancel is safe: unlike a removal, it affects neither a member nor another disk's invitation.
  if (what === "cancel") {
    const row = view.get(key);
    const isMeant = row !== null && equalBytes(invitationRow.decode(row.value).birth, birth);
    return { ops: isMeant ? [{ op: "del", key }] : [], outcome: mapAnswer(map) };
  }
  // Removing a node that has not joined yet cancels its invitation.
  if (what === "remove" && anyMemberOf(map, id) === null && view.get(key) !== null)
    return { ops: [{ op: "del", key }], outcome: mapAnswer(map) };
  const next = changed(body, map, version);
  if ("kind" in next) return { ops: [], outcome: next };
  if (what === "add")
    return {
      ops: [{ op: "put", key, value: invitationRow.encode({ rank, birth }) }],
      outcome: mapAnswer(map),
    };
  if (what !== "join") return { ops: [putMap(next)], outcome: mapAnswer(next) };
  const found = view.get(key);
  if (found === null || !equalBytes(invitationRow.decode(found.value).birth, birth))
    return {
      ops: [],
      outcome: refused("NOT_ALLOWED", `${id} was not added with disk ID ${birth.toHex()}`),
    };
  return { ops: [putMap(next), { op: "del", key }], outcome: mapAnswer(next) };
}

function changed(
  { what, id, rank, birth }: Change,
  map: ClusterMap,
  version: number,
): ClusterMap | Answer {
  const known = anyMemberOf(map, id);
  const isOther = (member: { readonly id: string }): boolean => member.id !== id;
  const others = map.members.filter(isOther);
  switch (what) {
    case "add":
    case "join": {
      if (known !== null)
        return refused("NODE_EXISTS", `${id} is already a member (number ${known.number})`);
      if (allMembers(map).length === MEMBERS_COUNT_MAX)
        return refused(
          "USAGE",
          `the cluster already has the maximum of ${MEMBERS_COUNT_MAX} members`,
        );
      const number = map.lastNumber + 1;
      const member = { id: id as NodeId, number, rank, birth };
      const next = { ...map, version, lastNumber: number };
      return settingsOf(map, id).votes
        ? { ...next, members: [...map.members, member] }
        : { ...next, nonVoters: [...nonVotersOf(map), member] };
    }
    case "remove":
      if (known === null) return notMember(id, map);
      if (others.length === 0)
        return refused("USAGE", `${id} is the last member${map.nonVoters ? " that votes" : ""}`);
      return {
        ...map,
        version,
        members: others,
        nonVoters: nonVotersOf(map).filter(isOther),
        settings: map.settings?.filter(isOther) ?? [],
        places: placesOf(map).filter(isOther),
      };
    case "replace": {
      if (known === null) return notMember(id, map);
      const renewed = (member: PaxosMember): PaxosMember =>
        isOther(member) ? member : { ...member, birth };
      return {
        ...map,
        version,
        members: map.members.map(renewed),
        nonVoters: nonVotersOf(map).map(renewed),
      };
    }
    default:
      return refused("USAGE", `unknown membership change ${what}: expected add, remove or replace`);
  }
}

const names = (map: ClusterMap): string =>
  allMembers(map)
    .map(({ id }) => id)
    .join(", ");
