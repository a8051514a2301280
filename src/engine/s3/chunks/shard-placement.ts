/**
 * Which node should make which file of a chunk. Every node asks this for itself, and they agree as long as
 * they see the same members up. Where they do not, the leader refuses the second file for one place.
 */
import type { NodeId } from "../../base/ids.ts";
import { zoneOf } from "../../base/zones.ts";
import {
  type Code,
  placesOfCode,
  type ShardPlace,
  shardCountOf,
  shardIdOf,
} from "../metadata/codes.ts";
import {
  hasRoomInZone,
  isUnderReplicated,
  keptOn,
  type Layout,
  type LayoutRules,
  nodesOfForm,
  shardsIn,
  strongestForm,
  wantedForm,
  withinZoneLimit,
} from "../metadata/layout.ts";
import type { Chunk, ChunkId, Shard } from "../metadata/schema.ts";
import type { Placement } from "./placement.ts";

/** The shards that a code lacks, each with its new node. `isReady` says that all nodes of the code are then up. */
type Filling = { readonly added: readonly Shard[]; readonly isReady: boolean };

/** Gives the missing and the misplaced shards of a code to the best nodes that are up. */
export function fillShards(
  placement: Placement,
  { places }: LayoutRules,
  chunk: Layout & Pick<Chunk, "id">,
  code: Code,
): Filling {
  const listed = nodesOfForm(chunk, code);
  const counted = listed.filter((node) => placement.counts(node));
  const taken = withinZoneLimit(places, code, counted);
  const kept = shardsIn(chunk, code).filter(({ node }) => taken.includes(node));
  const countAt = (shards: readonly Shard[], { position }: ShardPlace): number =>
    shards.filter((shard) => shard.position === position).length;
  // Empty positions come first, since a shard that is still listed may return.
  const gaps = placesOfCode(code)
    .filter((place) => countAt(kept, place) === 0)
    .sort((a, b) => countAt(shardsIn(chunk, code), a) - countAt(shardsIn(chunk, code), b));
  const added: Shard[] = [];
  // The order ignores the listed shards, so that a gap keeps its node while others are filled.
  for (const node of gaps.length === 0 ? [] : placement.order(chunk.id)) {
    const gap = gaps[added.length];
    const isFree = !listed.includes(node) && hasRoomInZone(places, code, taken, node);
    if (gap === undefined || !isFree || placement.isDown(node)) continue;
    added.push({ ...gap, node });
    taken.push(node);
  }
  const isReady = added.length === gaps.length && !taken.some((node) => placement.isDown(node));
  return { added, isReady };
}

/** Whether a chunk lacks files, if those of members that are gone or leaving do not count. */
export const needsRepair = (placement: Placement, chunk: Chunk): boolean =>
  isUnderReplicated(countedOf(placement, chunk), placement.copyCount);

/**
 * Returns the file that a node should add to a chunk, or null. That is one of the wanted form if the nodes
 * for all of it are up. Until then, only a chunk that needs a repair gets files, of its strongest form.
 */
export function fileToAdd(
  placement: Placement,
  rules: LayoutRules,
  chunk: Chunk,
  node: NodeId,
): ChunkId | null {
  const ownOf = ({ added }: Filling): ChunkId | null => {
    const shard = added.find((each) => each.node === node);
    return shard === undefined ? null : shardIdOf(chunk.id, shard);
  };
  const counted = countedOf(placement, chunk);
  const wanted = wantedForm(rules, chunk);
  if (wanted !== null) {
    const filling = fillShards(placement, rules, chunk, wanted);
    if (filling.isReady) return ownOf(filling);
    if (!needsRepair(placement, chunk)) return null;
    const strongest = strongestForm(counted);
    if (strongest !== null) return ownOf(fillShards(placement, rules, chunk, strongest));
  }
  const lacking = placement.copyCount - counted.holders.length;
  const isAmongBest =
    lacking > 0 && placement.order(chunk.id, chunk.holders).slice(0, lacking).includes(node);
  return isAmongBest ? chunk.id : null;
}

/**
 * Returns the file that a node should take over from one where it does not belong, or null. A newcomer takes
 * the position of the node that it displaces, so the other shards stay. Pairs within a zone are formed
 * first, so that no move puts too many shards into one.
 */
export function fileToTakeOver(
  placement: Placement,
  { places }: LayoutRules,
  chunk: Chunk,
  node: NodeId,
): ChunkId | null {
  const form = strongestForm(chunk);
  const listed = nodesOfForm(chunk, form);
  // The repairer and the converter come first.
  if (chunk.isUnconverted || listed.includes(node) || needsRepair(placement, chunk)) return null;
  if (form === null) return placement.homes(chunk.id).includes(node) ? chunk.id : null;
  const homes = placement.homes(chunk.id, shardCountOf(form));
  const strays = shardsIn(chunk, form).filter((shard) => !homes.includes(shard.node));
  const unpaired: NodeId[] = [];
  for (const newcomer of homes.filter((home) => !listed.includes(home))) {
    const near = strays.findIndex((each) => zoneOf(places, each.node) === zoneOf(places, newcomer));
    const [stray] = near < 0 ? [] : strays.splice(near, 1);
    if (stray === undefined) unpaired.push(newcomer);
    else if (newcomer === node) return shardIdOf(chunk.id, stray);
  }
  const stray = strays[unpaired.indexOf(node)];
  return stray === undefined ? null : shardIdOf(chunk.id, stray);
}

const countedOf = (placement: Placement, chunk: Chunk): Layout =>
  keptOn(chunk, (node) => placement.counts(node));
