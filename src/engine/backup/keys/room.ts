/**
 * Whether the nodes have room for an import or a rollback of keys (docs/reference/backup-rules.md#keys).
 */
import { EngineError } from "../../base/errors.ts";
import { sizeText } from "../../base/text.ts";
import { COPY_SPARE_BYTES, GAIN_BYTES_MIN, GAIN_SHARE_MIN } from "../../operations/compaction.ts";
import { diskReserveOf } from "../../s3/chunks/storage/space.ts";
import type { Space } from "../../store/os/file-system.ts";

/** What the rows of one key take besides its value: its name stands in several of them. */
const KEY_COPIES = 4;
const KEY_BYTES = 200;
/** The most that the Paxos history keeps of these writes before it is trimmed. */
const HISTORY_BYTES_MAX = 1_024 ** 3;

export const rowBytesOf = (key: Uint8Array, value: Uint8Array | null): number =>
  KEY_BYTES + KEY_COPIES * key.length + (value?.length ?? 0);

type NodeSpace = { readonly id: string; readonly disk?: Space | null | undefined };

/**
 * Throws STORE_FULL unless each node can take the keys, still accepts uploads then, and can compact its
 * store afterwards, which gives the space back. `liveBytes` is the size of the store's rows.
 */
export function mustHaveRoom(
  rowBytes: number,
  liveBytes: number,
  nodes: readonly NodeSpace[],
): void {
  // Each key is written where it is staged and in its place, and each write is in a version too.
  const grownBytes = 2 * rowBytes + Math.min(2 * rowBytes, HISTORY_BYTES_MAX);
  if (grownBytes < GAIN_BYTES_MIN) return;
  const isCompacted = grownBytes >= liveBytes * GAIN_SHARE_MIN;
  const copyBytes = isCompacted ? liveBytes + rowBytes + COPY_SPARE_BYTES : 0;
  for (const { id, disk } of nodes) {
    if (disk == null) continue;
    const neededBytes = grownBytes + Math.max(diskReserveOf(disk), copyBytes);
    if (disk.freeBytes < neededBytes)
      throw new EngineError(
        "STORE_FULL",
        `these keys need ${sizeText(neededBytes)} of free space on each node, and node ${id} has ${sizeText(disk.freeBytes)}`,
        { hint: "no key has changed; free some space, or take one narrower prefix at a time" },
      );
  }
}
