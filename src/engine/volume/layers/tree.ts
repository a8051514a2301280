/**
 * The tree of a volume's layers, and its changes as pure functions (docs/design/snapshots.md).
 * A snapshot names a layer that is no longer written. What it shows, and what the volume shows, is
 * the chain from that layer down: for each block, the first layer that holds it.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import {
  AREA_BLOCKS,
  AREAS_MAX,
  END_BLOCK,
  type Layer,
  type LayerTree,
  SNAPSHOTS_MAX,
  type Snapshot,
  SPENT_IDS_MAX,
} from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, type VolumeMap } from "../../wire/volume-messages.ts";
import { earlierStamp, NO_STAMP, type Stamp } from "../stamp.ts";
import { isBackupId, isBackupSnapshot, isScheduledId } from "./identity.ts";

export type LayerChain = readonly [Layer, ...Layer[]];

export const SINGLE_LAYER: LayerTree = {
  serial: 1,
  head: 1,
  branch: 0,
  layers: [{ id: 1, parent: 0, area: 0, born: NO_STAMP }],
  freed: [],
  snapshots: [],
  spent: [],
  origin: null,
};

export const treeOf = ({ tree }: VolumeMap): LayerTree => tree ?? SINGLE_LAYER;
export const areaStart = ({ area }: Pick<Layer, "area">): number => area * AREA_BLOCKS;
/** Returns the block number at and after which no mirror has a block. */
export const endBlockOf = ({ tree, sizeBytes }: VolumeMap): number =>
  tree === undefined ? sizeBytes / BLOCK_BYTES : END_BLOCK;

/** Returns a volume's branch ID after a flatten. Other IDs are random, so a client can tell that no data changed. */
export const flattenedBranch = (branch: number): number => branch + 1;

export const snapshotOf = (map: VolumeMap, id: number): Snapshot | undefined =>
  map.tree?.snapshots.find((each) => each.id === id);

export const readySnapshots = (map: VolumeMap): Snapshot[] =>
  treeOf(map).snapshots.filter(({ isReady }) => isReady);

/** The clones of a volume, or of one of its snapshots. */
export const clonesOf = (maps: readonly VolumeMap[], volume: number, snapshot?: number): string[] =>
  maps.flatMap(({ name, tree }) =>
    tree?.origin?.volume === volume && (snapshot ?? tree.origin.snapshot) === tree.origin.snapshot
      ? name
      : [],
  );

export const layerOf = ({ layers }: LayerTree, id: number): Layer | undefined =>
  layers.find((each) => each.id === id);
export const childrenOf = ({ layers }: LayerTree, { id }: Layer): Layer[] =>
  layers.filter(({ parent }) => parent === id);

export function chainOf(tree: LayerTree, id: number): LayerChain {
  const byId = new Map(tree.layers.map((layer) => [layer.id, layer]));
  const top = byId.get(id);
  invariant(top !== undefined, "a chain starts at a layer of the tree");
  const chain: [Layer, ...Layer[]] = [top];
  for (let layer = byId.get(top.parent); layer !== undefined; layer = byId.get(layer.parent))
    chain.push(layer);
  return chain;
}

export const headChain = (tree: LayerTree): LayerChain => chainOf(tree, tree.head);

/** Whether the layer is the volume's head or a snapshot's layer. */
export const isLayerInUse = ({ head, snapshots }: LayerTree, { id }: Layer): boolean =>
  id === head || snapshots.some(({ layer }) => layer === id);

/** Applies a change to a tree, and checks the result before it can be stored. Every change uses this. */
export function updateTree(tree: LayerTree, change: Partial<LayerTree>): LayerTree {
  const next = { ...tree, ...change, serial: tree.serial + 1 };
  checkTree(next);
  return next;
}

function checkTree(tree: LayerTree): void {
  const { layers, head, snapshots, freed } = tree;
  const ids = new Set(layers.map(({ id }) => id));
  invariant(ids.size === layers.length, "each layer has an id of its own");
  const reached = layers.filter(({ parent }) => parent === 0);
  invariant(reached.length === 1, "a tree has one lowest layer");
  for (const layer of reached) reached.push(...childrenOf(tree, layer));
  invariant(reached.length === layers.length, "the parents of each layer lead to the lowest one");
  invariant(ids.has(head), "the head is a layer of the tree");
  invariant(!layers.some(({ parent }) => parent === head), "no layer lies on the head");
  invariant(
    snapshots.every(({ layer }) => ids.has(layer) && layer !== head),
    "each snapshot names a layer that is no longer written",
  );
  invariant(!layers.some(({ area }) => freed.includes(area)), "no freed area has a layer");
}

