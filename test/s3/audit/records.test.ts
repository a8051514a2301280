/** The records that the leader writes, and what an auditor makes of them. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { publicKeyOf } from "../../../src/engine/base/ed25519.ts";
import { toPromise, until } from "../../../src/engine/host/task.ts";
import { Auditor, newAuditorState } from "../../../src/engine/s3/audit/auditor.ts";
import {
  compareVersions,
  type VersionListingEntry,
} from "../../../src/engine/s3/audit/comparison.ts";
import { AuditFindings } from "../../../src/engine/s3/audit/findings.ts";
import { AuditRelay } from "../../../src/engine/s3/audit/relay.ts";
import {
  auditHash,
  PieceHasher,
  parseRecord,
  signLeaf,
  verifyAuditLeaf,
  verifyLeafInPool,
} from "../../../src/engine/s3/metadata/audit/record.ts";
import {
  AuditTrail,
  auditOf,
  BACKLOG_COUNT_MAX,
} from "../../../src/engine/s3/metadata/audit/trail.ts";
import { deletionOf } from "../../../src/engine/s3/metadata/commands.ts";
import type { S3Rows } from "../../../src/engine/s3/metadata/rows.ts";
import {
  auditRow,
  keyParts,
  prefixes,
  rowKeys,
  stampId,
} from "../../../src/engine/s3/metadata/schema.ts";
import { listAllVersions } from "../../../src/engine/sim/s3/audit.ts";
import { DELETE, inBucket, Master } from "../master.ts";

const seedOf = (byte: number) => new Uint8Array(32).fill(byte);
const idOf = (byte: number) => publicKeyOf(seedOf(byte)).toHex();
const [SEED, ID] = [seedOf(1), idOf(1)];
const { bucketId } = inBucket;
const digests = [{ size: 0, sha256: auditHash("") }];

const start = (master: Master, id = ID, replaces: string | null = null) =>
  master.run({
    kind: "audit-start",
    ...inBucket,
    id,
    sealedSeed: SEED,
    saltKey: auditHash(id),
    replaces,
    isKeyLost: null,
  });

function audited(): Master {
  const master = new Master();
  master.upgrade();
  start(master);
  return master;
}

const textsOf = (master: Master) =>
  Array.from(master.rows.scan(rowKeys.recordTexts(bucketId)), ({ value }) => fromUtf8(value));
const recordsOf = (master: Master) => textsOf(master).map((text) => parseRecord(text)!);
const leafFor = (text: string, seed = SEED) =>
  signLeaf(seed, { id: ID, seq: parseRecord(text)!.seq, hash: auditHash(text) });
const logged = (master: Master, count: number) =>
  master.run({ kind: "audit-logged", items: [{ bucketId, count }] });

function auditorOf(texts: readonly string[]): Auditor {
  const rules = { nowMs: () => 0, allowsBypass: false };
  const auditor = new Auditor(newAuditorState("docs", ID, 0), rules, new AuditFindings());
  for (const text of texts) auditor.addRecord(text);
  auditor.findings.throwFirst();
  return auditor;
}

/** Throws what `step` has found. */
function check(auditor: Auditor, step: () => unknown): void {
  const before = auditor.findings.all().length;
  step();
  const [found] = auditor.findings.all().slice(before);
  if (found !== undefined) throw new Error(found.message);
}

const compare = (auditor: Auditor, listing: VersionListingEntry[]): void =>
  check(auditor, () => compareVersions(auditor, listing));

test("an audit begins once", () => {
  const master = new Master();
  master.upgrade();
  expect([start(master).error, start(master, idOf(2)).error]).toEqual(["", "OperationAborted"]);
});

test("every change has a record, and a refused or idle command has none", () => {
  const master = audited();
  master.put("a", { digests, by: "CK1" });
  master.put("a", { digests, ifNoneMatch: "*" });
  master.delete("never there");
  master.run({ kind: "tag", ...inBucket, key: "a", versionId: null, tags: [] });
  master.run({ kind: "configure", ...inBucket, name: "policy", json: "{}" });
  master.setVersioning("Enabled");
  const { stamp } = master.put("a", { digests });
  master.run({ ...DELETE, items: [{ ...deletionOf("a"), ifStamp: stamp }] });
  master.delete("a", "null");
  expect(
    recordsOf(master).map(({ by, op, key, detail }) => `${by} ${op} ${key ?? detail ?? ""}`.trim()),
  ).toEqual([
    "anonymous start",
    "anonymous ready",
    "CK1 put a",
    "anonymous tag a",
    "anonymous configure policy",
    "anonymous configure versioning Enabled",
    "anonymous put a",
    "lifecycle mark a",
    "anonymous delete a",
  ]);
  expect(new Set(recordsOf(master).map(({ salt }) => salt)).size).toBe(9);
});

