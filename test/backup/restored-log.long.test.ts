/** The rules of `backup restore --log-from` and `--new-log`, and what an auditor sees afterwards. */

import { afterEach, beforeEach, expect, setDefaultTimeout, test } from "bun:test";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { mustBeNewOrigin } from "../../src/engine/backup/log-key.ts";
import { readBlobList, writeBlobList } from "../../src/engine/backup/repository/lists.ts";
import type { Manifest } from "../../src/engine/backup/repository/manifest.ts";
import type { OpenBackup } from "../../src/engine/backup/repository/repository.ts";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import type { AuditReport } from "../../src/engine/client/audit/run.ts";
import { createLogTrust } from "../../src/engine/client/audit/trust.ts";
import { loadNode } from "../../src/engine/config/config.ts";
import { readSeedFile } from "../../src/engine/config/identity-file.ts";
import { encodeBundle } from "../../src/engine/log/format/entry.ts";
import { verifyCheckpoint } from "../../src/engine/log/format/log-key.ts";
import { parseVkey, vkeyOf } from "../../src/engine/log/format/note.ts";
import { parsePolicy } from "../../src/engine/log/format/policy.ts";
import { LogReader } from "../../src/engine/log/format/reader.ts";
import { openReceiptKeys, signReceiptKeys } from "../../src/engine/log/format/receipt-keys.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import { addToOverlay } from "../../src/engine/paxos/services/overlay.ts";
import { registerRecord } from "../../src/engine/paxos/services/register.ts";
import { openAuditSeed } from "../../src/engine/s3/api/audit/keys.ts";
import type { S3Services } from "../../src/engine/s3/api/call.ts";
import { signLeaf } from "../../src/engine/s3/metadata/audit/record.ts";
import { auditOf } from "../../src/engine/s3/metadata/audit/trail.ts";
import { changesFrom, subscribersIn } from "../../src/engine/s3/metadata/feed/read.ts";
import { auditRow, rowKeys } from "../../src/engine/s3/metadata/schema.ts";
import { Keyring } from "../../src/engine/s3/policy/keys.ts";
import { prefixEnd, replicatedKeys } from "../../src/engine/store/keys.ts";
import { publicKeyText } from "../../src/engine/wire/identity.ts";
import { AUDIT_ID, LOG_KEY, LOG_SEED, Operator } from "../s3/audit/operator.ts";
import { inBucket, Master } from "../s3/master.ts";
import { backupOf, noteOf, planned, publish, restore, SECRET } from "./log-bench.ts";
import { faultOf } from "./memory-target.ts";

setDefaultTimeout(60_000);
let folder: string;
let dir: string;
let copy: string;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "cairn-test-"));
  dir = join(folder, "restored");
  copy = join(folder, "copy");
});
afterEach(() => rmSync(folder, { recursive: true }));

const history = (length: number, forksAt = length, bytes = 0): Uint8Array[] =>
  Array.from({ length }, (_, at) => utf8(`${at} ${at < forksAt}`.padEnd(bytes)));

async function storedOn(node: string) {
  const { log } = (await loadNode(join(dir, node))).merge;
  await using closers = new AsyncDisposableStack();
  using snap = closers.adopt(await openDisk(join(dir, node)), (disk) => disk.close()).snapshot();
  const { note, size } = registerRecord.decode(
    snap.get("replicated", replicatedKeys.register(log))!,
  ).head!;
  const rows = Array.from(
    snap.range("replicated", utf8("table/"), prefixEnd(utf8("table/"))),
    ([key, value]) => ({
      op: "put" as const,
      key: new Uint8Array(key),
      value: new Uint8Array(value),
    }),
  );
  return {
    note: fromUtf8(note),
    bundle: new LogReader(snap, log).entries(0, size, 2 ** 24).bundle,
    rows,
  };
}

async function expectLog(entries: Uint8Array[]): Promise<void> {
  for (const node of ["a", "b"]) {
    const { note, bundle } = await storedOn(node);
    expect([note, Bun.hash(bundle)]).toEqual([noteOf(entries), Bun.hash(encodeBundle(entries))]);
  }
}

