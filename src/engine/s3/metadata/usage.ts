/**
 * How much a bucket holds, and its quota. A bucket with a quota keeps running counts. To begin them,
 * `count` commands walk its rows in key order, and every other command accounts for the rows that it
 * changes behind that walk. The counts are therefore exact, however the two interleave.
 */
import { compareBytes } from "../../base/bytes.ts";
import { partSizeIn } from "./manifest.ts";
import { NO_VALUE, type S3Row, type S3Rows } from "./rows.ts";
import { decodeHead, keyParts, rowKeys, type Usage, usageRow } from "./schema.ts";

/** How many rows one step of a bucket's usage count reads. An upload's parts are never split across steps. */
const COUNT_ROWS_MAX = 1_024;
/** When limiting the work of a usage count, every this many bytes of a row count as one extra row. */
const ROW_BYTES = 512;
const NONE = { count: 0, bytes: 0 };
export const INITIAL_USAGE: Usage = {
  current: NONE,
  older: NONE,
  parts: NONE,
  quotaBytes: null,
  countedTo: NO_VALUE,
};

type Kind = "current" | "older" | "parts";

export const usageOf = (rows: S3Rows, bucket: number): Usage | null =>
  rows.get(rowKeys.usage(bucket), usageRow);

/** Returns the bytes that count against a bucket's quota. A copy counts in full, although it shares its data. */
export const usedBytesOf = ({ current, older, parts }: Usage): number =>
  current.bytes + older.bytes + parts.bytes;

const plus = (usage: Usage, kind: Kind, count: number, bytes: number): Usage => ({
  ...usage,
  [kind]: { count: usage[kind].count + count, bytes: usage[kind].bytes + bytes },
});

/** The changes that one command makes to the usage of its bucket. */
export class UsageMeter {
  private readonly rows: S3Rows;
  private readonly bucket: number;
  private readonly before: Usage | null;
  private usage: Usage | null;

  constructor(rows: S3Rows, bucket: number) {
    this.rows = rows;
    this.bucket = bucket;
    this.before = usageOf(rows, bucket);
    this.usage = this.before;
  }

  /**
   * Accounts for added versions or parts, or removed ones if `count` is negative. For a part, `row` is
   * its upload's.
   */
  account(kind: Kind, row: Uint8Array, count: number, size: number): void {
    const { usage } = this;
    if (usage !== null && (usage.countedTo === null || compareBytes(row, usage.countedTo) < 0))
      this.usage = plus(usage, kind, count, Math.sign(count) * size);
  }

  /** Writes the new usage. Returns false if the bucket has grown, and is above its quota. */
  settle(): boolean {
    const { before, usage } = this;
    if (usage === null || before === null || usage === before) return true;
    this.rows.put(rowKeys.usage(this.bucket), usageRow.encode(usage));
    return (
      usage.quotaBytes === null ||
      usedBytesOf(usage) <= Math.max(usage.quotaBytes, usedBytesOf(before))
    );
  }
}

export function advanceUsageCount(rows: S3Rows, bucket: number): void {
  const usage = countNextRows(rows, bucket, "", usageOf(rows, bucket) ?? INITIAL_USAGE);
  rows.put(rowKeys.usage(bucket), usageRow.encode(usage));
}

/** Continues a usage count: adds the next batch of objects and uploads whose key has this prefix. */
export function countNextRows(rows: S3Rows, bucket: number, prefix: string, before: Usage): Usage {
  const from = before.countedTo;
  if (from === null) return before;
  let usage = before;
  let readCount = 0;
  let countedTo = null as Uint8Array | null;
  for (const [kind, { key, value }] of countedRows(rows, bucket, prefix, from)) {
    if (readCount++ >= COUNT_ROWS_MAX) {
      countedTo = key;
      break;
    }
    readCount += Math.floor((key.length + value.length) / ROW_BYTES);
    if (kind === "parts") {
      let [count, bytes] = [0, 0];
      for (const part of rows.scan(rowKeys.partsOf(keyParts.upload(key)))) {
        bytes += partSizeIn(part.value);
        count++;
      }
      usage = plus(usage, kind, count, bytes);
      readCount += count;
    } else {
      const { isMarker, size } = decodeHead(value);
      if (!isMarker) usage = plus(usage, kind, 1, size);
    }
  }
  return { ...usage, countedTo };
}

/** Yields the rows to count. Their three prefixes are in key order. */
function* countedRows(
  rows: S3Rows,
  bucket: number,
  prefix: string,
  from: Uint8Array,
): Generator<[Kind, S3Row]> {
  for (const row of rows.scan(rowKeys.uploadsFrom(bucket, prefix), from)) yield ["parts", row];
  for (const row of rows.scan(rowKeys.current(bucket, prefix), from)) yield ["current", row];
  for (const row of rows.scan(rowKeys.olderFrom(bucket, prefix), from)) yield ["older", row];
}
