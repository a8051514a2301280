/**
 * Turns the store's results and notices into etcd's responses.
 */
import { BrokenInvariant } from "../../base/invariant.ts";
import type { KvEntry, OperationResult } from "../commands.ts";
import type { WatchEvent } from "../watch-pages.ts";
import type { WatchNotice } from "../watches.ts";
import { EncodedResponse, type Encoding, frameResponse } from "./pieces.ts";
import { ETCD_METHODS, type EtcdMessage, int64 } from "./proto.ts";

export type KeyValue = EtcdMessage & Pick<KvEntry, "key" | "value">;

export const keyValueOf = (entry: Omit<KvEntry, "value">, value: Uint8Array): KeyValue => ({
  key: entry.key,
  create_revision: entry.createRevision,
  mod_revision: entry.modRevision,
  version: entry.version,
  value,
  lease: int64(entry.lease),
});

const keyValue = (entry: KvEntry): KeyValue => keyValueOf(entry, entry.value);

export const TXN_RESPONSE_FIELDS = {
  range: "response_range",
  put: "response_put",
  delete: "response_delete_range",
  txn: "response_txn",
} as const;

export function etcdResponseOf(result: OperationResult, header: object): object {
  switch (result.kind) {
    case "range":
      return { header, kvs: result.entries.map(keyValue), more: result.more, count: result.count };
    case "put":
      return { header, prev_kv: result.prevs.map(keyValue)[0] };
    case "delete":
      return { header, deleted: result.count, prev_kvs: result.prevs.map(keyValue) };
    case "txn": {
      const responses = result.results.map((each) => {
        const response = etcdResponseOf(each, txnOpHeader(each));
        return { [TXN_RESPONSE_FIELDS[each.kind as keyof typeof TXN_RESPONSE_FIELDS]]: response };
      });
      return { header, succeeded: result.succeeded, responses };
    }
    case "deferred":
      throw new BrokenInvariant("a deferred result is read before it is answered");
  }
}

/** Builds the header of an operation in a transaction. As in etcd, it has only a revision, or is empty if nested. */
export const txnOpHeader = ({ kind, revision }: OperationResult): object =>
  kind === "txn" ? {} : { revision };

const eventOf = ({ isDelete, entry, prev }: WatchEvent): EtcdMessage => ({
  type: isDelete ? 1 : 0,
  kv: keyValue(entry),
  prev_kv: prev === null ? undefined : keyValue(prev),
});

export const encodeEvents = (events: readonly WatchEvent[], encoding: Encoding): Uint8Array =>
  ETCD_METHODS.watch.encodeItems("events", events.map(eventOf), encoding);

/** Encodes a watch notification. It becomes several responses only if the watch allows fragments. */
export function watchResponses(notice: WatchNotice, header: object, encoding: Encoding): object[] {
  const { parts, mayFragment } = notice;
  const rest = { header, watch_id: int64(notice.id) };
  const holding = (some: readonly Uint8Array[], fragment: boolean): EncodedResponse => {
    const items = some.map((part) => [part]);
    const pieces = ETCD_METHODS.watch.withList("events", items, { ...rest, fragment }, encoding);
    return new EncodedResponse(frameResponse(pieces, encoding));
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
