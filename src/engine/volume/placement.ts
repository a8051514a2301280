/**
 * Where mirrors and owners go: to nodes that are up, to the zones that the volume lacks, and to the
 * nodes that have the fewest so far for their capacity.
 */
import type { NodeId } from "../base/ids.ts";
import {
  countInZone,
  spreadOverZones,
  type Topology,
  topologyOf,
  weightOf,
} from "../base/zones.ts";
import { type ClusterMap, leavingMembers, placesOf } from "../paxos/cluster/cluster-map.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import type { MemberLayout, VolumeHost } from "./host.ts";
import { cleanNodes, DEFAULT_MIRRORS } from "./map.ts";
import { isUp, type Presence } from "./presence.ts";
import { takeoverQuorum } from "./quorums.ts";

export type PresenceByNode = ReadonlyMap<string, Presence>;

const ranked = <Node extends string>(
  nodes: readonly Node[],
  cost: (node: Node) => number,
): Node[] => nodes.toSorted((a, b) => cost(a) - cost(b));

/** What is known about the nodes when a mirror is placed. */
export type PlacementInputs = {
  readonly maps: readonly VolumeMap[];
  readonly presences: PresenceByNode;
  readonly places: Topology;
};

export const nodesOf = ({ mirrors }: VolumeMap): string[] => mirrors.map(({ node }) => node);

function byLoad({ maps, presences, places }: PlacementInputs): NodeId[] {
  const count = (node: string): number => maps.filter((map) => nodesOf(map).includes(node)).length;
  const cost = (node: string): number => (count(node) + 1) / weightOf(places, node);
  return ranked([...presences.keys()].sort(), cost) as NodeId[];
}

/** Sorts the nodes for a new volume's mirrors, best first. Nodes that are down come last. */
export function rankForMirrors(sites: PlacementInputs): NodeId[] {
  const nodes = byLoad(sites);
  const up = nodes.filter((node) => isUp(sites.presences.get(node)));
  const down = nodes.filter((node) => !up.includes(node));
  return [...spreadOverZones(sites.places, up), ...spreadOverZones(sites.places, down, up)];
}

/** Sorts the nodes that are up as candidates for ownership: those that own the fewest volumes first. */
export function rankForOwner<Node extends string>(
  nodes: readonly Node[],
  maps: readonly VolumeMap[],
  presences: PresenceByNode,
): Node[] {
  return ranked(
    nodes.filter((node) => isUp(presences.get(node))),
    (node) => maps.filter(({ owner }) => owner === node).length,
  );
}

/** Returns the live nodes without a mirror of this volume, sorted by how well they would replace `replaced`. */
export function spareNodesFor(
  map: VolumeMap,
  replaced: readonly string[],
  sites: PlacementInputs,
): NodeId[] {
  const held = nodesOf(map);
  const spares = byLoad(sites).filter(
    (node) => isUp(sites.presences.get(node)) && !held.includes(node),
  );
  return spreadOverZones(
    sites.places,
    spares,
    held.filter((node) => !replaced.includes(node)),
  );
}

export type Membership = Pick<VolumeHost, "members" | "layout">;

/** The members as a cluster map has them, for code that runs outside a node's volumes. */
export const membershipOf = (map: ClusterMap): Membership => ({
  members: () => map.members.map(({ id }) => id),
  layout: () => ({ places: placesOf(map), leaving: leavingMembers(map) }),
});

/** The members that may get new mirrors: all but those that are being removed. */
export const stayingMembers = (cluster: Membership): NodeId[] =>
  cluster.members().filter((node) => !cluster.layout().leaving.includes(node));

/** How many more mirrors a volume should have in this cluster. It should have three unless it wants another number. */
export function missingMirrorCount(map: VolumeMap, cluster: Membership): number {
  const held = nodesOf(map);
  const spares = stayingMembers(cluster).filter((node) => !held.includes(node));
  const wanted = map.plan?.mirrors || DEFAULT_MIRRORS;
  return Math.max(0, Math.min(wanted - held.length, spares.length));
}

/** Whether mirrors are to be added without a command. That takes a number in the volume's plan. */
export const isDueToGrow = (map: VolumeMap, cluster: Membership): boolean =>
  (map.plan?.mirrors ?? 0) > 0 && missingMirrorCount(map, cluster) > 0;

/** Returns the live nodes that could take a mirror which is due, best first. */
export function nodesToGrowOn(
  map: VolumeMap,
  cluster: Membership,
  known: Omit<PlacementInputs, "places">,
): NodeId[] {
  if (!isDueToGrow(map, cluster)) return [];
  const staying = stayingMembers(cluster);
  const spares = spareNodesFor(map, [], { ...known, places: cluster.layout().places });
  return spares.filter((node) => staying.includes(node));
}

export type Move = { readonly from: string; readonly to: NodeId };

/**
 * Picks a mirror to move to the first of `spares` whose zone has at least two mirrors fewer than the
 * fullest one, or null. The owner's mirror stays. A node without a zone gets none, since it may be
 * about to report its zone.
 */
export function pickZoneMove(
  map: VolumeMap,
  spares: readonly NodeId[],
  { places, leaving }: MemberLayout,
): Move | null {
  const held = nodesOf(map);
  const count = (node: string): number => countInZone(places, held, node);
  const [from] = ranked(
    held.filter((node) => node !== map.owner).reverse(),
    (node) => -count(node),
  );
  if (from === undefined) return null;
  const to = spares.find(
    (node) =>
      topologyOf(places, node).zone !== "" &&
      !leaving.includes(node) &&
      count(node) + 2 <= count(from),
  );
  return to === undefined ? null : { from, to };
}

/** Explains why too few of a volume's mirrors are up for it to serve writes, or returns null. */
export function whyCannotServe(map: VolumeMap, presences: PresenceByNode): string | null {
  const clean = cleanNodes(map);
  const down = clean.filter((node) => !isUp(presences.get(node)));
  const needed = Math.max(takeoverQuorum(map), map.writeQuorum);
  return clean.length - down.length >= needed
    ? null
    : `${needed} of its ${clean.length} mirrors must be up; down: ${down.join(", ")}`;
}
