/**
 * Decodes a message or a stored row for `show`, down to the batches, commands and entries that it
 * carries. Bytes that no codec here knows are printed as text or in hex, and never guessed at.
 */

import { readU64be } from "../../base/bytes.ts";
import type { Db, Op, Snapshot } from "../../base/effects.ts";
import { unlessFailed } from "../../base/errors.ts";
import { HASH_BYTES } from "../../base/ids.ts";
import type { Detail } from "../../base/run-page.ts";
import { pluralized } from "../../base/text.ts";
import { kvCommandCodec, kvResultCodec } from "../../kv/commands.ts";
import {
  decodeEventGroup,
  headRow,
  INLINE_HEAD_FORMAT,
  inlineHeadRow,
  kvStateOf,
  leaseRow,
} from "../../kv/schema.ts";
import { bundleOffsets, entryAt, entryCountOf } from "../../log/format/entry.ts";
import { readCursor } from "../../log/merge/cursor.ts";
import { headRecord, mergeRows, readEdge } from "../../log/merge/records.ts";
import { decodeReceipts } from "../../log/merge/storage/receipt.ts";
import { decodeCounters } from "../../log/merge/storage/state.ts";
import { type Ballot, ballotText } from "../../paxos/ballot.ts";
import { decodeMap } from "../../paxos/cluster/cluster-map.ts";
import { readAccepted, storedVote } from "../../paxos/records.ts";
import { peerAckRow } from "../../paxos/remembered.ts";
import { registerRecord } from "../../paxos/services/register.ts";
import { storedView } from "../../paxos/services/view.ts";
import { dataOf } from "../../s3/chunks/blocks.ts";
import { decodeDated } from "../../s3/metadata/dated.ts";
import * as s3 from "../../s3/metadata/schema.ts";
import { SECTOR_BYTES } from "../../sim/host/files.ts";
import { applyFlush, DiskSnapshot, emptyDisk } from "../../sim/world/disk.ts";
import { decodeBatch } from "../../store/batch.ts";
import { keyOwner } from "../../store/keys.ts";
import { keyText } from "../../store/value.ts";
import { syncRows } from "../../sync/records.ts";
import { type Stamp, stampText } from "../../volume/stamp.ts";
import { mapRow } from "../../volume/stored-map.ts";
import { answers, requests } from "../../wire/messages.ts";
import { BLOCK_BYTES, type BlockRun, DATA, SUM_BYTES } from "../../wire/volume-messages.ts";

/** The most items of a list, and the most bytes of a value, that are ever printed. */
export const ITEMS_MAX = 10_000;
const VALUE_BYTES_MAX = 65_536;
const ID_BYTES = 8;
const CHUNK_ID_BYTES = 16;
export const BLOCK_KINDS = ["a hole", "data", "zeros", "unknown"];

/** A value that is printed as it is. */
class Shown {
  readonly detail: Detail;
  constructor(detail: Detail) {
    this.detail = detail;
  }
}

const textOf = (bytes: Uint8Array): string | null => {
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
  return /[^\P{Cc}\n\t]|\ufffd/u.test(text) ? null : text;
};

/** Bytes as quoted text, or else in hex. */
export function bytesText(bytes: Uint8Array): string {
  if (bytes.length > HASH_BYTES && bytes.every((byte) => byte === bytes[0]))
    return contentText(bytes);
  const shown = bytes.subarray(0, VALUE_BYTES_MAX);
  const text = textOf(shown);
  const size =
    bytes.length > (text === null ? HASH_BYTES : VALUE_BYTES_MAX) ? `${bytes.length} bytes: ` : "";
  return `${size}${text === null ? shown.toHex() : JSON.stringify(text)}${shown.length < bytes.length ? "…" : ""}`;
}

