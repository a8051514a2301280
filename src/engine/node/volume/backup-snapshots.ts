/**
 * Cleans up the snapshots that backups take of volumes (docs/design/backup.md). Each is named after its
 * backup's ID and the node that took it. That node deletes it once the backup's GC pause has ended, so
 * a backup that dies leaves none behind.
 */
import type { Task } from "../../host/task.ts";
import { attempt } from "../../operations/tasks.ts";
import { parseBackupName } from "../../volume/layers/identity.ts";
import { allSnapshots, deleteSnapshot } from "../../volume/layers/operator.ts";
import type { VolumeNode } from "../../volume/node.ts";

const DELETE_MS = 2_000;

/** Deletes the snapshots that ended backups left behind. Any that fails is retried by the next call. */
export function* deleteOrphanSnapshots(
  node: VolumeNode,
  isLeft: (hold: string, taker: string) => Task<boolean>,
): Task {
  for (const map of node.maps())
    for (const { name: snapshot } of yield* allSnapshots(node, map)) {
      const backup = parseBackupName(snapshot);
      if (backup === null || !(yield* isLeft(backup.hold, backup.taker))) continue;
      yield* attempt(deleteSnapshot({ node, name: map.name, snapshot, timeoutMs: DELETE_MS }));
    }
}
