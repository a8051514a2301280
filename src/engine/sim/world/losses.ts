/**
 * Remembers which frames of a recorded world were sent and have not arrived, so that a wait can name them.
 */
import type { Frame } from "./network.ts";

type Sent = Pick<Frame, "id" | "kind" | "from" | "to" | "cause">;

const REMEMBERED_MAX = 512;
const routeOf = ({ kind, from, to }: Sent): string => `${kind} ${from} ${to}`;

export class FrameLosses {
  private readonly missing = new Map<number, Sent>();
  /** The newest frame that has arrived, for each kind and link. */
  private readonly newest = new Map<string, number>();

  sent({ id, kind, from, to, cause }: Frame): void {
    const { missing } = this;
    missing.set(id, { id, kind, from, to, cause });
    for (const oldest of missing.keys().take(Math.max(0, missing.size - REMEMBERED_MAX)))
      missing.delete(oldest);
  }

  arrived(frame: Frame): void {
    this.missing.delete(frame.id);
    this.newest.set(routeOf(frame), frame.id);
  }

  /** The missing frames that were sent from this event on, or that no other of their kind has followed. Newest first. */
  since(event: number): Sent[] {
    return [...this.missing.values()]
      .filter((each) => each.cause >= event || each.id > (this.newest.get(routeOf(each)) ?? 0))
      .reverse();
  }
}
