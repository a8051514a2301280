/** Service accounts through a rotation of the secret, at their limit, and in audit records. */
import { expect, test } from "bun:test";
import { toPromise } from "../../../src/engine/host/task.ts";
import { secretRowOf } from "../../../src/engine/s3/api/data/secret-row.ts";
import { lockAfter } from "../../../src/engine/s3/audit/retention.ts";
import { editIdentities, readDirectory } from "../../../src/engine/s3/identity/edit.ts";
import { applySettings } from "../../../src/engine/s3/identity/settings.ts";
import { parseRecord, withParent } from "../../../src/engine/s3/metadata/audit/record.ts";
import { locksText } from "../../../src/engine/s3/metadata/locks.ts";
import { RAW_CODEC } from "../../../src/engine/s3/metadata/rows.ts";
import { rowKeys } from "../../../src/engine/s3/metadata/schema.ts";
import { ALL_RIGHTS, Keyring, PRESET_KEY_NAME } from "../../../src/engine/s3/policy/keys.ts";
import { randomBytes } from "../cluster.ts";
import { inBucket } from "../master.ts";
import { Bench, keysOf, statement } from "./bench.ts";

const GROUPS = "GET /minio/admin/v3/groups";

/** Commits a new cluster secret, and returns the old root key. */
function rotate(bench: Bench) {
  const old = bench.keyring;
  bench.keyring = new Keyring(randomBytes(32), [old.secret]);
  const sealed = bench.keyring.seal(old.root, randomBytes);
  const oldRoot = { accessKey: old.root.accessKey, sealed, grants: [ALL_RIGHTS] };
  const row = secretRowOf(bench.keyring, [], randomBytes);
  bench.master.run({ kind: "set-secret", replaces: null, ...row, oldRoot });
  return old.root;
}
const adopt = (bench: Bench) =>
  toPromise(editIdentities(bench.editor, "", (directory) => directory.adoptRootAccounts()));

/** The answers to a read of a missing object, by a key that works and by one that does not. */
const [WORKS, ENDED] = ["NoSuchKey", "InvalidAccessKeyId"];
const enable = (bench: Bench, name: string) =>
  bench.declare({ serviceAccounts: { [name]: { isDisabled: false } } }, "present");

test("a new secret disables a user's service accounts, until each is enabled by name", async () => {
  const bench = new Bench();
  for (const name of ["ann", "bob"]) await bench.user(name, statement("Allow", "s3:*"));
  const parents = { stolen: "ann", known: "ann", other: "bob" };
  for (const [name, parent] of Object.entries(parents)) await bench.account(name, parent);
  const codes = () => Promise.all(Object.keys(parents).map((name) => bench.code(keysOf(name))));
  await bench.declare({ users: { ann: { secret: keysOf("ann").secretKey } } });
  await bench.declare({ serviceAccounts: { known: { secret: keysOf("known").secretKey } } });
  expect(await codes()).toEqual([WORKS, WORKS, WORKS]);
  await bench.declare({ users: { ann: { secret: "a-new-secret", isDisabled: true } } });
  await bench.declare({ users: { ann: { isDisabled: false } } });
  expect(await codes()).toEqual([ENDED, ENDED, WORKS]);
  await enable(bench, "known");
  expect(await codes()).toEqual([ENDED, WORKS, WORKS]);
});

test("a new secret of a key that stands alone disables its service accounts too", async () => {
  const bench = new Bench();
  const stolen = await bench.account("stolen", bench.standalone("app", [ALL_RIGHTS]).accessKey);
  const update = (change: object) =>
    toPromise(
      editIdentities(bench.editor, "", (directory) => directory.setPlainKey("app", change)),
    );
  await update({ name: "renamed" });
  expect(await bench.code(stolen)).toBe(WORKS);
  await update({ secret: "a-new-secret" });
  expect(await bench.code(stolen)).toBe(ENDED);
});