test.each([
  [0, 3],
  [8, 12],
  [256, 512],
  [300, 800],
  [300, 300],
  [300, 7],
  [3, 0],
])("a backup of %d entries and a copy of %d give the longer log", async (saved, copied) => {
  await publish(copy, history(copied));
  const { outlook } = await restore(await backupOf(history(saved)), dir, { "log-from": copy });
  await expectLog(history(Math.max(saved, copied)));
  expect(outlook).toContain(`with ${Math.max(0, copied - saved)} entries from the published copy`);
});

test("a restored subscriber keeps its backlog, which ends in a gap", async () => {
  const [master, restored] = [new Master(), new Master()];
  master.upgrade();
  master.run({ kind: "subscribe", ...inBucket, type: "subscription", name: "copy" });
  master.put("a");
  await restore(await backupOf(history(1), master), dir, {});
  addToOverlay(restored.layer, 0, (await storedOn("b")).rows);
  const [subscriber] = subscribersIn(restored.rows, null);
  expect(changesFrom(restored.rows, subscriber!.feed, subscriber!.cursor)).toMatchObject([
    { key: "a" },
    { event: "cairn:Gap" },
  ]);
});

test("a copy of another history or key is refused, and leaves nothing", async () => {
  const backup = await backupOf(history(8));
  const outcome = (more = {}) => faultOf(restore(backup, dir, { "log-from": copy, ...more }));
  expect(await outcome()).toStartWith("NOT_FOUND");
  for (const size of [7, 8, 12]) {
    await publish(copy, history(size, 6));
    expect(await outcome()).toMatch(/^LOG_HEAD_FORK.*than the backup/);
  }
  const checkpoint = join(folder, "checkpoint");
  await Bun.write(checkpoint, noteOf(history(10)));
  await publish(copy, history(12, 9));
  expect(await outcome({ checkpoint })).toMatch(/^LOG_HEAD_FORK.*than --checkpoint/);
  for (const size of [7, 12]) {
    await publish(copy, history(size));
    await Bun.write(join(copy, "checkpoint"), noteOf(history(size), SECRET));
    expect(await outcome()).toStartWith("LOG_SIGNATURE");
  }
  expect(readdirSync(dir)).toEqual([]);
});

test.each(["the same", "another"])(
  "after a damaged copy, an intact one of %s history is restored",
  async (which) => {
    const backup = await backupOf(history(8, 8, 4_200));
    await publish(copy, history(260, 260, 4_200));
    await Bun.write(join(copy, "tile/entries/001.p/4"), encodeBundle(history(4)));
    expect(await faultOf(restore(backup, dir, { "log-from": copy }))).toStartWith(
      "LOG_ENTRY_MISMATCH: the published copy",
    );
    expect(readdirSync(dir)).toEqual(["unfinished-restore"]);
    const entries = history(260, which === "another" ? 9 : 260, 4_200);
    await publish(copy, entries);
    // A restore that goes on has this bundle already.
    if (which === "the same") rmSync(join(copy, "tile/entries/000"));
    await restore(backup, dir, { "log-from": copy });
    await expectLog(entries);
  },
);

test("a copy that is being written is read at its first checkpoint, and its growth is noticed", async () => {
  await publish(copy, history(12));
  const { published } = await planned(await backupOf(history(8)), {
    "log-from": `dir:${copy}`,
  });
  expect(await published?.hasGrown()).toBe(false);
  rmSync(copy, { recursive: true });
  await publish(copy, history(300));
  expect(await published?.bundle(0)).toEqual(encodeBundle(history(12)));
  expect(await published?.hasGrown()).toBe(true);
});

