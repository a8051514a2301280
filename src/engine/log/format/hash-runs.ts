/**
 * The hash index as sorted runs (docs/design/storage.md). New records collect in one small row. At
 * 1,024 they become a run, written once in hash order. Four runs of a level merge into one of the
 * next, one slice per new run. An insert thus writes a few ascending rows at any log size, and the
 * runs' filters alone answer for a new hash. All state is in the store; the filter cache can be
 * dropped at any time. Hot path: one insert and one find per batch.
 */
import { concatBytes, dataViewOf, keySuccessor, u32be } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { HASH_BYTES } from "../../base/ids.ts";
import { type BloomProbe, bloomBlockCount, FilterCache, fillBloomProbe } from "./hash-filter.ts";
import {
  blockKey,
  filterKey,
  type IndexManifest,
  type IndexRef,
  indexBufferKey,
  type ObsoleteRun,
  putManifest,
  type RunMerge,
  readManifest,
  type SortedRun,
} from "./hash-manifest.ts";
import { appendRecords, stepRunMerge } from "./hash-merge.ts";
import {
  type HashIndex,
  type HashSearch,
  newHashSearch,
  PREFIX_BYTES,
  prefixHigh,
  RECORD_BYTES,
  samePrefix,
  searchRecords,
  sortedByHash,
  sortRecords,
  toIndexRecords,
} from "./hash-record.ts";

/** Fewer records than this are kept in one row of at most 16 KiB, which each insert rewrites. */
export const RUN_RECORDS_MIN = 1_024;
/** The number of sorted runs of one level that are merged together. */
const MERGE_WIDTH = 4;
/**
 * Records that each merge moves per newly inserted record. A merge thus finishes once half its size
 * has been inserted.
 */
const MERGE_PACE = 2;

const NO_BYTES = new Uint8Array(0);
const HIGH_32 = 2 ** 32;

const runName = (at: IndexRef, run: SortedRun): string =>
  `${at.log.toHex()}${at.space}${run.id}.${run.recordCount}.${run.stamp}`;
const levelOf = (recordCount: number): number => {
  let level = 1;
  for (let limit = RUN_RECORDS_MIN * MERGE_WIDTH; recordCount >= limit; limit *= MERGE_WIDTH)
    level++;
  return level;
};

/** Creates a hash index that is stored as sorted runs. A process's indexes may share the Bloom filter cache. */
export function sortedRunIndex(cache: FilterCache = new FilterCache()): HashIndex {
  return {
    find(snap, log, space, hashes, fullHashAt) {
      const at = { log, space };
      const search = newHashSearch(hashes, fullHashAt);
      const young = snap.get("log", indexBufferKey(at));
      if (young !== undefined && young.length > 0) {
        const records = dataViewOf(young);
        for (let i = 0; i < search.found.length; i++) searchRecords(search, i, records);
      }
      const { runs } = readManifest(snap, at);
      if (runs.length === 0) return search.found;
      const ordered = inOrder(search);
      // small runs first: an entry listed by two storage nodes was usually ordered just now
      for (const run of [...runs].sort((a, b) => a.level - b.level || b.id - a.id))
        searchRun(snap, at, cache, run, ordered);
      return search.found;
    },

    insertOps(snap, log, space, hashes, firstIndex, newCount) {
      const at = { log, space };
      const young = snap.get("log", indexBufferKey(at));
      const records = sortRecords(
        concatBytes(young ?? NO_BYTES, toIndexRecords(hashes, firstIndex)),
      );
      if (records.length < RUN_RECORDS_MIN * RECORD_BYTES)
        return hashes.length === 0 ? [] : [{ op: "put", key: indexBufferKey(at), value: records }];
      const ops: Op[] = young === undefined ? [] : [{ op: "del", key: indexBufferKey(at) }];
      const added = addRun(snap, at, readManifest(snap, at), records);
      const merged = runMerges(
        snap,
        at,
        cache,
        added.manifest,
        MERGE_PACE * (newCount ?? records.length / RECORD_BYTES),
      );
      return [...ops, ...added.ops, ...merged.ops, putManifest(at, merged.manifest)];
    },
  };
}

