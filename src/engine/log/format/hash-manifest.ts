/**
 * The manifest of a hash index: its sorted runs, the merges in progress, and the runs being
 * deleted. It is one row, rewritten in the same batch as each change.
 */

import { concatBytes, u64be } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { LogId } from "../../base/ids.ts";
import { logKeys } from "../../store/keys.ts";
import {
  fixed,
  type Infer,
  list,
  struct,
  u8,
  u32,
  u53,
  WireReader,
  WireWriter,
} from "../../wire/codec.ts";
import { type IndexSpace, RECORD_BYTES } from "./hash-record.ts";

/** The most runs in a manifest: over four times what the largest log can need. */
const RUN_COUNT_MAX = 1_024;

const runFields = {
  /** The run's ID, which an index never reuses. */
  id: u53,
  /** The run's size tier. A run of level n has 1,024 · 4^(n − 1) records, or up to four times as many. */
  level: u8,
  recordCount: u53,
  filterBlockCount: u32,
  /**
   * Sum of the records' leading 48 bits, modulo 2^48. With the id and counts, it identifies the
   * filter's content.
   */
  stamp: u53,
};
const run = struct(runFields);
export type SortedRun = Infer<typeof runFields>;

const mergeFields = {
  /** The runs being merged. They serve lookups until the merge is done. */
  sources: list(u53, RUN_COUNT_MAX),
  /** The output so far. It serves no lookups until it is complete. */
  output: run,
  /** The last record written: all source records up to it are in the output. All zeros at first. */
  position: fixed(RECORD_BYTES),
};
const merge = struct(mergeFields);
export type RunMerge = Infer<typeof mergeFields>;

const leavingFields = {
  id: u53,
  recordCount: u53,
  /** The deletion cursor: the run's blocks whose first four key bytes are below this value are gone. */
  from: u53,
};
export type ObsoleteRun = Infer<typeof leavingFields>;

const manifest = struct({
  format: u8,
  nextId: u53,
  runs: list(run, RUN_COUNT_MAX),
  merges: list(merge, RUN_COUNT_MAX),
  leaving: list(struct(leavingFields), RUN_COUNT_MAX),
});
export type IndexManifest = {
  nextId: number;
  runs: readonly SortedRun[];
  merges: readonly RunMerge[];
  leaving: readonly ObsoleteRun[];
};

/** Identifies one hash index: its log and its key space. */
export type IndexRef = { readonly log: LogId; readonly space: IndexSpace };
const rest = (at: IndexRef, tag: number, ...parts: readonly Uint8Array[]): Uint8Array =>
  logKeys.index(at.log, at.space, concatBytes(Uint8Array.of(tag), ...parts));

export const manifestKey = (at: IndexRef): Uint8Array => rest(at, 0);
/** The key of the row that buffers records until there are enough for a run. */
export const indexBufferKey = (at: IndexRef): Uint8Array => rest(at, 1);
/** The key of the row that counts the hashes reinserted so far. It exists only during a rebuild. */
export const rebuildKey = (at: IndexRef): Uint8Array => rest(at, 4);
/** The key of the row that holds the range of the newest hashes, which have no records yet. */
export const indexTailKey = (at: IndexRef): Uint8Array => rest(at, 5);
/** A key that sorts after every row of an index. */
export const indexEnd = (at: IndexRef): Uint8Array => rest(at, 0xff);
/** The row key of a sorted run's block. `from` is the block's first record, or a prefix of it for a seek. */
export const blockKey = (at: IndexRef, id: number, from: Uint8Array): Uint8Array =>
  rest(at, 2, u64be(id), from);
export const filterKey = (at: IndexRef, id: number, row: number): Uint8Array =>
  rest(at, 3, u64be(id), u64be(row));

export function readManifest(snap: Snapshot, at: IndexRef): IndexManifest {
  const raw = snap.get("log", manifestKey(at));
  if (raw === undefined) return { nextId: 0, runs: [], merges: [], leaving: [] };
  try {
    const from = new WireReader(raw);
    const { format, ...value } = manifest.read(from, "hash index");
    if (format !== 1)
      throw new EngineError("STORE_CORRUPT", `hash index: format ${format}, this build reads 1`);
    from.end("hash index");
    return value;
  } catch (cause) {
    if (cause instanceof EngineError && cause.code === "FRAME_CORRUPT")
      throw new EngineError("STORE_CORRUPT", cause.message, { cause });
    throw cause;
  }
}

export function putManifest(at: IndexRef, value: IndexManifest): Op {
  const to = new WireWriter();
  manifest.write(to, { format: 1, ...value });
  return { op: "put", key: manifestKey(at), value: to.done().slice() };
}
