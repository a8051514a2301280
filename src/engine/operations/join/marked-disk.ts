/**
 * Finds a data disk that an earlier directory of this node has used, which shows that its cluster
 * exists (docs/design/founding.md).
 */
import type { Task } from "../../host/task.ts";
import type { DataDiskDeps } from "./deps.ts";

/** Returns the directory of a disk with this node's marker or an unreadable one, or null. */
export function* findClaimedDisk(deps: DataDiskDeps): Task<string | null> {
  // If this directory already lists data disks, it wrote their markers itself, during an earlier start
  // attempt.
  if (yield* deps.knowsDataDisks()) return null;
  for (const dir of deps.dataDirs()) {
    const mark = yield* deps.readMark(dir);
    if (mark === "unreadable" || mark?.node === deps.name) return dir;
  }
  return null;
}
