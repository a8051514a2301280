/**
 * Finds the secondaries that answer but verify nothing, as with a full disk. The signer stops waiting
 * for such a secondary, even if it is the only one in another zone (docs/design/log.md).
 */

/** How long a lagging secondary may make no progress before it counts as stalled. Below the log's stall timeout. */
export const SECONDARY_STALL_MS = 10_000;

export class StalledSecondaries {
  /** The position of each lagging secondary, and the time since which it has not moved. */
  private standing = new Map<string, { readonly size: number; readonly sinceMs: number }>();

  among(
    positions: Readonly<Record<string, number>>,
    currentSize: number,
    monotonicMs: number,
  ): string[] {
    const behind = Object.entries(positions).filter(([, size]) => size < currentSize);
    this.standing = new Map(
      behind.map(([id, size]) => {
        const known = this.standing.get(id);
        return [id, known?.size === size ? known : { size, sinceMs: monotonicMs }];
      }),
    );
    return [...this.standing]
      .filter(([, { sinceMs }]) => monotonicMs - sinceMs >= SECONDARY_STALL_MS)
      .map(([id]) => id);
  }
}
