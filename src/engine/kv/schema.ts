/**
 * The rows that formats 2 and 3 of the `kv` service add (docs/design/revisions.md). A key stays in
 * the format that last wrote it, so an upgrade rewrites nothing.
 */

import { concatBytes, dataViewOf, readU64be, u64be, utf8 } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { invariant } from "../base/invariant.ts";
import type { VersionJump } from "../paxos/cluster/version-jump.ts";
import type { View } from "../paxos/services/view.ts";
import { replicatedKeys } from "../store/keys.ts";
import {
  addedField,
  bytes,
  type Field,
  fixed,
  flag,
  type Infer,
  list,
  nullable,
  struct,
  text,
  u32,
  u53,
} from "../wire/codec.ts";
import { ETCD_VALUE_BYTES_MAX, KV_KEY_BYTES_MAX } from "../wire/paxos-messages.ts";
import { record } from "../wire/record.ts";
import { NESTED_OPS_MAX } from "./settings.ts";

export const REVISIONS_FORMAT = 2;
/** The newest format of the KV rows. The upgrade to it waits until the cluster is finalized. */
export const KV_FORMAT = 3;
/** The first format of the `cluster` service that allows rollbacks and records. */
export const ROLLBACK_CLUSTER_FORMAT = 10;
export const FORMAT_KEY = replicatedKeys.serviceFormat("kv");
/** Keys that one request may compare, and before format 3 also read or change. */
export const REQUEST_KEYS_MAX = 10_000;
export const GRANT_COUNT_MAX = 64;
/** The longest name of a volume, and a star. */
const VOLUME_PATTERN_BYTES_MAX = 65;
export const NO_BYTES: Uint8Array = new Uint8Array(0);

/** A reused scratch buffer, since creating a view of a new array costs more than a copy. */
const i64Bytes = new Uint8Array(8);
const i64View = dataViewOf(i64Bytes);

function i64be(value: bigint): Uint8Array {
  i64View.setBigInt64(0, value);
  return i64Bytes.slice();
}

export const i64: Field<bigint> = {
  write(to, value) {
    if (value === 0n) to.u53(0);
    else to.raw(i64be(value));
  },
  read(from, what) {
    const upper = from.u32(what);
    const lower = from.u32(what);
    if (upper === 0 && lower === 0) return 0n;
    return BigInt.asIntN(64, (BigInt(upper) << 32n) | BigInt(lower));
  },
};

const under = (prefix: string): ((...rest: readonly Uint8Array[]) => Uint8Array) => {
  const head = utf8(prefix);
  return (...rest) => concatBytes(head, ...rest);
};
const [events, olds] = [under("kv/rev/"), under("kv/old/")];
const values = under("kv/value/");
const gone = under("kv/gone/");
const metas = under("kv/meta/");
const [leases, leased] = [under("kv/lease/"), under("kv/leased/")];

export const rowKeys = {
  state: utf8("kv/state"),
  meta: metas,
  metas: metas(),
  /** The key of the history row whose last event has this revision. */
  event: (revision: number) => events(u64be(revision)),
  /** The key of one part of a bulk delete's history. Part 0 is the revision's `event` row. */
  part: (revision: number, part: number) =>
    part === 0 ? events(u64be(revision)) : events(u64be(revision), u64be(part)),
  events: events(),
  /** Format 3: the key of an empty index row, which flags a history row that contains a delete. */
  gone: (revision: number) => gone(u64be(revision)),
  gones: gone(),
  olds: olds(),
  values: values(),
  lease: (id: bigint) => leases(i64be(id)),
  leases: leases(),
  /** The key of an empty index row, which attaches a key to a lease. */
  leased: (id: bigint, key: Uint8Array) => leased(i64be(id), key),
  allLeased: leased(),
  /** The prefix of the rows that a restore has staged (staged.ts). */
  staged: utf8("kv/new/"),
  /** The keys of the rows that the newest import and the newest rollback wrote when they switched. */
  restored: utf8("kv/restored"),
  rolledBack: utf8("kv/rolled-back"),
  record: (name: string) => utf8(`kv/record/${name}`),
  token: (name: string) => utf8(`kv/token/${name}`),
  /** The key of the row that holds the URL of a member's etcd port. */
  port: (node: string) => utf8(`kv/port/${node}`),
} as const;

export const eventKeyRevision = (eventKey: Uint8Array): number =>
  readU64be(eventKey, rowKeys.events.length) ?? 0;

export const leaseIdIn = (rowKey: Uint8Array): bigint =>
  dataViewOf(rowKey).getBigInt64(rowKeys.leases.length);

/** The longest range bound. One byte more than the longest key suffices for every comparison. */
export const BOUND_BYTES_MAX = KV_KEY_BYTES_MAX + 1;
export const spanFields = { key: bytes(BOUND_BYTES_MAX), end: bytes(BOUND_BYTES_MAX) };

