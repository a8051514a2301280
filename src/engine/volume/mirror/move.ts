/**
 * Moves a mirror to another disk of its node (docs/design/disks.md). It keeps its incarnation, so to
 * its owner the move looks like two short restarts, and the volume needs no other mirror for it.
 */
import { EngineError } from "../../base/errors.ts";
import { spawn, type Task, TaskScope } from "../../host/task.ts";
import { hostWithFiles, type MirrorDrive, raceDiskLoss } from "./drives.ts";
import { hasForeignFiles, removeMirrorFiles, removeState } from "./folder.ts";
import { FolderCopy } from "./folder-copy.ts";
import type { Mirror } from "./mirror.ts";
import { hasStateFiles } from "./state-file.ts";

export type MoveHooks = {
  /** Closes the mirror. Returns false if somebody else had closed it. */
  shut(mirror: Mirror): Task<boolean>;
  /** Opens the mirror on a disk. Returns null if the node is stopping. */
  open(home: MirrorDrive): Mirror | null;
};

/** Moves a mirror. On failure it throws an EngineError and leaves the mirror on its old disk, closed or open. */
export function* moveMirror(mirror: Mirror, to: MirrorDrive, moving: MoveHooks): Task {
  const { home: from } = mirror;
  const { name } = mirror.volume;
  const interrupted = new EngineError("UNAVAILABLE", "a disk was lost, or the mirror was closed");
  const isAnyLost = (): boolean => from.lost.isDone || to.lost.isDone;
  function* onBoth(task: Task): Task {
    if (isAnyLost()) throw interrupted;
    const scope = new TaskScope();
    const done = spawn(task, scope);
    yield* raceDiskLoss(done, from, to);
    scope.stop();
    if (isAnyLost()) throw interrupted;
    done.result();
  }
  if (!(yield* moving.shut(mirror)) || isAnyLost()) throw interrupted;
  // A folder of this name on the target disk is a damaged mirror, or a second path to this one.
  if (hasStateFiles(to.disk.files, name))
    throw new EngineError("NOT_ALLOWED", `${to.disk.name} has a mirror of that name already`);
  removeMirrorFiles(to.disk.files, name);
  const copy = new FolderCopy(from.disk.files, to, name);
  try {
    const watched = moving.open({ ...from, host: hostWithFiles(from.host, copy.watched) });
    if (watched === null) throw interrupted;
    yield* onBoth(copy.precopy());
    if (!(yield* moving.shut(watched))) throw interrupted;
    yield* onBoth(copy.finish());
  } catch (error) {
    yield* raceDiskLoss(copy.stop(), to);
    yield* removeDurably(to, name);
    throw error;
  }
  // Delete the original durably: once the copy takes writes, it would be an outdated mirror with the
  // same ID.
  yield* removeDurably(from, name);
}

function* removeDurably(home: MirrorDrive, name: string): Task {
  const { files } = home.disk;
  // A shared folder cannot be removed atomically, so its state goes first: a power cut must leave no
  // partial mirror.
  if (!home.lost.isDone && hasForeignFiles(files, name)) {
    removeState(files, name);
    yield* raceDiskLoss(files.syncNames(name), home);
  }
  if (home.lost.isDone) return;
  removeMirrorFiles(files, name);
  yield* raceDiskLoss(files.syncNames(""), home);
}