/** A readable key. Its 8-byte numbers are in decimal, and a row of the log or of a chunk is named. */
export function keyName(db: Db, key: Uint8Array): string {
  if (db === "small") return `chunk ${s3.chunkName(key.toHex())}`;
  const isOfLog = db === "log" && key.length > ID_BYTES;
  const head = isOfLog
    ? `${keyOwner(db, key).what} `
    : keyText(key).replace(/(?<=^|\/)0x[\da-f]+$/, "");
  let rest = key.subarray(isOfLog ? ID_BYTES + 1 : head.length);
  if (["table/c/", "table/U/"].includes(head) && rest.length === CHUNK_ID_BYTES)
    return head + s3.chunkName(rest.toHex());
  const parts: string[] = [];
  for (; rest.length >= ID_BYTES && rest[0] === 0 && rest[1] === 0; rest = rest.subarray(ID_BYTES))
    parts.push(String(readU64be(rest, 0)));
  if (rest.length > 0) parts.push(textOf(rest) ?? `0x${rest.toHex()}`);
  return `${head}${parts.join("/")}`.trimEnd();
}

export function listOf(text: string, items: readonly Detail[], count = items.length): Detail {
  const more = count > items.length ? [{ text: `… ${count - items.length} more` }] : [];
  return { text, items: [...items, ...more], isList: true };
}

function opDetail(op: Op): Detail {
  const name = keyName("replicated", op.key);
  if (op.op === "put")
    return { ...detailOf(`put ${name}`, rowValue("replicated", op.key, op.value)), key: name };
  return {
    text: op.op === "del" ? `delete ${name}` : `delete [${name}, ${keyName("replicated", op.end)})`,
  };
}

function batchOf(bytes: Uint8Array): Shown {
  const { batch } = decodeBatch(bytes);
  const text = `${pluralized(batch.length, batch.every(({ op }) => op === "put") ? "row" : "change")} in ${bytes.length} bytes`;
  return new Shown(listOf(text, batch.slice(0, ITEMS_MAX).map(opDetail), batch.length));
}

function entriesOf(bundle: Uint8Array): Uint8Array[] {
  const offsets = bundleOffsets(bundle);
  return Array.from({ length: entryCountOf(bundle) }, (_, at) => entryAt(bundle, offsets, at));
}

const hashesOf = (bytes: Uint8Array): Uint8Array | Uint8Array[] =>
  bytes.length % HASH_BYTES !== 0
    ? bytes
    : Array.from({ length: bytes.length / HASH_BYTES }, (_, at) =>
        bytes.subarray(at * HASH_BYTES, (at + 1) * HASH_BYTES),
      );

const boundOf = (key: Uint8Array): string =>
  key.length === 0 ? "first" : keyName("replicated", key);

/** The decoders of byte fields, by `KIND.FIELD` of a message, or by the field's name alone. */
const FIELDS = new Map<string, (bytes: Uint8Array) => unknown>(
  Object.entries({
    batch: batchOf,
    batches: batchOf,
    bundle: entriesOf,
    hashes: hashesOf,
    proof: hashesOf,
    lo: boundOf,
    hi: boundOf,
    cursor: boundOf,
    block: dataOf,
    "paxos.call.body": (bytes) => requests.decode(bytes),
    "paxos.result.body": (bytes) => answers.decode(bytes),
    "kv.command.body": (bytes) => kvCommandCodec.decode(bytes),
    "kv.done.body": (bytes) => kvResultCodec.decode(bytes),
    "table.command.body": (bytes) => decodeDated(bytes).command,
  } satisfies Record<string, (bytes: Uint8Array) => unknown>),
);

type Row = { key: Uint8Array; value: Uint8Array; log: Uint8Array; snap: Snapshot };