const removalFields = {
  revision: u53,
  /** The number of history rows written so far for this bulk delete's event. */
  partCount: u53,
  /** The lease whose keys are being deleted, or 0 if key ranges are being deleted instead. */
  lease: i64,
  /** The key ranges still to be erased. The first is in progress. */
  spans: list(struct(spanFields), NESTED_OPS_MAX),
  /** The cursor: the keys of the first range, or of the lease, have been erased below this key. */
  from: bytes(BOUND_BYTES_MAX),
  /** The number of keys deleted from each range so far. The last entry is for `spans[0]`. */
  counts: list(u53, NESTED_OPS_MAX),
};
/**
 * A bulk delete: its keys vanish at one revision, but their rows are erased over several versions
 * (removal.ts). One without a lease and without ranges stands for the move of a rollback.
 */
export type BulkDelete = Infer<typeof removalFields>;

/** The history up to this revision, and this part of its event, has been searched for writes to the prefix. */
const rollbackFields = { next: u53, part: u53 };
export type KvRollback = Infer<typeof rollbackFields>;

const restoreFields = {
  /** A random number, by which the client's commands name this restore. */
  id: i64,
  prefix: bytes(KV_KEY_BYTES_MAX),
  /** The revision of the store that the keys come from. */
  sourceRevision: u53,
  /** Whether the keys had another prefix there. */
  isCopy: flag,
  keyCount: u53,
  /** The number of staged leases that the store did not have. */
  leaseCount: u53,
  /** Whether the staged rows are being erased. */
  isDropped: flag,
  /** When the staged keys took effect. Those below the key `from` have been moved to their places. */
  switched: nullable(struct({ version: u53, revision: u53, from: bytes(KV_KEY_BYTES_MAX) })),
  /** Set if only the keys that differ are staged. Only a cluster of format 10 has such a restore. */
  rollback: addedField(5, struct(rollbackFields)),
};
/** An import or a rollback of a prefix, whose keys are staged, switched to at one revision, and then moved (restore.ts). */
export type KvRestore = Infer<typeof restoreFields>;
export const restoredRow = record("kv restored", { id: i64, revision: u53 });

const stateFields = {
  revision: u53,
  /** The oldest revision that can be read or watched; 0 before the first compaction. */
  compacted: u53,
  /** The events below this revision have been erased. */
  swept: u53,
  /** The size of the events and old values that are not erased. */
  historyBytes: u53,
  leaseCount: u32,
  /** When format 3 began. Keys written later keep their metadata (head) and their value in separate rows. */
  headsAfter: addedField(1, struct({ version: u53, revision: u53 })),
  removal: addedField(2, struct(removalFields)),
  /** The lease clock (lease-clock.ts), or null for 0. Only a cluster of format 8 has one. */
  leaseClockMs: addedField(3, u53),
  /** The restore in progress. Only a cluster of format 9 has one. */
  restore: addedField(4, struct(restoreFields)),
};
export type KvState = Infer<typeof stateFields>;
export const stateRow = record("kv state", stateFields);

/** The store's state row, or null in format 1. */
export function kvStateOf(view: Pick<View, "get">): KvState | null {
  const found = view.get(rowKeys.state);
  return found === null ? null : stateRow.decode(found.value);
}

/** Reads the KV state row, or null in format 1. Checks the format first, which is faster than a failed lookup. */
export const kvStateIfAny = (view: Pick<View, "get">): KvState | null =>
  (view.get(FORMAT_KEY)?.value[0] ?? 0) < REVISIONS_FORMAT ? null : kvStateOf(view);

export function putState(state: KvState): Op {
  invariant(state.compacted <= state.revision, "kv: the newest revision is not compacted away");
  invariant(state.swept <= state.revision, "kv: the newest event is not swept");
  invariant(state.swept <= (state.removal?.revision ?? state.swept), "kv: no removal is swept");
  invariant(state.historyBytes >= 0, "kv: no more history is erased than was written");
  invariant(state.leaseCount >= 0, "kv: no more leases end than were granted");
  return { op: "put", key: rowKeys.state, value: stateRow.encode(state) };
}

/** A key's metadata. `version` counts the puts since its creation, and `lease` is 0 if it has no lease. */
export const metaFields = { createRevision: u53, modRevision: u53, version: u53, lease: i64 };
export type KeyMeta = Infer<typeof metaFields>;
export const metaRow = record("kv meta", metaFields);

/** A key's head: the metadata that format 3 stores under `kv/key/` in place of the value. */
export const headRow = record("kv head", { ...metaFields, valueBytes: u32 });

export const INLINE_HEAD_FORMAT = 2;
/** The head of a restored key whose value has no row of its own. Only a cluster of format 9 has one. */
export const inlineHeadRow = record(
  "kv head",
  { ...metaFields, value: bytes(ETCD_VALUE_BYTES_MAX) },
  INLINE_HEAD_FORMAT,
);

/** Whether the value of this revision was written in format 3, and so has a row of its own. */
export const hasValueRow = ({ headsAfter }: KvState, modRevision: number): boolean =>
  headsAfter !== null && modRevision > headsAfter.revision;

