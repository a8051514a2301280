/**
 * The commands of the `kv` service beyond put and delete, and their results. They travel encoded in
 * `kv.command` and `kv.done`. Their meaning is etcd's (docs/store.md).
 */
import {
  addedField,
  bytes,
  type Field,
  flag,
  type Infer,
  list,
  type MessageOf,
  messages,
  nullable,
  struct,
  text,
  u8,
  u53,
} from "../wire/codec.ts";
import type { RequestOf } from "../wire/messages.ts";
import {
  ETCD_VALUE_BYTES_MAX,
  KV_COMMAND_BYTES_MAX,
  KV_KEY_BYTES_MAX,
  KV_VALUE_BYTES_MAX,
} from "../wire/paxos-messages.ts";
import {
  i64,
  metaFields,
  REQUEST_KEYS_MAX,
  spanFields,
  tokenFields,
  tokenName,
  tokenVolumes,
} from "./schema.ts";
import { ETCD_LIMITS_MAX, NESTED_OPS_MAX } from "./settings.ts";

const TXN_OPS_MAX = ETCD_LIMITS_MAX.txnOpsMax;
/** The maximum number of leases that one command renews. */
export const RENEWALS_MAX = 1_000;

/** The maximum number of keys that one command stages. */
export const IMPORT_COUNT_MAX = 500;

const FAULTS = [
  "compacted",
  "future-revision",
  "key-not-found",
  "duplicate-key",
  "lease-not-found",
  "lease-exists",
  "too-many-leases",
  "too-wide",
  "denied",
  "token-exists",
  "token-not-found",
  "too-many-tokens",
  "too-large",
  "result-lost",
  "not-finalized",
  "token-has-no-secret",
  "not-empty",
  "bad-import",
  "restore-lost",
  "no-room",
  "restore-compacted",
  "values-too-large",
] as const;
export type KvFaultCode = (typeof FAULTS)[number];

/** The error with which a KV request fails without changing anything. */
export class KvFault extends Error {
  readonly fault: KvFaultCode;
  constructor(fault: KvFaultCode) {
    super(fault);
    this.fault = fault;
  }
}

const choice = <Name extends string>(names: readonly [Name, ...Name[]]): Field<Name> => ({
  write: (to, name) => u8.write(to, names.indexOf(name)),
  read: (from, what) => names[u8.read(from, what)] ?? names[0],
});

/** Each of these lists is in the order of etcd's protobuf enum. */
export const SORT_ORDERS = ["none", "ascend", "descend"] as const;
export const SORT_TARGETS = ["key", "version", "createRevision", "modRevision", "value"] as const;
export const COMPARE_OPERATORS = ["=", ">", "<", "!="] as const;
export const COMPARE_TARGETS = [
  "version",
  "createRevision",
  "modRevision",
  "value",
  "lease",
] as const;

const [key, value] = [bytes(KV_KEY_BYTES_MAX), bytes(ETCD_VALUE_BYTES_MAX)];
const entryFields = { key, value, ...metaFields };
export type KvEntry = Infer<typeof entryFields>;
const entries = list(struct(entryFields), REQUEST_KEYS_MAX);

/** A range request. 0 stands for no limit, the newest revision and no lower bound. */
const rangeFields = {
  ...spanFields,
  limit: u53,
  revision: u53,
  order: choice(SORT_ORDERS),
  target: choice(SORT_TARGETS),
  keysOnly: flag,
  countOnly: flag,
  filter: nullable(struct({ modMin: u53, modMax: u53, createMin: u53, createMax: u53 })),
};
export type KvRange = Infer<typeof rangeFields>;
const putFields = { key, value, lease: i64, wantsPrev: flag, keepsValue: flag, keepsLease: flag };
const deleteFields = { ...spanFields, wantsPrev: flag };
const compareFields = {
  ...spanFields,
  target: choice(COMPARE_TARGETS),
  relation: choice(COMPARE_OPERATORS),
  number: i64,
  value,
};
export type Compare = Infer<typeof compareFields>;

export type Txn = {
  readonly kind: "txn";
  readonly compares: readonly Compare[];
  readonly success: readonly TxnOperation[];
  readonly failure: readonly TxnOperation[];
};
export type TxnOperation =
  | ({ readonly kind: "range" } & KvRange)
  | ({ readonly kind: "put" } & Infer<typeof putFields>)
  | ({ readonly kind: "delete" } & Infer<typeof deleteFields>)
  | Txn;

/** A codec field for a list of recursively nested messages, such as the operations of a transaction. */
function nested<T>(
  codec: () => { encode(value: T): Uint8Array; decode(raw: Uint8Array): T },
): Field<readonly T[]> {
  const raw = bytes(KV_COMMAND_BYTES_MAX);
  const item: Field<T> = {
    write: (to, each) => raw.write(to, codec().encode(each)),
    read: (from, what) => codec().decode(raw.read(from, what)),
  };
  return list(item, TXN_OPS_MAX);
}

const branch: Field<readonly TxnOperation[]> = nested<TxnOperation>(() => operations);
const operationTable = {
  range: [1, rangeFields],
  put: [2, putFields],
  delete: [3, deleteFields],
  txn: [
    4,
    { compares: list(struct(compareFields), TXN_OPS_MAX), success: branch, failure: branch },
  ],
} as const;
const operations = messages(operationTable);

const savedLeaseFields = { id: i64, ttlSeconds: u53, owner: tokenName, isOfKey: flag };
export type SavedLease = Infer<typeof savedLeaseFields>;

export const RECORD_NAME_BYTES_MAX = 256;
const recordValue = nullable(bytes(KV_VALUE_BYTES_MAX));

