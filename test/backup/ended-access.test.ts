/** What a restore makes of the access that a later backup knows as ended. */
import { expect, test } from "bun:test";
import { ScratchSpace } from "../../src/engine/backup/repository/scratch.ts";
import { closeCluster } from "../../src/engine/backup/restore/ended-access.ts";
import { laterBackups } from "../../src/engine/backup/restore/later-backups.ts";
import { narrowedGrants, narrowedPolicy } from "../../src/engine/backup/restore/narrow-rights.ts";
import { ScratchRows } from "../../src/engine/backup/restore/scratch-rows.ts";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { rowKeys as kvKeys, type Token, tokenRow } from "../../src/engine/kv/schema.ts";
import { random } from "../../src/engine/os/random.ts";
import { addToOverlay } from "../../src/engine/paxos/services/overlay.ts";
import { Directory } from "../../src/engine/s3/identity/directory.ts";
import {
  deleteIssuer,
  revokeSubject,
  setIssuer,
  setRole,
} from "../../src/engine/s3/identity/issuers.ts";
import { identityRevisionOf, isKeyEnded } from "../../src/engine/s3/metadata/identities.ts";
import { issuerKeys, revocationIdOf } from "../../src/engine/s3/metadata/issuers.ts";
import { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import {
  bucketRow,
  keyRow,
  objectRow,
  rowKeys,
  type SettingName,
} from "../../src/engine/s3/metadata/schema.ts";
import { claimantOf, websiteOf } from "../../src/engine/s3/metadata/website.ts";
import { grantsAllow, Keyring, parseGrant } from "../../src/engine/s3/policy/keys.ts";
import { parsePolicy } from "../../src/engine/s3/policy/policy.ts";
import {
  accessBlocksOf,
  bucketAclOf,
  objectAclOf,
  ownershipOf,
  policyTextOf,
} from "../../src/engine/s3/policy/settings.ts";
import { policyTextNamed } from "../../src/engine/s3/policy/web-identity.ts";
import { inBucket, Master } from "../s3/master.ts";
import { backupOf, SECRET } from "./log-bench.ts";

const keyring = new Keyring(SECRET);
const policyOf = (...Statement: object[]): string =>
  JSON.stringify({ Version: "2012-10-17", Statement });
const own = (Effect: string, folder: string) => ({
  Effect,
  Action: "s3:GetObject",
  Resource: `arn:aws:s3:::docs/${folder}/*`,
});
const forAll = (Effect: string, folder: string) => ({ ...own(Effect, folder), Principal: "*" });

class Site extends Master {
  constructor() {
    super();
    this.upgrade();
  }

  edit(change: (directory: Directory) => void): void {
    const revision = identityRevisionOf(this.rows);
    const directory = new Directory(revision, 1, keyring, random);
    directory.agreedMs = 1_000;
    for (const table of directory.tables)
      for (const row of this.rows.scan(table.prefix)) table.load(row);
    change(directory);
    expect(
      this.run({ kind: "identities", by: "", revision, writes: directory.writes() }).error,
    ).toBe("");
  }

  createKey(accessKey: string, ...grants: string[]): void {
    const sealed = keyring.seal({ accessKey, secretKey: "a-long-secret" }, random);
    this.run({ kind: "create-key", accessKey, sealed, grants, name: null });
  }

  configure(name: SettingName, value: unknown): void {
    const json = value === null ? null : JSON.stringify(value);
    expect(this.run({ kind: "configure", ...inBucket, name, json }).error).toBe("");
  }

  setToken(name: string, token: Token | null): void {
    const key = kvKeys.token(name);
    addToOverlay(this.layer, 0, [
      token === null ? { op: "del", key } : { op: "put", key, value: tokenRow.encode(token) },
    ]);
  }

  /** Backs up, and again after each step. Returns the rows of the first backup as a restore leaves them. */
  async restoredAfter(...steps: (() => unknown)[]) {
    const saved = new ScratchRows(new ScratchSpace());
    for (const row of this.storedRows()) saved.add(row);
    const first = await backupOf([], this);
    const later = [first];
    for (const step of steps) {
      step();
      later.unshift(await backupOf([], this, later[0]));
    }
    const rows = new S3Rows(saved, 1);
    const logLine = (text: string): never => expect.unreachable(text);
    const { ended } = await closeCluster(rows, first.manifest, {
      later: later.slice(0, -1),
      logLine,
    });
    const bucket = rows.get(rowKeys.bucket("docs"), bucketRow)!;
    return { rows, bucket, ended, named: [...new Set(ended.map(({ what }) => what))].sort() };
  }
}

test("a key stays revoked, dropped or narrowed, and gains nothing", async () => {
  const site = new Site();
  const names = ["revoked", "dropped", "narrowed", "widened"];
  for (const name of names) site.createKey(name, "docs:rw");
  const update = (accessKey: string, grants: string[] | null, name: string | null = null) =>
    site.run({ kind: "update-key", accessKey, grants, name });
  const root = keyring.root.accessKey;
  const { rows, named } = await site.restoredAfter(() => {
    for (const accessKey of ["revoked", root]) site.run({ kind: "revoke-key", accessKey });
    update("dropped", null, "dropped-from-settings");
    update("narrowed", ["docs/a/*:rd"]);
    update("widened", ["*:rwld"]);
    site.createKey("new", "*:r");
  });
  const grantsOf = (name: string) => rows.get(rowKeys.accessKey(name), keyRow)?.grants;
  expect([...names, root, "new"].filter((name) => keyring.find(rows, name))).toEqual([
    "narrowed",
    "widened",
  ]);
  expect([grantsOf("narrowed"), grantsOf("widened")]).toEqual([["docs/a/*:r"], ["docs:rw"]]);
  expect(rows.get(rowKeys.accessKey("revoked"), keyRow)?.isRevoked).toBeTrue();
  expect(named).toEqual(["key dropped", "key narrowed", "key revoked", `root key ${root}`]);
});

test("a key that was disabled stays so, under its own name", async () => {
  const site = new Site();
  site.createKey("leaked", "docs:rw");
  const limits = { isDisabled: true, expiresMs: null };
  const { rows } = await site.restoredAfter(() =>
    site.edit(({ keys }) => keys.set("leaked", { ...keys.get("leaked"), limits })),
  );
  expect(keyring.find(rows, "leaked")).toBeNull();
  expect(rows.get(rowKeys.accessKey("leaked"), keyRow)).toMatchObject({ name: null, limits });
});

const secret = "a-long-secret";
const ENDINGS: Record<string, (directory: Directory) => void> = {
  "was deleted": (all) => all.deleteKey("ann"),
  "was deleted, and its row erased": (all) => all.keys.set("ann", null),
  "was deleted, and its name used again": (all) => {
    all.deleteKey("ann");
    all.setUser("ann", { secret, policies: ["readonly"], groups: ["staff"] });
  },
  "was disabled": (all) => all.setUser("ann", { isDisabled: true }),
  "got another secret": (all) => all.setUser("ann", { secret: "another-secret" }),
  "lost a policy": (all) => all.setUser("ann", { policies: [] }),
  "left a group": (all) => all.setUser("ann", { groups: [] }),
  "is in a group that was disabled": (all) => all.setGroup("staff", { isDisabled: true }),
  "got a Deny": (all) => {
    all.setPolicy("no", policyOf(own("Deny", "a")));
    all.setUser("ann", { policies: ["readonly", "no"] });
  },
};

test("a restore says that the settings have dropped a user", async () => {
  const site = new Site();
  site.edit((all) => all.setUser("ann", { secret }));
  const { ended } = await site.restoredAfter(() =>
    site.edit((all) => {
      all.setUser("ann", { isDisabled: true });
      all.keys.set("ann", { ...all.keys.get("ann")!, name: "dropped-from-settings" });
    }),
  );
  expect(ended).toMatchObject([{ effect: "is disabled, since the settings dropped it" }]);
});

for (const [how, end] of Object.entries(ENDINGS))
  test(`a user that ${how} comes back disabled`, async () => {
    const site = new Site();
    site.edit((all) => {
      all.setGroup("staff", { policies: ["writeonly"] });
      all.setUser("ann", { secret, policies: ["readonly"], groups: ["staff"] });
      all.setAccount("job", { secret, parent: "ann" });
      all.setUser("bob", { secret, policies: ["readonly"] });
    });
    const { rows, named } = await site.restoredAfter(() =>
      site.edit((all) => {
        end(all);
        all.setUser("bob", { policies: ["readonly", "consoleAdmin"] });
      }),
    );
    expect(["ann", "job", "bob"].map((name) => isKeyEnded(rows, name))).toEqual([
      true,
      true,
      false,
    ]);
    expect(rows.get(rowKeys.accessKey("bob"), keyRow)?.identity?.policies).toEqual(["readonly"]);
    const accounts = how === "got another secret" ? ["service account job"] : [];
    expect(named).toEqual([...accounts, "user ann"]);
  });

test("a service account that was narrowed or expires earlier comes back disabled", async () => {
  const site = new Site();
  const names = ["narrowed", "shortened", "extended"];
  site.edit((all) => {
    all.setUser("ann", { secret });
    for (const name of names) all.setAccount(name, { secret, parent: "ann", expiresMs: 5_000 });
  });
  const { rows } = await site.restoredAfter(() =>
    site.edit((all) => {
      all.setAccount("narrowed", { policy: policyOf(own("Allow", "a")) });
      all.setAccount("shortened", { expiresMs: 4_000 });
      all.setAccount("extended", { expiresMs: null });
    }),
  );
  expect(names.map((name) => isKeyEnded(rows, name))).toEqual([true, true, false]);
});

test("a named policy allows what it allowed in both backups, and its users stay enabled", async () => {
  const site = new Site();
  site.edit((all) => {
    all.setPolicy("p", policyOf(own("Allow", "a"), own("Allow", "b"), own("Deny", "c")));
    all.setPolicy("gone", policyOf(own("Allow", "a")));
    all.setUser("ann", { secret, policies: ["p"] });
  });
  const { rows, named } = await site.restoredAfter(() =>
    site.edit((all) => {
      all.setPolicy("p", policyOf(own("Allow", "a"), own("Allow", "d"), own("Deny", "e")));
      all.deletePolicy("gone");
    }),
  );
  expect(policyTextNamed(rows, "p")).toBe(
    policyOf(own("Allow", "a"), own("Deny", "c"), own("Deny", "e")),
  );
  expect(policyTextNamed(rows, "gone")).toBe(policyOf());
  expect(named).toEqual(["policy gone", "policy p"]);
});

test("issuers and roles that were deleted or narrowed are left out, and revocations stay", async () => {
  const site = new Site();
  const role = { issuer: "kept", policies: ["readonly"], subjects: ["a", "b"] };
  const roles = ["widened", "fewer", "bound", "weaker", "deleted"];
  site.edit((all) => {
    for (const name of ["kept", "gone", "moved"])
      setIssuer(all, name, { url: `https://${name}.example.org`, audience: "cairn" });
    for (const name of roles) setRole(all, name, role);
    setRole(all, "orphan", { ...role, issuer: "moved" });
  });
  const { rows } = await site.restoredAfter(() =>
    site.edit((all) => {
      deleteIssuer(all, "gone");
      setIssuer(all, "moved", { audience: "other" });
      setIssuer(all, "kept", { label: "Sign in" });
      setRole(all, "widened", { subjects: ["a", "b", "c"] });
      setRole(all, "fewer", { subjects: ["a"] });
      setRole(all, "bound", { claims: ["team=ours"] });
      setRole(all, "weaker", { policies: ["writeonly"] });
      all.roles.set("deleted", null);
      revokeSubject(all, "kept", "a");
    }),
  );
  expect(["kept", "gone", "moved"].filter((name) => rows.has(issuerKeys.issuer(name)))).toEqual([
    "kept",
  ]);
  expect([...roles, "orphan"].filter((name) => rows.has(issuerKeys.role(name)))).toEqual([
    "widened",
  ]);
  expect(rows.has(issuerKeys.revocation(revocationIdOf("kept", "a")))).toBeTrue();
});

test("an application's token works only with a secret and the grants that it still had", async () => {
  const site = new Site();
  const hashOf = (n: number | null) => (n === null ? null : new Uint8Array(32).fill(n));
  const grants = [{ key: utf8("a"), end: utf8("b"), mayWrite: true }];
  const token = (hash: number | null, old: number | null = null): Token => ({
    hash: hashOf(hash),
    oldHash: hashOf(old),
    grants,
    volumes: ["db", "web-*"],
  });
  const fewer = { ...token(1), volumes: ["db"] };
  const cases = {
    same: [token(1), token(1), token(1)],
    certificate: [token(null), token(null), token(null)],
    narrowed: [token(null), { ...token(null), grants: [] }, { ...token(null), grants: [] }],
    "fewer-volumes": [token(1), fewer, fewer],
    deleted: [token(1), null, null],
    rotated: [token(1), token(2), null],
    rotating: [token(1), token(2, 1), token(1)],
    finished: [token(2, 1), token(2), token(2)],
  };
  const all = Object.entries(cases);
  for (const [name, [before = null]] of all) site.setToken(name, before);
  const { rows } = await site.restoredAfter(() => {
    for (const [name, [, after = null]] of all) site.setToken(name, after);
  });
  for (const [name, [, , wanted]] of all)
    expect([name, rows.get(kvKeys.token(name), tokenRow)]).toEqual([name, wanted]);
});

test("a bucket that was closed and then deleted comes back closed", async () => {
  const site = new Site();
  const setPublic = (isPublic: boolean) =>
    site.run({ kind: "set-bucket", ...inBucket, versioning: null, isPublic });
  setPublic(true);
  site.configure("policy", policyOf(forAll("Allow", "site"), forAll("Allow", "payroll")));
  const { rows, bucket, named } = await site.restoredAfter(
    () => {
      setPublic(false);
      site.configure("policy", policyOf(forAll("Allow", "site"), forAll("Allow", "drafts")));
      site.configure("publicAccessBlock", ["BlockPublicAcls"]);
      site.configure("ownership", "BucketOwnerEnforced");
    },
    () => addToOverlay(site.layer, 0, [{ op: "del", key: rowKeys.bucket("docs") }]),
  );
  expect(policyTextOf(rows, bucket)).toBe(policyOf(forAll("Allow", "site")));
  expect([bucket.isPublic, bucketAclOf(rows, bucket)]).toEqual([false, "private"]);
  expect([accessBlocksOf(rows, bucket), ownershipOf(rows, bucket)]).toEqual([
    ["BlockPublicAcls"],
    "BucketOwnerEnforced",
  ]);
  expect(named).toEqual(["bucket docs"]);
});

test("ACLs that were turned off stay off", async () => {
  const site = new Site();
  site.configure("ownership", "ObjectWriter");
  const { rows, bucket } = await site.restoredAfter(() => site.configure("ownership", null));
  expect(ownershipOf(rows, bucket)).toBeNull();
});

test("a website that was turned off stays off, and frees its host", async () => {
  const site = new Site();
  site.configure("website", { IndexDocument: { Suffix: "index.html" }, Hosts: ["www.test"] });
  const kept = await site.restoredAfter(() => site.put("later"));
  expect(claimantOf(kept.rows, "www.test")).toBe("docs");
  const { rows, bucket } = await site.restoredAfter(() => site.configure("website", null));
  expect([websiteOf(rows, bucket.id), claimantOf(rows, "www.test")]).toEqual([null, null]);
});

test("an object that was made private stays so, also under a long key, and none is made public", async () => {
  const site = new Site();
  const long = "k".repeat(1_000);
  for (const key of ["closed", long, "open"]) site.put(key, { acl: "public-read" });
  site.put("opened");
  const { rows, bucket } = await site.restoredAfter(() => {
    for (const key of ["closed", long]) site.put(key);
    site.put("opened", { acl: "public-read" });
  });
  const aclOf = (key: string) =>
    objectAclOf(bucket, rows.get(rowKeys.current(bucket.id, key), objectRow)!);
  expect(["closed", long, "open", "opened"].map(aclOf)).toEqual([
    "private",
    "private",
    "public-read",
    "private",
  ]);
});

test("nothing is written if nothing has ended", async () => {
  const site = new Site();
  site.createKey("key", "docs:wr");
  site.edit((all) => all.setUser("ann", { secret, policies: ["readonly"] }));
  site.configure("policy", policyOf(forAll("Allow", "site")));
  const { rows, named } = await site.restoredAfter(() => site.put("later"));
  expect([rows.ops(), named]).toEqual([[], []]);
});

test("a damaged later backup is named, and does not stop the restore", async () => {
  const site = new Site();
  const first = await backupOf([], site);
  const unreadable = {
    ...first.manifest,
    store: { ...first.manifest.store, list: ["00".repeat(32)] },
  };
  const manifest = async (number: number) =>
    number === 2 ? unreadable : Promise.reject(new EngineError("BACKUP_DAMAGED", "damaged"));
  const notes: string[] = [];
  const logLine = (text: string): void => void notes.push(text);
  const later = await laterBackups(first, { numbers: [1, 2, 3], manifest }, logLine);
  expect((await closeCluster(site.rows, first.manifest, { later, logLine })).ended).toEqual([]);
  expect(notes.map((text) => /only backup (\d)/.exec(text)?.[1])).toEqual(["3", "2"]);
});

test("narrowed grants allow exactly what both lists of one grant allow", () => {
  const places = ["*", "docs", "docs/a*", "docs/ab*", "docs/b*", "other"];
  const grants = places.flatMap((place) => ["r", "w", "rw"].map((rights) => `${place}:${rights}`));
  const allowed = (texts: readonly string[]): boolean[] =>
    (["r", "w"] as const).flatMap((right) =>
      ["docs", "other", "third"].flatMap((bucket) =>
        [null, "a", "ab", "b", "c"].map((key) =>
          grantsAllow(texts.map(parseGrant), right, bucket, key),
        ),
      ),
    );
  for (const a of grants)
    for (const b of grants) {
      const both = allowed([a]).map((isAllowed, at) => isAllowed && allowed([b])[at]!);
      expect([a, b, allowed(narrowedGrants([a], [b]) ?? [a])]).toEqual([a, b, both]);
    }
});

test("two policies that are too large together leave only the later Denies", () => {
  const costly = (letter: string) => forAll("Deny", `*${letter.repeat(600)}`);
  const [before, after] = ["a", "b"].map((each) => policyOf(forAll("Allow", "site"), costly(each)));
  expect(narrowedPolicy(before!, after!, (text) => parsePolicy(text, "docs"))).toBe(
    policyOf(costly("b")),
  );
});