/** Advances the merges as if `count` hashes had been inserted. */
export function advanceMergeOps(
  snap: Snapshot,
  at: IndexRef,
  cache: FilterCache,
  count: number,
): Op[] {
  const before = readManifest(snap, at);
  if (before.merges.length + before.leaving.length === 0) return [];
  const { ops, manifest } = runMerges(snap, at, cache, before, MERGE_PACE * count);
  return [...ops, putManifest(at, manifest)];
}

// ------------------------------------------------------------------ finding

/**
 * A search with its hashes sorted. `items[n]` is the position of the n-th smallest hash; `probes`
 * holds their filter inputs.
 */
type Ordered = {
  readonly search: HashSearch;
  readonly items: Uint32Array;
  readonly probes: {
    readonly leads: Uint32Array;
    readonly starts: Int32Array;
    readonly steps: Int32Array;
  };
};

function inOrder(search: HashSearch): Ordered {
  const count = search.found.length;
  const items = sortedByHash(search.view, count, HASH_BYTES);
  const probes = {
    leads: new Uint32Array(count),
    starts: new Int32Array(count),
    steps: new Int32Array(count),
  };
  const probe: BloomProbe = { lead: 0, start: 0, step: 0 };
  for (let n = 0; n < count; n++) {
    const hashAt = (items[n] as number) * HASH_BYTES;
    fillBloomProbe(probe, search.view, hashAt);
    probes.leads[n] = probe.lead;
    probes.starts[n] = probe.start;
    probes.steps[n] = probe.step;
  }
  return { search, items, probes };
}

/**
 * Checks the filter for every hash not yet found, and reads blocks only for those that pass. Hashes
 * are sorted, so neighbours share a block.
 */
function searchRun(
  snap: Snapshot,
  at: IndexRef,
  cache: FilterCache,
  run: SortedRun,
  { search, items, probes }: Ordered,
): void {
  const filter = cache.filter(runName(at, run), run.filterBlockCount);
  const keyOf = (row: number): Uint8Array => filterKey(at, run.id, row);
  const probe: BloomProbe = { lead: 0, start: 0, step: 0 };
  let block: DataView | null = null;
  for (let n = 0; n < items.length; n++) {
    probe.lead = probes.leads[n] as number;
    probe.start = probes.starts[n] as number;
    probe.step = probes.steps[n] as number;
    const i = items[n] as number;
    if (!filter.mayHold(snap, keyOf, probe) || (search.found[i] as number) >= 0) continue;
    if (block !== null && spans(block, prefixHigh(search.view, i * HASH_BYTES)))
      searchRecords(search, i, block);
    else block = lookUp(snap, at, run, search, i);
  }
}

/** Whether this block must contain every record with these leading bits. */
function spans(block: DataView, high: number): boolean {
  return prefixHigh(block, 0) < high && high < prefixHigh(block, block.byteLength - RECORD_BYTES);
}

/**
 * Reads the block that would hold hash i, and earlier blocks while they start with its prefix.
 * Returns the first block read.
 */
function lookUp(
  snap: Snapshot,
  at: IndexRef,
  run: SortedRun,
  search: HashSearch,
  i: number,
): DataView | null {
  const last = new Uint8Array(RECORD_BYTES).fill(0xff);
  last.set(search.hashes.subarray(i * HASH_BYTES, i * HASH_BYTES + PREFIX_BYTES));
  const lowest = blockKey(at, run.id, NO_BYTES);
  let first: DataView | null = null;
  for (let below: Uint8Array | null = keySuccessor(blockKey(at, run.id, last)); below !== null;) {
    const to: Uint8Array = below;
    below = null;
    for (const [key, value] of snap.range("log", lowest, to, { reverse: true, limit: 1 })) {
      const block = dataViewOf(value);
      first ??= block;
      searchRecords(search, i, block);
      if (samePrefix(block, 0, search.view, i * HASH_BYTES)) below = key;
    }
  }
  return first;
}

// ------------------------------------------------------------------ inserting

