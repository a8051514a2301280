/**
 * Puts together what the engine and the simulator know about each open request, and words it as one line.
 */
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { isWaitFinal, type Wait, waitText } from "../../base/waits.ts";
import { followWait, processOf, TURN, waitsOf } from "../../sim/waiting/follow.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import type { NodeWait, OpenRequest } from "../../sim/world/requests.ts";
import { type Whereabouts, whereaboutsOf, whereaboutsText } from "./whereabouts.ts";

const WHY_LINES_MAX = 3;

export type Explanation = {
  /** The request's event, or null for a node's own work, such as a merge step or a store sync. */
  readonly event: number | null;
  readonly text: string;
  /** The node that has the request, and those that it was passed on to. */
  readonly nodes: readonly NodeId[];
  /** The wait at the last of those nodes. */
  readonly wait: Wait;
  readonly sources: readonly Whereabouts[];
  /** The nodes on the request's way that are paused. */
  readonly paused: readonly NodeId[];
};

export function explainRequest(world: AnyWorld, request: OpenRequest): Explanation {
  const { event, text, node } = request;
  return { event, text, ...explainChain(world, node, request.waits(), event) };
}

/** The merge steps and store syncs that are under way. */
export const explainOwnWork = (world: AnyWorld): Explanation[] =>
  [...world.live()].flatMap((process) =>
    waitsOf(world, process).flatMap(({ id, request: text, wait }) => {
      if (id !== null) return [];
      const { node } = process;
      const own = process.stepCount === 0 ? TURN : wait;
      const chain = followWait(world, { node, process: process.id, wait: own });
      return { event: null, text, ...explainChain(world, node, chain, Number.POSITIVE_INFINITY) };
    }),
  );

function explainChain(
  world: AnyWorld,
  node: NodeId,
  chain: readonly NodeWait[],
  since: number,
): Omit<Explanation, "event" | "text"> {
  const last = chain.at(-1) ?? { node, wait: TURN };
  const nodes = [...new Set([node, ...chain.map((each) => each.node)])];
  const deadlines = chain
    .filter((each) => each === last || (isWaitFinal(each.wait) && isWaitFinal(last.wait)))
    .flatMap((each) => leftMsOf(world, each) ?? []);
  return {
    nodes,
    wait: { ...last.wait, leftMs: deadlines.length === 0 ? null : Math.min(...deadlines) },
    sources: last.wait.from.map((peer) => whereaboutsOf(world, last, peer, since)),
    paused: world.nodeIds().filter((id) => nodes.includes(id) && world.node(id).paused),
  };
}

function leftMsOf(world: AnyWorld, each: NodeWait): number | null {
  const { timer, leftMs } = each.wait;
  const timesMs = [...(processOf(world, each)?.timers ?? [])]
    .filter(([name]) => timer !== undefined && name.includes(timer))
    .map(([, { atMs }]) => atMs - world.nowMs);
  return timesMs.length === 0 ? leftMs : Math.min(...timesMs);
}

export function explanationLine({
  event,
  text,
  nodes,
  wait,
  sources,
  paused,
}: Explanation): string {
  const waiter = nodes.at(-1) as NodeId;
  const way = nodes.map((id) => (paused.includes(id) ? `${id} (paused)` : id));
  const at = waiter === CLIENT ? "" : ` at ${way.join(", passed on to ")}`;
  const places = sources.map((each) => whereaboutsText(each, waiter));
  const isUntimed = wait.leftMs === null && wait.reason !== "turn";
  return `${event === null ? "" : `${event}  `}${text}${at}: ${waitText(wait, places)}${isUntimed ? "; this wait has no timeout" : ""}`;
}

/** What `why` says first: the reason of the request that was made at this event, or without one of the newest. */
export function waitingLines(world: AnyWorld, event: number | null): string[] {
  const open = world.trace.requests.list();
  const meant =
    event === null ? open.slice(-WHY_LINES_MAX) : open.filter((each) => each.event === event);
  const more =
    event === null && open.length > meant.length ? ["`waiting` lists the older requests"] : [];
  return [...meant.map((request) => explanationLine(explainRequest(world, request))), ...more];
}