test("a write that was not hashed is refused, and data under a customer key has no digest", () => {
  const master = audited();
  expect(master.put("a").error).toBe("AuditBegan");
  master.put("a", { digests, encryption: { isCustomer: true, sealedKey: SEED } });
  expect(recordsOf(master).at(-1)).not.toHaveProperty("sha256");
});

test("a bucket refuses changes once its backlog is full", () => {
  const { rows } = audited();
  const noteAt = (count: number) => {
    rows.put(rowKeys.audit(bucketId), auditRow.encode({ ...auditOf(rows, bucketId)!, count }));
    return () => new AuditTrail(rows, inBucket, 0).record({ op: "tag" });
  };
  expect(noteAt(BACKLOG_COUNT_MAX - 1)).not.toThrow();
  expect(noteAt(BACKLOG_COUNT_MAX)).toThrow(expect.objectContaining({ code: "AuditBacklog" }));
});

/** The leader may stop early, and is then sent the rest. */
function addMarkers(master: ReturnType<typeof audited>, count: number): void {
  for (let left = count; left > 0;)
    left -= master.run({ ...DELETE, items: Array(left).fill(deletionOf("a")) }).items.length;
}

test("the cursor only moves on, and a deleted bucket's rows go once all are in the log", () => {
  const master = audited();
  const rowCount = () =>
    [prefixes.audit, prefixes.auditWork, prefixes.record].map(
      (prefix) => [...master.rows.scan(prefix)].length,
    );
  logged(master, 9);
  logged(master, 1);
  expect([auditOf(master.rows, bucketId)?.logged, rowCount()]).toEqual([2, [1, 0, 2]]);
  master.setVersioning("Enabled");
  for (let round = 0; round < 5; round++) addMarkers(master, 1_000);
  for (const { version } of new Map(recordsOf(master).map((each) => [each.version, each])).values())
    if (version !== undefined) master.delete("a", version);
  expect(master.run({ kind: "delete-bucket", ...inBucket }).error).toBe("");
  const { count } = auditOf(master.rows, bucketId)!;
  logged(master, count - 1);
  expect(rowCount()).toEqual([1, 1, count]);
  logged(master, count);
  expect(rowCount()).toEqual([1, 1, count - 4_096]);
  logged(master, 0);
  expect(rowCount()).toEqual([0, 0, 0]);
});

test("a restart ends the old chain with the new ID, and that record gets a leaf unless its key is lost", () => {
  const waiting = (isKeyLost: true | null) => {
    const master = audited();
    const key = { id: idOf(2), sealedSeed: seedOf(2), saltKey: ID };
    master.run({ kind: "audit-start", ...inBucket, ...key, replaces: ID, isKeyLost });
    expect(recordsOf(master)[2]).toMatchObject({ op: "end", detail: idOf(2) });
    const ids = Array.from(master.rows.scan(prefixes.auditWork), (row) => keyParts.number(row.key));
    const audits = ids.map((id) => auditOf(master.rows, id)!);
    master.run({ kind: "audit-logged", items: ids.map((id) => ({ bucketId: id, count: 9 })) });
    expect([...master.rows.scan(prefixes.record)]).toHaveLength(5);
    return audits.map(({ id, logged, count }) => [id, logged, count]);
  };
  expect(waiting(null)).toEqual([
    [idOf(2), 3, 5],
    [ID, 2, 3],
  ]);
  expect(waiting(true)).toEqual([[idOf(2), 3, 5]]);
});

