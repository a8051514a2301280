/**
 * The snapshots that backups take of volumes (docs/design/backup.md). Each is named after its backup's
 * hold and the node that was asked for it. That node deletes it once the hold has ended, so a backup
 * that dies leaves none behind.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { deleteSnapshot } from "../../volume/layers/operator.ts";
import { readySnapshots } from "../../volume/layers/tree.ts";
import type { VolumeNode } from "../../volume/node.ts";

const NAME = /^cairn-backup\.([0-9a-f]{8})\.(.+)$/;
const DELETE_MS = 2_000;

export const snapshotNameOf = (hold: string, node: string): string =>
  `cairn-backup.${hold}.${node}`;

/** One that cannot be deleted now is left for the next call. */
export function* deleteLeftSnapshots(
  node: VolumeNode,
  isLeft: (hold: string, taker: string) => boolean,
): Task {
  for (const map of node.maps())
    for (const { name: snapshot } of readySnapshots(map)) {
      const [, hold, taker = ""] = NAME.exec(snapshot) ?? [];
      if (hold === undefined || !isLeft(hold, taker)) continue;
      try {
        yield* deleteSnapshot({ node, name: map.name, snapshot, timeoutMs: DELETE_MS });
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
      }
    }
}
