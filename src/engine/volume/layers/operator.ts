/**
 * What an operator can ask any node about snapshots and clones.
 */

import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { SNAPSHOTS_MAX, type Snapshot } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, type VolumeMap } from "../../wire/volume-messages.ts";
import { isBlankSnapshot, newClaim } from "../assignment/rules.ts";
import { cleanNodes, VOLUME_NAME, type VolumeDraft } from "../map.ts";
import type { VolumeNode } from "../node.ts";
import { createVolume } from "../operator/operator.ts";
import { commandOwner, findMap, OWNER_CALL_MS, tryOwnerCommand } from "../operator/owner-calls.ts";
import type { UniqueBlocks } from "./commands.ts";
import { changeTokenOf } from "./descent.ts";
import { type FlattenProgress, noRoomError } from "./flatten.ts";
import { isBackupSnapshot, isScheduledId } from "./identity.ts";
import { lineageLength } from "./snapshot-disk.ts";
import {
  clonesOf,
  needsCleanup,
  readySnapshots,
  SINGLE_LAYER,
  snapshotOf,
  treeOf,
} from "./tree.ts";

export type SnapshotRequest = {
  readonly node: VolumeNode;
  /** The volume's name. */
  readonly name: string;
  readonly snapshot: string;
  readonly timeoutMs: number;
};

export type SnapshotStatus = {
  readonly volume: string;
  readonly name: string;
  readonly takenAt: string;
  readonly sizeBytes: number;
  /** The bytes that deleting the snapshot would free on each mirror, or null if they were not counted. */
  readonly heldBytes: number | null;
  readonly clones: readonly string[];
  /** A token for this point in the volume's history. It stays valid after the snapshot is deleted. */
  readonly mark: string;
  /** Whether the volume's schedule took the snapshot, and so may delete it. */
  readonly isScheduled: boolean;
};
export type SnapshotList = {
  readonly snapshots: readonly SnapshotStatus[];
  /** Whether the space of deleted snapshots is still being reclaimed. */
  readonly isFreeing: boolean;
};

/** The most ancestors of a clone, since a read may pass through each of them. */
export const ANCESTORS_MAX = 16;

function statusOf(node: VolumeNode, map: VolumeMap, snapshot: Snapshot): SnapshotStatus {
  const { id, name, takenMs, sizeBytes } = snapshot;
  return {
    volume: map.name,
    name,
    takenAt: new Date(takenMs).toISOString(),
    sizeBytes,
    heldBytes: null,
    clones: clonesOf(node.maps(), map.id, id),
    mark: changeTokenOf(snapshot),
    isScheduled: isScheduledId(id),
  };
}

/** Asks the owner for the backup snapshots that exceed the map's limit. A string result says why that failed. */
function* unstoredSnapshots(node: VolumeNode, map: VolumeMap): Task<Snapshot[] | string> {
  if (treeOf(map).snapshots.length < SNAPSHOTS_MAX) return [];
  const reply = yield* tryOwnerCommand(node, map, { kind: "backup-snapshots" }, OWNER_CALL_MS);
  if (typeof reply === "string") return reply;
  const { snapshots } = reply as { snapshots: Snapshot[] }; // trusted: a member sent it
  return snapshots.filter(({ id }) => snapshotOf(map, id) === undefined);
}

/** Returns a volume's completed snapshots, including those that exist only in the owner's memory. */
export function* allSnapshots(node: VolumeNode, map: VolumeMap): Task<Snapshot[]> {
  const unstored = yield* unstoredSnapshots(node, map);
  return [...readySnapshots(map), ...(typeof unstored === "string" ? [] : unstored)];
}

/** Looks up a snapshot by name. Throws NOT_FOUND, VOLUME_SUSPENDED. */
export function* findSnapshot({
  node,
  name,
  snapshot,
  timeoutMs,
}: SnapshotRequest): Task<[VolumeMap, Snapshot]> {
  const map = yield* findMap(node, name, timeoutMs);
  const isNamed = (each: Snapshot): boolean => each.name === snapshot;
  let found = readySnapshots(map).find(isNamed);
  if (found === undefined && isBackupSnapshot({ name: snapshot })) {
    const unstored = yield* unstoredSnapshots(node, map);
    if (typeof unstored === "string")
      throw new EngineError("VOLUME_SUSPENDED", `${name}: ${unstored}`);
    found = unstored.find(isNamed);
  }
  if (found !== undefined) return [map, found];
  const names = readySnapshots(map).map((each) => each.name);
  throw new EngineError(
    "NOT_FOUND",
    `${name} has no snapshot named ${JSON.stringify(snapshot)}; ${names.length === 0 ? "it has none" : `the newest are ${names.slice(-8).join(", ")}`}`,
  );
}

export function checkSnapshotName(snapshot: string): void {
  if (!VOLUME_NAME.test(snapshot))
    throw new EngineError(
      "BAD_OPTION",
      `invalid snapshot name ${JSON.stringify(snapshot)}: use up to 64 lower-case letters, digits, ".", "_" and "-", starting with a letter or digit`,
    );
}