test("under load, the relay sends each leaf once, in few requests, and then lets the next ones gather", async () => {
  const master = audited();
  master.setVersioning("Enabled");
  let nowMs = 0;
  const ports = {
    self: "a",
    leader: () => "a",
    monotonicMs: () => nowMs,
    read: (work: (rows: S3Rows) => unknown) => work(master.rows),
    timer: (_ms: number, _name: string, done: () => void) => queueMicrotask(done),
  };
  const requests: (readonly Uint8Array[])[] = [];
  const log = {
    add: (leaves: readonly Uint8Array[]) => until((done) => done(void requests.push(leaves))),
    find: () => until<object>((done) => done({ count: 0 })),
  };
  const relay = new AuditRelay(ports as never, log as never, () => SEED);
  for (const [atMs, count] of [
    [2_000, 1_000],
    [2_900, 500],
    [3_000, 600],
  ] as const) {
    nowMs = atMs;
    addMarkers(master, count);
    await toPromise(relay.turn());
  }
  expect(requests.map(({ length }) => length)).toEqual([1_003, 1_024, 76]);
  expect(requests.flat()).toEqual(textsOf(master).map((text) => leafFor(text)));
});

test("a version is adopted once, only while it is there, and again after a restart", () => {
  const master = new Master();
  master.upgrade();
  const items = ["a", "b", "c"].map((key) => ({
    key,
    versionId: "null",
    stamp: master.put(key).stamp,
    digests,
  }));
  const adopt = (id: string, isLast: boolean) =>
    master.run({ kind: "audit-adopt", ...inBucket, id, items, isLast }).error;
  start(master);
  master.put("b", { digests });
  master.delete("c");
  expect([adopt(ID, false), adopt(ID, true), adopt(ID, true)]).toEqual([
    "",
    "",
    "OperationAborted",
  ]);
  const ops = () => recordsOf(master).map(({ op, key = "" }) => `${op} ${key}`.trim());
  expect(ops()).toEqual(["start", "put b", "delete c", "adopt a", "ready"]);
  compare(auditorOf(textsOf(master)), listAllVersions(master.rows, bucketId));
  start(master, idOf(2), ID);
  expect([adopt(ID, true), adopt(idOf(2), false)]).toEqual(["OperationAborted", ""]);
  expect(ops().slice(5)).toEqual(["end", "start", "adopt a"]);
});

test("whatever clients do, the records add up to the listing", async () => {
  const step = fc.tuple(fc.nat(5), fc.constantFrom("a", "b\n", "é"), fc.nat(30));
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 30, size: "max" }), (steps) => {
      const master = audited();
      const stamps = [0];
      for (const [kind, key, pick] of steps)
        if (kind < 2) stamps.push(master.put(key, { digests }).stamp);
        else if (kind === 2) stamps.push(master.delete(key).stamp);
        else if (kind === 3) master.setVersioning(pick % 2 === 0 ? "Enabled" : "Suspended");
        else master.delete(key, kind === 4 ? "null" : stampId(stamps[pick % stamps.length]!));
      const auditor = auditorOf(textsOf(master));
      const listing = listAllVersions(master.rows, bucketId);
      compare(auditor, listing);
      expect(auditor.known.all().length).toBe(listing.length);
    }),
    { numRuns: 100 },
  );
});

function history() {
  const master = audited();
  master.setVersioning("Enabled");
  for (const key of ["a", "a", "b"]) master.put(key, { digests });
  return { master, texts: textsOf(master), listing: listAllVersions(master.rows, bucketId) };
}

test("the auditor names a record that is dropped, moved, rewritten or impossible", () => {
  const { texts } = history();
  const edited = (at: number, from: string, to: string) =>
    texts.with(at, texts[at]!.replace(from, to));
  expect(() => auditorOf(texts.toSpliced(3, 1))).toThrow("record 3 is missing");
  expect(() => auditorOf(edited(3, '"key":"a"', '"key":"z"'))).toThrow("record 4 does not follow");
  expect(() => auditorOf(edited(5, '"docs"', '"other"'))).toThrow("record 5 does not follow");
  expect(() => auditorOf(edited(5, '"key":"b"', '"key":"z","key":"b"'))).toThrow(
    "record 5 is not a valid",
  );
  for (const op of ["adopt", "delete"])
    expect(() => auditorOf(edited(5, '"put"', `"${op}"`))).toThrow("record 5 is not possible");
  expect(() => auditorOf(edited(5, '"put"', '"start"'))).toThrow("it was begun again");
});

