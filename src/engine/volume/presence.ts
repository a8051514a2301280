/**
 * Which members are up, and how much space they have.
 */

import type { NodeId } from "../base/ids.ts";
import { DEAD_LINK_MS } from "../host/link-watch.ts";
import { type Task, TaskScope } from "../host/task.ts";
import type { VolumeCalls } from "./calls.ts";
import type { VolumeHost } from "./host.ts";
import { BARE_PROBE } from "./link-timing.ts";

/** A member's state. A `stopping` member answers, but takes no new work. */
export type Presence = "up" | "stopping" | "down";

export const isUp = (presence: Presence | undefined): boolean => presence === "up";

export class PeerPresence {
  /** When another member last answered a probe. */
  heardMs = 0;
  private readonly host: VolumeHost;
  private readonly calls: VolumeCalls;
  private readonly tasks = new TaskScope();
  private readonly freeBytes = new Map<string, number>();

  constructor(host: VolumeHost, calls: VolumeCalls) {
    this.host = host;
    this.calls = calls;
  }

  /** Probes a node's state, bypassing the cache. */
  *probe(node: NodeId, withinMs = this.host.limits.leaseMs / 2): Task<Presence> {
    const reply = yield* this.calls.reply(node, BARE_PROBE, withinMs);
    if (reply.kind !== "volume.probed") return "down";
    if (node !== this.host.self) this.heardMs = this.host.monotonicMs();
    this.freeBytes.set(node, reply.freeBytes);
    return reply.isStopping ? "stopping" : "up";
  }

  /** Probes these nodes, or every member, concurrently. */
  *survey(nodes = this.host.members(), withinMs?: number): Task<ReadonlyMap<string, Presence>> {
    const found = yield* this.tasks.all(nodes.map((node) => this.probe(node, withinMs)));
    return new Map(nodes.map((node, at) => [node, found[at] ?? "down"]));
  }

  /**
   * Probes every member for an operator's change. A slow one gets as long as on any link, but half of
   * the command's time is left for the change itself.
   */
  *surveyForChange(timeoutMs: number): Task<ReadonlyMap<string, Presence>> {
    return yield* this.survey(this.host.members(), Math.min(DEAD_LINK_MS, timeoutMs / 2));
  }

  /** Whether the node had space for a mirror of this size at its last probe. True if it never reported its space. */
  hasSpace(node: string, bytes: number): boolean {
    const { reserveBytes, segmentBytes } = this.host.limits;
    return (
      (this.freeBytes.get(node) ?? Number.POSITIVE_INFINITY) >=
      bytes + reserveBytes + 2 * segmentBytes
    );
  }

  /** Probes these nodes, and returns those that answer and have no space for this much more. */
  *withoutSpace(nodes: NodeId[], bytes: number): Task<NodeId[]> {
    const presences = yield* this.survey(nodes);
    return nodes.filter((node) => isUp(presences.get(node)) && !this.hasSpace(node, bytes));
  }

  /** Probes every member in the background, to learn whether this node is cut off from all of them. */
  listen(): void {
    this.tasks.run(this.survey());
  }
}
