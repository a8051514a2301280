/**
 * The copy of a volume's tree that its mirrors hold, in the last area. The owner writes it before
 * any transaction that depends on it, so each mirror has the tree that fits its own blocks. That
 * matters when the map does not: after `volume recover`, or with a store from an older backup.
 */
import { readU32be, writeU32be } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Task } from "../../host/task.ts";
import { u53 } from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import { AREA_BLOCKS, END_BLOCK, type LayerTree, treeField } from "../../wire/volume-layers.ts";
import {
  BLOCK_BYTES,
  type BlockRun,
  bodyBytes,
  DATA,
  HOLE,
  type VolumeMap,
} from "../../wire/volume-messages.ts";
import { distrustedClaim } from "../assignment/rules.ts";
import type { VolumeCalls } from "../calls.ts";
import type { OwnerState } from "../owner/state.ts";
import { copyBlocks, dataOffset, fillSums, sumsMatch } from "../runs.ts";
import { compareStamps, type Stamp } from "../stamp.ts";
import { flagRecovered } from "./descent.ts";
import { SINGLE_LAYER, storableTree, treeOf } from "./tree.ts";

/** The reserved blocks in which a mirror stores the volume's layer tree. They fit the largest tree. */
const RECORD = { first: END_BLOCK - AREA_BLOCKS, count: 8 };
const LENGTH_BYTES = 4;
const CALL_MS = 5_000;
const treeRecord = record("volume tree", { sizeBytes: u53, tree: treeField });

export function encodeTreeBlocks(
  { id, sizeBytes }: VolumeMap,
  tree: LayerTree,
  stamp: Stamp,
): BlockRun {
  const bytes = treeRecord.encode({ sizeBytes, tree: storableTree(tree) });
  const range = { ...RECORD, count: Math.ceil((LENGTH_BYTES + bytes.length) / BLOCK_BYTES) };
  const body = new Uint8Array(bodyBytes(DATA, range.count));
  writeU32be(body, dataOffset(range, 0), bytes.length);
  body.set(bytes, dataOffset(range, 0) + LENGTH_BYTES);
  const run = { kind: DATA, ...range, ...stamp, body };
  fillSums(id, run);
  return run;
}

type Recorded = { readonly sizeBytes: number; readonly tree: LayerTree };

/** Reads a mirror's copy of the layer tree, or the map's if it is damaged. Null if the mirror does not answer. */
export function* readMirrorTree(
  calls: VolumeCalls,
  mirror: NodeId,
  link: number,
  map: VolumeMap,
): Task<Recorded | null> {
  const call = { kind: "volume.read", volume: map.id, link, ranges: [RECORD] } as const;
  const reply = yield* calls.reply(mirror, call, CALL_MS);
  if (reply.kind !== "volume.data") return null;
  const tree = treeOf(map);
  if (reply.runs[0]?.kind === HOLE)
    return { sizeBytes: 0, tree: { ...SINGLE_LAYER, origin: tree.origin } };
  return decoded(map.id, reply.runs) ?? { sizeBytes: 0, tree };
}

/** Returns the map changes that adopt the layer tree of a takeover's source mirror. Null if it does not answer. */
export function* adoptSourceTree(
  { node, map, host, isForced }: OwnerState,
  source: NodeId,
  link: number,
): Task<Partial<VolumeMap> | null> {
  const end = RECORD.first + RECORD.count;
  const table = node.localMirror(map.name)?.open?.store.table;
  const isHere = (table?.nextTouched(RECORD.first, end) ?? end) < end;
  if (map.tree === undefined && !isHere && !isForced) return {};
  const tree = treeOf(map);
  const found = yield* readMirrorTree(node.calls, source, link, map);
  if (found === null) return null;
  const isNewer = found.tree.serial > tree.serial;
  if (!isNewer && (!isForced || map.tree === undefined)) return {};
  const serial = Math.max(tree.serial, found.tree.serial) + 1;
  const snapshots = isForced ? flagRecovered(found.tree) : found.tree.snapshots;
  return {
    claim: isNewer ? distrustedClaim(map) : map.claim,
    sizeBytes: Math.max(map.sizeBytes, found.sizeBytes),
    tree: { ...found.tree, serial, snapshots, branch: host.random() },
  };
}

/** Decodes the record of the tree, or returns null if it is damaged. */
function decoded(volume: number, runs: readonly BlockRun[]): Recorded | null {
  const bytes = new Uint8Array(RECORD.count * BLOCK_BYTES);
  let length = 0;
  for (const run of runs) {
    if (run.kind !== DATA || !sumsMatch(volume, run) || compareStamps(run, runs[0] ?? run) !== 0)
      break;
    copyBlocks(run, run.first, run.count, bytes, length);
    length += run.count * BLOCK_BYTES;
  }
  const end = LENGTH_BYTES + readU32be(bytes, 0);
  return end > length ? null : treeRecord.decode(bytes.subarray(LENGTH_BYTES, end));
}