/**
 * Remembers a snapshot or rollback ID as used, so that a retried command has no effect. Half of the
 * list is reserved for backups, since the next backup needs the last one's ID. A schedule repeats
 * no command, and its IDs would push out all others.
 */
export function withUsedId(tree: LayerTree, id: number): LayerTree {
  if (isScheduledId(id)) return tree;
  const spent = [...tree.spent, id];
  if (spent.length <= SPENT_IDS_MAX) return { ...tree, spent };
  const dropsBackup = spent.filter(isBackupId).length > SPENT_IDS_MAX / 2;
  const oldest = spent.findIndex((each) => isBackupId(each) === dropsBackup);
  return { ...tree, spent: spent.toSpliced(oldest, 1) };
}

/**
 * The tree as Paxos and the mirrors store it. The snapshots of backups that exceed the limit stay in
 * the owner's memory. A new owner finds their layers without a name, and merges them.
 */
export function storableTree(tree: LayerTree): LayerTree {
  const surplus = tree.snapshots.length - SNAPSHOTS_MAX;
  if (surplus <= 0) return tree;
  const unstored = tree.snapshots.filter(isBackupSnapshot).slice(-surplus);
  invariant(unstored.length === surplus, "only backups exceed the limit of snapshots");
  return { ...tree, snapshots: tree.snapshots.filter((each) => !unstored.includes(each)) };
}

/** Returns the transaction up to which the blocks of a storage area are dead: no layer can hold them any more. */
export function deadStampOfArea(map: VolumeMap, area: number): Stamp {
  if (area === AREAS_MAX - 1) return NO_STAMP;
  return treeOf(map).layers.reduce(
    (dead, layer) => (layer.area === area ? earlierStamp(dead, layer.born) : dead),
    map.flushed,
  );
}

/** Adds an empty writable layer on top of `parent`. `born` is the newest transaction. Throws VOLUME_CONFLICT. */
export function withHead(tree: LayerTree, parent: number, born: Stamp): LayerTree {
  const taken = new Set([...tree.freed, ...tree.layers.map(({ area }) => area)]);
  let area = 0;
  while (taken.has(area)) area++;
  if (area >= AREAS_MAX - 1)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `the volume has ${taken.size} layers; wait until those of deleted snapshots are merged, or delete more`,
    );
  const head = tree.serial + 1;
  return updateTree(tree, { head, layers: [...tree.layers, { id: head, parent, area, born }] });
}

/** Removes a layer that nothing needs any more. Its child, if it has one, takes its parent. */
export function withoutLayer(tree: LayerTree, gone: Layer): LayerTree {
  invariant(childrenOf(tree, gone).length < 2, "a layer that two others need stays");
  const layers = tree.layers.flatMap((layer) => {
    if (layer.parent !== gone.id) return layer.id === gone.id ? [] : layer;
    const born = layer.area === gone.area ? gone.born : layer.born;
    return { ...layer, parent: gone.parent, born };
  });
  const isFreed = !layers.some(({ area }) => area === gone.area);
  return updateTree(tree, { layers, freed: isFreed ? [...tree.freed, gone.area] : tree.freed });
}

/**
 * Puts an empty layer on `upper` that takes its place, and lies in the area of the one below.
 * Merging `upper` into it then moves the blocks of `upper` instead of those below.
 */
export function withLayerAbove(
  tree: LayerTree,
  upper: Layer,
  area: number,
  born: Stamp,
): LayerTree {
  const id = tree.serial + 1;
  const moved = (layer: number): number => (layer === upper.id ? id : layer);
  return updateTree(tree, {
    head: moved(tree.head),
    layers: [
      ...tree.layers.map((layer) => ({ ...layer, parent: moved(layer.parent) })),
      { id, parent: upper.id, area, born },
    ],
    snapshots: tree.snapshots.map((each) => ({ ...each, layer: moved(each.layer) })),
  });
}

/** Whether the space of deleted snapshots is still being reclaimed. */
export const needsCleanup = (tree: LayerTree): boolean =>
  tree.freed.length > 0 ||
  tree.layers.some((layer) => !isLayerInUse(tree, layer) && childrenOf(tree, layer).length < 2);
