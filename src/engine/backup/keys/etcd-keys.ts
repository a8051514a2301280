/**
 * Reads the keys and leases of a running etcd for an import, as of one revision (docs/store.md).
 */

import { keySuccessor } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { EtcdSource } from "../../client/etcd-source.ts";
import { keyText } from "../../kv/api/line.ts";
import { IMPORT_COUNT_MAX, type KvEntry, type SavedLease } from "../../kv/commands.ts";
import { type EtcdMessage, int64 } from "../../kv/etcd/proto.ts";
import { bigintField, bytesField, numberField } from "../../kv/etcd/requests.ts";
import { NO_BYTES } from "../../kv/schema.ts";
import { ETCD_VALUE_BYTES_MAX, KV_KEY_BYTES_MAX } from "../../wire/paxos-messages.ts";
import { type RestoreStep, stepsOf } from "./send-keys.ts";

const ZERO = Uint8Array.of(0);
/** Keys per read from etcd. A page stays below 1 GiB even if every value has etcd's default maximum size. */
const PAGE_COUNT = IMPORT_COUNT_MAX;
const KEYS_PAGE_COUNT = 10_000;
const LEASE_CALLS_MAX = 64;

/** What has been read so far. */
export type EtcdTally = {
  imported: number;
  leases: number;
  /** The number of keys whose lease had ended at the source before they were copied. */
  expired: number;
  sourceRevision: number;
};

type Page = { readonly key: Uint8Array; readonly end: Uint8Array };

const listIn = (answer: EtcdMessage, name: string): EtcdMessage[] =>
  (answer[name] ?? []) as EtcdMessage[];

function entryOf(row: EtcdMessage): KvEntry {
  const [key, value] = [bytesField(row["key"]), bytesField(row["value"])];
  if (key.length > KV_KEY_BYTES_MAX || value.length > ETCD_VALUE_BYTES_MAX)
    throw new EngineError(
      "INPUT_TOO_LARGE",
      `the key ${keyText(key.subarray(0, 100))} has ${key.length} bytes and a value of ${value.length}: at most ${KV_KEY_BYTES_MAX} and ${ETCD_VALUE_BYTES_MAX}`,
    );
  return {
    key,
    value,
    createRevision: numberField(row["create_revision"]),
    modRevision: numberField(row["mod_revision"]),
    version: numberField(row["version"]),
    lease: bigintField(row["lease"]),
  };
}

/** Splits etcd's keys into bounded ranges. etcd counts all keys up to a range's end, so open ranges are slow. */
async function pagesOf(source: EtcdSource): Promise<{ pages: Page[]; revision: number }> {
  const pages: Page[] = [];
  let revision = 0;
  for (let key: Uint8Array = ZERO, more = true; more;) {
    const request = { key, range_end: ZERO, revision, keys_only: true, limit: KEYS_PAGE_COUNT };
    const answer = await source.call("range", request);
    revision ||= numberField((answer["header"] as EtcdMessage | null)?.["revision"]);
    const keys = listIn(answer, "kvs").map((row) => entryOf(row).key);
    for (let at = 0; at < keys.length; at += PAGE_COUNT) {
      const end = keySuccessor(keys[Math.min(at + PAGE_COUNT, keys.length) - 1] as Uint8Array);
      pages.push({ key, end });
      key = end;
    }
    more = answer["more"] === true && keys.length > 0;
  }
  return { pages, revision };
}

/** Adds the time to live of each of these leases to `known`, and 0 for one that has ended. */
async function learnLeases(
  source: EtcdSource,
  ids: readonly bigint[],
  known: Map<bigint, number>,
): Promise<void> {
  const unknown = [...new Set(ids)].filter((id) => !known.has(id));
  const learn = async (id: bigint): Promise<void> => {
    const answer = await source.call("timeToLive", { ID: int64(id) });
    known.set(id, numberField(answer["TTL"]) < 0 ? 0 : numberField(answer["grantedTTL"]));
  };
  while (unknown.length > 0) await Promise.all(unknown.splice(0, LEASE_CALLS_MAX).map(learn));
}

/** Yields the steps that import all that etcd has, and counts it in `tally`. */
export async function* etcdSteps(
  source: EtcdSource,
  tally: EtcdTally,
): AsyncGenerator<RestoreStep> {
  const { pages, revision } = await pagesOf(source);
  tally.sourceRevision = revision;
  const begin = { prefix: NO_BYTES, sourceRevision: revision, isCopy: false, comparedAt: null };
  yield { kind: "restore-begin", ...begin };
  const ttls = new Map([[0n, 0]]);
  const leaseIdsOf = (entries: readonly KvEntry[]): bigint[] => entries.map(({ lease }) => lease);
  const leasesOf = (ids: readonly bigint[]): SavedLease[] =>
    [...new Set(ids)]
      .map((id) => ({ id, ttlSeconds: ttls.get(id) ?? 0, owner: "", isOfKey: false }))
      .filter(({ ttlSeconds }) => ttlSeconds > 0);
  for (const { key, end } of pages) {
    const page = await source.call("range", { key, range_end: end, revision });
    const all = listIn(page, "kvs").map(entryOf);
    await learnLeases(source, leaseIdsOf(all), ttls);
    const live = all.filter(({ lease }) => lease === 0n || ttls.get(lease) !== 0);
    tally.imported += live.length;
    tally.expired += all.length - live.length;
    for (const entries of stepsOf(live))
      yield { kind: "restore-stage", entries, leases: leasesOf(leaseIdsOf(entries)) };
  }
  const others = listIn(await source.call("leases", {}), "leases")
    .map(({ ID }) => bigintField(ID))
    .filter((id) => !ttls.has(id));
  for (const ids of Iterator.from(others).chunks(IMPORT_COUNT_MAX)) {
    await learnLeases(source, ids, ttls);
    yield { kind: "restore-stage", entries: [], leases: leasesOf(ids) };
  }
  tally.leases = ttls.values().reduce((count, ttl) => count + Number(ttl > 0), 0);
}
