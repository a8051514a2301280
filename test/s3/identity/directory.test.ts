/** Changes to users, groups and policies: what is refused, what races do, and how settings declare them. */
import { expect, test } from "bun:test";
import fixture from "../../../fixtures/formats/s3-v6-identities/rows.json";
import { nextBelow, pickRandom, prng } from "../../../src/engine/base/prng.ts";
import { sleep } from "../../../src/engine/host/host.ts";
import { toPromise } from "../../../src/engine/host/task.ts";
import { addToOverlay } from "../../../src/engine/paxos/services/overlay.ts";
import { editIdentities, readDirectory } from "../../../src/engine/s3/identity/edit.ts";
import { applySettings, parseIdentities } from "../../../src/engine/s3/identity/settings.ts";
import { Keyring } from "../../../src/engine/s3/policy/keys.ts";
import { Bench, keysOf, policy, statement } from "./bench.ts";

const read = (bench: Bench) => toPromise(readDirectory(bench.editor));
const refusalOf = (work: Promise<unknown>): Promise<string> =>
  work.then(
    () => "accepted",
    (error) => `${error.code}: ${error.message}`,
  );

test("a policy with anything that cannot be enforced is refused whole, by name", async () => {
  const bench = new Bench();
  const all = statement("Allow", "s3:*");
  const faults: [object, string][] = [
    [statement("Deny", "s3:GetObjekt"), "s3:GetObjekt"],
    [statement("Deny", "admin:CreateUsr"), "admin:CreateUsr"],
    // biome-ignore lint/suspicious/noTemplateCurlyInString: a policy's variable
    [statement("Deny", "s3:*", "docs/${jwt:subb}/*"), "jwt:subb"],
    [{ ...all, Condition: { StringEquals: { "ldap:user": "x" } } }, "ldap:user"],
    [{ ...all, Condition: { BinaryEquals: { "s3:prefix": "x" } } }, "BinaryEquals"],
    [{ ...all, NotPrincipal: "*" }, "NotPrincipal"],
    [{ ...all, Principal: { AWS: "bob" } }, "Principal"],
    [{ ...all, Resource: "docs/*" }, "docs/*"],
    [{ ...all, Resource: undefined }, "Resource"],
    [{ ...all, NotAction: "s3:GetObject" }, "NotAction"],
    [{ ...all, Sid: "x".repeat(20_480) }, "20480 bytes"],
  ];
  for (const [fault, name] of faults) {
    const changes = { policies: { p: policy(all, fault) }, groups: { g: {} } };
    expect(await refusalOf(bench.declare(changes))).toStartWith("USAGE");
    expect(await refusalOf(bench.declare(changes))).toContain(name);
  }
  expect((await read(bench)).groups.size).toBe(0);
});

test("what is in use cannot be deleted, and no name is taken from another key", async () => {
  const bench = new Bench();
  await bench.user("alice", statement("Deny", "s3:*"));
  await bench.account("job", "alice");
  await bench.declare({ groups: { staff: {} }, users: { alice: { groups: ["staff"] } } });
  bench.standalone("app", ["docs:r"]);
  bench.standalone("gone", []);
  bench.master.run({ kind: "revoke-key", accessKey: "gone" });
  const secret = "a-long-secret";
  const refused: [object, string][] = [
    [{ policies: { alice: null } }, "S3_CONFLICT: alice still has the policy alice"],
    [{ groups: { staff: null } }, "S3_CONFLICT: alice is still in the group staff"],
    ...["app", "gone", "job", bench.root.accessKey].map((name) => [
      { users: { [name]: { secret } } },
      "S3_CONFLICT",
    ]),
    [{ serviceAccounts: { alice: { parent: "app", secret } } }, "S3_CONFLICT"],
    [{ serviceAccounts: { job: { parent: "app" } } }, "S3_CONFLICT"],
    ...["job", "gone", "nobody"].map((parent) => [
      { serviceAccounts: { other: { parent, secret } } },
      "NOT_FOUND",
    ]),
    [{ users: { alice: { policies: ["typo"] } } }, "NOT_FOUND"],
    [{ users: { alice: { groups: ["typo"] } } }, "NOT_FOUND"],
    [{ users: { "a*": { secret } } }, "USAGE"],
    [{ users: { bob: { secret: "short" } } }, "USAGE"],
    [{ users: { alice: { isDisabld: true } } }, 'USAGE: users.alice has "isDisabld"'],
    [{ users: { alice: { isDisabled: "yes" } } }, "USAGE"],
  ];
  const { revision } = await read(bench);
  for (const [changes, start] of refused)
    expect(await refusalOf(bench.declare(changes))).toStartWith(start);
  expect((await read(bench)).revision).toBe(revision);
});

test("a change does not undo a revocation that was committed meanwhile", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", statement("Allow", "s3:*"));
  bench.beforeCommit = () => bench.master.run({ kind: "revoke-key", accessKey: "alice" });
  const change = bench.declare({ users: { alice: { policies: ["readonly"] } } }, "present");
  expect(await refusalOf(change)).toStartWith("NOT_FOUND");
  expect(await bench.code(alice)).toBe("InvalidAccessKeyId");
});

