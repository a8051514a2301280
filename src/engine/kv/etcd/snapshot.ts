/**
 * The answer to `Snapshot`, which a worker thread streams (docs/design/etcd-snapshots.md): the newest
 * keys and the leases, as etcd's database would hold them after a compaction, and then its SHA-256.
 */
import { concatBytes, u64be, utf8, writeU64be } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import { userKeyOf } from "../../paxos/services/kv.ts";
import { type LargeRead, type ReadSteps, rowsUnder } from "../../paxos/services/large-read.ts";
import { prefixEnd } from "../../store/keys.ts";
import { KV_KEY_BYTES_MAX } from "../../wire/paxos-messages.ts";
import type { KvEntry, KvFaultCode } from "../commands.ts";
import { decodeKeyState, type KeyState } from "../heads.ts";
import { type KeyMeta, kvStateOf, leaseIdIn, leaseRow, NO_BYTES, rowKeys } from "../schema.ts";
import { STAGED_ROWS } from "../staged.ts";
import {
  currentKeyState,
  entryAt,
  isBulkDeleted,
  type KvView,
  kvViewOf,
  rowSpanOf,
  withValue,
} from "../stored.ts";
import {
  type BoltBucket,
  type BoltItem,
  BUCKET_BYTES_MAX,
  boltBytes,
  itemBytes,
  writeBolt,
} from "./bolt.ts";
import { EVERY_KEY } from "./hash.ts";
import { keyValueBytes } from "./long-answers.ts";
import { type Encoding, frameResponse } from "./pieces.ts";
import { ETCD_METHODS, int64, STORED_MESSAGES } from "./proto.ts";
import { keyValueOf } from "./responses.ts";

const STEP_ROWS = 512;
/** The most bytes of the file in one message. */
const BLOB_BYTES = 1_024 * 1_024;
/** The memory for the names of the keys that one scan sorts by revision, and what each takes besides its name. */
const WINDOW_BYTES = 32 * 1_024 * 1_024;
const NAME_BYTES = 128;
/** The number of keys that are sampled for each window, to find its bounds. */
const WINDOW_SAMPLES = 256;
/** The size of a key in the bucket `key`: the revision, an underscore, and a place within that revision. */
export const REVISION_BYTES = 17;
const LEASE_BYTES_MAX = itemBytes(8, 24);
const SMALL_BUCKET_BYTES = 2_048;
/** The name in the tombstone that marks the newest revision. No key can have it. */
const NO_KEY = new Uint8Array(KV_KEY_BYTES_MAX + 1).fill(0xff);

/** A key's place in the file: its revision, and its rank among all keys. */
type Place = { readonly revision: number; readonly rank: number };
const isBelow = (revision: number, rank: number, bound: Place): boolean =>
  revision < bound.revision || (revision === bound.revision && rank < bound.rank);

function revisionKey(revision: number, rank = 0): Uint8Array {
  const key = new Uint8Array(REVISION_BYTES);
  writeU64be(key, 0, revision);
  key[8] = "_".charCodeAt(0);
  writeU64be(key, 9, rank);
  return key;
}

/** Passes each current key and its rank to `take`. */
function* scan(source: KvView, take: (head: KeyState, rank: number) => void): Generator<undefined> {
  const { from, end } = rowSpanOf(EVERY_KEY);
  let rank = 0;
  for (const row of source.view.range(from, end)) {
    const key = userKeyOf(row.key);
    if (!isBulkDeleted(source, key, row)) take(decodeKeyState(source, key, row), rank);
    if (++rank % STEP_ROWS === 0) yield;
  }
}

/** Measures the bucket `key`. `bounds` cut its keys into windows of about `windowBytes`. */
function* survey(
  source: KvView,
  windowBytes: number,
): Generator<undefined, { readonly bytes: number; readonly bounds: Place[] }> {
  const samples: Place[] = [];
  let [bytes, unsampledBytes] = [0, 0];
  yield* scan(source, (head, rank) => {
    bytes += itemBytes(REVISION_BYTES, keyValueBytes(head));
    unsampledBytes += NAME_BYTES + (4 * head.key.length) / 3;
    for (; unsampledBytes > 0; unsampledBytes -= windowBytes / WINDOW_SAMPLES)
      samples.push({ revision: head.modRevision, rank });
  });
  samples.sort((a, b) => a.revision - b.revision || a.rank - b.rank);
  return { bytes, bounds: samples.filter((_, at) => (at + 1) % WINDOW_SAMPLES === 0) };
}

/** What a window keeps of a key. Its name is in base64, because a string takes less memory than an array. */
type ListedKey = KeyMeta & {
  readonly name: string;
  readonly rank: number;
  readonly isInline: boolean;
};

/** Rows of values lie in the order of their revisions. A lookup of the key between two of them would lose their pages. */
function entryOf(source: KvView, listed: ListedKey): KvEntry {
  const key = Uint8Array.fromBase64(listed.name);
  if (!listed.isInline) return entryAt(source, key, listed);
  const head = currentKeyState(source, key);
  invariant(head !== null, "the rows of a large read do not change");
  return withValue(source, head);
}