const node = text(32);
export const kvCommandCodec = messages({
  ...operationTable,
  compact: [5, { revision: u53 }],
  grant: [6, { id: i64, ttlSeconds: u53 }],
  revoke: [7, { id: i64 }],
  renew: [8, { ids: list(i64, RENEWALS_MAX) }],
  "time-to-live": [9, { id: i64, wantsKeys: flag }],
  /** Revokes the leases that have expired. */
  expire: [10, {}],
  /** Erases compacted events, and compacts what exceeds `keepBytes`. */
  sweep: [11, { keepBytes: u53 }],
  announce: [12, { node, url: text(512) }],
  "create-token": [13, { name: tokenName, ...tokenFields, volumes: tokenVolumes }],
  "revoke-token": [14, { name: tokenName }],
  /** A `kv.put` with a TTL: it also grants the key a lease. Its replies are the same as for `kv.put`. */
  "put-for": [
    15,
    { key, value, ifMatch: nullable(u53), ifNoneMatch: flag, id: i64, ttlSeconds: u53 },
  ],
  /** Runs the next step of the bulk delete that began at this revision. */
  finish: [16, { revision: u53 }],
  /** Gives a token a second secret. A null hash revokes the old secret. */
  "rotate-token": [17, { name: tokenName, hash: tokenFields.hash }],
  /** Asks the leader to retain the compacted events from `revision` on, which a watch is still reading. */
  keep: [20, { revision: u53 }],
  /** The commands of an import or a rollback (restore.ts). */
  "restore-begin": [
    21,
    {
      id: i64,
      prefix: key,
      sourceRevision: u53,
      isCopy: flag,
      /** For a rollback, the revision at which its client has compared the keys. */
      comparedAt: addedField(1, u53),
    },
  ],
  "restore-stage": [
    22,
    {
      id: i64,
      leases: list(struct(savedLeaseFields), IMPORT_COUNT_MAX),
      entries: list(struct(entryFields), IMPORT_COUNT_MAX),
    },
  ],
  "restore-switch": [23, { id: i64, keyCount: u53 }],
  "restore-drop": [24, { id: i64 }],
  "restore-step": [25, {}],
  /** Writes one of Cairn's own records, or without a value reads it. */
  record: [26, { name: text(RECORD_NAME_BYTES_MAX), value: recordValue }],
});
export type KvCommand = MessageOf<typeof kvCommandCodec>;

const rangeResult = { revision: u53, entries, more: flag, count: u53 };
export type RangeResult = { readonly kind: "range" } & Infer<typeof rangeResult>;
/**
 * Stands in for a result too large for the leader to compute inline. The client's node reads it at
 * `base`, the revision before the request. For a delete, `place` is the index of its range in the bulk
 * delete.
 */
const deferredResult = { revision: u53, base: u53, place: nullable(u53) };
export type DeferredResult = { readonly kind: "deferred" } & Infer<typeof deferredResult>;
export type OperationResult =
  | RangeResult
  | DeferredResult
  | { readonly kind: "put"; readonly revision: number; readonly prevs: readonly KvEntry[] }
  | {
      readonly kind: "delete";
      readonly revision: number;
      readonly count: number;
      readonly prevs: readonly KvEntry[];
    }
  | {
      readonly kind: "txn";
      readonly revision: number;
      readonly succeeded: boolean;
      readonly results: readonly OperationResult[];
    };

const inner: Field<readonly OperationResult[]> = nested<OperationResult>(() => operationResults);
const operationResultTable = {
  range: [1, rangeResult],
  put: [2, { revision: u53, prevs: entries }],
  delete: [3, { revision: u53, count: u53, prevs: entries }],
  txn: [4, { revision: u53, succeeded: flag, results: inner }],
  deferred: [9, deferredResult],
} as const;
const operationResults = messages(operationResultTable);

export const kvResultCodec = messages({
  ...operationResultTable,
  /** `more`: the work did not fit in one proposal, and the command has to be repeated. */
  done: [5, { revision: u53, more: flag }],
  /** `ttlSeconds` is 0 if there is no such lease. */
  lease: [
    6,
    { revision: u53, ttlSeconds: u53, leftSeconds: u53, keys: list(key, REQUEST_KEYS_MAX) },
  ],
  failed: [7, { fault: choice(FAULTS) }],
  /** Each lease's TTL in request order, or 0 if there is no such lease. The leases after these must be asked again. */
  renewed: [8, { revision: u53, ttlsSeconds: list(u53, RENEWALS_MAX) }],
  /** The number of keys that a finished bulk delete removed from each key range. */
  removed: [10, { revision: u53, counts: list(u53, NESTED_OPS_MAX) }],
  /** The record that was read, or null if there is none. */
  record: [11, { revision: u53, value: recordValue }],
});
export type KvResult = MessageOf<typeof kvResultCodec>;

/** Whether a command may need more disk space. */
export const mayGrowStore = (command: KvCommand): boolean =>
  command.kind === "txn"
    ? command.success.some(mayGrowStore) || command.failure.some(mayGrowStore)
    : ["put", "put-for", "grant", "record", "restore-stage"].includes(command.kind);

/** Whether a command is idempotent, so that it may be resent while its outcome is unknown. */
export const isIdempotent = (command: KvCommand): boolean =>
  command.kind === "txn"
    ? command.success.every(isIdempotent) && command.failure.every(isIdempotent)
    : ["range", "renew", "time-to-live", "finish"].includes(command.kind);

/** Wraps a KV command in a Paxos request. `caller` is the name of the client's token. */
export const kvRequestOf = (command: KvCommand, caller = ""): RequestOf<"kv.command"> => ({
  kind: "kv.command",
  caller,
  needsRoom: mayGrowStore(command),
  body: kvCommandCodec.encode(command),
});
