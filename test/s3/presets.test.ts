/** The key and the buckets of the nodes' settings, applied by simulated nodes. */

import { expect, test } from "bun:test";
import fixture from "../../fixtures/formats/s3-v5-preset/row.json";
import { nextBelow, nextChance, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { leftoverAccess } from "../../src/engine/health/machines.ts";
import { endDroppedAccess } from "../../src/engine/s3/admin/dropped.ts";
import { findStalePresets } from "../../src/engine/s3/admin/leftovers.ts";
import { applyPresets, parseBuckets } from "../../src/engine/s3/admin/presets.ts";
import { S3Admin } from "../../src/engine/s3/admin/routes.ts";
import { AclDefaults } from "../../src/engine/s3/api/access/acl-defaults.ts";
import { findKey } from "../../src/engine/s3/api/auth/find-key.ts";
import { findBucket } from "../../src/engine/s3/api/call.ts";
import { applyDeclaration } from "../../src/engine/s3/identity/declaration.ts";
import { editIdentities, editUndeclared } from "../../src/engine/s3/identity/edit.ts";
import { auditOf } from "../../src/engine/s3/metadata/audit/trail.ts";
import { lastS3Version } from "../../src/engine/s3/metadata/format.ts";
import { isKeyEnded } from "../../src/engine/s3/metadata/identities.ts";
import { issuerKeys } from "../../src/engine/s3/metadata/issuers.ts";
import { settingOf } from "../../src/engine/s3/metadata/lifecycle.ts";
import { presetRow, rowKeys } from "../../src/engine/s3/metadata/schema.ts";
import { ALL_RIGHTS, Keyring } from "../../src/engine/s3/policy/keys.ts";
import { isPublicPolicy } from "../../src/engine/s3/policy/policy.ts";
import { policyOf } from "../../src/engine/s3/policy/settings.ts";
import { outcomeText } from "../../src/engine/sim/s3/replies.ts";
import { A, B, Background, C } from "./background-bench.ts";
import { randomBytes } from "./cluster.ts";

const noAcls = () => new AclDefaults({ areOn: false, isServer: false, onClosed() {} });

const KEY = { accessKey: "app", secretKey: "first-secret" };
const NEXT = { ...KEY, accessKey: "next" };
const ALL = [A, B, C];

class Started extends Background {
  readonly keyring = new Keyring(randomBytes(32));
  readonly told: string[] = [];
  server: { folders: string[] } | undefined;

  constructor() {
    super(3, {}, false);
  }

  /** Each node tries until it has succeeded, and all begin at once. */
  start(nodes, buckets: string, key = null, triesMax = 10): string[] {
    const secret = { keyring: () => this.keyring, isWrong: () => false };
    const tell = (_level, message) => this.told.push(message);
    const presets = { key, buckets: parseBuckets(buckets), server: this.server };
    for (let left = nodes, tries = 1; ; tries++) {
      const asked = left.map((id) =>
        this.clients.operate(id, "presets", function* (table) {
          const admin = new S3Admin({ table: () => table, secret, random: randomBytes });
          yield* applyPresets(admin, presets, tell, noAcls());
          return "ok";
        }),
      );
      this.wait(asked);
      left = left.filter((_, at) => outcomeText(asked[at]) !== "ok");
      if (left.length === 0 || tries === triesMax) return left;
    }
  }

  /** Starts one node after the other as a real one does. Returns whether the last has nothing left to do. */
  restart(nodes, given): boolean {
    const secret = { keyring: () => this.keyring, isWrong: () => false };
    const presets = given && { key: null, server: this.server, ...given };
    if (presets) presets.buckets = parseBuckets(given.buckets ?? "");
    const outcomes = nodes.map((id) =>
      this.runOn(id, function* (table) {
        const admin = new S3Admin({ table: () => table, secret, random: randomBytes });
        if (presets) expect(yield* applyPresets(admin, presets, () => {}, noAcls())).toEqual([]);
        return String(yield* endDroppedAccess(admin, presets, () => {}));
      }),
    );
    for (const outcome of outcomes) expect(outcome).toMatch(/^(true|false)$/);
    return outcomes.at(-1) === "true";
  }

  runOn(id, task): string {
    const asked = this.clients.operate(id, "operate", task);
    this.wait([asked]);
    return outcomeText(asked);
  }

  /** What an operator declares. */
  declare(declaration): void {
    const editor = { keyring: this.keyring, random: randomBytes };
    const change = (directory) => applyDeclaration(directory, declaration, undefined);
    const outcome = this.runOn(A, function* (table) {
      yield* editIdentities({ ...editor, table }, "", change);
      return "ok";
    });
    expect(outcome).toBe("ok");
  }

  /** Those of the keys that a gateway accepts. The leader must agree. */
  working(...names: string[]): string[] {
    return this.rows((rows) =>
      names.filter((name) => {
        const isFound = findKey(this.keyring, rows, name, undefined) !== null;
        expect([name, isKeyEnded(rows, name)]).toEqual([name, !isFound]);
        return isFound;
      }),
    );
  }

  /** The first command of each fix by `doctor`, for nodes with these settings. */
  fixes: string[] = [];

  advice(...settings: [buckets: string, accessKey?: string][]): string[] {
    const nodes = settings.map(([buckets, accessKey]) => {
      const presets = { key: accessKey ? { accessKey } : null, buckets: parseBuckets(buckets) };
      const asked = this.clients.operate(A, "leftovers", function* ({ deps }) {
        return JSON.stringify(yield* findStalePresets(deps, presets));
      });
      this.wait([asked]);
      return { facts: { access: JSON.parse(outcomeText(asked)) } };
    });
    this.fixes = leftoverAccess({ nodes }).map(({ fix }) => fix);
    return this.fixes.map((fix) => /`cairn s3 (.*?)`/.exec(fix)[1]);
  }

  rows(read) {
    return read(this.cluster.rowsAt(this.cluster.newest()));
  }

  /** What an operator does. */
  commit(command, bucket = null): void {
    const named = bucket && {
      by: "",
      bucket,
      bucketId: this.rows((r) => findBucket(r, bucket).id),
    };
    const asked = this.clients.operate(A, "commit", function* (table) {
      return (yield* table.commit({ ...command, ...named })).error;
    });
    this.wait([asked]);
    expect(outcomeText(asked)).toBe("");
  }

  traitsOf(name: string): string[] {
    return this.rows((rows) => {
      const bucket = findBucket(rows, name);
      const has = {
        public: isPublicPolicy(policyOf(rows, name, bucket)),
        cors: settingOf(rows, bucket.id, "cors") !== null,
        versioned: bucket.versioning === "Enabled",
        audited: auditOf(rows, bucket.id) !== null,
      };
      return Object.keys(has).filter((trait) => has[trait]);
    });
  }

  key() {
    return this.rows((rows) => this.keyring.find(rows, KEY.accessKey));
  }
}

test("a list of buckets with a mistake is refused, and names it", () => {
  expect(parseBuckets(" one, two:cors:public,")).toEqual([
    { name: "one", traits: [] },
    { name: "two", traits: ["public", "cors"] },
  ]);
  expect(() => parseBuckets("one,My_Bucket")).toThrow('"My_Bucket" is not a bucket name');
  expect(() => parseBuckets("one:download")).toThrow("expected any of public, cors");
  expect(() => parseBuckets("one,one:public")).toThrow("one is listed twice");
});

test("the stored row of an opened bucket reads as it was written", () => {
  expect([
    rowKeys.preset("site").toHex(),
    presetRow.decode(Uint8Array.fromHex(fixture.value)),
  ]).toEqual([fixture.key, { openings: ["public", "cors"] }]);
});

test("three nodes apply the same settings at once, and a repeat or a shorter list changes nothing", () => {
  const sim = new Started();
  const buckets = "one,two:public:cors,three:versioned:audited";
  expect(sim.start([A, B, C], buckets, KEY)).toEqual([]);
  expect(["one", "two", "three"].map((name) => sim.traitsOf(name))).toEqual([
    [],
    ["public", "cors"],
    ["versioned", "audited"],
  ]);
  expect(sim.key()).toMatchObject({ ...KEY, grants: [{ bucket: "*", rights: "rwldakb" }] });
  const version = sim.rows(lastS3Version);
  expect([sim.start([A, B, C], buckets, KEY), sim.start([B], "one")]).toEqual([[], []]);
  expect(sim.rows(lastS3Version)).toBe(version);
});

test("a restart neither opens what an operator has closed, nor replaces an operator's rules", () => {
  const sim = new Started();
  sim.start([A], "site:public:versioned,own", KEY);
  sim.commit({ kind: "configure", name: "policy", json: null }, "site");
  sim.commit({ kind: "set-bucket", versioning: "Suspended", isPublic: null }, "site");
  sim.commit({ kind: "configure", name: "cors", json: "[]" }, "own");
  sim.commit({ kind: "update-key", accessKey: "app", grants: ["site:r"], name: null });
  for (const own of ["own:cors", "own"]) {
    expect(sim.start([B], `site:public:versioned,${own}`, KEY)).toEqual([]);
    expect(sim.rows((rows) => settingOf(rows, findBucket(rows, "own").id, "cors"))).toEqual([]);
  }
  expect([sim.traitsOf("site"), sim.key().grants]).toMatchObject([[], [{ rights: "r" }]]);
  sim.commit(
    { kind: "configure", name: "publicAccessBlock", json: '["BlockPublicPolicy"]' },
    "own",
  );
  sim.start([B], "own:public");
  expect(sim.traitsOf("own")).not.toContain("public");
});

test("a bucket that takes the place of a listed one, as from a backup, is not opened", () => {
  const sim = new Started();
  sim.start([A], "site:public");
  sim.commit({ kind: "delete-bucket" }, "site");
  const plain = { isPublic: false, settings: null, lock: null };
  sim.commit({ kind: "create-bucket", by: "", bucket: "site", ...plain });
  expect([sim.start([B], "site:public"), sim.traitsOf("site")]).toEqual([[], []]);
});

test("a new secret replaces the old one, and a revoked key stays revoked", () => {
  const sim = new Started();
  sim.start([A], "one", KEY);
  const signingKey = () => sim.keyring.signingKeyOf(sim.key(), "20300101/us-east-1/s3");
  const before = signingKey();
  expect(sim.start([A, B], "", { ...KEY, secretKey: "second-secret" })).toEqual([]);
  expect(sim.key().secretKey).toBe("second-secret");
  expect(signingKey()).not.toEqual(before);
  sim.commit({ kind: "revoke-key", accessKey: "app" });
  expect([sim.start([C], "", KEY), sim.key()]).toEqual([[], null]);
  expect(sim.told.at(-1)).toContain("was revoked");
});

test("whatever came before, a bucket is as open as the last settings say", () => {
  for (let seed = 1; seed <= 4; seed++) {
    const [rng, sim] = [prng(seed), new Started()];
    for (let round = 0; round < 8; round++) {
      const traits = ["public", "cors"].filter(() => nextChance(rng, 0.5));
      const nodes = nextBelow(rng, 2) === 0 ? [A, B, C] : [pickRandom(rng, [A, B, C])];
      expect(sim.start(nodes, ["site", ...traits].join(":"))).toEqual([]);
      expect([seed, round, sim.traitsOf("site")]).toEqual([seed, round, traits]);
    }
  }
});

test("access that the settings no longer name is reported until it is ended or adopted", () => {
  const sim = new Started();
  sim.start([A], "site:public:cors");
  for (const accessKey of ["app", "next"]) sim.start([A], "", { ...KEY, accessKey });
  expect(sim.advice(["site:public:cors", "app"], ["", "next"])).toEqual([]);
  expect(sim.advice([""], [""])).toEqual([
    "key delete app",
    "key delete next",
    "bucket policy site --delete",
    "bucket cors site --delete",
  ]);
  sim.commit({ kind: "revoke-key", accessKey: "app" });
  sim.commit({ kind: "update-key", accessKey: "next", grants: null, name: "mine" });
  sim.commit({ kind: "configure", name: "policy", json: null }, "site");
  sim.commit({ kind: "configure", name: "cors", json: "[]" }, "site");
  expect(sim.advice([""])).toEqual([]);
});

test("the advice for a key names the variable first, if the settings have no key at all", () => {
  const sim = new Started();
  sim.start([A], "site:public:cors");
  for (const accessKey of ["app", "next"]) sim.start([A], "", { ...KEY, accessKey });
  sim.advice([""]);
  expect(sim.fixes[0]).toMatch(
    /CAIRN_S3_ACCESS_KEY.*empty by mistake.*delete app.*cannot be undone/,
  );
  sim.advice(["", "next"]);
  expect(sim.fixes[0]).toStartWith("run `cairn s3 key delete app`");
});

test("a key without a name, as 0.5.0 made it, is reported if it was replaced or is the sample", () => {
  const sim = new Started();
  for (const accessKey of ["developer", "CK0123456789ABCDEF01", "app", "next", "later"])
    sim.commit({
      kind: "create-key",
      accessKey,
      sealed: Uint8Array.of(1),
      grants: [ALL_RIGHTS],
      name: null,
    });
  expect(sim.advice(["", "next"])).toEqual(["key delete app", "key delete developer"]);
  expect(sim.advice([""])).toEqual(["key delete developer"]);
});

test("under `server`, a new root user ends the former one, who can return", () => {
  const bench = new Started();
  bench.server = { folders: [] };
  const own = { accessKey: "own", secretKey: "an-own-secret" };
  bench.restart(ALL, { key: KEY });
  const { grants } = bench.key();
  const sealed = bench.keyring.seal(own, randomBytes);
  bench.commit({ kind: "create-key", accessKey: "own", sealed, grants: [], name: null });
  bench.restart(ALL, { key: NEXT });
  expect(bench.key()).toBeNull();
  expect(bench.advice(["", "next"])).toEqual([]);
  expect(bench.rows((rows) => bench.keyring.find(rows, "own"))).toMatchObject(own);
  bench.restart(ALL, { key: KEY });
  expect(bench.key()).toMatchObject({ ...KEY, grants });
  // This is how 0.8.0 ended a root user.
  bench.commit({ kind: "update-key", accessKey: "app", grants: [], name: "former-root-user" });
  bench.restart([A], { key: KEY });
  expect(bench.key()).toMatchObject({ ...KEY, grants });
});

test("under `server`, only the first start makes buckets of folders", () => {
  const bench = new Started();
  for (const folder of ["early", "late"]) {
    bench.server = { folders: [folder] };
    bench.start([A], "", KEY);
    expect(bench.rows((rows) => findBucket(rows, folder) !== null)).toBe(folder === "early");
  }
  expect(bench.told.at(-1)).toContain("only a first start");
});

const USER = { secret: "a-long-secret", policies: ["readonly"] };
const EVERYTHING = {
  key: KEY,
  buckets: "site:public:cors",
  identities: {
    users: { ada: { ...USER, name: "Ada" }, bob: USER },
    issuers: { corp: { url: "https://corp.test", audience: "cairn" } },
    roles: { staff: { issuer: "corp", policies: ["readonly"], groups: ["staff"] } },
  },
};
const KEYS = ["app", "of-app", "ada", "of-ada", "bob", "own"];

/** A cluster with all that settings can give, and with keys of the operator's beside and below it. */
function withEverything(): Started {
  const sim = new Started();
  sim.commit({ kind: "upgrade", format: 7, readers: ALL, blockBytes: null });
  sim.restart(ALL, EVERYTHING);
  const { secret } = USER;
  sim.declare({
    users: { own: USER },
    serviceAccounts: { "of-app": { parent: "app", secret }, "of-ada": { parent: "ada", secret } },
  });
  return sim;
}

const accessIn = (sim: Started) => [
  ...sim.working(...KEYS),
  ...sim.traitsOf("site"),
  ...(sim.rows((rows) => rows.has(issuerKeys.issuer("corp"))) ? ["corp"] : []),
  ...(sim.rows((rows) => rows.has(issuerKeys.role("staff"))) ? ["staff"] : []),
];
const ALL_ACCESS = [...KEYS, "public", "cors", "corp", "staff"];

test("what the settings drop ends with the last node that named it, and returns as it was", () => {
  const sim = withEverything();
  sim.commit({ kind: "update-key", accessKey: "app", grants: ["site:r"], name: null });
  expect([sim.restart([A, B], { key: NEXT }), accessIn(sim)]).toEqual([true, ALL_ACCESS]);
  sim.declare({ users: { bob: { isDisabled: true } } });
  expect([sim.restart([C], { key: NEXT }), accessIn(sim)]).toEqual([true, ["own"]]);
  expect([sim.working("next"), sim.advice(["", "next"])]).toEqual([["next"], []]);
  sim.restart([B], EVERYTHING);
  expect(accessIn(sim)).toEqual(ALL_ACCESS.filter((each) => each !== "bob"));
  expect(sim.key()).toMatchObject({ ...KEY, grants: [{ bucket: "site", rights: "r" }] });
});

test("nothing ends while a member has not told what its settings name", () => {
  const sim = withEverything();
  sim.at(C).table.declared.own = null;
  expect([sim.restart([A, B], { key: NEXT }), accessIn(sim)]).toEqual([false, ALL_ACCESS]);
  sim.world.crashNode(C, "none");
  expect([sim.restart([A], { key: NEXT }), accessIn(sim)]).toEqual([false, ALL_ACCESS]);
});

test("nodes without any such settings end access only if they had some before", () => {
  const [sim, restored] = [withEverything(), new Started()];
  expect([sim.restart(ALL, undefined), accessIn(sim)]).toEqual([true, ["own"]]);
  restored.start([A], "site:public");
  expect([restored.restart(ALL, undefined), restored.traitsOf("site")]).toEqual([true, ["public"]]);
});

test("a node refuses a change to what only another member's settings declare, also while that is down", () => {
  const sim = new Started();
  sim.restart([C], EVERYTHING);
  const deletion = () =>
    sim.runOn(A, function* (table) {
      const editor = { table, keyring: sim.keyring, random: randomBytes };
      yield* editUndeclared(editor, "", (directory) => directory.deleteKey("ada"));
      return "ok";
    });
  expect(deletion()).toContain("S3_CONFLICT");
  sim.world.crashNode(C, "none");
  expect([deletion(), sim.working("ada")]).toEqual([
    expect.stringContaining("S3_CONFLICT"),
    ["ada"],
  ]);
});

test("the settings' key stays disabled through a start, a new secret and a start without it", () => {
  const sim = new Started();
  sim.restart(ALL, { key: KEY });
  const disable = (isDisabled: boolean) =>
    sim.runOn(A, function* (table) {
      const editor = { table, keyring: sim.keyring, random: randomBytes };
      yield* editUndeclared(editor, "", (directory) =>
        directory.setPlainKey("app", { isDisabled }),
      );
      return "ok";
    });
  expect(disable(true)).toBe("ok");
  const renewed = { ...KEY, secretKey: "second-secret" };
  for (const key of [KEY, NEXT, renewed]) {
    sim.restart(ALL, { key });
    expect(sim.working("app")).toEqual([]);
  }
  expect([disable(false), sim.key()]).toMatchObject(["ok", renewed]);
});

test.each([
  ["at once", []],
  ["after a start without it", [NEXT]],
])("a new secret of the settings' key disables its service accounts, %s", (_, between) => {
  const sim = new Started();
  const account = { parent: "app", secret: "a-long-secret" };
  const identities = { serviceAccounts: { declared: account } };
  sim.restart(ALL, { key: KEY, identities });
  sim.declare({ serviceAccounts: { stolen: account } });
  expect(sim.working("stolen")).toEqual(["stolen"]);
  for (const key of between) sim.restart(ALL, { key });
  sim.restart(ALL, { key: { ...KEY, secretKey: "second-secret" }, identities });
  expect(["stolen", "declared"].flatMap((name) => sim.working(name))).toEqual(["declared"]);
});
