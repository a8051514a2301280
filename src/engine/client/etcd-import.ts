/**
 * Copies a running etcd into the store, as of one revision (docs/store.md).
 */

import { setTimeout as sleep } from "node:timers/promises";
import { keySuccessor } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { restoreIdOf } from "../base/sha256.ts";
import { callAdminPort } from "../calls/admin-client.ts";
import { keyText } from "../kv/api/line.ts";
import { IMPORT_COUNT_MAX, type KvCommand, type KvEntry, kvCommandCodec } from "../kv/commands.ts";
import { type EtcdMessage, int64 } from "../kv/etcd/proto.ts";
import { bigintField, bytesField, numberField } from "../kv/etcd/requests.ts";
import { IDEMPOTENT_RETRY_CODES } from "../operations/round-robin.ts";
import { ETCD_VALUE_BYTES_MAX, KV_KEY_BYTES_MAX } from "../wire/paxos-messages.ts";
import { tryEachNode } from "./ask-in-turn.ts";
import type { ClientCluster } from "./cluster.ts";
import { splitIfTooLarge } from "./etcd.ts";
import type { EtcdSource } from "./etcd-source.ts";
import { markImport } from "./import-mark.ts";

const ZERO = Uint8Array.of(0);
/** Keys per read from etcd. A page stays below 1 GiB even if every value has etcd's default maximum size. */
const PAGE_COUNT = IMPORT_COUNT_MAX;
const KEYS_PAGE_COUNT = 10_000;
const STEP_BYTES = 768 * 1_024;
const SWEEP_WAIT_MS = 200;
const LEASE_CALLS_MAX = 64;

export type EtcdImportResult = {
  readonly imported: number;
  readonly leases: number;
  /** The number of keys whose lease had ended at the source before they were copied. */
  readonly expired: number;
  readonly sourceRevision: number;
  readonly revision: number;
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

/** Cuts keys into batches for one command each. */
export function* stepsOf(entries: Iterable<KvEntry>): Generator<KvEntry[]> {
  let step: KvEntry[] = [];
  let bytes = 0;
  for (const entry of entries) {
    const size = 4 * entry.key.length + entry.value.length;
    if (step.length === IMPORT_COUNT_MAX || (step.length > 0 && bytes + size > STEP_BYTES)) {
      yield step;
      step = [];
      bytes = 0;
    }
    step.push(entry);
    bytes += size;
  }
  if (step.length > 0) yield step;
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

export async function importEtcd(
  source: EtcdSource,
  cluster: ClientCluster,
  timeoutMs: number,
): Promise<EtcdImportResult> {
  const send = async (command: KvCommand): Promise<number> => {
    const body = { command: kvCommandCodec.encode(command).toBase64() };
    for (; ; await sleep(SWEEP_WAIT_MS)) {
      const { revision, more } = await tryEachNode(cluster, {
        timeoutMs,
        tryNext: IDEMPOTENT_RETRY_CODES,
        ask: (node, leftMs) => callAdminPort(node, "POST /store/import", leftMs, { body }),
      });
      if (!more) return revision;
    }
  };
  const { pages, revision: sourceRevision } = await pagesOf(source);
  const since = await send({ kind: "begin-import", revision: sourceRevision });
  // All imports from etcd share one ID: each needs an empty store, so it supersedes any unfinished one.
  const id = restoreIdOf("etcd");
  await markImport(cluster, timeoutMs, { id, hasEnded: false });
  const ttls = new Map<bigint, number>();
  const leasesOf = (ids: readonly bigint[]): { id: bigint; ttlSeconds: number }[] =>
    [...new Set(ids)].flatMap((id) =>
      ttls.get(id) ? [{ id, ttlSeconds: ttls.get(id) ?? 0 }] : [],
    );
  let revision = since;
  let imported = 0;
  let expired = 0;
  const write = async (all: readonly KvEntry[]): Promise<void> => {
    for (const step of stepsOf(all))
      await splitIfTooLarge(step, async (entries) => {
        const leases = leasesOf(entries.map(({ lease }) => lease));
        revision = await send({ kind: "import", since, leases, entries });
      });
    imported += all.length;
  };
  const read = async ({ key, end }: Page): Promise<KvEntry[]> =>
    listIn(
      await source.call("range", { key, range_end: end, revision: sourceRevision }),
      "kvs",
    ).map(entryOf);

  // A lease's time runs from its import, so keys that have one come last.
  const withLeases: Page[] = [];
  for (const page of pages) {
    const entries = await read(page);
    const plain = entries.filter(({ lease }) => lease === 0n);
    if (plain.length < entries.length) withLeases.push(page);
    await write(plain);
  }
  for (const page of withLeases) {
    const leased = (await read(page)).filter(({ lease }) => lease !== 0n);
    await learnLeases(
      source,
      leased.map(({ lease }) => lease),
      ttls,
    );
    const live = leased.filter(({ lease }) => ttls.get(lease) !== 0);
    expired += leased.length - live.length;
    await write(live);
  }
  const others = listIn(await source.call("leases", {}), "leases")
    .map(({ ID }) => bigintField(ID))
    .filter((id) => !ttls.has(id));
  await learnLeases(source, others, ttls);
  for (let at = 0; at < others.length; at += IMPORT_COUNT_MAX)
    await splitIfTooLarge(leasesOf(others.slice(at, at + IMPORT_COUNT_MAX)), async (leases) => {
      revision = await send({ kind: "import", since, leases, entries: [] });
    });
  await markImport(cluster, timeoutMs, { id, hasEnded: true });
  const leases = [...ttls.values()].filter((ttl) => ttl > 0).length;
  return { imported, leases, expired, sourceRevision, revision };
}
