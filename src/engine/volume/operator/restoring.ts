/**
 * The markers of a volume that is being restored (docs/design/backup.md). They are retired names that
 * no volume can have (names.ts). They are written before the
 * volume's map and name its id, so a later volume of the same name never inherits them.
 */
import { EngineError } from "../../base/errors.ts";
import { type Task, TaskScope } from "../../host/task.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { lookUpRetired } from "../names.ts";
import type { VolumeNode } from "../node.ts";
import { callPaxos, findMap } from "./owner-calls.ts";

type CallOptions = { readonly node: VolumeNode; readonly timeoutMs: number };
type Named = CallOptions & { readonly name: string };

/** Validates the ID of a restore or an import. Throws USAGE. */
export function checkRestoreId(id: string): string {
  if (/^[0-9a-f]{32}$/.test(id)) return id;
  throw new EngineError("USAGE", `the ID ${JSON.stringify(id)} must be 32 hex digits`);
}

/** The prefix of the marker in Paxos that flags a volume's restore as unfinished. The volume's ID follows. */
export const RESTORING_PREFIX = "!volume:";
/** The permanent marker that records which restore created the volume. */
const sourceMark = ({ id }: VolumeMap, restore: string): string =>
  `${id}=${checkRestoreId(restore)}`;

export const unfinishedText = (name: string): string =>
  `the restore of the volume ${name} has not finished`;

function* setMark({ node, timeoutMs }: CallOptions, name: string, isRetired: boolean): Task {
  yield* callPaxos(node, { kind: "volume.retire", name, isRetired }, "volume.name", timeoutMs);
}

function* hasMark({ node, timeoutMs }: CallOptions, name: string): Task<boolean> {
  const request = { kind: "volume.name-req", local: false, name } as const;
  return (yield* callPaxos(node, request, "volume.name", timeoutMs)).isRetired;
}

export function* beginRestore(options: CallOptions, map: VolumeMap, restore: string): Task {
  yield* setMark(options, sourceMark(map, restore), true);
  yield* setMark(options, RESTORING_PREFIX + map.id, true);
}

/**
 * Whether a volume's restore has not ended, or null if the store cannot be read. Without a Paxos
 * quorum this node's replica decides, as it does for the maps.
 */
export const isUnfinished = (node: VolumeNode, { id }: VolumeMap): Task<boolean | null> =>
  lookUpRetired(node, RESTORING_PREFIX + id, !node.isCurrent);

/**
 * The volumes that are known to have no unfinished restore. Each is looked up when its map is read, so
 * that a node still serves it while the store is being synchronised and cannot be read.
 */
export class CompleteVolumes {
  private readonly node: VolumeNode;
  private readonly ids = new Set<number>();
  private readonly tasks = new TaskScope();

  constructor(node: VolumeNode) {
    this.node = node;
    node.onMaps = (maps) => this.tasks.run(this.learn(maps));
  }

  /** Whether the volume has no unfinished restore, or null if that is not cached and cannot be read. */
  *has(map: VolumeMap): Task<boolean | null> {
    if (this.ids.has(map.id)) return true;
    const found = yield* isUnfinished(this.node, map);
    if (found === false) this.ids.add(map.id);
    return found === null ? null : !found;
  }

  private *learn(maps: readonly VolumeMap[]): Task {
    for (const id of this.ids) if (this.node.mapOf(id) === undefined) this.ids.delete(id);
    for (const map of maps) if (!this.node.isStopping) yield* this.has(map);
  }
}

/** Whether this restore created the volume, and has not ended. */
export function* isRestoring(options: CallOptions, map: VolumeMap, restore: string): Task<boolean> {
  return (
    (yield* hasMark(options, sourceMark(map, restore))) &&
    (yield* hasMark(options, RESTORING_PREFIX + map.id))
  );
}

export const restoreOverError = (name: string): EngineError =>
  new EngineError("VOLUME_EXISTS", `another command has finished or replaced the volume ${name}`);

/** Ends a restore, idempotently. Throws VOLUME_EXISTS for a volume that this restore did not create. */
export function* finishRestore(asking: Named, restore: string): Task<object> {
  const { node, name, timeoutMs } = asking;
  const map = yield* findMap(node, name, timeoutMs);
  if (!(yield* hasMark(asking, sourceMark(map, restore)))) throw restoreOverError(name);
  yield* setMark(asking, RESTORING_PREFIX + map.id, false);
  return { name };
}

/** Throws VOLUME_CONFLICT if the volume's restore is unfinished. */
export function* requireRestored(asking: Named): Task {
  const { node, name, timeoutMs } = asking;
  const { id } = yield* findMap(node, name, timeoutMs);
  if (yield* hasMark(asking, RESTORING_PREFIX + id))
    throw new EngineError("VOLUME_CONFLICT", unfinishedText(name), {
      hint: "wait until `cairn backup restore` has ended, or run it again if it was interrupted",
    });
}
