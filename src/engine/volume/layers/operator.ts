/**
 * What an operator can ask any node about snapshots and clones.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import type { Snapshot } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, type VolumeMap } from "../../wire/volume-messages.ts";
import { askOwner, checkLayersKnown, commandOwner, findMap, QUICK_MS } from "../asking.ts";
import { VOLUME_NAME, type VolumeDraft } from "../map.ts";
import type { VolumeNode } from "../node.ts";
import { createVolume } from "../operator.ts";
import type { Held } from "./commands.ts";
import { clonesOf, isUntidy, PLAIN, readySnapshots, treeOf } from "./tree.ts";

export type Asking = {
  readonly node: VolumeNode;
  /** Of the volume. */
  readonly name: string;
  readonly snapshot: string;
  readonly timeoutMs: number;
};

export type SnapshotStatus = {
  readonly volume: string;
  readonly name: string;
  readonly takenAt: string;
  readonly sizeBytes: number;
  /** What deleting it would free on each mirror. Null if that was not counted. */
  readonly heldBytes: number | null;
  readonly clones: readonly string[];
  /** Names this moment of the volume, also after the snapshot is deleted. */
  readonly mark: string;
};
export type SnapshotList = {
  readonly snapshots: readonly SnapshotStatus[];
  /** The space of deleted snapshots is still being given back. */
  readonly isFreeing: boolean;
};

/** A read of a clone may pass through each of its ancestors. */
const ANCESTORS_MAX = 16;

function statusOf(node: VolumeNode, map: VolumeMap, snapshot: Snapshot): SnapshotStatus {
  const { id, name, takenMs, sizeBytes, branch, stamp } = snapshot;
  return {
    volume: map.name,
    name,
    takenAt: new Date(takenMs).toISOString(),
    sizeBytes,
    heldBytes: null,
    clones: clonesOf(node.maps(), map.id, id),
    mark: [map.id, branch, stamp.epoch, stamp.seq].join("."),
  };
}

/** Throws NOT_FOUND. */
export function* findSnapshot({ node, name, snapshot }: Asking): Task<[VolumeMap, Snapshot]> {
  const map = yield* findMap(node, name);
  const found = readySnapshots(map).find((each) => each.name === snapshot);
  if (found !== undefined) return [map, found];
  const names = readySnapshots(map).map((each) => each.name);
  throw new EngineError(
    "NOT_FOUND",
    `${name} has no snapshot named ${JSON.stringify(snapshot)}; ${names.length === 0 ? "it has none" : `the newest are ${names.slice(-8).join(", ")}`}`,
  );
}

/** Throws BAD_OPTION, NOT_FOUND, VOLUME_EXISTS, VOLUME_CONFLICT, VOLUME_SUSPENDED, UNAVAILABLE. */
export function* takeSnapshot(asking: Asking): Task<SnapshotStatus> {
  const { node, name, snapshot, timeoutMs } = asking;
  if (!VOLUME_NAME.test(snapshot))
    throw new EngineError(
      "BAD_OPTION",
      `invalid snapshot name ${JSON.stringify(snapshot)}: use up to 64 lower-case letters, digits, ".", "_" and "-", starting with a letter or digit`,
    );
  yield* findMap(node, name);
  yield* checkLayersKnown(node, "a snapshot");
  const command = { kind: "snapshot", id: node.host.random(), name: snapshot } as const;
  yield* commandOwner(node, name, command, timeoutMs);
  return statusOf(node, ...(yield* findSnapshot(asking)));
}

/** With `countsSpace`, it counts for as long as the timeout allows, newest first. */
export function* listSnapshots(
  { node, name, timeoutMs }: Asking,
  countsSpace: boolean,
): Task<SnapshotList> {
  const { host } = node;
  const untilMs = host.upMs() + timeoutMs / 2;
  const map = yield* findMap(node, name);
  function* heldBy({ id, sizeBytes }: Snapshot): Task<number | null> {
    let blocks = 0;
    for (let first = 0; first * BLOCK_BYTES < sizeBytes; ) {
      if (!countsSpace || host.upMs() >= untilMs) return null;
      const said = yield* askOwner(node, map, { kind: "held", id, first }, QUICK_MS);
      if (typeof said === "string") return null;
      blocks += (said as Held).blocks;
      first = (said as Held).next;
    }
    return blocks * BLOCK_BYTES;
  }
  const snapshots: SnapshotStatus[] = [];
  for (const each of readySnapshots(map).toReversed())
    snapshots.unshift({ ...statusOf(node, map, each), heldBytes: yield* heldBy(each) });
  return { snapshots, isFreeing: isUntidy(treeOf(map)) };
}

export function* deleteSnapshot(asking: Asking): Task<object> {
  const { node, name, snapshot, timeoutMs } = asking;
  const [, { id }] = yield* findSnapshot(asking);
  yield* commandOwner(node, name, { kind: "forget", id }, timeoutMs);
  return { volume: name, name: snapshot, deleted: true };
}

export function* rollBack(asking: Asking): Task<object> {
  const { node, name, snapshot, timeoutMs } = asking;
  const [, { id }] = yield* findSnapshot(asking);
  yield* commandOwner(node, name, { kind: "rollback", id, branch: node.host.random() }, timeoutMs);
  return { volume: name, name: snapshot, rolledBack: true };
}

export function* cloneSnapshot(
  asking: Asking,
  draft: Omit<VolumeDraft, "sizeBytes"> & { readonly reusesName?: boolean },
): Task<object> {
  const { node, timeoutMs } = asking;
  const [map, { id, name, sizeBytes }] = yield* findSnapshot(asking);
  let ancestors = 0;
  for (let each: VolumeMap | undefined = map; each !== undefined; ancestors++)
    each = node.mapOf(each.tree?.origin?.volume ?? 0);
  if (ancestors > ANCESTORS_MAX)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `a clone can have at most ${ANCESTORS_MAX} ancestors; copy ${map.name}:${name} to a new volume instead`,
    );
  const origin = { volume: map.id, volumeName: map.name, snapshot: id, snapshotName: name };
  const tree = { ...PLAIN, origin };
  return (yield* createVolume(node, { ...draft, sizeBytes, tree }, timeoutMs)) ?? {};
}
