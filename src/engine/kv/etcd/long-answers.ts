/**
 * Large etcd responses, built on a worker thread (docs/design/lanes.md): ranges, lists of leases and
 * their keys, and the deferred results of writes. Each list is first measured, and then encoded only as
 * the client reads, so a response of any size takes little memory.
 */

import { utf8 } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import {
  type FrozenState,
  type LargeRead,
  type ReadSteps,
  type RowSpan,
  rowsUnder,
} from "../../paxos/services/large-read.ts";
import {
  type DeferredResult,
  KvFault,
  type KvFaultCode,
  type KvRange,
  kvCommandCodec,
  kvResultCodec,
  type OperationResult,
  type TxnOperation,
} from "../commands.ts";
import type { KeyState } from "../heads.ts";
import { visibleLeaseIds } from "../leases.ts";
import { type KeptChanges, keptChangesIn } from "../past.ts";
import {
  type FindOptions,
  type FoundRange,
  findRange,
  keyStateBytes,
  memoryBytesOf,
  RangeMatches,
  splitIntoParts,
  WorkBudget,
  withValues,
} from "../range.ts";
import { leasedKeys } from "../removal.ts";
import { kvStateOf, NO_BYTES, rowKeys } from "../schema.ts";
import { type KeySpan, keySpan, spanContains } from "../spans.ts";
import { STAGED_ROWS } from "../staged.ts";
import { type KvView, kvViewOf, rowSpanOf, valueAt } from "../stored.ts";
import { type KvCaller, mayAccess } from "../tokens.ts";
import { unlimitedRange } from "../txn.ts";
import {
  asProtobufField,
  COMMA,
  type Encoding,
  frameResponse,
  protoFieldSize,
  varintBytes,
} from "./pieces.ts";
import { ETCD_METHODS, type EtcdMethod, int64 } from "./proto.ts";
import {
  etcdResponseOf,
  type KeyValue,
  keyValueOf,
  TXN_RESPONSE_FIELDS,
  txnOpHeader,
} from "./responses.ts";

/** The number of rows that a worker thread scans in one step. */
const STEP_ROWS = 1_024;
const STEP_BYTES = 4 * 1_024 * 1_024;
/** The number of response parts whose values are read from the store in one batch. */
const PARTS_PER_GROUP = 4;
/** The memory limit for caching items between the sizing pass and the encoding pass. The rest are read again. */
const KEPT_BYTES_MAX = 16 * 1_024 * 1_024;
const ITEM_BYTES = 160;
/** The protobuf field number of `TxnResponse.responses`. */
const RESPONSES_FIELD = 3;
const OPERATION_FIELDS = { range: 1, put: 2, delete: 3, txn: 4 } as const;

/** A list whose encoded length is known, and which is encoded on demand. */
type Listing = { readonly length: number; encode(): ReadSteps<void> };
type Pieces = (Uint8Array | Listing)[];

/** The state shared by all lists of one response. */
type ResponseContext = {
  readonly source: KvView;
  readonly encoding: Encoding;
  readonly memory: FrozenState["memory"];
  keepableBytes: number;
};

type Lister<Item, Result> = {
  /** Scans for the list's items, and yields a batch every few milliseconds. */
  find(): Generator<readonly Item[], Result, undefined>;
  /** An item's size in protobuf. */
  sizeOf(item: Item): number;
  heldBytesOf(item: Item): number;
  encode(items: readonly Item[]): ReadSteps<void>;
};

/** The outcome of measuring a list. `runs` holds the lazily encoded list, or nothing if it has no items. */
type Measured<Result> = { readonly runs: Pieces[]; readonly result: Result };

function* measure<Item, Result>(
  answering: ResponseContext,
  lister: Lister<Item, Result>,
): ReadSteps<Measured<Result>> {
  let kept: Item[] | null = [];
  let length = 0;
  const finding = lister.find();
  let step = finding.next();
  for (; step.done !== true; step = finding.next()) {
    for (const item of step.value) {
      length += lister.sizeOf(item);
      if (kept === null) continue;
      answering.keepableBytes -= ITEM_BYTES + lister.heldBytesOf(item);
      kept.push(item);
    }
    if (answering.keepableBytes < 0) kept = null;
    yield;
  }
  function* encode(): ReadSteps<void> {
    let bytes = 0;
    for (const items of kept === null ? lister.find() : [kept]) {
      for (const part of lister.encode(items)) {
        if (part !== undefined && bytes > 0 && answering.encoding === "json") yield COMMA.slice();
        bytes += part?.length ?? 0;
        yield part;
      }
      yield;
    }
    invariant(
      answering.encoding === "json" || bytes === length,
      "a list is as long as it was measured",
    );
  }
  return { runs: length === 0 ? [] : [[{ length, encode }]], result: step.value };
}

