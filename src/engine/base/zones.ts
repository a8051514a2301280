/**
 * Zones and capacities of the members, and the rules that all services share (docs/deployment.md). A member
 * without a zone counts as a zone of its own, so a cluster without zones is placed by node alone.
 */

/** The valid zone names, which include every value of a Kubernetes label. */
export const ZONE_PATTERN = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;
export const ZONE_SYNTAX =
  'up to 63 letters, digits, ".", "_" and "-", starting with a letter or digit';

export type NodeTopology = {
  readonly id: string;
  /** The member's zone, or empty if it has none. */
  readonly zone: string;
  /** The `[node] zone` setting that the member last reported. `zone` is replaced only when this changes. */
  readonly configured: string;
  /** The member's capacity, or 0 until the members' capacities have been found to differ. */
  readonly capacityBytes: number;
};
export type Topology = readonly NodeTopology[];

export const NO_TOPOLOGY: Topology = [];

export function topologyOf(places: Topology, id: string): NodeTopology {
  for (const place of places) if (place.id === id) return place;
  return { id, zone: "", configured: "", capacityBytes: 0 };
}

export const hasZones = (places: Topology): boolean => places.some(({ zone }) => zone !== "");

/** Returns a member's zone, for comparisons only. A member without a zone gets a unique placeholder. */
export const zoneOf = (places: Topology, id: string): string =>
  topologyOf(places, id).zone || ` ${id}`;

/** How many of `nodes` share the zone of `id`. */
export function countInZone(places: Topology, nodes: readonly string[], id: string): number {
  const zone = zoneOf(places, id);
  return nodes.filter((node) => zoneOf(places, node) === zone).length;
}

export const zoneCount = (places: Topology, nodes: readonly string[]): number =>
  new Set(nodes.map((node) => zoneOf(places, node))).size;

/**
 * The last copy in a second zone is never given up for being slow. It is given up if its node refuses
 * or is silent, or once it has made no progress for this long.
 */
export const ZONE_STALL_MS = 10_000;

/** Whether `nodes` share one zone, and `id` is in another. It is false in a cluster without zones. */
export const addsSecondZone = (places: Topology, nodes: readonly string[], id: string): boolean =>
  hasZones(places) && zoneCount(places, nodes) === 1 && countInZone(places, nodes, id) === 0;

/** Returns a member's placement weight: its capacity, or the mean of the others' if none is recorded. */
export function weightOf(places: Topology, id: string): number {
  const own = topologyOf(places, id).capacityBytes;
  if (own > 0) return own;
  const known = places.filter(({ capacityBytes }) => capacityBytes > 0);
  return known.reduce((sum, each) => sum + each.capacityBytes, 0) / known.length || 1;
}

/**
 * Reorders `ranked` to spread copies over zones: each pick is the best-ranked node in a zone with the
 * fewest copies so far. The nodes in `held` already have a copy.
 */
export function spreadOverZones<Node extends string>(
  places: Topology,
  ranked: readonly Node[],
  held: readonly string[] = [],
): Node[] {
  if (!hasZones(places)) return [...ranked];
  const counts = new Map<string, number>();
  const turnOf = (node: string): number => {
    const zone = zoneOf(places, node);
    const turn = counts.get(zone) ?? 0;
    counts.set(zone, turn + 1);
    return turn;
  };
  for (const node of held) turnOf(node);
  return ranked
    .map((node) => ({ node, turn: turnOf(node) }))
    .sort((a, b) => a.turn - b.turn)
    .map(({ node }) => node);
}

/** The factor by which capacities may deviate from the placement weights before data is rebalanced. */
const CAPACITY_TOLERANCE = 1.25;

/** Whether the members' placement weights are far from proportional to their measured capacities. */
export function isMisweighted(places: Topology, capacities: ReadonlyMap<string, number>): boolean {
  const ratios = Array.from(capacities, ([id, bytes]) => bytes / weightOf(places, id));
  return Math.max(...ratios) > CAPACITY_TOLERANCE * Math.min(...ratios);
}
