/**
 * Finds a data disk that an earlier directory of this node has used, which shows that its cluster
 * exists (docs/design/founding.md).
 */
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "../../base/errors.ts";
import type { NodeSettings } from "../config/config.ts";
import { readKnown, readMark } from "../data-disks/marks.ts";

const READ_MS = 5_000;

/** Returns its directory, or null. A damaged mark and a disk that does not answer count too. */
export async function markedDiskOf(
  node: Pick<NodeSettings, "dir" | "data" | "self">,
): Promise<string | null> {
  // A directory that knows of disks has marked them itself, at a start that had to wait.
  if ((await readKnown(node.dir)).length > 0) return null;
  for (const dir of node.data.dirs) {
    const isMarked = readMark(dir).then(
      (mark) => mark?.node === node.self.name,
      (error: unknown) => error instanceof EngineError,
    );
    if (await Promise.race([isMarked, sleep(READ_MS, true, { ref: false })])) return dir;
  }
  return null;
}
