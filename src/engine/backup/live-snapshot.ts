/**
 * Reads a snapshot of a running cluster through the admin port, for a backup or a drill.
 */
import { mapInOrder } from "../base/in-order.ts";
import { callAdminPort, streamAdmin } from "../calls/admin-client.ts";
import { collectExactly } from "../client/line-stream.ts";
import type { ChangedRanges } from "../volume/layers/transfer.ts";
import { type Extent, WINDOW_BYTES } from "./extents.ts";
import type { ReportBytes } from "./progress.ts";
import type { BackupSource } from "./source.ts";

const READS_MAX = 8;

export type ByteRange = { readonly offset: number; readonly bytes: number };
type Ranges = Iterable<ByteRange> | AsyncIterable<ByteRange>;

export type LiveSnapshot = {
  readonly source: Pick<BackupSource, "onAny" | "timeoutMs">;
  readonly names: { readonly name: string; readonly snapshot: string };
  readonly sizeBytes: number;
  readonly advance: ReportBytes;
};

/** Yields the ranges that have changed since a change token, or without one those that hold data. */
export async function* pagesOfChanges(
  { source, names, sizeBytes, advance }: LiveSnapshot,
  since: string | undefined,
): AsyncGenerator<ChangedRanges> {
  const route = "GET /volumes/:name/snapshots/:snapshot/changes";
  for (let offset = 0; offset < sizeBytes; advance(0)) {
    const request = { ...names, query: { offset, since } };
    const page = await source.onAny((node) =>
      callAdminPort(node, route, source.timeoutMs, request),
    );
    yield page;
    offset = page.next;
  }
}

export async function* rangesOf(live: LiveSnapshot, since?: string): AsyncGenerator<ByteRange> {
  for await (const { ranges } of pagesOfChanges(live, since)) yield* ranges;
}

/** Reads these ranges, in extents that cross no window's edge. */
export function readRanges(
  { source, names, advance }: LiveSnapshot,
  ranges: Ranges,
): AsyncGenerator<Extent> {
  const route = "GET /volumes/:name/snapshots/:snapshot/data";
  return mapInOrder(inWindows(ranges), READS_MAX, async ({ offset, bytes: length }) => {
    const request = { ...names, query: { offset, length } };
    const data = await source.onAny((node) =>
      collectExactly(node, streamAdmin(node, route, source.timeoutMs, request), length),
    );
    advance(length);
    return { offset, data };
  });
}

async function* inWindows(ranges: Ranges): AsyncGenerator<ByteRange> {
  for await (const range of ranges)
    for (let offset = range.offset, end = offset + range.bytes; offset < end;) {
      const bytes = Math.min(end - offset, WINDOW_BYTES - (offset % WINDOW_BYTES));
      yield { offset, bytes };
      offset += bytes;
    }
}