test("the auditor names an object that is added, changed, hidden or gone", () => {
  const { texts, listing } = history();
  const comparing = (shown: typeof listing) => () => compare(auditorOf(texts), shown);
  const [newest, older, b] = listing as [
    (typeof listing)[0],
    (typeof listing)[0],
    (typeof listing)[0],
  ];
  expect(comparing([...listing, { ...b, key: "c" }])).toThrow("no record put it there");
  expect(comparing([newest, older, { ...b, etag: "other" }])).toThrow(
    "is not what record 5 stored",
  );
  expect(comparing([{ ...newest, isLatest: false }, { ...older, isLatest: true }, b])).toThrow(
    "another newest version",
  );
  expect(comparing([newest, b])).toThrow("is gone: record 3 stored it");
});

test("a write during the listing excuses only its own version", () => {
  const { master, texts, listing } = history();
  const auditor = auditorOf(texts);
  auditor.watch();
  master.put("a", { digests });
  auditor.addRecord(textsOf(master).at(-1)!);
  compare(auditor, listing);
  compare(auditor, listAllVersions(master.rows, bucketId));
  expect(() =>
    compare(
      auditor,
      listing.map((each) => ({ ...each, size: 1 })),
    ),
  ).toThrow("record 4");
  const [newest, older, b] = listing as [
    VersionListingEntry,
    VersionListingEntry,
    VersionListingEntry,
  ];
  expect(() => compare(auditor, [newest, b])).toThrow("is gone: record 3 stored it");
  expect(() =>
    compare(auditor, [{ ...newest, isLatest: false }, { ...older, isLatest: true }, b]),
  ).toThrow("another newest version");
});

test("a second leaf, another one, or one beyond the records is a finding, and an imitation is not", async () => {
  const { texts } = history();
  const auditor = auditorOf(texts.slice(0, 5));
  const real = leafFor(texts[4]!);
  const other = texts[4]!.replace('"key":"a"', '"key":"z"');
  const [body, signed] = [fromUtf8(real).slice(0, -88), fromUtf8(real).slice(-88)];
  const signature = Uint8Array.fromBase64(signed);
  // S + L is another encoding of the same signature, and so are the unused bits of its base64.
  const little =
    BigInt(`0x${signature.slice(32).reverse().toHex()}`) +
    2n ** 252n +
    27742317777372353535851937790883648493n;
  const malleated = Buffer.concat([
    signature.slice(0, 32),
    Uint8Array.fromHex(little.toString(16).padStart(64, "0")).reverse(),
  ]);
  const padded = `${signed.slice(0, 85)}${String.fromCharCode(signed.charCodeAt(85) + 1)}==`;
  const imitations = [
    leafFor(other, seedOf(2)),
    leafFor(texts[5]!, seedOf(2)),
    signLeaf(seedOf(2), { id: idOf(2), seq: 4, hash: auditHash(other) }),
    ...[
      body + malleated.toBase64(),
      body + padded,
      `${body}${signed}\n`,
      `\uFEFF${body}${signed}`,
      body,
    ].map(utf8),
  ];
  const add = (entry: Uint8Array, index: number) =>
    check(auditor, () => auditor.addLeaf(verifyAuditLeaf(entry, ID), index));
  add(real, 0);
  for (const entry of imitations) add(entry, 1);
  for (const entry of [real, ...imitations])
    expect(await verifyLeafInPool(entry, ID)).toEqual(verifyAuditLeaf(entry, ID));
  expect(verifyAuditLeaf(real)).toEqual({ id: ID, seq: 4, hash: auditHash(texts[4]!) });
  expect(auditor.memory().awaited.map(([seq]) => seq)).toEqual([0, 1, 2, 3]);
  expect(() => add(leafFor(other), 7)).toThrow("entry 7 of the log commits to");
  expect(() => add(leafFor(texts[3]!.replace('"a"', '"z"')), 7)).toThrow("two histories");
  expect(() => add(leafFor(texts[5]!), 7)).toThrow("only 5 records");
});

test("pieces are hashed at their sizes, however the stream is cut", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.uint8Array(), { minLength: 1 }),
      fc.integer({ min: 1, max: 20 }),
      (parts, step) => {
        const hasher = new PieceHasher(parts.map(({ length }) => length));
        const all = Buffer.concat(parts);
        for (let at = 0; at < all.length; at += step) hasher.update(all.subarray(at, at + step));
        expect(hasher.finish()).toEqual(
          parts.map((part) => ({ size: part.length, sha256: auditHash(part) })),
        );
      },
    ),
  );
});
