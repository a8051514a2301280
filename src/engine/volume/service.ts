/**
 * The Paxos service `volume`: one row for each volume map, changed by compare-and-swap.
 * Deleting a volume leaves a tombstone. Nodes remove a mirror's files only on that evidence,
 * never because a map is missing: the store may have been restored from an older backup.
 */
import { concatBytes } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import { behind, type Effected, type Service } from "../paxos/services.ts";
import type { View } from "../paxos/view.ts";
import { replicatedKeys } from "../store/keys.ts";
import { type Request, type RequestOf, refused } from "../wire/messages.ts";
import { record } from "../wire/record.ts";
import { VOLUMES_MAX, type VolumeMap, volumeMapFields } from "../wire/volume-messages.ts";

const mapRow = record("volume map", volumeMapFields);
const ALL_MAPS = replicatedKeys.volumeMap("");
const AFTER_ALL_MAPS = concatBytes(ALL_MAPS, Uint8Array.of(0xff));

type Change = RequestOf<"volume.create" | "volume.swap" | "volume.delete">;
const isChange = (body: Request): body is Change =>
  body.kind === "volume.create" || body.kind === "volume.swap" || body.kind === "volume.delete";

export const volumeService: Service = {
  name: "volume",
  format: 1,
  handles: (body) => isChange(body) || body.kind === "volume.list",
  keysOf(body) {
    if (!isChange(body)) return [];
    const key = replicatedKeys.volumeMap(nameIn(body));
    // Creations share a key, so that each one counts the volumes created before it.
    return body.kind === "volume.create" ? [key, ALL_MAPS] : [key];
  },
  isAlone: () => false,
  evaluate({ body }, view, version) {
    invariant(isChange(body), `${body.kind} does not change a volume map`);
    return change(body, view, version);
  },
  read(body, view, readVersion) {
    invariant(body.kind === "volume.list", `${body.kind} does not read volume maps`);
    return {
      kind: "volume.maps",
      maps: allMaps(view),
      deleted: body.stored.filter((id) => view.get(replicatedKeys.volumeDeleted(id)) !== null),
      isUsed: view.get(replicatedKeys.serviceLast("volume")) !== null,
      readVersion,
    };
  },
  nameOf: behind("volume/"),
};

const nameIn = (body: Change): string =>
  body.kind === "volume.delete" ? body.name : body.map.name;

const allMaps = (view: View): VolumeMap[] =>
  Array.from(view.range(ALL_MAPS, AFTER_ALL_MAPS), ({ value }) => mapRow.decode(value));

function change(body: Change, view: View, version: number): Effected {
  const key = replicatedKeys.volumeMap(nameIn(body));
  const row = view.get(key);
  const found = row === null ? null : mapRow.decode(row.value);
  const unchanged: Effected = { ops: [], outcome: { kind: "volume.map", map: found } };
  const put = (map: VolumeMap): Effected => ({
    ops: [{ op: "put", key, value: mapRow.encode(map) }],
    outcome: { kind: "volume.map", map },
  });
  switch (body.kind) {
    case "volume.create":
      if (found !== null) return unchanged;
      if (allMaps(view).length < VOLUMES_MAX) return put({ ...body.map, created: version });
      return {
        ops: [],
        outcome: refused("NOT_ALLOWED", `a cluster can have at most ${VOLUMES_MAX} volumes`),
      };
    case "volume.swap":
      return found?.id === body.map.id && found.version + 1 === body.map.version
        ? put(body.map)
        : unchanged;
    case "volume.delete":
      if (found?.id !== body.id) return unchanged;
      return {
        ops: [
          { op: "del", key },
          { op: "put", key: replicatedKeys.volumeDeleted(body.id), value: Uint8Array.of(1) },
        ],
        outcome: { kind: "volume.map", map: null },
      };
  }
}
