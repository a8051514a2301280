/**
 * The layers of a volume, as its map stores them (docs/design/snapshots.md), and the block numbers
 * of the mirrors. Each layer lies in an area of its own, which has room for the largest volume.
 */
import { EngineError } from "../base/errors.ts";
import {
  type Field,
  flag,
  type Infer,
  list,
  nullable,
  struct,
  text,
  u8,
  u32,
  u53,
} from "./codec.ts";

export const AREA_BLOCKS = 2 ** 31;
/** The number of block address areas. The last holds a copy of the layer tree instead of a layer. */
export const AREAS_MAX = 256;
export const END_BLOCK = AREAS_MAX * AREA_BLOCKS;
export const SNAPSHOTS_MAX = 128;
export const SPENT_IDS_MAX = 32;

/**
 * Escape values of a 32-bit block number: a longer number follows, or the end. Release 0.2.0 knows only
 * area 0, and reads `END` as a block beyond it.
 */
const [WIDE, END] = [0xffff_fffe, 0xffff_ffff];

export const blockField: Field<number> = {
  write(to, block) {
    to.u32(block === END_BLOCK ? END : Math.min(block, WIDE));
    if (block >= WIDE && block !== END_BLOCK) to.u53(block);
  },
  read(from, what) {
    const short = from.u32(what);
    if (short !== WIDE) return short === END ? END_BLOCK : short;
    const block = from.u53(what);
    if (block >= WIDE && block < END_BLOCK) return block;
    throw new EngineError("FRAME_CORRUPT", `${what}: ${block} is not a long block number`);
  },
};

export const stampField = struct({ epoch: u32, seq: u53 });
const name = text(64);

const layerFields = {
  id: u53,
  /** The ID of the parent layer, or 0 if there is none. */
  parent: u53,
  area: u8,
  /** A transaction ID (stamp): the layer holds the blocks of its area that were written after it. */
  born: stampField,
};
const snapshotFields = {
  /** The snapshot's random ID, which is regenerated when the snapshot becomes ready. */
  id: u53,
  name,
  layer: u53,
  sizeBytes: u53,
  takenMs: u53,
  /** Whether a write quorum has synced the whole snapshot. */
  isReady: flag,
  /**
   * The snapshot's line of history. Later writes on it are newer than `stamp`, which a recovery sets to
   * the maximum.
   */
  branch: u53,
  stamp: stampField,
};
const treeFields = {
  /** A counter that increases with each change of the layer tree. */
  serial: u53,
  /** The layer that clients write to. */
  head: u53,
  /** The ID of the current line of history, chosen at random by each rollback and recovery. */
  branch: u53,
  layers: list(struct(layerFields), AREAS_MAX),
  /** The block address areas that no longer have a layer, but whose space is not yet released. */
  freed: list(u8, AREAS_MAX),
  /** The volume's snapshots, oldest first. */
  snapshots: list(struct(snapshotFields), SNAPSHOTS_MAX),
  /**
   * The IDs of recent commands and deleted snapshots. A late duplicate of such a command is ignored,
   * and such a snapshot is still recognised as part of this volume's history.
   */
  spent: list(u53, SPENT_IDS_MAX),
  /** For a clone: the snapshot below its lowest layer. */
  origin: nullable(struct({ volume: u53, volumeName: name, snapshot: u53, snapshotName: name })),
};
const scheduleFields = {
  /** The time between two scheduled snapshots. */
  everyMs: u53,
  /** How many of the newest scheduled snapshots stay. */
  keep: u8,
};

export const scheduleField = struct(scheduleFields);
export type SnapshotSchedule = Infer<typeof scheduleFields>;
export const treeField = struct(treeFields);
export type LayerTree = Infer<typeof treeFields>;
export type Layer = Infer<typeof layerFields>;
export type Snapshot = Infer<typeof snapshotFields>;
