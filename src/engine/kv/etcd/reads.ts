/**
 * Serves the reads of the etcd API. Short responses are built on the main thread, and the others on a
 * worker thread (long-answers.ts).
 */

import { keySuccessor, toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { LargeRead } from "../../paxos/services/large-read.ts";
import {
  type DeferredResult,
  KvFault,
  type KvFaultCode,
  type KvRange,
  kvCommandCodec,
  type OperationResult,
  type TxnOperation,
} from "../commands.ts";
import { visibleLeaseIds } from "../leases.ts";
import { findRange, tryChargeValues, type WorkBudget, withValues } from "../range.ts";
import { NO_BYTES } from "../schema.ts";
import { type KeySpan, keySpan } from "../spans.ts";
import type { KvCaller } from "../tokens.ts";
import {
  type EncodingRequest,
  largeRangeRead,
  leaseIdMessage,
  leaseKeysRead,
  leaseListRead,
  type RangePage,
  txnResultRead,
  visibleLeaseKeys,
} from "./long-answers.ts";
import type { EncodedResponse, Encoding } from "./pieces.ts";
import { int64 } from "./proto.ts";
import { etcdResponseOf } from "./responses.ts";
import { snapshotRead } from "./snapshot.ts";
import type { RevisionStore, WaitingClient } from "./store.ts";

const REST_COUNTS_MAX = 256;

/** The client of a read, and the encoding that it needs for a long response. */
export type ReadClient = { readonly client: WaitingClient; readonly encoding: Encoding };

const pageName = ({ revision, key, end }: Pick<KvRange, "revision" | "key" | "end">): string =>
  `${revision} ${toHex(key)} ${toHex(end)}`;

/** Collects the non-null items. Returns null if reading them exceeds the budget. */
function affordable<Item>(items: Iterable<Item | null>, meter: WorkBudget): Item[] | null {
  const found: Item[] = [];
  for (const item of items) {
    meter.spend(1, 0);
    if (meter.isSpent) return null;
    if (item !== null) found.push(item);
  }
  return found;
}

export type DeferredOp = { readonly span: KeySpan; readonly result: DeferredResult };

/** The operations of a request whose results the leader deferred. */
export function deferredOpsIn(operation: TxnOperation, result: OperationResult): DeferredOp[] {
  if (result.kind === "txn" && operation.kind === "txn") {
    const branch = result.succeeded ? operation.success : operation.failure;
    return result.results.flatMap((each, at) => deferredOpsIn(branch[at] as TxnOperation, each));
  }
  if (result.kind !== "deferred" || operation.kind === "txn") return [];
  const { key, end } = operation.kind === "put" ? keySpan(operation.key) : operation;
  return [{ span: { key, end }, result }];
}

export class EtcdReads {
  private readonly store: RevisionStore;
  private readonly headerOf: (revision?: number) => object;
  /** For paginated ranges: the cached number of keys that remain, keyed by the `pageName` of the next page. */
  private readonly restCounts = new Map<string, number>();

  constructor(store: RevisionStore, headerOf: (revision?: number) => object) {
    this.store = store;
    this.headerOf = headerOf;
  }

  /** Serves a range request, and stops if the client disconnects. Throws a KvFault. */
  async range(range: KvRange, reader: ReadClient): Promise<object> {
    const { store } = this;
    const revision = range.revision || (store.state()?.revision ?? 0);
    const count =
      range.end.length === 0 ? undefined : this.restCounts.get(pageName({ ...range, revision }));
    const known = count === undefined ? undefined : { revision, count };
    const short = await store.tryShortRead(reader.client, (meter) =>
      store.atNewest((source) => {
        const step = findRange(range, source, meter, { known }).next();
        if (step.done !== true || !tryChargeValues(step.value.heads, meter)) return null;
        return withValues(source, step.value);
      }),
    );
    if (short === null)
      return this.long(
        largeRangeRead,
        { range, known, bytesMax: reader.client.rangeBytesMax },
        reader,
        (page) => this.cacheRestCount(range, page),
      );
    const { entries } = short;
    if (short.more)
      this.cacheRestCount(range, {
        ...short,
        last: entries.at(-1)?.key ?? NO_BYTES,
        listedCount: entries.length,
      });
    return etcdResponseOf(short, this.headerOf(short.revision));
  }

  async leases(caller: string, reader: ReadClient): Promise<object> {
    const { store } = this;
    const ids = await store.tryShortRead(reader.client, (meter) =>
      store.atNewest(({ view }) => affordable(visibleLeaseIds(caller, view), meter)),
    );
    if (ids === null) return this.long(leaseListRead, { caller }, reader);
    return { header: this.headerOf(), leases: ids.map(leaseIdMessage) };
  }

  /** Streams the newest keys and leases as a snapshot file of etcd. */
  snapshot(reader: ReadClient): Promise<EncodedResponse> {
    return this.long(snapshotRead, {}, reader);
  }

  /** Lists the keys of a lease. `times` holds the other fields of the response. */
  async leaseKeys(
    id: bigint,
    times: object,
    caller: KvCaller,
    reader: ReadClient,
  ): Promise<object> {
    const { store } = this;
    const keys = await store.tryShortRead(reader.client, (meter) =>
      store.atNewest((source) => affordable(visibleLeaseKeys(source, id, caller), meter)),
    );
    if (keys === null) return this.long(leaseKeysRead, { id, caller, times }, reader);
    return { header: this.headerOf(), ID: int64(id), ...times, keys };
  }

  /** Builds, on a worker thread, the response to a write whose result is large or was deferred by the leader. */
  async result(
    operation: TxnOperation,
    result: Uint8Array,
    postponed: readonly DeferredOp[],
    reader: ReadClient,
  ): Promise<EncodedResponse> {
    const { store } = this;
    const removed = postponed.find(({ result }) => result.place !== null)?.result;
    let counts: readonly number[] = [];
    try {
      if (removed !== undefined) counts = await this.finished(removed.revision);
      if (postponed.length > 0) await store.catchUp();
      const spans = postponed.map(({ span }) => span);
      return await this.long(
        txnResultRead,
        { request: kvCommandCodec.encode(operation), result, counts, spans },
        reader,
      );
    } catch (error) {
      // The write has been applied, so no error may suggest that it was rejected.
      if (error instanceof KvFault && error.fault === "too-large") throw error;
      if (error instanceof KvFault || error instanceof EngineError)
        throw new KvFault("result-lost");
      throw error;
    }
  }

  /** Drives a bulk delete to its end, and returns the number of keys deleted from each of its ranges. */
  private async finished(revision: number): Promise<readonly number[]> {
    for (;;) {
      const result = await this.store.command({ kind: "finish", revision });
      if (result.kind === "removed") return result.counts;
      invariant(result.kind === "done" && result.more, "a removal goes on until it is finished");
    }
  }

  private long<Ask extends EncodingRequest, Result>(
    read: LargeRead<Ask, Result | KvFaultCode>,
    request: Omit<Ask, keyof EncodingRequest>,
    { client, encoding }: ReadClient,
    onEnd: (result: Result) => void = () => {},
  ): Promise<EncodedResponse> {
    // The header is passed as strings, since the library's 64-bit integers are not plain data.
    const texts = Object.entries(this.headerOf()).map(([name, value]) => [name, String(value)]);
    return this.store.stream(
      read,
      { ...request, encoding, header: Object.fromEntries(texts) } as Ask,
      client,
      (result) => {
        if (typeof result === "string") throw new KvFault(result as KvFaultCode);
        onEnd(result);
      },
    );
  }

  /** Caches the count of remaining keys that each page reports. Recounting for every page would be quadratic. */
  private cacheRestCount(
    request: KvRange,
    { more, last, revision, count, listedCount }: RangePage,
  ): void {
    const isInKeyOrder =
      request.target === "key" && request.order !== "descend" && request.filter === null;
    if (!more || !isInKeyOrder) return;
    const next = {
      key: keySuccessor(last),
      end: request.end,
      revision: request.revision || revision,
    };
    this.restCounts.set(pageName(next), count - listedCount);
    const [oldest = ""] = this.restCounts.keys();
    if (this.restCounts.size > REST_COUNTS_MAX) this.restCounts.delete(oldest);
  }
}
