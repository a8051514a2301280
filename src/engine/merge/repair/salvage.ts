/**
 * Fills a new `log` database from the rows that are still intact in a damaged one
 * (docs/design/log.md). Any row may be missing or outdated, so only two kinds are taken: the tree,
 * which a scrub can prove, and pending entries, which are harmless if they are listed again.
 */
import { equalBytes, readU64be } from "../../base/bytes.ts";
import type { Op } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { bundleCount } from "../../log/entry.ts";
import { eraseOps } from "../../log/hash-renewal.ts";
import { LogReader } from "../../log/reader.ts";
import { logKeys } from "../../store/keys.ts";
import { decodeCounters, encodeCounters } from "../storage/state.ts";
import type { RepairPorts } from "./ports.ts";
import { tagOf } from "./scrub.ts";
import { unsignedReceipts } from "./storage-rows.ts";

/** In key order, with their checksums checked. */
export type IntactRows = Iterable<readonly [key: Uint8Array, value: Uint8Array]>;

const BATCH_BYTES_MAX = 4 * 1_024 * 1_024;
/** Entries, tiles, the edge, the copy's sizes, and checkpoints. */
const TREE_TAGS = "aboteyghp";

/**
 * Keeps the tree as far as it is intact. Throws UNAVAILABLE if it ends before `signedSize`: nothing
 * could be signed on it.
 */
export async function salvageTree(
  ports: RepairPorts,
  rows: IntactRows,
  signedSize: number,
): Promise<void> {
  const { log } = ports.config;
  let endSize = 0;
  await copyRows(ports, rows, (key, value) => {
    if (tagOf(key) === "e") endSize = readU64be(value) ?? 0;
    return TREE_TAGS.includes(tagOf(key)) ? [{ op: "put", key, value }] : [];
  });
  const hasEnd = ports.read((snap) => new LogReader(snap, log).hashAt(Math.max(0, signedSize - 1)));
  if (endSize < signedSize && hasEnd === null)
    throw new EngineError(
      "UNAVAILABLE",
      `neither another node nor the damaged file has all ${signedSize} signed entries: restore a backup`,
    );
  await ports.write(eraseOps({ log, space: "i" }));
}

/** Keeps the storage role's entries, under new sequence numbers and a new name for the disk. */
export async function salvagePending(ports: RepairPorts, rows: IntactRows): Promise<void> {
  const { config } = ports;
  const { log } = config;
  let [oldSettledSeq, settledSeq, nextSeq] = [0, 0, 0];
  await copyRows(ports, rows, (key, value) => {
    if (equalBytes(key, logKeys.storage(log))) oldSettledSeq = decodeCounters(value).settledSeq;
    if (tagOf(key) !== "q") return [];
    const [seq, count] = [nextSeq, bundleCount(value)];
    nextSeq += count;
    if ((readU64be(key, key.length - 8) ?? 0) + count <= oldSettledSeq) settledSeq = nextSeq;
    return [
      { op: "put", key: logKeys.pending(log, seq), value },
      unsignedReceipts(config, seq, value, ports.nowMs()),
    ];
  });
  if (nextSeq === 0) return;
  const counters = { nextSeq, settledSeq, forgottenSeq: 0, confirmedSeq: settledSeq };
  const value = encodeCounters({ born: config.boot ?? "", ...counters });
  await ports.write([
    { op: "put", key: logKeys.storage(log), value },
    ...eraseOps({ log, space: "j" }),
  ]);
}

async function copyRows(
  ports: RepairPorts,
  rows: IntactRows,
  opsOf: (key: Uint8Array, value: Uint8Array) => Op[],
): Promise<void> {
  const batch: Op[] = [];
  let bytes = 0;
  for (const [key, value] of rows) {
    await ports.pause();
    const ops = opsOf(key, value);
    batch.push(...ops);
    bytes += ops.length === 0 ? 0 : key.length + value.length;
    if (bytes < BATCH_BYTES_MAX) continue;
    await ports.write(batch.splice(0));
    bytes = 0;
  }
  await ports.write(batch);
}
