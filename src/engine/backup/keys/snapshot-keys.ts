/**
 * Reads the keys and leases of a file that `etcdctl snapshot save` wrote (docs/design/etcd-snapshots.md).
 * The file has the history of each key, so an index finds the newest entry of each.
 */
import { closeSync, constants, fstatSync, openSync, readSync } from "node:fs";
import { dataViewOf, equalBytes, lenientText, readU64be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { KvEntry } from "../../kv/commands.ts";
import { META } from "../../kv/etcd/bolt.ts";
import { type EtcdMessage, STORED_MESSAGES } from "../../kv/etcd/proto.ts";
import { bigintField, bytesField, numberField } from "../../kv/etcd/requests.ts";
import { REVISION_BYTES } from "../../kv/etcd/snapshot.ts";
import { LEASE_COUNT_MAX } from "../../kv/leases.ts";
import { REVISION_MAX } from "../../kv/restore.ts";
import { startsWith } from "../../kv/staged.ts";
import { TTL_SECONDS_MAX } from "../../wire/paxos-messages.ts";
import type { ReportBytes } from "../progress.ts";
import { type BoltFile, BoltReader, beginsAsBolt, type FoundItem } from "./bolt-reader.ts";
import { KeyIndex } from "./key-index.ts";
import type { SavedKeys } from "./saved-keys.ts";

const HASH_BYTES = 32;
/** A database's size is a multiple of this, which is how etcd tells whether a hash follows it. */
const SECTOR_BYTES = 512;
const HASHED_BYTES = 1_024 * 1_024;
const TOMBSTONE = "t".charCodeAt(0);

export function openSnapshotFile(path: string): BoltFile & Disposable {
  // Opening a named pipe would otherwise wait for its writer, beyond the reach of a signal.
  const fd = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
  const stats = fstatSync(fd);
  if (!stats.isFile()) {
    closeSync(fd);
    throw new EngineError(
      "USAGE",
      `${path} is no regular file, and a snapshot is read repeatedly`,
      {
        hint: "save the snapshot as a file, and name that",
      },
    );
  }
  const damaged = (problem: string): EngineError =>
    new EngineError("SNAPSHOT_DAMAGED", `${path} is no intact snapshot of etcd: ${problem}`);
  return {
    bytes: stats.size,
    damaged,
    read(at, length) {
      const bytes = new Uint8Array(length);
      if (readSync(fd, bytes, 0, length, at) < length) throw damaged("it has shrunk meanwhile");
      return bytes;
    },
    [Symbol.dispose]: () => closeSync(fd),
  };
}

/** Checks the hash at the end of a snapshot, and returns the database before it. */
function checkedDatabase(file: BoltFile, advance: ReportBytes): BoltFile {
  if (!beginsAsBolt(file.read(0, Math.min(file.bytes, META.end))))
    throw file.damaged("it does not begin as one; if it is compressed, unpack it first");
  if (file.bytes % SECTOR_BYTES !== HASH_BYTES)
    throw file.damaged("it ends without a hash, so it is cut short or a copy of a member's `db`");
  const bytes = file.bytes - HASH_BYTES;
  const hash = new Bun.CryptoHasher("sha256");
  for (let at = 0; at < bytes; at += HASHED_BYTES) {
    const part = file.read(at, Math.min(HASHED_BYTES, bytes - at));
    hash.update(part);
    advance(part.length);
  }
  if (!equalBytes(hash.digest(), file.read(bytes, HASH_BYTES)))
    throw file.damaged("it does not match the hash at its end");
  return { ...file, bytes };
}

function decoded(
  file: BoltFile,
  name: keyof typeof STORED_MESSAGES,
  bytes: Uint8Array,
): EtcdMessage {
  try {
    return STORED_MESSAGES[name].decode(bytes) as object as EtcdMessage;
  } catch {
    throw file.damaged(`it has a malformed ${name === "lease" ? "lease" : "key"}`);
  }
}

function revisionIn(file: BoltFile, bytes: Uint8Array): number {
  const isWhole = bytes.length === REVISION_BYTES || bytes[REVISION_BYTES] === TOMBSTONE;
  const revision = isWhole ? readU64be(bytes) : null;
  if (revision === null || revision > REVISION_MAX) throw file.damaged("a revision is impossible");
  return revision;
}

function entryIn(file: BoltFile, bytes: Uint8Array): KvEntry {
  const row = decoded(file, "keyValue", bytes);
  return {
    key: bytesField(row["key"]),
    value: bytesField(row["value"]),
    createRevision: numberField(row["create_revision"]),
    modRevision: numberField(row["mod_revision"]),
    version: numberField(row["version"]),
    lease: bigintField(row["lease"]),
  };
}

/** Reads the time to live of each lease. */
function leaseTimesIn(file: BoltFile, items: Iterable<FoundItem>): Map<bigint, number> {
  const times = new Map<bigint, number>();
  for (const { key, value } of items) {
    const lease = decoded(file, "lease", value);
    const [id, ttl] = [bigintField(lease["ID"]), numberField(lease["TTL"])];
    if (id === 0n || key.length !== 8 || dataViewOf(key).getBigInt64(0) !== id)
      throw file.damaged("a lease has a wrong ID");
    if (times.set(id, Math.min(Math.max(ttl, 0), TTL_SECONDS_MAX)).size > LEASE_COUNT_MAX)
      throw new EngineError("INPUT_TOO_LARGE", `the snapshot has over ${LEASE_COUNT_MAX} leases`);
  }
  return times;
}

/** Checks the whole snapshot, and indexes its keys of a prefix. Throws SNAPSHOT_DAMAGED. */
export function readSnapshotKeys(
  whole: BoltFile,
  prefix: Uint8Array,
  advance: ReportBytes,
): SavedKeys {
  const file = checkedDatabase(whole, advance);
  const reader = new BoltReader(file);
  const bucket = (name: string): Iterable<FoundItem> => {
    const items = reader.bucket(name);
    if (items === null) throw file.damaged(`this database has no bucket \`${name}\``);
    return items;
  };
  let revision = 1;
  // A compaction may have erased the entries of the newest revisions.
  for (const { key, value } of bucket("meta"))
    if (/^(finished|scheduled)CompactRev$/.test(lenientText(key.subarray(0, 32))))
      revision = Math.max(revision, revisionIn(file, value));
  const times = leaseTimesIn(file, bucket("lease"));
  const index = new KeyIndex();
  for (const item of bucket("key")) {
    const [own, entry] = [revisionIn(file, item.key), entryIn(file, item.value)];
    revision = Math.max(revision, own);
    advance(0, item.value.length);
    // `etcdutl snapshot restore --bump-revision` leaves an entry without a key.
    if (entry.key.length === 0 || !startsWith(entry.key, prefix)) continue;
    const isDelete = item.key.length > REVISION_BYTES;
    const { createRevision, modRevision, version } = entry;
    const isPossible = modRevision === own && createRevision > 0 && createRevision <= own;
    if (!isDelete && !(isPossible && version > 0 && Number.isSafeInteger(version)))
      throw file.damaged(`a key of revision ${own} has impossible revisions`);
    index.add(entry.key, { at: isDelete ? 0 : item.valueAt, length: item.value.length });
  }
  return {
    revision,
    prefix,
    entries: () => index.current().map(({ at, length }) => entryIn(file, file.read(at, length))),
    leaseOf: (id) => ({ id, ttlSeconds: times.get(id) ?? 0, owner: "", isOfKey: false }),
    leaseIds: () => times.keys(),
  };
}
