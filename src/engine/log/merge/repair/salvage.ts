/**
 * Fills a new `log` database from the rows that are still intact in a damaged one
 * (docs/design/log.md). Any row may be missing or outdated, so only two kinds are taken: the tree,
 * which a scrub can prove, and pending entries, which are harmless if they are listed again.
 */

import { equalBytes, readU64be } from "../../../base/bytes.ts";
import type { Op } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import type { Task } from "../../../host/task.ts";
import { logKeys } from "../../../store/keys.ts";
import { entryCountOf } from "../../format/entry.ts";
import { eraseIndexOps } from "../../format/hash-rebuild.ts";
import { LogReader } from "../../format/reader.ts";
import { decodeCounters, encodeCounters } from "../storage/state.ts";
import type { RepairRun } from "./run.ts";
import { keyTagOf } from "./scrub.ts";
import { unsignedReceipts } from "./storage-rows.ts";

/** The rows that pass their checksums, in key order. */
export type IntactRows = Iterable<readonly [key: Uint8Array, value: Uint8Array]>;

const BATCH_BYTES_MAX = 4 * 1_024 * 1_024;
const ANY_LOG = new Uint8Array(8);
const EDGE_TAG = keyTagOf(logKeys.edge(ANY_LOG));
/** The key tags of the rows that make up the tree. */
const TREE_TAGS: readonly string[] = [
  logKeys.tail(ANY_LOG, 0),
  logKeys.bundle(ANY_LOG, 0),
  logKeys.order(ANY_LOG, 0),
  logKeys.tile(ANY_LOG, 1, 0),
  logKeys.edge(ANY_LOG),
  logKeys.copy(ANY_LOG),
  logKeys.cosigned(ANY_LOG),
  logKeys.head(ANY_LOG, 0),
  logKeys.published(ANY_LOG),
].map(keyTagOf);

/** Copies the tree's intact rows into the new database. Throws UNAVAILABLE if they end before `signedSize`. */
export function* salvageTree(run: RepairRun, rows: IntactRows, signedSize: number): Task {
  const { log } = run.config;
  let endSize = 0;
  yield* copyRows(run, rows, (key, value) => {
    if (keyTagOf(key) === EDGE_TAG) endSize = readU64be(value) ?? 0;
    return TREE_TAGS.includes(keyTagOf(key)) ? [{ op: "put", key, value }] : [];
  });
  const hasEnd = run.read((snap) => new LogReader(snap, log).hashAt(Math.max(0, signedSize - 1)));
  if (endSize < signedSize && hasEnd === null)
    throw new EngineError(
      "UNAVAILABLE",
      `neither another node nor the damaged file has all ${signedSize} signed entries: restore a backup`,
    );
  yield* run.write(eraseIndexOps({ log, space: "i" }));
}

/** Copies the storage role's intact entries into the new database, with new sequence numbers and a new disk ID. */
export function* salvagePending(run: RepairRun, rows: IntactRows): Task {
  const { config } = run;
  const { log } = config;
  let oldSettledSeq = 0;
  let settledSeq = 0;
  let nextSeq = 0;
  yield* copyRows(run, rows, (key, value) => {
    if (equalBytes(key, logKeys.storage(log))) oldSettledSeq = decodeCounters(value).settledSeq;
    if (keyTagOf(key) === "w") return [{ op: "put", key, value }];
    if (keyTagOf(key) !== "q") return [];
    const seq = nextSeq;
    const count = entryCountOf(value);
    nextSeq += count;
    if ((readU64be(key, key.length - 8) ?? 0) + count <= oldSettledSeq) settledSeq = nextSeq;
    return [
      { op: "put", key: logKeys.pending(log, seq), value },
      unsignedReceipts(config, seq, value, run.timeMs()),
    ];
  });
  if (nextSeq === 0) return;
  const counters = { nextSeq, settledSeq, forgottenSeq: 0, confirmedSeq: settledSeq };
  const value = encodeCounters({ born: config.boot ?? "", ...counters });
  yield* run.write([
    { op: "put", key: logKeys.storage(log), value },
    ...eraseIndexOps({ log, space: "j" }),
  ]);
}

function* copyRows(
  run: RepairRun,
  rows: IntactRows,
  opsOf: (key: Uint8Array, value: Uint8Array) => Op[],
): Task {
  const batch: Op[] = [];
  let bytes = 0;
  for (const [key, value] of rows) {
    yield* run.pause();
    const ops = opsOf(key, value);
    batch.push(...ops);
    bytes += ops.length === 0 ? 0 : key.length + value.length;
    if (bytes < BATCH_BYTES_MAX) continue;
    yield* run.write(batch.splice(0));
    bytes = 0;
  }
  yield* run.write(batch);
}
