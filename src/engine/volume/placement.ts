/**
 * Where mirrors and owners go: to nodes that are up, and to those that have the fewest so far.
 */
import type { NodeId } from "../base/ids.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import { answersNeeded, cleanNodes } from "./map.ts";
import { isUp, type Presence } from "./releases.ts";

export type Presences = ReadonlyMap<string, Presence>;

const ranked = <Node extends string>(
  nodes: readonly Node[],
  cost: (node: Node) => number,
): Node[] => nodes.toSorted((a, b) => cost(a) - cost(b));

/** The best node for a new mirror first. Those that are down come last. */
export function byMirrors(maps: readonly VolumeMap[], presences: Presences): NodeId[] {
  const count = (node: string): number =>
    maps.filter(({ mirrors }) => mirrors.some((row) => row.node === node)).length;
  const cost = (node: string): number =>
    count(node) + (isUp(presences.get(node)) ? 0 : maps.length + 1);
  return ranked([...presences.keys()].sort(), cost) as NodeId[];
}

/** Those of `nodes` that are up, the best owner first. */
export function byOwners<Node extends string>(
  nodes: readonly Node[],
  maps: readonly VolumeMap[],
  presences: Presences,
): Node[] {
  return ranked(
    nodes.filter((node) => isUp(presences.get(node))),
    (node) => maps.filter(({ owner }) => owner === node).length,
  );
}

/** The nodes that are up and have no mirror of this volume, the best first. */
export const sparesFor = (
  map: VolumeMap,
  maps: readonly VolumeMap[],
  presences: Presences,
): NodeId[] =>
  byMirrors(maps, presences).filter(
    (node) => isUp(presences.get(node)) && !map.mirrors.some((row) => row.node === node),
  );

/** Why an owner could not start and answer writes; null if it could. */
export function obstacleTo(map: VolumeMap, presences: Presences): string | null {
  const clean = cleanNodes(map);
  const down = clean.filter((node) => !isUp(presences.get(node)));
  const needed = Math.max(answersNeeded(map), map.writeQuorum);
  return clean.length - down.length >= needed
    ? null
    : `${needed} of its ${clean.length} mirrors must be up; down: ${down.join(", ")}`;
}
