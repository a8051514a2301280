/**
 * Words the background work that the nodes of a world owe. Nodes that say the same share a line.
 */
import { isCutShort, obstacleText } from "../../base/backlog.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import type { NodeWork } from "../subjects/subject.ts";
import { whereaboutsOf, whereaboutsText } from "./whereabouts.ts";

export function backlogLines(world: AnyWorld, all: readonly NodeWork[]): string[] {
  const rows = all.map(({ node, work }) => {
    const { wait } = work;
    const places = wait?.from.map((peer) =>
      whereaboutsText(whereaboutsOf(world, { node, wait }, peer, Number.POSITIVE_INFINITY), node),
    );
    return {
      name: `${work.job} of ${work.subject}`,
      at: world.node(node).paused ? `${node} (paused)` : node,
      text: obstacleText(work, places),
    };
  });
  const alike = Map.groupBy(rows, ({ name, text }) => `${name}\n${text}`);
  // Several subjects of one world report the store's work.
  const nodesIn = (group: typeof rows): string =>
    [...new Set(group.map(({ at }) => at))].join(", ");
  const lines = [...alike.values()].map(
    (group) => `${group[0]?.name} at ${nodesIn(group)}: ${group[0]?.text}`,
  );
  const cut = [...Map.groupBy(all, ({ node }) => node)].flatMap(([node, own]) =>
    isCutShort(own.map(({ work }) => work)) ? node : [],
  );
  return cut.length === 0 ? lines : [...lines, `more may wait at ${cut.join(", ")}`];
}
