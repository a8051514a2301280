/**
 * The stages in which a restore rebuilds a volume's snapshots (docs/design/backup.md). Each has a branch
 * of its own, so that a late write of one stage cannot land in the next.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { commandOwner, findMap } from "../operator/owner-calls.ts";
import { isRestoring, restoreOverError } from "../operator/restoring.ts";
import { scheduledIdOf } from "./identity.ts";
import { checkSnapshotName, findSnapshot, type SnapshotRequest } from "./operator.ts";
import { readySnapshots, treeOf } from "./tree.ts";

/**
 * The restore that a request belongs to, and its stage, which is the number of snapshots that the volume
 * has got. Either is null if it is not to be checked.
 */
export type RestoreStage = { readonly restore: string | null; readonly number: number | null };

type StageEnd = {
  readonly restore?: string | undefined;
  readonly stage: number;
  readonly takenMs: number;
  readonly isScheduled: boolean;
  readonly nextBase: string;
};

/** The branch of a stage. Every run of a restore computes the same, so a repeated rollback has no effect. */
const branchOfStage = ({ id }: VolumeMap, number: number): number =>
  number === 0 ? 0 : Math.floor(id / 2) + 2 * number;

/** Throws VOLUME_EXISTS if the restore has ended, or the volume is in another stage. */
export function* requireStage(options: SnapshotRequest, map: VolumeMap, stage: RestoreStage): Task {
  const { restore, number } = stage;
  if (restore !== null && !(yield* isRestoring(options, map, restore)))
    throw restoreOverError(map.name);
  if (number !== null && treeOf(map).branch !== branchOfStage(map, number))
    throw new EngineError(
      "VOLUME_EXISTS",
      `another command has gone on with the volume ${map.name}`,
    );
}

/**
 * Ends a stage of a restore, idempotently: it takes the stage's snapshot, and rolls the volume back to
 * `nextBase`, over which the next stage writes.
 */
export function* endStage(asking: SnapshotRequest, request: StageEnd): Task<object> {
  const { node, name, snapshot, timeoutMs } = asking;
  const { restore = null, stage, takenMs, isScheduled, nextBase } = request;
  checkSnapshotName(snapshot);
  if (Number.isNaN(new Date(takenMs).getTime()))
    throw new EngineError("BAD_OPTION", `"takenMs" must be a time, and is ${takenMs}`);
  const map = yield* findMap(node, name, timeoutMs);
  const branch = branchOfStage(map, stage + 1);
  const hasEnded = treeOf(map).branch === branch;
  yield* requireStage(asking, map, { restore, number: hasEnded ? null : stage });
  if (hasEnded) return {};
  const id = isScheduled ? scheduledIdOf(branch) : branch + 1;
  if (!readySnapshots(map).some((each) => each.name === snapshot))
    yield* commandOwner(node, name, { kind: "snapshot", id, name: snapshot, takenMs }, timeoutMs);
  const [, base] = yield* findSnapshot({ ...asking, snapshot: nextBase });
  return yield* commandOwner(node, name, { kind: "rollback", id: base.id, branch }, timeoutMs);
}
