/**
 * Builds a page of `GET /kv/` as JSON lines (docs/http-api.md). Short pages are built on the main
 * thread, and the others on a worker thread.
 */
import { scan } from "../../paxos/services/kv.ts";
import { type CollectedRead, type LargeRead, rowsUnder } from "../../paxos/services/large-read.ts";
import type { View } from "../../paxos/services/view.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { RequestOf } from "../../wire/messages.ts";
import { splitIntoParts, type WorkBudget } from "../range.ts";
import { FORMAT_KEY, rowKeys } from "../schema.ts";
import { inlineValueView } from "../stored.ts";
import { encodeKvLines } from "./page-lines.ts";

const SHORT_ROWS = 128;
/** Multiplies the size of a response part, so that a page of short rows fits in one and needs no joining. */
const PART_TIMES = 2;

export type KvListRequest = Pick<RequestOf<"kv.scan">, "prefix" | "after" | "limit">;
export type ListPage = { readonly readVersion: number; readonly more: boolean };

/** Reads a small page of a listing. Returns null if it exceeds the meter's budget. */
export function readShortList(
  request: KvListRequest,
  view: View,
  version: number,
  meter: WorkBudget,
): CollectedRead<ListPage> | null {
  // The previous page was full, so this page probably is too.
  if (request.after !== null && request.limit > SHORT_ROWS) return null;
  const limit = Math.min(request.limit, SHORT_ROWS);
  const { rows, more } = scan({ ...request, limit }, inlineValueView(view), version, meter.bytes);
  for (const { key, value } of rows) meter.spend(1, key.length + value.length);
  if (meter.isSpent || (more && rows.length < request.limit)) return null;
  return { parts: [encodeKvLines(rows)], result: { readVersion: version, more } };
}

export const largeListRead: LargeRead<KvListRequest, ListPage> = {
  name: "kv.list",
  spansOf: ({ prefix }) =>
    [replicatedKeys.kv(prefix), FORMAT_KEY, rowKeys.state, rowKeys.values, rowKeys.metas].map(
      rowsUnder,
    ),
  *run({ view, version }, request) {
    const { rows, more } = scan(request, inlineValueView(view), version);
    for (const part of splitIntoParts(
      rows,
      ({ key, value }) => key.length + value.length,
      PART_TIMES,
    ))
      yield encodeKvLines(part);
    return { readVersion: version, more };
  },
};

export const READS = [largeListRead];
