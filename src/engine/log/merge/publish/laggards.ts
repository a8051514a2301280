/**
 * Finds the secondaries that answer but verify nothing, as with a full disk. The signer stops waiting
 * for such a secondary, even if it is the only one in another zone (docs/design/log.md).
 */
import { ZONE_STALL_MS } from "../../../base/zones.ts";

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
      .filter(([, { sinceMs }]) => monotonicMs - sinceMs >= ZONE_STALL_MS)
      .map(([id]) => id);
  }
}
