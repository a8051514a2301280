/**
 * Rewrites the hashes in the log's rows and hand-over files (docs/design/capture.md). A hash of a short
 * entry would give the entry away. So a capture has tokens for leaves and zeros for roots, and its
 * reader puts in the hashes of the stand-in entries. Both use the functions here.
 */

import { concatBytes, lenientText, readU64be, utf8 } from "../base/bytes.ts";
import type { FileChange, Op, Snapshot } from "../base/effects.ts";
import { errorCodeOf } from "../base/errors.ts";
import type { Hash } from "../base/ids.ts";
import { checkpointBody, parseCheckpoint } from "../log/format/checkpoint.ts";
import { parseNote, signatureLine } from "../log/format/note.ts";
import type { MergeConfig, TreeHead } from "../log/merge/config.ts";
import { putCursor, readCursor } from "../log/merge/cursor.ts";
import * as files from "../log/merge/files.ts";
import { needsWitnesses, withWitnessFlag } from "../log/merge/publish/witness-policy.ts";
import { mergeRows } from "../log/merge/records.ts";
import { ROW_NUMBER_LIMIT } from "../log/merge/repair/storage-rows.ts";
import {
  decodeReceipts,
  isReceiptRevoked,
  putReceipts,
  receiptBody,
  receiptCount,
} from "../log/merge/storage/receipt.ts";
import { registerRecord, termRecord } from "../paxos/services/register.ts";
import { AFTER_ALL_NAMES, LOG_FORMAT_KEY, logKeys, replicatedKeys } from "../store/keys.ts";
import type { StoreSnapshot } from "../store/types.ts";
import { TOKEN_BYTES } from "./format.ts";
import type { Mask } from "./mask.ts";

export type HashRewriter = {
  root(size: number): Hash;
  /** Maps a list of leaf hashes, 32 bytes each. */
  leaves(hashes: Uint8Array): Uint8Array;
};

/** The size of the placeholder for a log entry in a capture: the entry's keyed hash, in hex. */
export const STAND_IN_BYTES = 2 * TOKEN_BYTES;
export const NO_ROOT: Hash = new Uint8Array(32);
const REGISTER_KEY_BYTES = replicatedKeys.register(new Uint8Array(8)).length;
const NOTHING = new Uint8Array(0);

/** Resizes each item of a packed array from `from` to `to` bytes, by truncating it or padding it with zeros. */
export function resizeItems(items: Uint8Array, from: number, to: number): Uint8Array {
  const result = new Uint8Array((items.length / from) * to);
  for (let index = 0; index * from < items.length; index++)
    for (let at = 0; at < Math.min(from, to); at++)
      result[index * to + at] = items[index * from + at] as number;
  return result;
}

export const maskingRewriter = (mask: Mask): HashRewriter => ({
  root: () => NO_ROOT,
  leaves: (hashes) => resizeItems(mask.tokens(hashes), TOKEN_BYTES, 32),
});

/** Adapts one database's snapshot and a file reader to the `Snapshot` interface that the merge's code reads. */
export const asMergeSnapshot = (
  store: StoreSnapshot,
  fileRead: Snapshot["fileRead"] = () => null,
): Snapshot => ({
  get: (_, key) => store.get(key),
  peek: (_, key) => store.peek(key),
  row: (_, key) => store.row(key),
  wroteAt: (_, key) => store.wroteAt(key),
  range: (_, from, to, options) => store.iterate(from, to, options),
  fileRead,
  fileSize: () => null,
});

/** Zeroes a signed note's signatures, which would confirm a guess at its text. The one-byte witness flag stays. */
function unsigned(note: string, bodyFor: (body: string) => string): string {
  const { body, signatures } = parseNote(note);
  const lines = signatures.map(({ signature, ...key }) =>
    signatureLine({ ...key, signature: signature.length > 1 ? signature.fill(0) : signature }),
  );
  return `${bodyFor(body)}\n${lines.join("")}`;
}

const checkpointWith = (note: string, root: Hash): string =>
  unsigned(note, (body) => checkpointBody({ ...parseCheckpoint(body), root }));

function rehashedHead(head: TreeHead, hashes: HashRewriter): TreeHead {
  const root = hashes.root(head.size);
  const note = utf8(checkpointWith(lenientText(head.note), root));
  return { ...head, root, note: withWitnessFlag(note, needsWitnesses(head)) };
}

/** Rewrites the root hash in the replicated row of the log's signed head, or in that of a primary's term. */
export function rehashedRegister(
  key: Uint8Array,
  value: Uint8Array,
  hashes: HashRewriter,
): Uint8Array {
  if (key.length > REGISTER_KEY_BYTES) {
    const term = termRecord.decode(value);
    return termRecord.encode({ ...term, root: hashes.root(term.size) });
  }
  const row = registerRecord.decode(value);
  return registerRecord.encode({ ...row, head: row.head && rehashedHead(row.head, hashes) });
}