function addRun(
  snap: Snapshot,
  at: IndexRef,
  manifest: IndexManifest,
  records: Uint8Array,
): { ops: Op[]; manifest: IndexManifest } {
  const count = records.length / RECORD_BYTES;
  const empty: SortedRun = {
    id: manifest.nextId,
    level: levelOf(count),
    recordCount: 0,
    filterBlockCount: bloomBlockCount(count),
    stamp: 0,
  };
  const { ops, run } = appendRecords(snap, at, empty, records);
  return {
    ops,
    manifest: { ...manifest, nextId: manifest.nextId + 1, runs: [...manifest.runs, run] },
  };
}

/**
 * Starts the merges that are due, advances each by `recordsMax` records, and removes part of the
 * runs that finished merges replaced.
 */
function runMerges(
  snap: Snapshot,
  at: IndexRef,
  cache: FilterCache,
  before: IndexManifest,
  recordsMax: number,
): { ops: Op[]; manifest: IndexManifest } {
  const ops: Op[] = [];
  const removed = remove(at, before.leaving, recordsMax);
  let manifest = startMerges({ ...before, leaving: removed.leaving });
  ops.push(...removed.ops);
  for (const merge of before.merges) {
    const slice = stepRunMerge(snap, at, merge, recordsMax);
    ops.push(...slice.ops);
    manifest = slice.done
      ? finish(at, cache, manifest, slice.merge)
      : {
          ...manifest,
          merges: manifest.merges.map((each) => (each === merge ? slice.merge : each)),
        };
  }
  return { ops, manifest };
}

/** Starts merging the four oldest runs of each level that has no merge in progress. */
function startMerges(manifest: IndexManifest): IndexManifest {
  const merges = [...manifest.merges];
  let { nextId } = manifest;
  for (const level of new Set(manifest.runs.map((run) => run.level))) {
    if (merges.some((merge) => merge.output.level === level + 1)) continue;
    const sources = manifest.runs.filter((run) => run.level === level).slice(0, MERGE_WIDTH);
    if (sources.length < MERGE_WIDTH) continue;
    const total = sources.reduce((sum, run) => sum + run.recordCount, 0);
    const output: SortedRun = {
      id: nextId++,
      level: level + 1,
      recordCount: 0,
      filterBlockCount: bloomBlockCount(total),
      stamp: 0,
    };
    merges.push({
      sources: sources.map((run) => run.id),
      output,
      position: new Uint8Array(RECORD_BYTES),
    });
  }
  return { ...manifest, nextId, merges };
}

/** Completes a merge: the output replaces its sources, which are then removed gradually. */
function finish(
  at: IndexRef,
  cache: FilterCache,
  manifest: IndexManifest,
  merge: RunMerge,
): IndexManifest {
  const over = (run: SortedRun): boolean => merge.sources.includes(run.id);
  const sources = manifest.runs.filter(over);
  for (const run of sources) cache.drop(runName(at, run));
  return {
    ...manifest,
    runs: [...manifest.runs.filter((run) => !over(run)), merge.output],
    merges: manifest.merges.filter((each) => each.output.id !== merge.output.id),
    leaving: [
      ...manifest.leaving,
      ...sources.map(({ id, recordCount }) => ({ id, recordCount, from: 0 })),
    ],
  };
}

/**
 * Removes about `recordsMax` records of each obsolete run. Hashes are uniform, so a share of the
 * records is the same share of the key range.
 */
function remove(
  at: IndexRef,
  leaving: readonly ObsoleteRun[],
  recordsMax: number,
): { ops: Op[]; leaving: ObsoleteRun[] } {
  const ops: Op[] = [];
  const stay: ObsoleteRun[] = [];
  for (const run of leaving) {
    const to = run.from + Math.ceil((recordsMax / Math.max(1, run.recordCount)) * HIGH_32);
    if (to < HIGH_32) {
      ops.push({
        op: "delRange",
        key: blockKey(at, run.id, u32be(run.from)),
        end: blockKey(at, run.id, u32be(to)),
      });
      stay.push({ ...run, from: to });
    } else {
      ops.push({
        op: "delRange",
        key: blockKey(at, run.id, u32be(run.from)),
        end: blockKey(at, run.id + 1, NO_BYTES),
      });
      ops.push({
        op: "delRange",
        key: filterKey(at, run.id, 0),
        end: filterKey(at, run.id + 1, 0),
      });
    }
  }
  return { ops, leaving: stay };
}