test("random changes at the same time leave no reference to what is gone", async () => {
  for (let seed = 1; seed <= 20; seed++) {
    const [bench, random] = [new Bench(), prng(seed)];
    const pick = (...names) => pickRandom(random, names);
    const changes = [
      () => ({ policies: { [pick("p", "q")]: pick(policy(), policy(), null) } }),
      () => ({ groups: { [pick("g", "h")]: pick({}, { policies: [pick("p", "q")] }, null) } }),
      () => ({
        users: { [pick("u", "v")]: pick({ groups: [pick("g", "h")] }, { groups: [] }, null) },
      }),
      () => ({ users: { [pick("u", "v")]: { policies: pick(["p"], ["q"], []) } } }),
      () => ({ serviceAccounts: { [pick("s", "t")]: pick({ parent: pick("u", "v") }, null) } }),
    ];
    // Each commit is delayed, so that other changes are read before it and committed after it.
    const { commit, deps } = bench.table;
    bench.table.commit = function* (command) {
      for (let left = nextBelow(random, 3); left >= 0; left--) yield* sleep(deps, 1, "commit");
      return yield* commit(command);
    };
    // One node's changes take turns, so each comes through another node.
    const editors = [1, 2, 3, 4].map(() => ({ ...bench.editor, table: { ...bench.table } }));
    for (let round = 0; round < 12; round++) {
      await Promise.all(
        editors.map((editor) => refusalOf(bench.declare(pick(...changes)(), undefined, editor))),
      );
      const directory = await read(bench);
      for (const [, { identity }] of directory.all()) {
        for (const group of identity.groups) expect(directory.groups.get(group)).not.toBeNull();
        expect(directory.policyNames()).toEqual(expect.arrayContaining(identity.policies));
      }
      for (const [, { policies }] of directory.groups.entries())
        expect(directory.policyNames()).toEqual(expect.arrayContaining(policies));
    }
  }
});

test("the rows of deleted keys and of their service accounts go away", async () => {
  const bench = new Bench();
  await bench.user("alice");
  await bench.account("job", "alice");
  await bench.declare({ users: { alice: null } });
  expect((await read(bench)).keys.size).toBe(2);
  bench.table.deps.timeMs = () => Date.now() + 2 * 86_400_000;
  await bench.declare({ groups: { any: {} } });
  expect((await read(bench)).keys.size).toBe(0);
});

const start = (bench: Bench, text: string) =>
  toPromise(
    editIdentities(bench.editor, "", (directory) =>
      applySettings(directory, parseIdentities(text, bench.root.accessKey)),
    ),
  );

test("settings make their entries what they say, write nothing twice, and enable no disabled user", async () => {
  const bench = new Bench();
  const text = "users: {app: {secret: app-secret-key, policies: [readonly]}}";
  await start(bench, text);
  const { revision } = await read(bench);
  expect(await start(bench, text)).toEqual({ conflicts: [], changed: [] });
  expect((await read(bench)).revision).toBe(revision);
  await bench.declare({
    groups: { staff: { policies: ["readwrite"] } },
    users: { app: { groups: ["staff"] } },
  });
  expect((await start(bench, text)).changed).toEqual(["app"]);
  expect(await bench.allows(keysOf("app"), "GET /docs/k", "DELETE /docs/k")).toEqual([true, false]);
  await bench.declare({ users: { app: { isDisabled: true } } });
  await start(bench, text);
  expect(await bench.code(keysOf("app"))).toBe("InvalidAccessKeyId");
});

test("an entry of the settings that conflicts is left out with what depends on it, and the others apply", async () => {
  const bench = new Bench();
  const eve = await bench.user("eve", statement("Allow", "s3:*"));
  await bench.account("moved", bench.standalone("app", ["*:rwlda"]).accessKey);
  await bench.declare({ groups: { staff: {} }, users: { bob: { groups: ["staff"] } } });
  const { conflicts } = await start(
    bench,
    `groups: {staff: null}
users: {eve: null, app: {secret: a-long-secret}, ann: {secret: a-long-secret}}
serviceAccounts:
  job: {parent: app, secret: job-secret-key}
  moved: {parent: ann, secret: moved-secret-key}`,
  );
  expect(conflicts.map((text) => text.split(":")[0])).toEqual([
    "users.app",
    "serviceAccounts.job",
    "groups.staff",
  ]);
  for (const keys of [eve, keysOf("job")])
    expect(await bench.code(keys)).toBe("InvalidAccessKeyId");
  expect(await bench.code(keysOf("moved"))).toBe("AccessDenied");
});

