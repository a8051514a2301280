/**
 * Finds a data disk that an earlier directory of this node has used, which shows that its cluster
 * exists (docs/design/founding.md).
 */
import type { Task } from "../../host/task.ts";
import type { DataDiskPorts } from "./ports.ts";

/** Returns its directory, or null. A mark that cannot be read counts too. */
export function* findMarkedDisk(ports: DataDiskPorts): Task<string | null> {
  // A directory that knows of disks has marked them itself, at a start that had to wait.
  if (yield* ports.knowsDataDisks()) return null;
  for (const dir of ports.dataDirs()) {
    const mark = yield* ports.readMark(dir);
    if (mark === "unreadable" || mark?.node === ports.name) return dir;
  }
  return null;
}