test("a witness that has seen more, has another history or refuses is named", async () => {
  let seen: Uint8Array[] | null = history(11);
  using server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch({ method }) {
      if (seen === null) return new Response("", { status: 404 });
      return method === "GET"
        ? new Response(noteOf(seen))
        : new Response(`${seen.length}\n`, { status: 409 });
    },
  });
  const backup = await backupOf(history(8));
  const told = async (
    options = {},
    policy = `witness w ${vkeyOf("w", 4, LOG_KEY.publicKey)} ${server.url}\nquorum w\n`,
  ) => {
    const manifest = { ...backup.manifest, witnessPolicy: btoa(policy) };
    const { notes, outlook } = await planned({ ...backup, manifest }, options);
    return [...notes, outlook].join(" ");
  };
  await publish(copy, history(12));
  expect(await told()).toContain("has cosigned 11 entries, and the checkpoint has 8");
  expect(await told({ "log-from": copy })).not.toContain("warning");
  seen = history(13);
  expect(await told({ "log-from": copy })).toMatch(/has cosigned 13 entries.*will fork by 1 entry/);
  seen = history(11, 9);
  expect(await told({ "log-from": copy })).toMatch(/another history than the witness w.*may fork/);
  seen = null;
  expect(await told()).toContain("the witness w could not be asked");
  expect(await told({}, "nonsense\n")).toContain("the saved policy is invalid");
});

/** The record of `pending` has no leaf at the time of the backup. An audit has seen all keys. */
async function afterLossOf(...keys: string[]) {
  const operator = new Operator();
  operator.put("kept");
  operator.publish().put("pending");
  const backup = await backupOf(operator.entries, operator.master);
  const putBack = operator.backUp();
  for (const key of keys) operator.put(key);
  const { saved } = await operator.publish().audit();
  operator.entries.push(signLeaf(SECRET, { id: AUDIT_ID, seq: 99, hash: AUDIT_ID }));
  await publish(copy, operator.entries);
  return { operator, backup, saved, putBack };
}

/** Gives the operator the restored rows, with the new audit key unsealed, as it keeps its keys. */
async function serveRestored(operator: Operator): Promise<void> {
  const { master } = operator;
  addToOverlay(master.layer, 1, (await storedOn("b")).rows);
  const audit = auditOf(master.rows, inBucket.bucketId)!;
  const sealedSeed = openAuditSeed({ keyring: new Keyring(SECRET) } as S3Services, audit);
  addToOverlay(master.layer, 1, [
    {
      op: "put",
      key: rowKeys.audit(inBucket.bucketId),
      value: auditRow.encode({ ...audit, sealedSeed }),
    },
  ]);
  master.timeMs = Date.now();
  operator.put("later");
  operator.adopt().publish();
}

const objectsIn = ({ findings }: AuditReport): string[] =>
  findings.flatMap(({ kind, key }) => (key === undefined ? [] : `${kind} ${key}`));

test("a bucket that lost nothing keeps its audit, despite a pending record and a forged leaf", async () => {
  const { operator, backup, saved, putBack } = await afterLossOf();
  expect((await restore(backup, dir, { "log-from": copy })).restartedAudits).toEqual([]);
  putBack(false);
  expect((await operator.publish().audit({ saved })).findings).toEqual([]);
});

test("a bucket that lost a record uses no number twice, and an audit names only the lost object", async () => {
  const { operator, backup, saved, putBack } = await afterLossOf("lost");
  const { restartedAudits } = await restore(backup, dir, { "log-from": copy });
  putBack(false);
  await serveRestored(operator);
  const numbers = operator.entries.map((leaf) => fromUtf8(leaf).split(" ", 3).join());
  expect(new Set(numbers).size).toBe(numbers.length);
  const report = await operator.report({ saved });
  expect(objectsIn(report)).toEqual(["gone lost"]);
  await operator.audit({ saved, acceptCode: report.acceptCode! });
  expect(restartedAudits).toEqual([{ bucket: "docs", auditId: (await operator.audit()).saved.id }]);
});

/** The manifest of a backup that was made after `first`, in the same repository. */
const laterOf = async (first: OpenBackup, entries: Uint8Array[]): Promise<Manifest> =>
  (await backupOf(entries, undefined, first)).manifest;

