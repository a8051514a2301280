/**
 * Keeps track of who calls the peer port. Members keep trying to open a link to a node, so a call shows
 * that they run even if the node does not list them or cannot reach them (docs/design/founding.md).
 */
import type { Host } from "../../host/host.ts";

/** How long to listen for members, which retry their connections at least every two seconds. */
export const PEER_DETECT_MS = 3_000;
/** How long a peer counts as running after it last connected. */
const RECENT_MS = 5_000;
const CALLER_COUNT_MAX = 256;

/** Tracks which peers have recently connected to this node's peer port. */
export class RecentCallers {
  private readonly clock: Pick<Host, "monotonicMs">;
  private readonly listenedMs: number;
  private readonly lastCallMs = new Map<string, number>();

  constructor(clock: Pick<Host, "monotonicMs">, listenMs = PEER_DETECT_MS) {
    this.clock = clock;
    this.listenedMs = clock.monotonicMs() + listenMs;
  }

  heard(caller: string): void {
    if (this.lastCallMs.size >= CALLER_COUNT_MAX) this.lastCallMs.clear();
    this.lastCallMs.set(caller, this.clock.monotonicMs());
  }

  get wasCalled(): boolean {
    return this.lastCallMs.size > 0;
  }

  /** The recent callers, or null until every member has had time to call. */
  recent(withinMs = RECENT_MS): string[] | null {
    const nowMs = this.clock.monotonicMs();
    if (nowMs < this.listenedMs) return null;
    return [...this.lastCallMs].flatMap(([caller, atMs]) =>
      nowMs - atMs < withinMs ? caller : [],
    );
  }
}
