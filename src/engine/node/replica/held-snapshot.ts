/**
 * How long a reader may keep a snapshot of the store, which pins the pages that later commits free.
 * The limits are checked at each step of the read. A reader that takes no further step loses its
 * connection, and with it the snapshot.
 */
import type { PinnedSnapshot } from "../../admin/store-rows.ts";
import { EngineError } from "../../base/errors.ts";
import { hasGrownTooMuch } from "../../sync/provider.ts";
import { type StoreViews, SYNC_TIMING } from "../../sync/state.ts";

export type SnapshotLimits = {
  /** The growth of the store that is always tolerated while the snapshot is held. */
  growthBytes(): number;
  /** Whether each step of the read resets the snapshot's age limit. */
  readonly isRenewed: boolean;
};

/** Pins a snapshot. Its `stepped` method throws TIMEOUT once a limit is exceeded. */
export function holdSnapshot(
  views: StoreViews,
  limits: SnapshotLimits,
  monotonicMs: () => number,
): PinnedSnapshot {
  const view = views.open();
  const [openedMs, fileBytes] = [monotonicMs(), views.fileBytes()];
  let sinceMs = openedMs;
  const stepped = (): void => {
    const nowMs = monotonicMs();
    const grownBytes = views.fileBytes() - fileBytes;
    const hasOutgrown = hasGrownTooMuch(fileBytes, grownBytes) && grownBytes > limits.growthBytes();
    if (nowMs - sinceMs > SYNC_TIMING.snapshotAgeMaxMs || hasOutgrown)
      throw new EngineError(
        "TIMEOUT",
        `the snapshot that is read is ${Math.round((nowMs - openedMs) / 1_000)} s old, and the store has since grown by ${grownBytes} bytes`,
      );
    if (limits.isRenewed) sinceMs = nowMs;
    views.read(view);
  };
  return { rows: views.read(view), stepped, close: () => views.close(view) };
}

export const COMPARISON_LIMITS: SnapshotLimits = { growthBytes: () => 0, isRenewed: false };

/** The limits for a client's long read, which tolerate the growth that heavy writes cause meanwhile. */
export const CLIENT_READ_LIMITS: SnapshotLimits = {
  growthBytes: () => 1_024 ** 3,
  isRenewed: false,
};

/** The snapshot limits of a store dump: it may run until it stalls, or the store has used half the free space. */
export const dumpLimits = (roomBytes: () => number): SnapshotLimits => ({
  growthBytes: roomBytes,
  isRenewed: true,
});