/** The decoders of rows, by the names of their keys. `snap` holds only that row. */
// biome-ignore format: a table reads best with one row in each line
const ROWS: readonly (readonly [name: RegExp, decode: (row: Row) => unknown])[] = [
  [/^(\w+\/(first|last)|paxos\/applied|sync\/floor)$/, ({ value }) => (value.length === ID_BYTES ? readU64be(value, 0) : null)],
  [/^paxos\/\d+$/, ({ value }) => batchOf(value)],
  [/^paxos\/accepted\//, ({ key, value }) => readAccepted(key, value)],
  [/^paxos\/vote$/, ({ snap }) => storedVote(snap)],
  [/^paxos\/peer\//, ({ value }) => peerAckRow.decode(value)],
  [/^cluster\/map$/, ({ value }) => decodeMap(value)],
  [/^sync\/synchronizing$/, ({ snap }) => syncRows.flag(snap)],
  [/^sync\/cursor$/, ({ snap }) => syncRows.cursor(snap)],
  [/^kv\/(new\/)?key\//, ({ value }) => (value[0] === INLINE_HEAD_FORMAT ? inlineHeadRow : headRow).decode(value)],
  [/^kv\/rev\//, ({ value }) => decodeEventGroup(value)],
  [/^kv\/lease\//, ({ value }) => leaseRow.decode(value)],
  [/^kv\/state$/, ({ snap }) => kvStateOf(storedView(snap))],
  [/^log\/register\//, ({ value }) => registerRecord.decode(value)],
  [/^volume\/map\//, ({ value }) => mapRow.decode(value).map],
  [/^table\/[ov]\//, ({ value }) => s3.objectRow.decode(value)],
  [/^table\/b\//, ({ value }) => s3.bucketRow.decode(value)],
  [/^table\/c\//, ({ value }) => s3.chunkRow.decode(value)],
  [/^table\/d\//, ({ value }) => s3.inlineRow.decode(value)],
  [/^table\/g\//, ({ value }) => s3.bootRow.decode(value)],
  [/^table\/q\//, ({ value }) => s3.usageRow.decode(value)],
  [/^table\/G\//, ({ value }) => s3.garbageRow.decode(value)],
  [/^table\/K\/$/, ({ value }) => s3.codingRow.decode(value)],
  [/^table\/K\/totals$/, ({ value }) => s3.codingTotalsRow.decode(value)],
  [/^table\/K\/review$/, ({ value }) => s3.chunkReviewRow.decode(value)],
  [/^table\/K\/spreads$/, ({ value }) => s3.spreadWalkRow.decode(value)],
  [/^table\/K\/spreads\//, ({ value }) => s3.spreadRow.decode(value)],
  [/^table\/R\//, ({ value }) => s3.classChangeRow.decode(value)],
  [/^copy sizes$/, ({ snap, log }) => mergeRows.copy(snap, log)],
  [/^fence$/, ({ snap, log }) => mergeRows.fence(snap, log)],
  [/^stage$/, ({ snap, log }) => mergeRows.stage(snap, log)],
  [/^gate$/, ({ snap, log }) => mergeRows.gate(snap, log)],
  [/^edge$/, ({ snap, log }) => readEdge(snap, log)],
  [/^(published |cosigned )?head\b/, ({ value }) => headRecord.decode(value)],
  [/^(order|tile) /, ({ value }) => hashesOf(value)],
  [/^queue cursor /, ({ snap, log, key }) => readCursor(snap, log, textOf(key.subarray(ID_BYTES + 1)) ?? "")],
  [/^receipts /, ({ value }) => decodeReceipts(value)],
  [/^storage counters$/, ({ value }) => decodeCounters(value)],
];

/** A row's decoded value, or its bytes if it has no decoder here or does not decode. */
export function rowValue(db: Db, key: Uint8Array, value: Uint8Array): unknown {
  const name = keyName(db, key);
  const [, decode] = ROWS.find(([form]) => form.test(name)) ?? [];
  if (decode === undefined) return value;
  const disk = applyFlush(emptyDisk, { change: "commit", db, batch: [{ op: "put", key, value }] });
  const row = { key, value, log: key.slice(0, ID_BYTES), snap: new DiskSnapshot(disk, "") };
  return unlessFailed(() => decode(row)) ?? value;
}

const hasOnly = (value: object, ...names: string[]): boolean =>
  Object.keys(value).join() === names.join();

function runText(run: BlockRun): string {
  const content =
    run.kind === DATA
      ? contentText(run.body.subarray(run.count * SUM_BYTES))
      : BLOCK_KINDS[run.kind];
  return `transaction ${stampText(run)}, bytes [${run.first * BLOCK_BYTES}, ${(run.first + run.count) * BLOCK_BYTES}): ${content}`;
}

/** A value that needs no lines of its own, as text. Null for any other. */
export function scalarText(value: unknown): string | null {
  if (value === null || value === undefined) return "-";
  if (value instanceof Uint8Array) return bytesText(value);
  if (typeof value === "string") return /^[^\s"=]+$/.test(value) ? value : JSON.stringify(value);
  if (typeof value !== "object") return String(value);
  if (Array.isArray(value)) {
    const isShort = value.length <= 1 || value.every((item) => typeof item !== "object");
    const items = isShort ? value.map(scalarText) : [null];
    return items.includes(null) ? null : `[${items.join(" ")}]`;
  }
  if (hasOnly(value, "round", "member")) return ballotText(value as Ballot);
  return hasOnly(value, "epoch", "seq") ? stampText(value as Stamp) : null;
}

/** The fields of a record, with those decoded that hold other records or IDs. */
export function fieldsOf(record: object): Map<string, unknown> {
  const kind = "kind" in record ? record.kind : "";
  const decoded = (name: string, value: unknown): unknown => {
    if (Array.isArray(value)) return value.map((item) => decoded(name, item));
    if (/^(id|chunk)$/.test(name) && typeof value === "string" && /^[\da-f]{32}$/.test(value))
      return s3.chunkName(value);
    if (name === "stamp" && typeof value === "number") return s3.stampText(value);
    const decode = FIELDS.get(`${kind}.${name}`) ?? FIELDS.get(name);
    return decode !== undefined && value instanceof Uint8Array
      ? (unlessFailed(() => decode(value)) ?? value)
      : value;
  };
  const fields = Object.entries(record).filter(([, value]) => typeof value !== "function");
  return new Map(fields.map(([name, value]) => [name, decoded(name, value)]));
}

/** A decoded value under a label. */
export function detailOf(label: string, value: unknown): Detail {
  const labelled = (text: string): string => (label === "" ? text : `${label}: ${text}`);
  if (value instanceof Shown) return { ...value.detail, text: labelled(value.detail.text) };
  const scalar = scalarText(value);
  if (scalar !== null) return { text: labelled(scalar) };
  if (Array.isArray(value)) {
    const items = value.slice(0, ITEMS_MAX).map((item) => detailOf("", item));
    return listOf(labelled(pluralized(value.length, "item")), items, value.length);
  }
  const record = value as object;
  if (hasOnly(record, "kind", "first", "count", "epoch", "seq", "body"))
    return { text: labelled(runText(record as BlockRun)) };
  const all = fieldsOf(record);
  const kind = all.get("kind");
  const [fields, items]: [string[], Detail[]] = [[], []];
  for (const [name, field] of all) {
    const text = scalarText(field);
    if (text === null) items.push(detailOf(name, field));
    else if (name !== "kind" || typeof kind !== "string") fields.push(`${name}=${text}`);
  }
  return { text: labelled(typeof kind === "string" ? kind : "").trimEnd(), fields, items };
}

/** Describes data, as in `4096 bytes of 0xaa, 512 bytes of 0x00`. Data that no verb wrote is shown by its hash. */
export function contentText(data: Uint8Array): string {
  const runs: string[] = [];
  for (let from = 0, to = 1; from < data.length; from = to++) {
    while (to < data.length && data[to] === data[from]) to++;
    if (runs.length > data.length / SECTOR_BYTES)
      return `${data.length} bytes with SHA-256 ${Bun.SHA256.hash(data, "hex").slice(0, 16)}…`;
    runs.push(`${to - from} bytes of 0x${data.subarray(from, from + 1).toHex()}`);
  }
  return runs.join(", ");
}