test.each([
  [0, 3],
  [3, 37],
  [256, 257],
  [300, 800],
])("an older backup of %d entries gets the %d of the newest", async (saved, newest) => {
  const backup = await backupOf(history(saved));
  const later = [await laterOf(backup, history(saved + 1)), await laterOf(backup, history(newest))];
  const { logBackup, lostEntries, notes } = await restore(backup, dir, {}, later);
  await expectLog(history(newest));
  expect([logBackup, lostEntries]).toEqual([3, null]);
  expect(notes[0]).toStartWith(`the log comes from backup 3, which has ${newest - saved} more`);
});

test("a later backup that is damaged, forked or of another log is passed over, and the fork is measured", async () => {
  const backup = await backupOf(history(300));
  const usable = await laterOf(backup, history(310));
  const longest = await laterOf(backup, history(600));
  const withLog = (changes: object): Manifest => ({
    ...longest,
    log: { ...longest.log, ...changes },
  });
  const ids = await Array.fromAsync(readBlobList(backup.blobs, longest.log.list));
  const lacking = await writeBlobList(backup.blobs, ids.with(2, "0".repeat(32)));
  const cases: [Manifest | null, string, number | null][] = [
    [
      await laterOf(backup, history(600).with(7, utf8("other"))),
      "another history than backup 1",
      290,
    ],
    [await laterOf(backup, history(600, 299)), "another history than backup 1", 290],
    [withLog({ list: lacking }), "is not used", 290],
    [withLog({ key: SECRET.toHex() }), "another log", null],
    [null, "its manifest is damaged", null],
  ];
  for (const [newest, warning, lostEntries] of cases) {
    const plan = await planned(backup, {}, [usable, newest]);
    expect(plan).toMatchObject({ logBackup: 2, size: 310, lostEntries });
    expect(plan.notes[0]).toContain(warning);
    expect(plan.outlook).toContain(lostEntries === null ? "may fork" : "will fork by 290 entries");
  }
});

test("a later backup is not used if it adds nothing, contradicts the copy, or the log is a new one", async () => {
  const backup = await backupOf(history(3));
  const later = [await laterOf(backup, history(37))];
  const sizeWith = async (options: object, all = later): Promise<number[]> => {
    const { logBackup, size } = await planned(backup, options, all);
    return [logBackup, size];
  };
  expect(await sizeWith({}, [await laterOf(backup, history(2))])).toEqual([1, 3]);
  expect(await sizeWith({ "new-log": "example.org/second" })).toEqual([1, 3]);
  for (const [entries, expected] of [
    [history(7), [2, 37]],
    [history(40), [2, 40]],
    [history(7, 5), [1, 7]],
    [history(40, 5), [1, 40]],
  ] as const) {
    await publish(copy, entries);
    expect(await sizeWith({ "log-from": copy })).toEqual([...expected]);
  }
});

test("a bucket that lacks records of a later backup's log gets a new audit", async () => {
  const { operator, backup } = await afterLossOf("lost");
  const later = [await laterOf(backup, operator.entries)];
  expect((await restore(backup, dir, {}, later)).restartedAudits).toMatchObject([
    { bucket: "docs" },
  ]);
});

test("a restored cluster vouches for the receipt keys of the saved list and of the saved members", async () => {
  const backup = await backupOf(history(3));
  const keyOf = (name: string): string =>
    vkeyOf(`${LOG_KEY.name}/receipt/${name}`, 1, LOG_KEY.publicKey);
  const receiptKeys = signReceiptKeys(
    { origin: LOG_KEY.name, seed: LOG_SEED },
    [],
    [keyOf("gone")],
  );
  const config = `[[member]]\nname = "m"\nreceiptKey = "${publicKeyText(LOG_KEY.publicKey)}"\n`;
  const manifest = { ...backup.manifest, config, log: { ...backup.manifest.log, receiptKeys } };
  await restore({ ...backup, manifest }, dir, {});
  const list = await Bun.file(join(dir, "b", "receipt-keys")).text();
  expect(openReceiptKeys(list, LOG_KEY)).toEqual([keyOf("gone"), keyOf("m")]);
});

