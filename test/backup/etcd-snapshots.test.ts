/**
 * The reader of etcd's snapshots. The fixtures were saved from etcd 3.4.16, 3.5.37, 3.6.18 and 3.7.5 after
 * `fillBySeed(client, 1, 60)`, and `served.json.gz` is the `contentsOf` each of them.
 */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { BoltReader } from "../../src/engine/backup/keys/bolt-reader.ts";
import { planRollback, restoredEntries } from "../../src/engine/backup/keys/saved-keys.ts";
import {
  rollbackSteps,
  type SendRestore,
  sendKeys,
} from "../../src/engine/backup/keys/send-keys.ts";
import { readSnapshotKeys } from "../../src/engine/backup/keys/snapshot-keys.ts";
import { concatBytes, dataViewOf, fromUtf8, joinBytes, utf8 } from "../../src/engine/base/bytes.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { sha256 } from "../../src/engine/base/sha256.ts";
import { META, writeBolt } from "../../src/engine/kv/etcd/bolt.ts";
import { ETCD_METHODS } from "../../src/engine/kv/etcd/proto.ts";
import { keyValueOf } from "../../src/engine/kv/etcd/responses.ts";
import { Bench, listed, put, remove, textOf } from "../kv/etcd/bench.ts";
import type { Json } from "../kv/etcd/client.ts";
import { fileOf, insist, keysInSnapshot, livePagesIn, snapshotOf } from "../kv/etcd/saving.ts";

const fixture = (name: string): Uint8Array =>
  Bun.gunzipSync(
    readFileSync(join(import.meta.dir, "../../fixtures/etcd-snapshots", `${name}.gz`)),
  );
const hashed = (database: Uint8Array): Uint8Array => concatBytes(database, sha256(database));
const PAGE_BYTES = 4_096;

/** A store whose snapshot has a branch and several leaves. */
function filledBench(): Bench {
  const bench = new Bench().upgraded().finalized();
  bench.run({ kind: "grant", id: 7n, ttlSeconds: 60 });
  for (let at = 0; at < 40; at++)
    bench.run(put(`k/${(at * 7) % 30}`, "v".repeat(at % 5 === 0 ? 50_000 : at), at % 3 ? 0n : 7n));
  bench.run(remove("k/1"));
  return bench;
}
const OWN = snapshotOf(filledBench(), 500);

test.each(["3.4", "3.5", "3.6", "3.7"])(
  "a snapshot of etcd %s has what that etcd served",
  (name) => {
    const served = JSON.parse(fromUtf8(fixture("served.json")));
    const saved = keysInSnapshot(fixture(`${name}.db`));
    const entries = [...saved.entries()];
    const kvs = entries.map((entry) => keyValueOf(entry, entry.value));
    expect((ETCD_METHODS.range.toJson({ kvs }) as Json)["kvs"]).toEqual(served.kvs);
    expect(
      Array.from(saved.leaseIds(), (id) => `${id} ${saved.leaseOf(id).ttlSeconds}`).sort(),
    ).toEqual(served.leases.map(({ ID, grantedTTL }: Json) => `${ID} ${grantedTTL}`));
    expect(saved.revision).toBe(served.revision);
  },
);

