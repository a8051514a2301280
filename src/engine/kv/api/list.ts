/**
 * Builds a page of `GET /kv/` as JSON lines (docs/http-api.md). Short pages are built on the main
 * thread, and the others on a worker thread.
 */

import { utf8 } from "../../base/bytes.ts";
import { scan, scanSpanOf, userKeyOf } from "../../paxos/services/kv.ts";
import {
  type CollectedRead,
  type LargeRead,
  type ReadSteps,
  rowsUnder,
} from "../../paxos/services/large-read.ts";
import type { View } from "../../paxos/services/view.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { RequestOf } from "../../wire/messages.ts";
import { KV_ROWS_MAX } from "../../wire/paxos-messages.ts";
import { splitIntoParts, type WorkBudget } from "../range.ts";
import { FORMAT_KEY, kvStateIfAny, rowKeys } from "../schema.ts";
import { restoredView } from "../staged.ts";
import { currentKeyState, inlineValueView, isBulkDeleted, kvViewOf } from "../stored.ts";
import { jsonLine, keyLine, textOrBase64 } from "./line.ts";
import { encodeKvLines } from "./page-lines.ts";
import { pastPage } from "./past-page.ts";

const SHORT_ROWS = 128;
/** Multiplies the size of a response part, so that a page of short rows fits in one and needs no joining. */
const PART_TIMES = 2;
/** The most keys that one page counts, which takes less than a second. */
export const COUNTED_MAX = 250_000;

export type KvListRequest = Pick<RequestOf<"kv.scan">, "prefix" | "after" | "limit"> & {
  /** Leaves out the values, or gives a single line with the number of the keys and the last of them. */
  readonly only?: "keys" | "count" | undefined;
  /** The revision of an earlier page, at which this one is read too. */
  readonly revision?: number | undefined;
};
export type ListPage = {
  readonly readVersion: number;
  /** The revision that was read, which is 0 in a store that has none yet. */
  readonly revision: number;
  readonly more: boolean;
  /** Whether the revision that was asked for can no longer be read. The page is then empty. */
  readonly isCompacted?: true;
};

const countLine = (count: number, last: Uint8Array | undefined): Uint8Array =>
  jsonLine({ count, ...(last && textOrBase64("key", last)) });

type Page = ReturnType<typeof scan>;

/** Reads a page. A row with a value also has its lease, so that an import does not make the key permanent. */
function rowsOf(request: KvListRequest, view: View, version: number, bytesMax?: number): Page {
  const page = scan(request, inlineValueView(view, request.only !== undefined), version, bytesMax);
  const state = request.only === undefined ? kvStateIfAny(view) : null;
  if (state === null || (state.leaseCount === 0 && state.restore === null)) return page;
  const source = kvViewOf(view, state);
  const leaseOf = (key: Uint8Array) => currentKeyState(source, key)?.lease;
  return { ...page, rows: page.rows.map((row) => ({ ...row, lease: leaseOf(row.key) })) };
}

function linesOf({ only }: KvListRequest, rows: Page["rows"]): Uint8Array {
  if (only === "count") return countLine(rows.length, rows.at(-1)?.key);
  return only === "keys" ? utf8(rows.map(keyLine).join("")) : encodeKvLines(rows);
}

const revisionIn = (view: View): number => kvStateIfAny(view)?.revision ?? 0;

const isPast = ({ revision }: KvListRequest, view: View): boolean =>
  revision !== undefined && revision !== revisionIn(view);

/** Counts a page's keys, and reads no separately stored value. It pauses after every `SHORT_ROWS` rows. */
function* countPage(request: KvListRequest, view: View, version: number): ReadSteps<ListPage> {
  const state = kvStateIfAny(view);
  const { from, end } = scanSpanOf(request);
  const limit = Math.min(request.limit, COUNTED_MAX);
  let [count, rowCount, more] = [0, 0, false];
  let last: Uint8Array | undefined;
  for (const row of restoredView(view, state).range(from, end)) {
    if (++rowCount % SHORT_ROWS === 0) yield;
    if (state?.removal != null && isBulkDeleted({ view, state }, userKeyOf(row.key), row)) continue;
    more = count === limit;
    if (more) break;
    count++;
    last = row.key;
  }
  yield countLine(count, last && userKeyOf(last));
  return { readVersion: version, revision: revisionIn(view), more };
}

/** Reads a small page of a listing. Returns null if it exceeds the meter's budget. */
export function readShortList(
  request: KvListRequest,
  view: View,
  version: number,
  meter: WorkBudget,
): CollectedRead<ListPage> | null {
  // The previous page was full, so this page probably is too.
  if (request.after !== null && request.limit > SHORT_ROWS) return null;
  if (isPast(request, view)) return null;
  const limit = Math.min(request.limit, SHORT_ROWS);
  const { rows, more } = rowsOf({ ...request, limit }, view, version, meter.bytes);
  for (const { key, value } of rows) meter.spend(1, key.length + value.length);
  if (meter.isSpent || (more && rows.length < request.limit)) return null;
  const result = { readVersion: version, revision: revisionIn(view), more };
  return { parts: [linesOf(request, rows)], result };
}

export const largeListRead: LargeRead<KvListRequest, ListPage> = {
  name: "kv.list",
  spansOf: ({ prefix, revision }) =>
    [
      replicatedKeys.kv(prefix),
      FORMAT_KEY,
      rowKeys.state,
      rowKeys.values,
      rowKeys.metas,
      rowKeys.staged,
      ...(revision === undefined ? [] : [rowKeys.events, rowKeys.gones, rowKeys.olds]),
    ].map(rowsUnder),
  *run(frozen, request) {
    const { view, version } = frozen;
    const { only, revision = revisionIn(view) } = request;
    if (only === "count" && !isPast(request, view)) return yield* countPage(request, view, version);
    const limit = Math.min(request.limit, only === "count" ? COUNTED_MAX : KV_ROWS_MAX);
    const page = isPast(request, view)
      ? yield* pastPage(frozen, { ...request, limit, revision, isKeysOnly: only !== undefined })
      : rowsOf(request, view, version);
    if (page === null) return { readVersion: version, revision, more: false, isCompacted: true };
    const { rows, readVersion, more } = page;
    const parts =
      only === "count"
        ? [rows]
        : splitIntoParts(rows, ({ key, value }) => key.length + value.length, PART_TIMES);
    for (const part of parts) yield linesOf(request, part);
    return { readVersion, revision, more };
  },
};

export const READS = [largeListRead];
