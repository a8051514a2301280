/**
 * Finds out where the message or the flush is that a node waits for. Only a simulator can know that.
 */
import { type NodeId, REGISTER } from "../../base/ids.ts";
import { awaitedKinds } from "../../base/waits.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import type { Frame } from "../../sim/world/network.ts";
import type { NodeWait } from "../../sim/world/requests.ts";

type Route = Pick<Frame, "kind" | "from" | "to">;

export type Whereabouts = { readonly peer: NodeId } & (
  | { readonly place: "down" | "paused" | "disk paused" | "flushing" | "unsent" }
  | { readonly place: "cut"; readonly from: NodeId; readonly to: NodeId }
  | { readonly place: "held" | "in flight" | "dropped"; readonly message: Route }
);

/** Matches the timer at which a simulated file or file system is synced. */
export const SYNC_TIMER = /\.(fsync|syncfs)\.\d+$/;

/** Where the part is that `peer` owes. A loss before the event `since` counts only if nothing came after it. */
export function whereaboutsOf(
  world: AnyWorld,
  { node, wait }: NodeWait,
  peer: NodeId,
  since: number,
): Whereabouts {
  const { courier, network } = world;
  const host = peer === REGISTER ? (courier.registerNode ?? node) : peer;
  if (world.runningOn(host).length === 0) return { peer: host, place: "down" };
  const kinds = awaitedKinds(wait);
  const isAwaited = ({ kind, from, to }: Route): boolean =>
    ((from === peer && to === node) || (from === node && to === peer)) &&
    (kinds?.includes(kind) ?? isSameService(kind, String(wait.subject)));
  const frames = courier.frames().filter(({ frame }) => isAwaited(frame));
  const held = frames.find(({ atMs }) => atMs === null)?.frame;
  const answer = frames.find(({ frame }) => frame.to === node)?.frame;
  const flying = answer ?? frames[0]?.frame;
  const processes = [...world.live()].filter((process) => process.node === host);
  const isFlushing = processes.some(
    ({ writes, timers }) =>
      writes.length > 0 || timers.keys().some((name) => SYNC_TIMER.test(name)),
  );
  if (held !== undefined) return { peer, place: "held", message: held };
  if (world.node(host).paused) return { peer: host, place: "paused" };
  if (network.isCut(node, peer) || network.areCallsBlocked(node, peer))
    return { peer, place: "cut", from: node, to: peer };
  if (network.isCut(peer, node)) return { peer, place: "cut", from: peer, to: node };
  if (world.diskFaults(host).paused && (isFlushing || flying === undefined))
    return { peer: host, place: "disk paused" };
  if (flying !== undefined) return { peer, place: "in flight", message: flying };
  const dropped = courier.losses.since(since).find(isAwaited);
  if (dropped !== undefined) return { peer, place: "dropped", message: dropped };
  return { peer, place: isFlushing ? "flushing" : "unsent" };
}

const isSameService = (kind: string, other: string): boolean =>
  kind.split(".")[0] === other.split(".")[0];

/** A node and the place of what it owes, as in `b (volume.ack b→a is held)`. */
export function whereaboutsText(each: Whereabouts, waiter: NodeId): string {
  const { peer } = each;
  switch (each.place) {
    case "down":
    case "paused":
      return `${peer} (${each.place})`;
    case "disk paused":
      return `${peer} (its disk is paused)`;
    case "flushing":
      return `${peer} (its disk is flushing)`;
    case "unsent":
      return `${peer} (${peer === waiter ? "at work" : "nothing is on its way yet"})`;
    case "cut":
      return `${peer} (the link ${each.from}→${each.to} is cut)`;
    default: {
      const { kind, from, to } = each.message;
      return `${peer} (${kind} ${from}→${to} ${each.place === "dropped" ? "was" : "is"} ${each.place})`;
    }
  }
}
