/**
 * Turns the store's results and notices into etcd's responses.
 */
import type { Entry, OperationResult } from "../commands.ts";
import type { Notice, WatchEvent } from "../watches.ts";
import { int64, type Message } from "./proto.ts";
import { REQUEST_BYTES_MAX } from "./requests.ts";

export type KeyValue = Message & Pick<Entry, "key" | "value">;

export const keyValueOf = (entry: Omit<Entry, "value">, value: Uint8Array): KeyValue => ({
  key: entry.key,
  create_revision: entry.createRevision,
  mod_revision: entry.modRevision,
  version: entry.version,
  value,
  lease: int64(entry.lease),
});

const keyValue = (entry: Entry): KeyValue => keyValueOf(entry, entry.value);

const FIELDS = {
  range: "response_range",
  put: "response_put",
  delete: "response_delete_range",
  txn: "response_txn",
} as const;

/** As in etcd, an operation in a transaction has only its revision, and a nested one nothing. */
export function responseOf(result: OperationResult, header: object): object {
  switch (result.kind) {
    case "range":
      return { header, kvs: result.entries.map(keyValue), more: result.more, count: result.count };
    case "put":
      return { header, prev_kv: result.prevs.map(keyValue)[0] };
    case "delete":
      return { header, deleted: result.count, prev_kvs: result.prevs.map(keyValue) };
    case "txn": {
      const responses = result.results.map((each) => ({
        [FIELDS[each.kind]]: responseOf(
          each,
          each.kind === "txn" ? {} : { revision: each.revision },
        ),
      }));
      return { header, succeeded: result.succeeded, responses };
    }
  }
}

const EVENT_BYTES = 100;

/** More than one only for a watch that asked for fragments. */
export function watchResponses(notice: Notice, header: object): Message[] {
  const parts: WatchEvent[][] = [[]];
  let bytes = 0;
  for (const event of notice.events ?? []) {
    const { entry, prev } = event;
    const size =
      EVENT_BYTES + 2 * entry.key.length + entry.value.length + (prev?.value.length ?? 0);
    if (notice.mayFragment === true && bytes > 0 && bytes + size > REQUEST_BYTES_MAX) {
      parts.push([]);
      bytes = 0;
    }
    bytes += size;
    parts.at(-1)?.push(event);
  }
  return parts.map((events, at) => ({
    header,
    watch_id: int64(notice.id),
    created: notice.isCreated,
    canceled: notice.isCanceled,
    compact_revision: notice.compacted,
    cancel_reason: notice.reason,
    fragment: at < parts.length - 1,
    events: events.map(({ isDelete, entry, prev }) => ({
      type: isDelete ? 1 : 0,
      kv: keyValue(entry),
      prev_kv: prev === null ? undefined : keyValue(prev),
    })),
  }));
}