test("a snapshot has the keys in the order of their revisions, ends at the store's, and has no token", () => {
  const bench = filledBench();
  bench.run({
    kind: "create-token",
    name: "its-name",
    hash: utf8("h".repeat(32)),
    grants: [],
    volumes: null,
  });
  bench.run(put("gone", "a former value"));
  bench.run(remove("gone"));
  const file = snapshotOf(bench, 500);
  expect(Buffer.from(file).toString("latin1")).not.toMatch(/its-name|hhhh|former|kv\//);
  const saved = keysInSnapshot(file);
  expect(Array.from(saved.entries(), textOf)).toEqual(listed(bench));
  const items = new BoltReader(fileOf(file)).bucket("key")!;
  const revisions = Array.from(items, ({ key }) => Number(dataViewOf(key).getBigUint64(0)));
  expect([revisions.length, revisions.at(-1)]).toEqual([30, bench.source.state.revision]);
  expect([...keysInSnapshot(snapshotOf(new Bench().upgraded())).entries()]).toEqual([]);
});

/** Reads all of a file, and returns the code of its refusal. Any other error, and too much reading, fail the test. */
function refusalOf(bytes: Uint8Array): string | null {
  let readBytes = 0;
  const onRead = (length: number): void => {
    readBytes += length;
    if (readBytes > 20 * bytes.length + 1_000) throw new Error("the reader does not end");
  };
  let saved: ReturnType<typeof readSnapshotKeys>;
  try {
    saved = readSnapshotKeys(fileOf(bytes, onRead), utf8(""), () => {});
  } catch (error) {
    if (error instanceof EngineError) return error.code;
    throw error;
  }
  // What has passed the first reading must be fit to be staged.
  const entries = [...saved.entries()];
  expect(new Set(entries.map(({ key }) => key.toHex())).size).toBe(entries.length);
  for (const { createRevision: create, modRevision: mod, version } of entries)
    expect(0 < create && create <= mod && mod <= saved.revision && version > 0).toBe(true);
  return null;
}

const anyFile = fc.constantFrom(OWN, fixture("3.4.db"), fixture("3.7.db"));
const anyByte = fc.integer({ min: 1, max: 255 });

test("a file that is cut, extended or changed anywhere is refused", () => {
  void fc.assert(
    fc.property(anyFile, fc.nat(), anyByte, (file, number, mask) => {
      const at = number % file.length;
      const damaged = [
        file.subarray(0, at),
        file.subarray(0, at - (at % PAGE_BYTES) + 32 - (at >= file.length - 32 ? 32 : 0)),
        concatBytes(file, new Uint8Array(mask)),
        file.with(at, file[at]! ^ mask),
      ];
      for (const each of damaged) expect(refusalOf(each)).toBe("SNAPSHOT_DAMAGED");
    }),
    { numRuns: 60 },
  );
});

test("damage under a matching hash is refused or harmless, and ends the reader in bounded time", () => {
  const offset = fc.oneof(fc.nat(31), fc.nat(400), fc.nat(PAGE_BYTES - 1));
  const change = fc.tuple(fc.nat(), offset, fc.oneof(fc.nat(12), anyByte));
  let refusedCount = 0;
  void fc.assert(
    fc.property(anyFile, fc.array(change, { minLength: 1, maxLength: 4 }), (file, changes) => {
      const database = file.slice(0, -32);
      const nodes = Array.from({ length: database.length / PAGE_BYTES }, (_, id) => id).filter(
        (id) => dataViewOf(database).getBigUint64(id * PAGE_BYTES, true) === BigInt(id),
      );
      for (const [node, at, byte] of changes)
        database[nodes[node % nodes.length]! * PAGE_BYTES + at] = byte;
      const code = refusalOf(hashed(database));
      expect([null, "SNAPSHOT_DAMAGED"]).toContain(code);
      refusedCount += Number(code !== null);
    }),
    { numRuns: 400 },
  );
  expect(refusedCount).toBeGreaterThan(80);
});

test("a branch that leads to itself or twice to one leaf is refused", () => {
  const view = dataViewOf(OWN);
  const branch = Array.from({ length: OWN.length >> 12 }, (_, id) => id * PAGE_BYTES).find(
    (at) => view.getUint32(at, true) * PAGE_BYTES === at && view.getUint16(at + 8, true) === 1,
  )!;
  for (const [element, child] of [
    [1, branch / PAGE_BYTES],
    [2, view.getUint32(branch + 24, true)],
  ] as const) {
    const database = OWN.slice(0, -32);
    dataViewOf(database).setUint32(branch + 16 * element + 8, child, true);
    expect(refusalOf(hashed(database))).toBe("SNAPSHOT_DAMAGED");
  }
});

test("a foreign file is refused with its cause", () => {
  const other = writeBolt([{ name: utf8("logs"), bytes: 0, items: [] }]);
  const causes: [Uint8Array, string][] = [
    [new Uint8Array(0), "does not begin as one"],
    [Bun.gzipSync(OWN.slice()), "unpack it first"],
    [OWN.subarray(0, -32), "copy of a member's `db`"],
    [hashed(joinBytes([...other].filter((pages) => pages !== undefined))), "no bucket `meta`"],
    [hashed(OWN.slice(0, -32).with(PAGE_BYTES + META.root, 3)), "meta page"],
  ];
  for (const [file, cause] of causes) expect(() => keysInSnapshot(file)).toThrow(cause);
});

test("the plan compares values under the new prefix, and refuses a key that gets too long", async () => {
  const saved = keysInSnapshot(OWN, "k/2");
  const restore = { saved, target: utf8("x") };
  const [first, second] = [...restoredEntries(restore)].filter(({ lease }) => lease === 0n);
  const live = async function* () {
    const keys = [
      first,
      { key: second.key, value: utf8("other") },
      { key: utf8("xy"), value: utf8("") },
    ];
    yield { keys: [...keys, { key: utf8("xz"), value: utf8(""), isLeased: true }], revision: 1 };
  };
  const plan = await planRollback(restore, live(), () => {});
  const unleased = [...saved.entries()].filter(({ lease }) => lease === 0n);
  expect(plan).toMatchObject({
    added: { count: unleased.length - 2 },
    changed: { examples: [second.key] },
    deleted: { examples: [utf8("xy")] },
    unchanged: { examples: [first.key] },
    leased: { examples: [utf8("xz")] },
  });
  expect(unleased.length).toBeLessThan([...saved.entries()].length);
  expect(() => [...restoredEntries({ saved, target: new Uint8Array(1_000) })]).toThrow(
    "1001 bytes",
  );
});

test("a client that fails at any command has changed nothing or everything, and can run again", async () => {
  const restore = { saved: keysInSnapshot(OWN), target: utf8("") };
  const wanted = [...restore.saved.entries()].filter(({ lease }) => lease === 0n).map(textOf);
  const valuesOf = (lines: string[]): string[] => lines.map((line) => line.split(" ")[0]);
  const bench = new Bench().upgraded().finalized();
  for (const kind of ["restore-begin", "restore-stage", "restore-switch", null]) {
    insist(bench, remove("k", "l"));
    const send: SendRestore = async (command) => {
      const result = insist(bench, command) as Awaited<ReturnType<SendRestore>>;
      if (command.kind === kind) throw new EngineError("PAXOS_OUTCOME_UNKNOWN", "no answer");
      bench.run({ kind: "restore-step" });
      return result;
    };
    const hint = await sendKeys(
      rollbackSteps(restore, livePagesIn(bench, "")),
      send,
      () => {},
    ).then(
      () => "",
      (error: EngineError) => error.hint,
    );
    const hasSwitched = kind === null || kind === "restore-switch";
    expect([valuesOf(listed(bench)), hint?.startsWith("no key has changed")]).toEqual([
      hasSwitched ? valuesOf(wanted) : [],
      !hasSwitched,
    ]);
  }
});