/** Yields the keys in the order of their revisions, with one scan for each window. */
function* keyItems(source: KvView, bounds: readonly Place[]): Generator<BoltItem | undefined> {
  let from: Place = { revision: 0, rank: 0 };
  let newest = 1;
  for (const to of [...bounds, { revision: Number.POSITIVE_INFINITY, rank: 0 }]) {
    const listed: ListedKey[] = [];
    yield* scan(source, ({ key, value, createRevision, modRevision, version, lease }, rank) => {
      if (isBelow(modRevision, rank, from) || !isBelow(modRevision, rank, to)) return;
      const [name, isInline] = [key.toBase64(), value !== null];
      listed.push({ name, rank, isInline, createRevision, modRevision, version, lease });
    });
    for (const each of listed.sort((a, b) => a.modRevision - b.modRevision)) {
      const entry = entryOf(source, each);
      newest = entry.modRevision;
      yield {
        key: revisionKey(newest, each.rank),
        value: STORED_MESSAGES.keyValue.encode(keyValueOf(entry, entry.value)).finish(),
      };
    }
    from = to;
  }
  // etcd's tools take the last item's revision for that of the snapshot, also when they raise it.
  if (newest < source.state.revision)
    yield {
      key: concatBytes(revisionKey(source.state.revision), utf8("t")),
      value: STORED_MESSAGES.keyValue.encode({ key: NO_KEY }).finish(),
    };
}

function* leaseItems({ view }: KvView): Generator<BoltItem> {
  for (const { key, value } of view.range(rowKeys.leases, prefixEnd(rowKeys.leases))) {
    const { ttlSeconds, isEnding } = leaseRow.decode(value);
    const message = { ID: int64(leaseIdIn(key)), TTL: ttlSeconds };
    if (!isEnding)
      yield {
        key: key.slice(rowKeys.leases.length),
        value: STORED_MESSAGES.lease.encode(message).finish(),
      };
  }
}

/** The bucket `meta`. etcd tells the layout of 3.5, which all releases read, by `confState` and `term`. */
function metaItems({ state: { revision } }: KvView): BoltItem[] {
  const compacted = revision > 1 ? revisionKey(revision) : null;
  const values = {
    confState: utf8('{"auto_leave":false}'),
    consistent_index: u64be(1),
    finishedCompactRev: compacted,
    scheduledCompactRev: compacted,
    term: u64be(1),
  };
  return Object.entries(values).flatMap(([name, value]) =>
    value === null ? [] : [{ key: utf8(name), value }],
  );
}

const bucket = (name: string, bytes = 0, items: BoltBucket["items"] = []): BoltBucket => ({
  name: utf8(name),
  bytes,
  items,
});

type SnapshotAsk = {
  readonly encoding: Encoding;
  readonly header: object;
  readonly windowBytes?: number;
};

function* messageOf(message: object, encoding: Encoding): ReadSteps<void> {
  const bytes = ETCD_METHODS.snapshot.encodeIn(message, encoding);
  const pieces = encoding === "json" ? [utf8('{"result":'), bytes, utf8("}")] : [bytes];
  yield concatBytes(...frameResponse(pieces, encoding));
}

export const snapshotRead: LargeRead<SnapshotAsk, KvFaultCode | null> = {
  name: "snapshot.save",
  spansOf: () => [
    rowSpanOf(EVERY_KEY),
    STAGED_ROWS,
    ...[rowKeys.state, rowKeys.values, rowKeys.metas, rowKeys.leases].map(rowsUnder),
  ],
  *run({ view }, { encoding, header, windowBytes = WINDOW_BYTES }) {
    const state = kvStateOf(view);
    invariant(state !== null, "the etcd API reads a store that has revisions");
    const source = kvViewOf(view, state);
    const { bytes, bounds } = yield* survey(source, windowBytes);
    if (bytes > BUCKET_BYTES_MAX) return "too-large";
    let leaseCount = 0;
    for (const _ of leaseItems(source)) if (++leaseCount % STEP_ROWS === 0) yield;
    const buckets = [
      ...["alarm", "auth", "authRoles", "authUsers", "cluster"].map((name) => bucket(name)),
      bucket("key", bytes + SMALL_BUCKET_BYTES, keyItems(source, bounds)),
      bucket("lease", leaseCount * LEASE_BYTES_MAX, leaseItems(source)),
      ...["members", "members_removed"].map((name) => bucket(name)),
      bucket("meta", SMALL_BUCKET_BYTES, metaItems(source)),
    ];
    const headed = { header: { ...header, revision: state.revision } };
    const hash = new Bun.CryptoHasher("sha256");
    let leftBytes = boltBytes(buckets);
    for (const pages of writeBolt(buckets)) {
      if (pages === undefined) yield;
      for (let rest = pages ?? NO_BYTES; rest.length > 0; rest = rest.subarray(BLOB_BYTES)) {
        const blob = rest.subarray(0, BLOB_BYTES);
        hash.update(blob);
        leftBytes -= blob.length;
        yield* messageOf({ ...headed, remaining_bytes: leftBytes, blob }, encoding);
      }
    }
    yield* messageOf({ ...headed, blob: hash.digest() }, encoding);
    return null;
  },
};

export const READS = [snapshotRead];