/** The row key of the value written at `modRevision`. Format 2 creates the row only when the value is replaced. */
export const valueKey = (state: KvState, modRevision: number, key: Uint8Array): Uint8Array =>
  (hasValueRow(state, modRevision) ? values : olds)(u64be(modRevision), key);

const meta = nullable(struct(metaFields));
const changeFields = { key: bytes(KV_KEY_BYTES_MAX), before: meta, after: meta };
export type KvKeyChange = Infer<typeof changeFields>;
/** What one revision changed, in order. */
export type RevisionEvent = readonly KvKeyChange[];
export const deletesKey = (event: RevisionEvent): boolean =>
  event.some(({ after }) => after === null);
const event = list(struct(changeFields), REQUEST_KEYS_MAX);
/** The events in one row have at most this many changes together, unless there is only one event. */
export const GROUP_CHANGES_MAX = 128;
const GROUP_FORMAT = 2;
const PART_FORMAT = 3;
/** A format 2 history row, which holds one revision's changes. `bytes` is its share of `historyBytes`. */
export const eventRow = record("kv revision", { bytes: u53, changes: event });
const groupFields = { bytes: u53, events: list(event, GROUP_CHANGES_MAX) };
/** A format 3 history row: consecutive events of one Paxos version, keyed by the last event's revision. */
export const eventGroupRow = record("kv revisions", groupFields, GROUP_FORMAT);

/** A history row with one part of a bulk delete's changes. */
export const eventPartRow = record(
  "kv part",
  { bytes: u53, changes: event, isLast: flag },
  PART_FORMAT,
);

/** The events of one history row. If `isLast` is false, its one event continues in the next. */
export type EventGroup = Infer<typeof groupFields> & { readonly isLast?: boolean };

export function decodeEventGroup(row: Uint8Array): EventGroup {
  if (row[0] === GROUP_FORMAT) return eventGroupRow.decode(row);
  const { changes, ...rest } = (row[0] === PART_FORMAT ? eventPartRow : eventRow).decode(row);
  return { ...rest, events: [changes] };
}

/** A token's name; empty for the administrator. */
export const tokenName = text(64);
const leaseFields = {
  ttlSeconds: u53,
  owner: tokenName,
  /** Whether the lease is partly revoked, with keys still to be deleted. It then counts as gone. */
  isEnding: flag,
  /** Format 3: whether a put on `/kv/` created the lease for one key. Such a lease ends once it has no key. */
  isOfKey: addedField(1, flag),
  /** The lease's deadline on the lease clock, or null if it may have been renewed since. Only a cluster of format 8 has one. */
  stampMs: addedField(2, u53),
};
export type Lease = Infer<typeof leaseFields>;
export const leaseRow = record("kv lease", leaseFields);

export const tokenFields = {
  /** SHA-256 of the secret. Null if the holder shows a client certificate instead. */
  hash: nullable(fixed(32)),
  grants: list(struct({ ...spanFields, mayWrite: flag }), GRANT_COUNT_MAX),
};
/** The patterns of the volumes that a token opens, if any. Only a cluster of format 8 has such tokens. */
export const tokenVolumes = addedField(2, list(text(VOLUME_PATTERN_BYTES_MAX), GRANT_COUNT_MAX));
const storedTokenFields = {
  ...tokenFields,
  /** Format 3: the hash of the former secret, which is valid until the rotation is finished. */
  oldHash: addedField(1, fixed(32)),
  volumes: tokenVolumes,
};
export type Token = Infer<typeof storedTokenFields>;
export const tokenRow = record("kv token", storedTokenFields);

/**
 * After a recovery, revisions continue at this multiple of the version. That version comes from the
 * clock (paxos/cluster/version-jump.ts), so they stay ahead of any history that averages under 80,000 writes a second.
 * They have 14 digits until 2058. Some JSON libraries, such as Lua's cjson, round longer numbers.
 */
export const REVISIONS_PER_VERSION = 4;
/**
 * The multiples of the version that a recovery tries in turn, until one exceeds the current revision,
 * which an import or a wrong clock may have raised. Releases up to 0.4.0 always used the last multiple,
 * so a store that they recovered goes on using it.
 */
const MULTIPLES: readonly number[] = [REVISIONS_PER_VERSION, 8, 16, 100];
const LOST_REVISIONS_MAX = 1_000_000_000_000;

/** Returns the writes with which a recovery jumps above every earlier revision and compacts the history. */
export function revisionJumpOps(
  view: Pick<View, "get">,
  { version, isFromClock }: VersionJump,
): Op[] {
  const state = kvStateOf(view);
  if (state === null) return [];
  const fromClock = isFromClock ? MULTIPLES.map((multiple) => multiple * version) : [];
  const revision =
    fromClock.find((each) => each > state.revision) ?? state.revision + LOST_REVISIONS_MAX;
  // The lost history may have renewed any lease. With the clock at 0, each has its whole time again.
  return [putState({ ...state, revision, compacted: revision, leaseClockMs: null })];
}