test("a restore unites the signed receipt keys of its backup, of later ones and of the copy", async () => {
  const keyOf = (name: string): string => vkeyOf(name, 1, LOG_KEY.publicKey);
  const listOf = (name: string, seed = LOG_SEED): string =>
    signReceiptKeys({ origin: LOG_KEY.name, seed }, [], [keyOf(name)]);
  const listing = (manifest: Manifest, name: string, changes = {}): Manifest => ({
    ...manifest,
    log: { ...manifest.log, receiptKeys: listOf(name), ...changes },
  });
  const backup = await backupOf(history(3));
  const later = [
    listing(await laterOf(backup, history(3)), "idle"),
    listing(await laterOf(backup, history(5)), "longer"),
    listing(backup.manifest, "foreign", { key: SECRET.toHex() }),
    null,
  ];
  await publish(copy, history(7));
  await Bun.write(
    join(copy, "receipt-keys"),
    listOf("new") + listOf("forged", SECRET) + listOf("old"),
  );
  const manifest = listing(backup.manifest, "own");
  const { notes } = await restore({ ...backup, manifest }, dir, { "log-from": copy }, later);
  const list = await Bun.file(join(dir, "b", "receipt-keys")).text();
  expect(openReceiptKeys(list, LOG_KEY)).toEqual(
    ["own", "idle", "longer", "old", "new"].map(keyOf),
  );
  expect(notes.at(-1)).toContain("receipt keys in the published copy is not used");
});

test("a plain restore restarts an audit whose bucket lacks records of the saved log", async () => {
  const { operator, putBack } = await afterLossOf("lost");
  putBack(false);
  const backup = await backupOf(operator.entries, operator.master);
  expect((await restore(backup, dir, {})).restartedAudits).toMatchObject([{ bucket: "docs" }]);
});

test("a new log has its own origin and key, and an auditor must accept it", async () => {
  const { operator, backup, saved, putBack } = await afterLossOf();
  for (const bad of [LOG_KEY.name, "", "a b"])
    expect(() => mustBeNewOrigin(bad, backup.manifest.log)).toThrow("--new-log");
  const origin = "example.org/second";
  const { vkey } = await restore(backup, dir, { "new-log": origin });
  const key = parseVkey(vkey);
  expect(key.publicKey).not.toEqual(LOG_KEY.publicKey);
  expect(verifyCheckpoint(utf8((await storedOn("b")).note), key)).toMatchObject({
    origin,
    size: 3,
  });

  // Here only the signer has changed, and the policy trusts both.
  operator.signer = { origin, seed: readSeedFile(join(dir, "a", "log.key")) };
  const both = parsePolicy(
    `log ${vkey}\nlog ${vkeyOf(LOG_KEY.name, 1, LOG_KEY.publicKey)}\nquorum none\n`,
  );
  const { findings } = await operator.report({ saved, trust: createLogTrust(null, both) });
  expect(findings.map(({ kind }) => kind)).toEqual(["log"]);

  putBack();
  await serveRestored(operator);
  expect((await operator.report({ saved })).acceptCode).toBeNull();
  const trust = createLogTrust(key);
  const report = await operator.report({ saved, trust });
  expect([report.verdict, objectsIn(report)]).toEqual(["tampered", []]);
  const accepting = { saved, trust, acceptCode: report.acceptCode! };
  await operator.audit({ trust, saved: (await operator.audit(accepting)).saved });
  operator.signer.origin = "example.org/third";
  const third = createLogTrust({ ...key, name: operator.signer.origin });
  expect((await operator.report({ ...accepting, trust: third })).verdict).toBe("tampered");
});

test.each([
  ["whole", 900],
  ["incomplete", 600],
  ["of another history", 600],
])(
  "files beyond the copy's checkpoint count if a later one proves them: %s",
  async (state, size) => {
    const later = history(900, state === "of another history" ? 590 : 900);
    await publish(copy, later);
    await publish(copy, history(600));
    if (state === "incomplete") rmSync(join(copy, "tile/entries/002"));
    const checkpoint = join(folder, "seen");
    await Bun.write(checkpoint, noteOf(later));
    const { lostEntries } = await restore(await backupOf(history(100)), dir, {
      "log-from": copy,
      checkpoint,
    });
    expect(lostEntries).toBe(900 - size);
    await expectLog(history(size));
  },
);
