/**
 * Finds a data disk that an earlier directory of this node has used, which shows that its cluster
 * exists (docs/design/founding.md).
 */
import type { Task } from "../../host/task.ts";
import type { DataDiskPorts } from "./ports.ts";

/** Returns the directory of a disk with this node's marker or an unreadable one, or null. */
export function* findMarkedDisk(ports: DataDiskPorts): Task<string | null> {
  // If this directory already lists data disks, it wrote their markers itself, during an earlier start
  // attempt.
  if (yield* ports.knowsDataDisks()) return null;
  for (const dir of ports.dataDirs()) {
    const mark = yield* ports.readMark(dir);
    if (mark === "unreadable" || mark?.node === ports.name) return dir;
  }
  return null;
}