test("a new secret in the settings spares only the service accounts that they declare", async () => {
  const bench = new Bench();
  const serviceAccounts = { reports: { parent: "ann", secret: keysOf("reports").secretKey } };
  const start = (secret: string) => {
    const users = { ann: { secret, policies: ["readwrite"] } };
    return toPromise(
      editIdentities(bench.editor, "", (all) => applySettings(all, { users, serviceAccounts })),
    );
  };
  await start("the-leaked-secret");
  const stolen = await bench.account("stolen", "ann", { name: PRESET_KEY_NAME });
  await start("a-new-secret");
  expect(await bench.code(stolen)).toBe(ENDED);
  expect(await bench.code(keysOf("reports"))).toBe(WORKS);
});

test("the root key's service accounts outlive it once they are enabled, and it administers until it is revoked", async () => {
  const bench = new Bench();
  const shop = await bench.account("shop", bench.root.accessKey);
  await bench.account("other", bench.standalone("app", [ALL_RIGHTS]).accessKey);
  const old = rotate(bench);
  expect(await adopt(bench)).toEqual(["shop"]);
  expect(await bench.code(old, GROUPS)).toBe("ok");
  const late = await bench.account("late", old.accessKey);
  bench.master.run({ kind: "revoke-key", accessKey: old.accessKey });
  expect(await adopt(bench)).toEqual([]);
  expect(await bench.code(shop, GROUPS)).toBe("InvalidAccessKeyId");
  await enable(bench, "shop");
  expect(await bench.code(shop, GROUPS)).toBe("ok");
  expect(await bench.code(late)).toBe("InvalidAccessKeyId");
});

test("an old root key whose grants were narrowed neither administers nor passes on its accounts", async () => {
  const bench = new Bench();
  await bench.account("shop", bench.root.accessKey);
  const old = rotate(bench);
  bench.master.run({ kind: "update-key", accessKey: old.accessKey, grants: ["a1b:r"], name: null });
  expect(await adopt(bench)).toEqual([]);
  expect(await bench.code(old, GROUPS)).toBe("AccessDenied");
});

test("at the limit, the account that expired first makes room, by the voters' time alone", async () => {
  const bench = new Bench();
  await bench.user("builds");
  const inHours = (hours: number) => new Date(Date.now() + hours * 3_600_000).toISOString();
  const expiring = { 7: inHours(2), 9: inHours(1) };
  await toPromise(
    editIdentities(bench.editor, "", (directory) => {
      directory.setAccount("job-0", { parent: "builds", secret: "a-job-secret" });
      const first = directory.account("job-0");
      for (let at = 1; at < 1_000; at++) {
        const expiresMs = Date.parse(expiring[at]) || null;
        directory.keys.set(`job-${at}`, { ...first, identity: { ...first.identity, expiresMs } });
      }
    }),
  );
  bench.table.deps.timeMs = () => Date.now() + 86_400_000;
  await expect(bench.account("next", "builds")).rejects.toThrow("at most 1000");
  bench.aheadMs = 3 * 3_600_000;
  await bench.account("next", "builds");
  const directory = await toPromise(readDirectory(bench.editor));
  expect(["job-7", "job-9"].map((name) => directory.find(name) !== null)).toEqual([true, false]);
});

test("an audit record names a service account's parent, and its locks read as before", async () => {
  const bench = new Bench();
  await bench.user("intern", statement("Allow", "s3:*"));
  await bench.account("treasurer", "intern");
  const key = { id: "a".repeat(64), sealedSeed: randomBytes(60), saltKey: "b".repeat(64) };
  bench.master.run({ kind: "audit-start", ...inBucket, ...key, replaces: null, isKeyLost: null });
  for (const by of [keysOf("treasurer").accessKey, "intern"])
    bench.master.put("k", { by, digests: [] });
  const records = [2, 3, 4].map((seq) => {
    const text = bench.master.rows.get(rowKeys.record(inBucket.bucketId, seq), RAW_CODEC);
    return parseRecord(Buffer.from(text ?? "").toString());
  });
  const puts = records.filter((record) => record?.op === "put");
  expect(puts.map(({ by, detail }) => [by, detail])).toEqual([
    ["treasurer", "service account of intern"],
    ["intern", undefined],
  ]);
  for (const retention of [null, { mode: "COMPLIANCE", untilMs: 1e12 }])
    for (const isHeld of [null, true, false]) {
      const detail = locksText({ retention, isHeld });
      const named = { op: "put", detail: withParent(detail, "intern") };
      expect(lockAfter(named)).toEqual(lockAfter({ op: "put", detail }));
    }
});
