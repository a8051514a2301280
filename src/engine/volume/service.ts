/**
 * The Paxos service `volume`: one row for each volume map, changed by compare-and-swap.
 * Deleting a volume leaves a tombstone. Nodes remove a mirror's files only on that evidence,
 * never because a map is missing: the store may have been restored from an older backup.
 */

import { concatBytes } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import {
  type CommandResult,
  type PaxosService,
  prefixStripper,
} from "../paxos/services/services.ts";
import type { View } from "../paxos/services/view.ts";
import { replicatedKeys } from "../store/keys.ts";
import { type RequestOf, refused, type WireRequest } from "../wire/messages.ts";
import { VOLUMES_MAX, type VolumeMap, volumeMapFormat } from "../wire/volume-messages.ts";
import { assignmentText, mayDelete } from "./assignment/rules.ts";
import { clonesOf, snapshotOf, treeOf } from "./layers/tree.ts";
import { tombstoneNames } from "./names.ts";
import { mapRow } from "./stored-map.ts";

/** The newest format of volume maps. A store is raised to a format by the first map that needs it. */
const FORMAT = 5;
const FORMAT_KEY = replicatedKeys.serviceFormat("volume");
const ALL_MAPS = replicatedKeys.volumeMap("");
const AFTER_ALL_MAPS = concatBytes(ALL_MAPS, Uint8Array.of(0xff));

const CHANGE_KINDS = [
  "volume.create",
  "volume.swap",
  "volume.delete",
  "volume.delete-assigned",
] as const;
type Change = RequestOf<(typeof CHANGE_KINDS)[number]>;
const isChange = (body: WireRequest): body is Change =>
  CHANGE_KINDS.some((kind) => kind === body.kind);

const OTHER_KINDS: readonly WireRequest["kind"][] = [
  "volume.list",
  "volume.retire",
  "volume.name-req",
];

export const volumeService: PaxosService = {
  name: "volume",
  format: FORMAT,
  formatAt: () => 1,
  handles: (body) => isChange(body) || OTHER_KINDS.includes(body.kind),
  keysOf(body) {
    if (body.kind === "volume.retire") return [replicatedKeys.volumeRetired(body.name)];
    if (!isChange(body)) return [];
    return [
      replicatedKeys.volumeMap(nameIn(body)),
      // Creations share a key, so that each one counts the volumes created before it.
      ...(body.kind === "volume.create" ? [ALL_MAPS] : []),
      ...("map" in body && volumeMapFormat(body.map) > 1 ? [FORMAT_KEY] : []),
      ...(body.kind === "volume.create" && body.map.tree?.origin != null
        ? [replicatedKeys.volumeMap(body.map.tree.origin.volumeName)]
        : []),
    ];
  },
  isAlone: () => false,
  evaluate({ body }, view, version) {
    if (body.kind === "volume.retire") return retire(body);
    invariant(isChange(body), `${body.kind} does not change a volume map`);
    return change(body, view, version);
  },
  read(body, view, readVersion) {
    if (body.kind === "volume.name-req")
      return {
        kind: "volume.name",
        isRetired: view.get(replicatedKeys.volumeRetired(body.name)) !== null,
      };
    invariant(body.kind === "volume.list", `${body.kind} does not read volume maps`);
    return {
      kind: "volume.maps",
      maps: allMaps(view),
      deleted: body.stored.filter((id) => view.get(replicatedKeys.volumeDeleted(id)) !== null),
      isUsed: view.get(replicatedKeys.serviceLast("volume")) !== null,
      readVersion,
    };
  },
  nameOf: prefixStripper("volume/"),
};

const nameIn = (body: Change): string => ("map" in body ? body.map.name : body.name);

export const allMaps = (view: View): VolumeMap[] =>
  Array.from(view.range(ALL_MAPS, AFTER_ALL_MAPS), ({ value }) => mapRow.decode(value).map);

function retire({ name, isRetired }: RequestOf<"volume.retire">): CommandResult {
  const key = replicatedKeys.volumeRetired(name);
  return {
    ops: [isRetired ? { op: "put", key, value: Uint8Array.of(1) } : { op: "del", key }],
    outcome: { kind: "volume.name", isRetired },
  };
}

function hasOrigin({ tree }: VolumeMap, view: View): boolean {
  if (tree?.origin == null) return true;
  const { volumeName, snapshot } = tree.origin;
  const row = view.get(replicatedKeys.volumeMap(volumeName));
  return row !== null && snapshotOf(mapRow.decode(row.value).map, snapshot) !== undefined;
}

/** Whether a map change deletes a snapshot that has a clone. A takeover may, since its mirrors may lack it. */
function leavesClone(before: VolumeMap, after: VolumeMap, view: View): boolean {
  if (before.history.at(-1)?.epoch !== after.history.at(-1)?.epoch) return false;
  return treeOf(before).snapshots.some(
    ({ id }) =>
      snapshotOf(after, id) === undefined && clonesOf(allMaps(view), before.id, id).length > 0,
  );
}

function change(body: Change, view: View, version: number): CommandResult {
  const key = replicatedKeys.volumeMap(nameIn(body));
  const row = view.get(key);
  const found = row === null ? null : mapRow.decode(row.value).map;
  const unchanged: CommandResult = { ops: [], outcome: { kind: "volume.map", map: found } };
  const put = (map: VolumeMap): CommandResult => ({
    ops: [
      { op: "put", key, value: mapRow.encode({ map }) },
      ...(volumeMapFormat(map) > (view.get(FORMAT_KEY)?.value[0] ?? 1)
        ? [{ op: "put", key: FORMAT_KEY, value: Uint8Array.of(volumeMapFormat(map)) } as const]
        : []),
    ],
    outcome: { kind: "volume.map", map },
  });
  switch (body.kind) {
    case "volume.create":
      if (found !== null) return unchanged;
      if (!hasOrigin(body.map, view))
        return { ops: [], outcome: refused("NOT_FOUND", "the snapshot was deleted") };
      if (allMaps(view).length < VOLUMES_MAX) return put({ ...body.map, created: version });
      return {
        ops: [],
        outcome: refused("NOT_ALLOWED", `a cluster can have at most ${VOLUMES_MAX} volumes`),
      };
    case "volume.swap":
      if (found?.id !== body.map.id || found.version + 1 !== body.map.version) return unchanged;
      return leavesClone(found, body.map, view) ? unchanged : put(body.map);
    case "volume.delete":
    case "volume.delete-assigned":
      if (found?.id !== body.id) return unchanged;
      if (!mayDelete(found, "attachment" in body ? body.attachment : null))
        return { ops: [], outcome: refused("VOLUME_ASSIGNED", assignmentText(found)) };
      if (clonesOf(allMaps(view), found.id).length > 0)
        return { ops: [], outcome: refused("VOLUME_CONFLICT", `${found.name} has a clone`) };
      return {
        ops: [
          { op: "del", key },
          { op: "put", key: replicatedKeys.volumeDeleted(body.id), value: Uint8Array.of(1) },
          ...tombstoneNames(body).flatMap(
            (name) => retire({ kind: "volume.retire", name, isRetired: true }).ops,
          ),
        ],
        outcome: { kind: "volume.map", map: null },
      };
  }
}
