/**
 * `cairn kv import` of a file. It reads the file twice, first to check every line and then to write,
 * so its memory does not grow with the file.
 */

import { isUtf8 } from "node:buffer";
import { fromBase64, utf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { splitLines } from "../../engine/base/lines.ts";
import { restoreIdOf } from "../../engine/base/sha256.ts";
import { type JsonFields, parseObject } from "../../engine/calls/http-answer.ts";
import type { ClientCluster } from "../../engine/client/cluster.ts";
import { isRequestTooLarge, requestEtcd, splitIfTooLarge } from "../../engine/client/etcd.ts";
import { markImport } from "../../engine/client/import-mark.ts";
import { openRereadable } from "../../engine/os/rereadable.ts";
import { ETCD_VALUE_BYTES_MAX, KV_KEY_BYTES_MAX } from "../../engine/wire/paxos-messages.ts";

const TXN_COUNT = 128;
const TXN_BYTES = 256 * 1_024;
/** JSON takes up to six bytes to escape one. */
const LINE_BYTES_MAX = 7 * (KV_KEY_BYTES_MAX + ETCD_VALUE_BYTES_MAX);

/** A key and its value in base64, and the file and line that they come from. */
type Row = { readonly key: string; readonly value: string; readonly where: string };

const lengthOf = ({ key, value }: Row): number => key.length + value.length;
const putOf = ({ key, value }: Row): object => ({ request_put: { key, value } });

/**
 * Imports a file, or stdin for `-`. Counts the rows that it wrote, and those with a lease, which it leaves
 * out. A later row for a key replaces an earlier one.
 */
export async function importLines(
  cluster: ClientCluster,
  file: string,
  timeoutMs: number,
): Promise<{ readonly imported: number; readonly leased: number }> {
  await using input = await openRereadable(file);
  const hasher = new Bun.CryptoHasher("sha256");
  async function* hashed(): AsyncGenerator<Uint8Array> {
    for await (const piece of input.read()) {
      hasher.update(piece);
      yield piece;
    }
  }
  let count = 0;
  let leased = 0;
  let largest: Row | null = null;
  for await (const row of rowsIn(hashed(), input.name, () => leased++)) {
    count++;
    if (largest === null || lengthOf(row) > lengthOf(largest)) largest = row;
  }
  if (largest !== null) await mustFit(cluster, largest, timeoutMs);
  const batches = batchesOf(rowsIn(input.read(), input.name));
  await writeRows(cluster, batches, { id: restoreIdOf(hasher), count }, timeoutMs);
  return { imported: count, leased };
}

/** Asks the cluster whether it takes a request with this row, in a branch of a transaction that never runs. */
async function mustFit(cluster: ClientCluster, row: Row, timeoutMs: number): Promise<void> {
  try {
    await requestEtcd(cluster, "kv/txn", { failure: [putOf(row)] }, { timeoutMs, mayRepeat: true });
  } catch (cause) {
    if (
      !(
        cause instanceof EngineError &&
        (isRequestTooLarge(cause) || cause.code === "HTTP_BODY_TOO_LARGE")
      )
    )
      throw cause;
    throw new EngineError(
      "INPUT_TOO_LARGE",
      `${row.where}: ${cause.message}; nothing was written`,
      {
        cause,
        hint: "leave that line out, or raise the limit with `cairn config set store.requestBytesMax=SIZE`",
      },
    );
  }
}

/** Returns the key or value of an imported row in base64. Throws USAGE. */
function fieldOf(row: JsonFields, name: "key" | "value", where: string): string {
  const [text, base64] = [row[name], row[`${name}Base64`]];
  const bytes =
    typeof text === "string" && text.isWellFormed()
      ? utf8(text)
      : typeof base64 === "string"
        ? fromBase64(base64)
        : null;
  if (bytes === null)
    throw new EngineError(
      "USAGE",
      `${where}: expected a JSON object with ${name} or ${name}Base64`,
    );
  const [least, most] = name === "key" ? [1, KV_KEY_BYTES_MAX] : [0, ETCD_VALUE_BYTES_MAX];
  if (bytes.length < least || bytes.length > most)
    throw new EngineError(
      "USAGE",
      `${where}: a ${name} of ${bytes.length} bytes, expected ${least} to ${most}`,
    );
  return bytes.toBase64();
}

/** Whether a file begins as a bbolt database does, with its magic number behind the first page's header. */
const isEtcdSnapshot = (start: Uint8Array): boolean =>
  start.subarray(16, 20).toHex() === "edda0ced";

async function* rowsIn(
  pieces: AsyncIterable<Uint8Array>,
  name: string,
  onLeased?: () => void,
): AsyncGenerator<Row> {
  let number = 0;
  const tooLong = (): EngineError =>
    new EngineError(
      "INPUT_TOO_LARGE",
      `${name}, line ${number + 1}: more than ${LINE_BYTES_MAX} bytes`,
    );
  for await (const line of splitLines(pieces, LINE_BYTES_MAX, tooLong)) {
    const where = `${name}, line ${++number}`;
    if (line.every((byte) => byte <= 0x20)) continue;
    if (number === 1 && isEtcdSnapshot(line))
      throw new EngineError("USAGE", `${name} is a snapshot of etcd, and has no JSON lines`, {
        hint: "`cairn kv import --from-snapshot FILE` replaces all keys of the store by those of a snapshot",
      });
    if (!isUtf8(line))
      throw new EngineError("USAGE", `${where}: it is not UTF-8; convert the file`);
    const row = parseObject(line);
    if (row === null)
      throw new EngineError(
        "USAGE",
        `${where}: expected one JSON object on each line, and nothing else`,
      );
    const [key, value] = [fieldOf(row, "key", where), fieldOf(row, "value", where)];
    if (String(row["lease"] ?? 0) === "0") yield { key, value, where };
    else onLeased?.();
  }
}

/** A transaction puts a key only once, and a large row travels alone, as it was tried. */
async function* batchesOf(rows: AsyncIterable<Row>): AsyncGenerator<Row[]> {
  let batch = new Map<string, Row>();
  let bytes = 0;
  for await (const row of rows) {
    if (batch.size === TXN_COUNT || (batch.size > 0 && bytes + lengthOf(row) > TXN_BYTES)) {
      yield [...batch.values()];
      batch = new Map();
      bytes = 0;
    }
    batch.set(row.key, row);
    bytes += lengthOf(row);
  }
  if (batch.size > 0) yield [...batch.values()];
}

/** Writes the imported rows. If that takes several transactions, the store marks the import unfinished meanwhile. */
async function writeRows(
  cluster: ClientCluster,
  batches: AsyncIterable<Row[]>,
  { id, count }: { readonly id: string; readonly count: number },
  timeoutMs: number,
): Promise<void> {
  const mark = (hasEnded: boolean): Promise<boolean> =>
    markImport(cluster, timeoutMs, { id, hasEnded });
  let wasUnfinished: boolean | undefined;
  let hasWritten = false;
  try {
    for await (const batch of batches)
      await splitIfTooLarge(batch, async (rows) => {
        if (wasUnfinished === undefined && rows.length < count) wasUnfinished = await mark(false);
        await requestEtcd(cluster, "kv/txn", { success: rows.map(putOf) }, { timeoutMs });
        hasWritten = true;
      });
  } catch (error) {
    const isRefused = error instanceof EngineError && error.code === "NOT_ALLOWED";
    if (isRefused && !hasWritten && wasUnfinished === false) await mark(true);
    throw error;
  }
  if (wasUnfinished !== undefined) await mark(true);
}