test("policies are added to and removed from those that a user has, and a new one takes no built-in name", async () => {
  const bench = new Bench();
  await bench.user("alice");
  const change = (name: string, mode: string) =>
    refusalOf(bench.declare({ users: { alice: { policies: [name] } } }, mode));
  expect([await change("readonly", "add"), await change("alice", "remove")]).toEqual([
    "accepted",
    "accepted",
  ]);
  expect(await change("raedonly", "remove")).toStartWith("NOT_FOUND");
  expect((await read(bench)).user("alice").identity.policies).toEqual(["readonly"]);
  const replaced = bench.declare({ policies: { readonly: policy() } }, "absent");
  expect(await refusalOf(replaced)).toBe("S3_CONFLICT: readonly exists already");
});

test("a mistake in the settings is found before the start, and its error shows no secret", () => {
  for (const [text, words] of [
    ["users: {app: {secret: hunter2-hunter2", "neither valid YAML nor JSON"],
    ["users:\n\tapp: {secret: hunter2-hunter2}", "line 2 is indented with a tab"],
    ["users:\n  app:\n    secret:\u00a0hunter2-hunter2", "line 3 has a non-breaking space"],
    ["users:\n\u00a0\u00a0app: {secret: hunter2-hunter2}", "line 2 has a non-breaking space"],
    ["```yaml\nusers: {app: {secret: hunter2-hunter2}}\n```", "line 1 is a Markdown fence"],
    ['{\n\t"users": {"app": {}}\n}', "needs a secret"],
    ["users: {app: {policies: [readonly]}}", "needs a secret"],
    ["users: {app: {secret: hunter2-hunter2, policies: [typo]}}", 'no policy "typo"'],
    ["user: {}", 'has "user"'],
    ["- app", "must map names"],
    ["users:\n  app: {secret: hunter2-hunter2}\n  'app' : {secret: hunter2-again}", '"app" twice'],
    ['{"users":{"app":{"secret":"hunter2-hunter2"}},"users":{}}', '"users" twice'],
    ["users:\n  app:\n    secret: hunter2-hunter2\n    secret: hunter2-again", '"secret" twice'],
    ["serviceAccounts: {job: {secret: hunter2-hunter2, parent: other}}", 'no user "other"'],
    ["serviceAccounts: {job: {secret: hunter2-hunter2, parent: root, expires: soon}}", "a time"],
  ]) {
    expect(() => parseIdentities(text, "root")).toThrow(words);
    expect(() => parseIdentities(text, "root")).not.toThrow("hunter2");
  }
});

test("equal names in different places, aliases and colons in values are no duplicates", () => {
  const text = `users:
  a: &usual { secret: "a: b, a: b", policies: [readonly] } # a: b
  b:
    <<: *usual
    secret: ': "a": "a":'
policies: { p: ${JSON.stringify(JSON.stringify(policy(statement("Allow", "s3:*"))))} }
groups: { a: {}, "a:b": {}, "a:c": {} }`;
  expect(parseIdentities(text, "root").users?.["b"]?.secret).toBe(': "a": "a":');
  expect(() => parseIdentities(`${text}\npolicies: {}`, "root")).toThrow('"policies" twice');
  expect(
    parseIdentities("users: { a: { secret: &s long-secret } }\ngroups: { *s : {} }", "root").groups,
  ).toEqual({ "long-secret": {} });
});

test("a deleted user's name is not given out again while a bucket's policy allows it something", async () => {
  const bench = new Bench();
  const naming = (effect: string) =>
    statement(effect, "s3:GetObject", "docs/*", { Principal: { AWS: "alice" } });
  // A restored policy may name a user that is yet to be created.
  bench.bucketPolicy(naming("Allow"));
  await bench.user("alice");
  await bench.declare({ users: { alice: null } });
  bench.table.deps.timeMs = () => Date.now() + 2 * 86_400_000;
  await bench.user("bob");
  expect(await refusalOf(bench.user("alice"))).toMatch(/^S3_CONFLICT: .* bucket docs/);
  bench.bucketPolicy(naming("Deny"));
  expect(await refusalOf(bench.user("alice"))).toBe("accepted");
});

test("format 6 of S3: users, groups, policies, service accounts and a token read as they were written", async () => {
  const bench = new Bench();
  bench.keyring = new Keyring(Uint8Array.fromHex(fixture.secret));
  bench.aheadMs = fixture.timeMs - Date.now();
  const ops = fixture.rows.map(([key, value]) => ({
    op: "put",
    key: Uint8Array.fromHex(key),
    value: Uint8Array.fromHex(value),
  }));
  addToOverlay(bench.master.layer, 0, ops);
  const lines = ["GET /docs/k", "DELETE /docs/k", "DELETE /docs/alice/k"];
  expect(await bench.allows(keysOf("alice"), ...lines)).toEqual([true, false, true]);
  for (const keys of [keysOf("job"), fixture.temporary]) {
    expect(await bench.code(keys)).toBe("NoSuchKey");
    expect(await bench.allows(keys, lines[2])).toEqual([false]);
  }
  for (const name of ["disabled", "deleted"])
    expect(await bench.code(keysOf(name))).toBe("InvalidAccessKeyId");
});
