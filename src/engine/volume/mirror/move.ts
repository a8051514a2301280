/**
 * Moves a mirror to another disk of its node (docs/design/disks.md). It keeps its incarnation, so to
 * its owner the move looks like two short restarts, and the volume needs no other mirror for it.
 */
import { EngineError } from "../../base/errors.ts";
import { Scope, spawn, type Task } from "../../host/task.ts";
import { FolderCopy } from "./folder-copy.ts";
import { type Home, hostOn, unlessLost } from "./homes.ts";
import type { Mirror } from "./mirror.ts";

export type Moving = {
  /** Returns false if the mirror had been closed by somebody else. */
  shut(mirror: Mirror): Task<boolean>;
  /** Null if the node is stopping. */
  open(home: Home): Mirror | null;
};

/**
 * Leaves the mirror on one of the two disks, closed or open. Throws an EngineError if that is not
 * the target.
 */
export function* moveMirror(mirror: Mirror, to: Home, moving: Moving): Task {
  const { home: from } = mirror;
  const { name } = mirror.volume;
  const interrupted = new EngineError("UNAVAILABLE", "a disk was lost, or the mirror was closed");
  const isAnyLost = (): boolean => from.lost.isDone || to.lost.isDone;
  function* onBoth(task: Task): Task {
    if (isAnyLost()) throw interrupted;
    const scope = new Scope();
    const done = spawn(task, scope);
    yield* unlessLost(done, from, to);
    scope.stop();
    if (isAnyLost()) throw interrupted;
    done.result();
  }
  if (!(yield* moving.shut(mirror)) || isAnyLost()) throw interrupted;
  to.disk.files.removeFolder(name);
  const copy = new FolderCopy(from.disk.files, to, name);
  try {
    const watched = moving.open({ ...from, host: hostOn(from.host, copy.watched) });
    if (watched === null) throw interrupted;
    yield* onBoth(copy.approach());
    if (!(yield* moving.shut(watched))) throw interrupted;
    yield* onBoth(copy.finish());
  } catch (error) {
    yield* unlessLost(copy.stop(), to);
    yield* removeDurably(to, name);
    throw error;
  }
  // Once the copy is written, the original would be an older mirror with the same incarnation.
  yield* removeDurably(from, name);
}

function* removeDurably(home: Home, name: string): Task {
  const { files } = home.disk;
  if (home.lost.isDone) return;
  files.removeFolder(name);
  yield* unlessLost(files.syncNames(""), home);
}