/**
 * Yields the `log` database's rows with rewritten hashes, except the tree, its entries and the indexes.
 * Pending entries are empty, and receipts before `fromSeq` are left out.
 */
export function* rehashedRows(
  snap: Snapshot,
  config: MergeConfig,
  hashes: HashRewriter,
  fromSeq: number,
): Generator<Op> {
  const { log } = config;
  const under = (keyOf: (n: number) => Uint8Array, from = 0, isKeysOnly = false) =>
    snap.range("log", keyOf(from), keyOf(ROW_NUMBER_LIMIT), { isKeysOnly });
  for (const key of [LOG_FORMAT_KEY, logKeys.fence(log), logKeys.gate(log), logKeys.storage(log)]) {
    const value = snap.get("log", key);
    if (value !== undefined) yield { op: "put", key, value };
  }
  for (const [key, value] of under((size) => logKeys.covered(log, size)))
    yield { op: "put", key, value };
  if (snap.get("log", logKeys.copy(log)) !== undefined) {
    const sizes = mergeRows.copy(snap, log);
    yield mergeRows.putCopy(log, { ...sizes, verifiedRoot: hashes.root(sizes.verifiedSize) });
  }
  const published = mergeRows.published(snap, log);
  if (published !== null) {
    yield mergeRows.putPublished(log, rehashedHead(published, hashes));
    yield mergeRows.putHead(log, rehashedHead(published, hashes));
  }
  const cosigned = mergeRows.cosigned(snap, log);
  if (cosigned !== null) yield mergeRows.putCosigned(log, rehashedHead(cosigned, hashes));
  const stage = mergeRows.stage(snap, log);
  if (stage !== null) yield mergeRows.putStage(log, { ...stage, root: hashes.root(stage.size) });
  const cursors = logKeys.cursor(log, "");
  for (const [key] of snap.range("log", cursors, logKeys.cursor(log, AFTER_ALL_NAMES))) {
    const storage = lenientText(key.slice(cursors.length));
    const cursor = readCursor(snap, log, storage);
    if (cursor === null) continue;
    const held = { ...cursor.held, hashes: hashes.leaves(cursor.held.hashes) };
    yield putCursor(log, storage, { ...cursor, held });
  }
  for (const [key] of under((seq) => logKeys.pending(log, seq), fromSeq, true))
    yield { op: "put", key, value: NOTHING };
  for (const [key, value] of under((seq) => logKeys.receipt(log, seq), fromSeq)) {
    const row = decodeReceipts(value);
    const size = receiptCount(row);
    const body = (): string => receiptBody(config, { ...row, size, root: NO_ROOT });
    yield putReceipts(log, readU64be(key, key.length - 8) ?? 0, {
      ...row,
      hashes: hashes.leaves(row.hashes),
      lengths: concatBytes(...Array(size).fill(Uint8Array.of(0, STAND_IN_BYTES))),
      note: isReceiptRevoked(row) ? NOTHING : utf8(unsigned(lenientText(row.note), body)),
    });
  }
}

/** Rewrites the merge's files. `logorder`, the queue files and `witnesses` are left out: they can be rebuilt. */
export function* rehashedFiles(
  snap: Snapshot,
  config: MergeConfig,
  hashes: HashRewriter,
): Generator<FileChange> {
  for (const secondary of config.secondaries) {
    const position = files.readPosition(snap, config, secondary);
    if (position.kind !== "ok") continue;
    yield files.positionFile(config, { ...position.value, root: hashes.root(position.value.size) });
  }
  const sth = files.readSth(snap, config);
  if (sth.kind === "ok") {
    const root = hashes.root(sth.value.size);
    yield files.sthFile(config, { ...sth.value, root, note: checkpointWith(sth.value.note, root) });
  }
  const current = files.readCurrentSize(snap, config);
  if (current.kind === "ok") {
    const { size, last } = current.value;
    yield files.currentSizeFile(config, {
      ...current.value,
      root: hashes.root(size),
      last: last && { ...last, hash: hashes.leaves(last.hash) },
    });
  }
  const latch = files.readLatch(snap, config);
  if (latch.kind !== "missing") {
    const { code = "", timeMs = 0 } = latch.kind === "ok" ? latch.value : {};
    const detail = "a capture leaves out the detail";
    yield files.latchFile(config, { code: errorCodeOf(code), detail, timeMs });
  }
  const members = files.readOtherZones(snap, config);
  if (members.length > 0)
    yield files.replaceFile(config, files.OTHER_ZONES_FILE, { format: 1, members });
}