const numberBytes = (value: number | bigint): number =>
  value === 0 || value === 0n ? 0 : 1 + varintBytes(value);

export const keyValueBytes = (head: KeyState): number =>
  protoFieldSize(
    protoFieldSize(head.key.length) +
      (head.valueBytes === 0 ? 0 : protoFieldSize(head.valueBytes)) +
      numberBytes(head.createRevision) +
      numberBytes(head.modRevision) +
      numberBytes(head.version) +
      numberBytes(head.lease),
  );

/** Reads the keys' values in revision order, which is how they are stored, so that reads share disk pages. */
function* keyValuesOf(source: KvView, heads: readonly KeyState[]): ReadSteps<KeyValue[]> {
  const kvs: KeyValue[] = new Array(heads.length);
  const revisions = heads.map(({ modRevision }) => modRevision);
  const places = revisions.map((_, at) => at);
  places.sort((a, b) => (revisions[a] as number) - (revisions[b] as number));
  for (let count = 0; count < places.length;) {
    const at = places[count] as number;
    const head = heads[at] as KeyState;
    kvs[at] = keyValueOf(head, head.value ?? valueAt(source, head.key, head.modRevision));
    if (++count % STEP_ROWS === 0) yield;
  }
  return kvs;
}

/** The summary of one page of a range, which is used to continue with the next page. */
export type RangePage = Omit<FoundRange, "heads"> & {
  readonly last: Uint8Array;
  readonly listedCount: number;
};

function keysOf(
  { source, encoding }: ResponseContext,
  range: KvRange,
  finding: FindOptions,
  method: EtcdMethod,
  list: string,
): Lister<KeyState, RangePage> {
  return {
    *find() {
      const found = new RangeMatches(range);
      const meter = new WorkBudget(STEP_ROWS, STEP_BYTES);
      const reading = findRange(range, source, meter, { ...finding, found });
      let last = NO_BYTES;
      let listedCount = 0;
      for (;;) {
        const step = reading.next();
        const heads = step.done === true ? step.value.heads : found.take();
        last = heads.at(-1)?.key ?? last;
        listedCount += heads.length;
        yield heads;
        if (step.done === true) {
          const { kind, revision, more, count } = step.value;
          return { kind, revision, more, count, last: last.slice(), listedCount };
        }
        meter.rows = STEP_ROWS;
        meter.bytes = STEP_BYTES;
      }
    },
    sizeOf: keyValueBytes,
    heldBytesOf: memoryBytesOf,
    *encode(heads) {
      for (const group of splitIntoParts(heads, keyStateBytes, PARTS_PER_GROUP)) {
        const kvs = yield* keyValuesOf(source, group);
        for (const part of splitIntoParts(kvs, ({ key, value }) => key.length + value.length))
          yield method.encodeItems(list, part, encoding);
      }
    },
  };
}

/** Builds a list of short items. `all` yields an item or null for each row that it reads. */
function rowsAs<Item>(
  all: () => Iterable<Item | null>,
  sizeOf: (item: Item) => number,
  encode: (items: Item[]) => Uint8Array,
): Lister<Item, void> {
  return {
    *find() {
      let items: Item[] = [];
      let count = 0;
      for (const item of all()) {
        if (item !== null) items.push(item);
        if (++count % STEP_ROWS > 0) continue;
        yield items;
        items = [];
      }
      yield items;
    },
    sizeOf,
    heldBytesOf: sizeOf,
    *encode(items) {
      for (const part of splitIntoParts(items, sizeOf)) yield encode(part);
    },
  };
}

export type EncodingRequest = { readonly encoding: Encoding; readonly header: object };
type Built<Result> = { readonly pieces: Pieces; readonly result: Result };

