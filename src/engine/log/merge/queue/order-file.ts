/**
 * The `logorder` file (docs/design/log.md): one 96-byte line per sequenced entry, so line i starts
 * at byte 96·i and any script can seek to it. The queue handler appends to it after committing the
 * order. It can be rebuilt from LMDB at any size. Hot path: one output buffer per batch, no object
 * per line.
 */
import { dataViewOf, equalBytes, utf8 } from "../../../base/bytes.ts";
import type { Snapshot } from "../../../base/effects.ts";
import type { Hash } from "../../../base/ids.ts";
import type { MergeConfig } from "../config.ts";
import { mergeFilePath } from "../files.ts";
import { putDigits, putHashHex, readHex } from "../text-bytes.ts";

export const ORDER_LINE_BYTES = 96;
const INDEX_AT = 9; // after `{"index":`
const INDEX_WIDTH = 11; // space-padded, so that offsets are fixed for up to 10^11 entries
const HASH_AT = 29;

const template = utf8(`{"index":${" ".repeat(INDEX_WIDTH)},"hash":"${"0".repeat(64)}"}\n`);

export const orderFilePath = (config: MergeConfig): string => mergeFilePath(config, "logorder");

/** Encodes the `logorder` lines for these leaf hashes, the first of which has index `start`. */
export function orderLines(start: number, hashes: Uint8Array): Uint8Array {
  const count = hashes.length / 32;
  const lines = new Uint8Array(count * ORDER_LINE_BYTES);
  const view = dataViewOf(lines);
  for (let i = 0; i < count; i++) {
    const at = i * ORDER_LINE_BYTES;
    lines.set(template, at);
    putDigits(lines, at + INDEX_AT + INDEX_WIDTH, start + i);
    putHashHex(view, at + HASH_AT, hashes, i * 32);
  }
  return lines;
}

/** Counts the complete lines from the file's size alone. `torn` is the number of leftover bytes. */
export function countOrderLines(
  snap: Snapshot,
  config: MergeConfig,
): { readonly count: number; readonly torn: number } {
  const size = snap.fileSize(orderFilePath(config)) ?? 0;
  return { count: Math.floor(size / ORDER_LINE_BYTES), torn: size % ORDER_LINE_BYTES };
}

/** Reads the leaf hash from line `index` of `logorder`. Returns null if the line is missing or malformed. */
export function readOrderLine(snap: Snapshot, config: MergeConfig, index: number): Hash | null {
  const line = snap.fileRead(
    orderFilePath(config),
    index * ORDER_LINE_BYTES,
    (index + 1) * ORDER_LINE_BYTES,
  );
  if (line === null || line.length !== ORDER_LINE_BYTES) return null;
  const hash = new Uint8Array(32);
  if (!readHex(line, HASH_AT, hash, 0, 32)) return null;
  const canonical = orderLines(index, hash);
  return equalBytes(canonical, line) ? hash : null;
}
