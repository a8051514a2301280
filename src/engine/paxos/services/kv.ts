/**
 * The `kv` service: small values under user keys, with HTTP-style conditions (docs/store.md). A
 * key's version is the version that wrote it. A version writes each key at most once, so `If-Match`
 * is exact.
 */

import { compareBytes, compareSlices, keySuccessor, sliceOrView } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import { prefixEnd, replicatedKeys } from "../../store/keys.ts";
import type { Answer, RequestOf, WireRequest } from "../../wire/messages.ts";
import { KV_ROWS_MAX } from "../../wire/paxos-messages.ts";
import type { PaxosCommand } from "./command.ts";
import type { RowSpan } from "./large-read.ts";
import { type CommandResult, type PaxosService, prefixStripper } from "./services.ts";
import type { View, ViewValue } from "./view.ts";

/** Byte limit of one scan: the reply must fit in one frame. */
export const SCAN_BYTES_MAX = 4 * 1_024 * 1_024;
const KEY_PREFIX = replicatedKeys.kv(new Uint8Array(0));
export const userKeyOf = prefixStripper("kv/key/");
type Ask = RequestOf<"kv.put" | "kv.delete" | "kv.read" | "kv.scan">;

const isKv = (body: WireRequest): body is Ask =>
  body.kind === "kv.put" ||
  body.kind === "kv.delete" ||
  body.kind === "kv.read" ||
  body.kind === "kv.scan";

export const kvService: PaxosService = {
  name: "kv",
  format: 1,
  handles: isKv,
  keysOf: (body) =>
    body.kind === "kv.put" || body.kind === "kv.delete" ? [replicatedKeys.kv(body.key)] : [],
  isAlone: () => false,
  evaluate,
  read(body, view, readVersion) {
    if (body.kind === "kv.scan") return scan(body, view, readVersion);
    invariant(body.kind === "kv.read", `kv does not read ${body.kind}`);
    const found = view.get(replicatedKeys.kv(body.key));
    return {
      kind: "kv.value",
      value: found?.value ?? null,
      version: found?.version ?? 0,
      readVersion,
    };
  },
  nameOf: (key) =>
    key.length > KEY_PREFIX.length && compareSlices(key, 0, KEY_PREFIX.length, KEY_PREFIX) === 0
      ? userKeyOf(key)
      : null,
};

function evaluate({ body }: PaxosCommand, view: View, version: number): CommandResult {
  invariant(body.kind === "kv.put" || body.kind === "kv.delete", "kv writes by put and delete");
  const key = replicatedKeys.kv(body.key);
  const { ifMatch } = body;
  const isAbsentWanted = body.kind === "kv.put" && body.ifNoneMatch;
  if (body.kind === "kv.put" && ifMatch === null && !isAbsentWanted)
    return put(key, body.value, version); // the previous value does not matter
  const found = view.get(key);
  if ((isAbsentWanted && found !== null) || (ifMatch !== null && !matches(found, ifMatch)))
    return {
      ops: [],
      outcome: { kind: "kv.conflict", version: found?.version ?? 0, readVersion: version - 1 },
    };
  if (body.kind === "kv.put") return put(key, body.value, version);
  if (found === null) return { ops: [], outcome: { kind: "kv.written", version: version - 1 } };
  return { ops: [{ op: "del", key }], outcome: { kind: "kv.written", version } };
}

const put = (key: Uint8Array, value: Uint8Array, version: number): CommandResult => ({
  ops: [{ op: "put", key, value: sliceOrView(value, 0, value.length) }],
  outcome: { kind: "kv.written", version },
});

/** Whether a key meets `If-Match`. Version 0 stands for `*`, which is any version. */
const matches = (found: ViewValue | null, ifMatch: number): boolean =>
  found !== null && (ifMatch === 0 || found.version === ifMatch);

/** The rows of the keys that have a prefix and follow `after`. */
export function scanSpanOf({
  prefix,
  after,
}: Pick<RequestOf<"kv.scan">, "prefix" | "after">): RowSpan {
  const start = replicatedKeys.kv(prefix);
  const behindAfter = after === null ? null : keySuccessor(replicatedKeys.kv(after));
  const from = behindAfter !== null && compareBytes(behindAfter, start) > 0 ? behindAfter : start;
  return { from, end: prefixEnd(start) };
}

export function scan(
  request: Pick<RequestOf<"kv.scan">, "prefix" | "after" | "limit">,
  view: View,
  readVersion: number,
  bytesMax = SCAN_BYTES_MAX,
): Extract<Answer, { kind: "kv.rows" }> {
  const { from, end } = scanSpanOf(request);
  const { limit } = request;
  const count = Math.max(1, Math.min(limit === 0 ? KV_ROWS_MAX : limit, KV_ROWS_MAX));
  const rows: { key: Uint8Array; value: Uint8Array; version: number }[] = [];
  let bytes = 0;
  for (const { key, value, version } of view.range(from, end)) {
    bytes += key.length + value.length;
    if (rows.length === count || (rows.length > 0 && bytes > bytesMax))
      return { kind: "kv.rows", rows, readVersion, more: true };
    rows.push({ key: userKeyOf(key), value, version });
  }
  return { kind: "kv.rows", rows, readVersion, more: false };
}