/** Defines a large etcd read. Nothing is sent until `build` returns, so a KvFault from it replaces the response. */
function answer<Ask extends EncodingRequest, Result>(
  name: string,
  spansOf: (ask: Ask) => readonly RowSpan[],
  build: (answering: ResponseContext, ask: Ask) => ReadSteps<Built<Result>>,
): LargeRead<Ask, Result | KvFaultCode> {
  return {
    name,
    spansOf: (ask) => [rowsUnder(rowKeys.state), STAGED_ROWS, ...spansOf(ask)],
    *run({ view, memory }: FrozenState, ask) {
      const state = kvStateOf(view);
      invariant(state !== null, "the etcd API reads a store that has revisions");
      const answering = {
        source: kvViewOf(view, state),
        encoding: ask.encoding,
        memory,
        keepableBytes: KEPT_BYTES_MAX,
      };
      let built: Built<Result>;
      let pieces: Pieces;
      try {
        built = yield* build(answering, ask);
        pieces = frameResponse(built.pieces, ask.encoding);
      } catch (error) {
        if (error instanceof KvFault) return error.fault;
        throw error;
      }
      // The pieces are copied, because a yielded buffer changes owner and these may be shared.
      for (const piece of pieces)
        if (piece instanceof Uint8Array) yield Uint8Array.from(piece);
        else yield* piece.encode();
      return built.result;
    },
  };
}

const VALUE_ROWS = [rowKeys.values, rowKeys.metas].map(rowsUnder);
const HISTORY_ROWS = [rowKeys.events, rowKeys.gones, rowKeys.olds].map(rowsUnder);

type RangeAsk = EncodingRequest & {
  readonly range: KvRange;
  readonly known: FindOptions["known"];
  readonly bytesMax?: number | undefined;
};

export const largeRangeRead = answer(
  "etcd.range",
  ({ range }: RangeAsk) => [
    rowSpanOf(range),
    ...VALUE_ROWS,
    ...(range.revision === 0 ? [] : HISTORY_ROWS),
  ],
  function* (answering, { range, known, bytesMax = Infinity, header, encoding }) {
    // A range without a limit has no next page, but may be scanned twice.
    const kept = range.limit > 0 ? keptChangesIn(answering.memory) : new Set<KeptChanges>();
    const lister = keysOf(answering, range, { known, kept }, ETCD_METHODS.range, "kvs");
    const { runs, result } = yield* measure(answering, lister);
    if ((runs[0]?.[0]?.length ?? 0) > bytesMax) throw new KvFault("too-large");
    const { revision, more, count } = result;
    const rest = { header: { ...header, revision }, more, count };
    return { pieces: ETCD_METHODS.range.withList("kvs", runs, rest, encoding), result };
  },
);

export const leaseIdMessage = (id: bigint): object => ({ ID: int64(id) });

export const leaseListRead = answer(
  "etcd.leases",
  ({ caller }: EncodingRequest & { readonly caller: string }) =>
    [rowKeys.leases, rowKeys.allLeased, rowKeys.token(caller)].map((prefix) => rowsUnder(prefix)),
  function* (answering, { caller, header, encoding }) {
    const lister = rowsAs(
      () => visibleLeaseIds(caller, answering.source.view),
      (id) => protoFieldSize(numberBytes(id)),
      (ids) => ETCD_METHODS.leases.encodeItems("leases", ids.map(leaseIdMessage), encoding),
    );
    const { runs } = yield* measure(answering, lister);
    return {
      pieces: ETCD_METHODS.leases.withList("leases", runs, { header }, encoding),
      result: null,
    };
  },
);

/** The keys of a lease, with null for each that the caller may not read or that is deleted. */
export function* visibleLeaseKeys(
  source: KvView,
  id: bigint,
  caller: KvCaller,
): Generator<Uint8Array | null> {
  const removed = source.state.removal?.spans ?? [];
  for (const key of leasedKeys(source, id))
    yield mayAccess(caller, keySpan(key), "read") &&
    !removed.some((span) => spanContains(span, key))
      ? key
      : null;
}

type LeaseAsk = EncodingRequest & {
  readonly id: bigint;
  readonly caller: KvCaller;
  readonly times: object;
};

export const leaseKeysRead = answer(
  "etcd.lease-keys",
  ({ id }: LeaseAsk) => [rowsUnder(rowKeys.leased(id, NO_BYTES))],
  function* (answering, { id, caller, times, header, encoding }) {
    const method = ETCD_METHODS.timeToLive;
    const lister = rowsAs(
      () => visibleLeaseKeys(answering.source, id, caller),
      ({ length }) => protoFieldSize(length),
      (keys) => method.encodeItems("keys", keys, encoding),
    );
    const { runs } = yield* measure(answering, lister);
    const rest = { header, ID: int64(id), ...times };
    return { pieces: method.withList("keys", runs, rest, encoding), result: null };
  },
);