/** Takes a snapshot. Throws BAD_OPTION, NOT_FOUND, VOLUME_EXISTS, VOLUME_CONFLICT, VOLUME_SUSPENDED, UNAVAILABLE. */
export function* takeSnapshot(options: SnapshotRequest): Task<SnapshotStatus> {
  const { node, name, snapshot, timeoutMs } = options;
  checkSnapshotName(snapshot);
  yield* findMap(node, name, timeoutMs);
  const command = { kind: "snapshot", id: node.host.random(), name: snapshot } as const;
  yield* commandOwner(node, name, command, timeoutMs);
  try {
    return statusOf(node, ...(yield* findSnapshot(options)));
  } catch (cause) {
    if (!(cause instanceof EngineError) || cause.code !== "PAXOS_NO_QUORUM") throw cause;
    // That code would tell the caller that nothing was done.
    throw new EngineError("PAXOS_OUTCOME_UNKNOWN", cause.message, { cause });
  }
}

/** Lists snapshots. `countsSpace` adds their space, newest first, for as long as the timeout allows. */
export function* listSnapshots(
  { node, name, timeoutMs }: SnapshotRequest,
  countsSpace: boolean,
): Task<SnapshotList> {
  const { host } = node;
  const untilMs = host.monotonicMs() + timeoutMs / 2;
  const map = yield* findMap(node, name, timeoutMs);
  function* heldBy({ id, sizeBytes }: Snapshot): Task<number | null> {
    let blocks = 0;
    for (let first = 0; first * BLOCK_BYTES < sizeBytes;) {
      if (!countsSpace || host.monotonicMs() >= untilMs) return null;
      const reply = yield* tryOwnerCommand(node, map, { kind: "held", id, first }, OWNER_CALL_MS);
      if (typeof reply === "string") return null;
      blocks += (reply as UniqueBlocks).blocks;
      first = (reply as UniqueBlocks).next;
    }
    return blocks * BLOCK_BYTES;
  }
  const snapshots: SnapshotStatus[] = [];
  for (const each of (yield* allSnapshots(node, map)).toReversed())
    snapshots.unshift({ ...statusOf(node, map, each), heldBytes: yield* heldBy(each) });
  return { snapshots, isFreeing: needsCleanup(treeOf(map)) };
}

export function* deleteSnapshot(options: SnapshotRequest): Task<object> {
  const { node, name, snapshot, timeoutMs } = options;
  const [, { id }] = yield* findSnapshot(options);
  yield* commandOwner(node, name, { kind: "forget", id }, timeoutMs);
  return { volume: name, name: snapshot, deleted: true };
}

export function* rollBack(options: SnapshotRequest): Task<object> {
  const { node, name, snapshot, timeoutMs } = options;
  const [, { id }] = yield* findSnapshot(options);
  yield* commandOwner(node, name, { kind: "rollback", id, branch: node.host.random() }, timeoutMs);
  return { volume: name, name: snapshot, rolledBack: true };
}

export function* cloneSnapshot(
  options: SnapshotRequest,
  draft: Omit<VolumeDraft, "sizeBytes"> & { readonly reusesName?: boolean },
): Task<object> {
  const { node, timeoutMs } = options;
  const [map, { id, name, sizeBytes }] = yield* findSnapshot(options);
  if (lineageLength(node, map) > ANCESTORS_MAX)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `a clone can have at most ${ANCESTORS_MAX} ancestors; run \`cairn volume flatten ${map.name}\` first`,
    );
  const origin = { volume: map.id, volumeName: map.name, snapshot: id, snapshotName: name };
  const tree = { ...SINGLE_LAYER, origin };
  // Any client could write to a clone without a claim, so that one is never new.
  const isNew = newClaim({ ...draft, isNew: false }) !== undefined && isBlankSnapshot(map, id);
  return (yield* createVolume(node, { ...draft, sizeBytes, tree, isNew }, timeoutMs)) ?? {};
}

/** Has the owner flatten a clone for a short while. The caller repeats this until the volume is flat. Throws VOLUME_FULL. */
export function* flattenVolume({
  node,
  name,
  timeoutMs,
}: Omit<SnapshotRequest, "snapshot">): Task<FlattenProgress> {
  const map = yield* findMap(node, name, timeoutMs);
  const { sizeBytes } = map;
  if (treeOf(map).origin === null) return { isFlat: true, doneBytes: sizeBytes, sizeBytes };
  try {
    const command = { kind: "flatten" } as const;
    const reply = (yield* commandOwner(node, name, command, timeoutMs)) as FlattenProgress; // trusted: a member sent it
    if (reply.isFlat) node.announce();
    return reply;
  } catch (error) {
    if (!(error instanceof EngineError) || error.code !== "VOLUME_SUSPENDED") throw error;
    // On a full disk a new clone's mirror does not even open, so no owner can say that.
    const full = yield* node.presence.withoutSpace(cleanNodes(map), 0);
    throw full.length === 0 ? error : noRoomError(name, full, "its snapshot's data");
  }
}
