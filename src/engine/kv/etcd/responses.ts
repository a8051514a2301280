/**
 * Turns the store's results and notices into etcd's responses.
 */
import { BrokenInvariant } from "../../base/invariant.ts";
import type { Entry, OperationResult } from "../commands.ts";
import type { WatchEvent } from "../watch-pages.ts";
import type { Notice } from "../watches.ts";
import { Encoded, type Encoding, framed } from "./pieces.ts";
import { int64, METHODS, type Message } from "./proto.ts";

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

export const FIELDS = {
  range: "response_range",
  put: "response_put",
  delete: "response_delete_range",
  txn: "response_txn",
} as const;

export function responseOf(result: OperationResult, header: object): object {
  switch (result.kind) {
    case "range":
      return { header, kvs: result.entries.map(keyValue), more: result.more, count: result.count };
    case "put":
      return { header, prev_kv: result.prevs.map(keyValue)[0] };
    case "delete":
      return { header, deleted: result.count, prev_kvs: result.prevs.map(keyValue) };
    case "txn": {
      const responses = result.results.map((each) => {
        const response = responseOf(each, innerHeader(each));
        return { [FIELDS[each.kind as keyof typeof FIELDS]]: response };
      });
      return { header, succeeded: result.succeeded, responses };
    }
    case "deferred":
      throw new BrokenInvariant("a deferred result is read before it is answered");
  }
}

/** Builds the header of an operation in a transaction. As in etcd, it has only a revision, or is empty if nested. */
export const innerHeader = ({ kind, revision }: OperationResult): object =>
  kind === "txn" ? {} : { revision };

const eventOf = ({ isDelete, entry, prev }: WatchEvent): Message => ({
  type: isDelete ? 1 : 0,
  kv: keyValue(entry),
  prev_kv: prev === null ? undefined : keyValue(prev),
});

export const encodeEvents = (events: readonly WatchEvent[], encoding: Encoding): Uint8Array =>
  METHODS.watch.encodeItems("events", events.map(eventOf), encoding);

/** Encodes a watch notification. It becomes several responses only if the watch allows fragments. */
export function watchResponses(notice: Notice, header: object, encoding: Encoding): object[] {
  const { parts, mayFragment } = notice;
  const rest = { header, watch_id: int64(notice.id) };
  const holding = (some: readonly Uint8Array[], fragment: boolean): Encoded => {
    const items = some.map((part) => [part]);
    const pieces = METHODS.watch.withList("events", items, { ...rest, fragment }, encoding);
    return new Encoded(framed(pieces, encoding));
  };
  if (parts !== undefined && mayFragment === true)
    return parts.map((part, at) => holding([part], at < parts.length - 1));
  if (parts !== undefined) return [holding(parts, false)];
  return [
    {
      header,
      watch_id: rest.watch_id,
      created: notice.isCreated,
      canceled: notice.isCanceled,
      compact_revision: notice.compacted,
      cancel_reason: notice.reason,
      events: notice.events?.map(eventOf),
    },
  ];
}