/** An encoded write and its encoded result. `counts` has the keys that its bulk delete removed from each range. */
type ResultRequest = EncodingRequest & {
  readonly request: Uint8Array;
  readonly result: Uint8Array;
  readonly counts: readonly number[];
  /** The key ranges of the deferred operations. */
  readonly spans: readonly KeySpan[];
};

type Replay = ResponseContext & { readonly counts: readonly number[]; readonly written: KeySpan[] };

function* deferredPieces(
  replay: Replay,
  operation: Exclude<TxnOperation, { kind: "txn" }>,
  { revision, base, place }: DeferredResult,
  header: object,
): ReadSteps<Pieces> {
  const { encoding, source } = replay;
  const isOld = operation.kind === "range" && operation.revision !== 0;
  const finding = { applied: !isOld && revision > base ? [...replay.written] : [] };
  const span = operation.kind === "put" ? keySpan(operation.key) : operation;
  const range = {
    ...(operation.kind === "range" ? operation : unlimitedRange(span)),
    ...(isOld ? {} : { revision: base }),
  };
  const method = ETCD_METHODS[operation.kind];
  if (operation.kind === "put") {
    const reading = findRange(range, source, new WorkBudget(Infinity, Infinity), finding);
    const prevs = withValues(source, reading.next().value as FoundRange).entries;
    return [method.encodeIn(etcdResponseOf({ kind: "put", revision, prevs }, header), encoding)];
  }
  if (operation.kind === "range") {
    const { runs, result } = yield* measure(replay, keysOf(replay, range, finding, method, "kvs"));
    return method.withList(
      "kvs",
      runs,
      { header, more: result.more, count: result.count },
      encoding,
    );
  }
  const rest = { header, deleted: replay.counts[place ?? -1] };
  if (!operation.wantsPrev) return [method.encodeIn(rest, encoding)];
  const { runs, result } = yield* measure(
    replay,
    keysOf(replay, range, finding, method, "prev_kvs"),
  );
  invariant(result.count === rest.deleted, "a removal deletes the keys that were there before it");
  return method.withList("prev_kvs", runs, rest, encoding);
}

function* resultPieces(
  replay: Replay,
  operation: TxnOperation,
  result: OperationResult,
  header: object,
): ReadSteps<Pieces> {
  const { encoding } = replay;
  if (operation.kind !== "txn") {
    const pieces =
      result.kind === "deferred"
        ? yield* deferredPieces(replay, operation, result, header)
        : [ETCD_METHODS[operation.kind].encodeIn(etcdResponseOf(result, header), encoding)];
    if (operation.kind === "put") replay.written.push(keySpan(operation.key));
    if (operation.kind === "delete") replay.written.push(operation);
    return pieces;
  }
  invariant(result.kind === "txn", "a transaction has the result of one");
  const { succeeded } = result;
  const runs: Pieces[] = [];
  for (const [at, each] of (succeeded ? operation.success : operation.failure).entries()) {
    const its = result.results[at] as OperationResult;
    const pieces = yield* resultPieces(replay, each, its, txnOpHeader(its));
    runs.push(
      encoding === "json"
        ? [utf8(`{"${TXN_RESPONSE_FIELDS[each.kind]}":`), ...pieces, utf8("}")]
        : asProtobufField(RESPONSES_FIELD, asProtobufField(OPERATION_FIELDS[each.kind], pieces)),
    );
    yield;
  }
  return ETCD_METHODS.txn.withList("responses", runs, { header, succeeded }, encoding);
}

/** Builds the response to a write or transaction whose result is large, or was deferred by the leader. */
export const txnResultRead = answer(
  "etcd.result",
  ({ spans }: ResultRequest) =>
    spans.length === 0 ? [] : [...spans.map(rowSpanOf), ...VALUE_ROWS, ...HISTORY_ROWS],
  function* (answering, request) {
    const result = kvResultCodec.decode(request.result) as OperationResult;
    const replay = { ...answering, counts: request.counts, written: [] };
    const header = { ...request.header, revision: result.revision };
    const operation = kvCommandCodec.decode(request.request) as TxnOperation;
    return { pieces: yield* resultPieces(replay, operation, result, header), result: null };
  },
);

export const READS = [largeRangeRead, leaseListRead, leaseKeysRead, txnResultRead];
