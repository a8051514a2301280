/** What the settings declare cannot be changed in another way, and what is taken away stays away. */
import { expect, test } from "bun:test";
import fixture from "../../../fixtures/formats/s3-v9-keys/row.json";
import { toPromise } from "../../../src/engine/host/task.ts";
import { changeIdentities } from "../../../src/engine/s3/admin/identities.ts";
import { createKey, revokeKey, updateKey } from "../../../src/engine/s3/admin/keys.ts";
import { revokeSubject } from "../../../src/engine/s3/identity/issuers.ts";
import { declaredIdsOf } from "../../../src/engine/s3/identity/owners.ts";
import { applySettings } from "../../../src/engine/s3/identity/settings.ts";
import { isKeyEnded } from "../../../src/engine/s3/metadata/identities.ts";
import { revocationRow } from "../../../src/engine/s3/metadata/issuers.ts";
import { keyRow } from "../../../src/engine/s3/metadata/schema.ts";
import { randomBytes, signRaw } from "../cluster.ts";
import { keysOf, policy, statement } from "./bench.ts";
import { SignInBench } from "./sign-in-bench.ts";

const [WORKS, ENDED] = ["NoSuchKey", "InvalidAccessKeyId"];
const secret = "another-long-secret";
const SETTINGS = {
  policies: { home: policy(statement("Allow", "s3:*")) },
  groups: { staff: { policies: ["readonly"] } },
  users: {
    ada: { secret: keysOf("ada").secretKey, policies: ["home"], isDisabled: false },
    off: { secret, isDisabled: true },
    gone: null,
  },
  serviceAccounts: { job: { parent: "ada", secret } },
  issuers: { corp: { url: "https://corp.test", audience: "cairn" } },
  roles: { team: { issuer: "corp", policies: ["readonly"], groups: ["team"] } },
};

class Operator extends SignInBench {
  readonly admin = {
    ...this.editor,
    view: { random: randomBytes, secret: { isWrong: () => false, keyring: () => this.keyring } },
  };

  async start(): Promise<readonly string[]> {
    this.declaredIds = declaredIdsOf(SETTINGS, { accessKey: "app", isRootUser: false });
    return (await this.edit((directory) => applySettings(directory, SETTINGS))).conflicts;
  }

  /** Runs a route of the admin port, and returns "ok" or its refusal. */
  outcome(route, request: object): Promise<string> {
    return toPromise(route(this.admin, request)).then(
      () => "ok",
      (error) => `${error.code}: ${error.message}`,
    );
  }

  change = (changes: object): Promise<string> => this.outcome(changeIdentities, { changes });

  fromConsole(line: string, body?: object) {
    const [method, name] = line.split(" ");
    const request = signRaw("http://localhost", this.root, {
      ...{ method, path: `/minio/admin/v3/${name}`, body: body && JSON.stringify(body) },
      headers: { "x-cairn-admin": "1" },
    });
    return this.answer({ ...request, port: "console" });
  }
}

test.each([
  ["users", "ada", null],
  ["users", "ada", { secret }],
  ["users", "ada", { policies: [] }],
  ["users", "ada", { groups: ["staff"] }],
  ["users", "off", { isDisabled: false }],
  ["users", "gone", { secret }],
  ["serviceAccounts", "job", null],
  ["serviceAccounts", "job", { expires: "2020-01-01" }],
  ["groups", "staff", null],
  ["groups", "staff", { policies: [] }],
  ["policies", "home", policy(statement("Allow", "s3:GetObject"))],
  ["issuers", "corp", { audience: "other" }],
  ["roles", "team", null],
])(
  "a change to the declared %s.%s is refused, and names the setting: %j",
  async (section, name, entry) => {
    const bench = new Operator();
    await bench.start();
    const changes = { [section]: { [name]: entry } };
    expect(await bench.change(changes)).toMatch(
      new RegExp(`^S3_CONFLICT: .*${section}.${name} in CAIRN_S3_IDENTITIES`),
    );
    bench.declaredIds = [];
    expect(await bench.change(changes)).toBe("ok");
  },
);

test("MinIO's admin API and the list of keys spare what is declared too", async () => {
  const bench = new Operator();
  await bench.start();
  bench.standalone("app", ["*:r"]);
  bench.master.upgrade();
  const refusals = [
    (await bench.fromConsole("DELETE remove-user?accessKey=ada")).text,
    (await bench.fromConsole("PUT add-user?accessKey=ada", { secretKey: secret })).text,
    await bench.outcome(revokeKey, { accessKey: "ada" }),
    await bench.outcome(revokeKey, { accessKey: "job", freesName: true }),
  ];
  for (const refusal of refusals)
    expect(refusal).toMatch(/CAIRN_S3_IDENTITIES.*key update --disable/);
  for (const [isRootUser, setting] of [
    [false, "CAIRN_S3_ACCESS_KEY"],
    [true, "MINIO_ROOT_USER"],
  ]) {
    bench.declaredIds = declaredIdsOf({}, { accessKey: "app", isRootUser });
    expect(await bench.outcome(revokeKey, { accessKey: "app" })).toContain(setting);
    expect(await bench.outcome(updateKey, { accessKey: "app", secretKey: secret })).toContain(
      setting,
    );
  }
  expect([await bench.code(keysOf("ada")), await bench.code(keysOf("app"))]).toEqual([
    WORKS,
    WORKS,
  ]);
});

test("whoever takes a key or a service account for a user learns how to shut it out", async () => {
  const bench = new Operator();
  await bench.user("ann", statement("Allow", "s3:*"));
  await bench.account("task", "ann");
  bench.standalone("plain", ["*:r"]);
  const disable = async (name: string): Promise<string> =>
    (await bench.fromConsole(`PUT set-user-status?accessKey=${name}&status=disabled`)).text;
  expect(await disable("task")).toMatch(/is a service account, .*key update --disable/);
  expect(await disable("plain")).toMatch(/is a key that stands alone, .*key update --disable/);
  expect(await disable("nobody")).toContain("there is no user");
});

test("a declared user can be disabled, and no start enables it", async () => {
  const bench = new Operator();
  await bench.start();
  const own = { users: { own: { secret, groups: ["staff"], policies: ["home"] } } };
  expect(await bench.change(own)).toBe("ok");
  expect(await bench.change({ users: { ada: { isDisabled: true } } })).toBe("ok");
  expect(await bench.start()).toEqual([expect.stringContaining("users.ada: it stays disabled")]);
  expect(await bench.code(keysOf("ada"))).toBe(ENDED);
  expect(await bench.change({ users: { ada: { isDisabled: false } } })).toBe("ok");
  expect([await bench.start(), await bench.code(keysOf("ada"))]).toEqual([[], WORKS]);
});

test("a plain key is disabled, expires and gets a new secret, and the keys below it follow", async () => {
  const bench = new Operator();
  const app = bench.standalone("app", ["docs:rl"]);
  const all = [app, await bench.account("job", "app"), await bench.assume(app)];
  const codesAfter = async (change: object): Promise<string[]> => {
    expect(await bench.outcome(updateKey, { accessKey: "app", ...change })).toBe("ok");
    return Promise.all(all.map((keys) => bench.code(keys)));
  };
  expect(await codesAfter({ isDisabled: true })).toEqual([ENDED, ENDED, ENDED]);
  expect(["app", "job"].map((name) => isKeyEnded(bench.master.rows, name))).toEqual([true, true]);
  expect(await codesAfter({ grants: ["docs:rwl"] })).toEqual([ENDED, ENDED, ENDED]);
  const expiresMs = Date.now() + 600_000;
  expect(await codesAfter({ isDisabled: false, expiresMs })).toEqual([WORKS, WORKS, WORKS]);
  bench.aheadMs = 601_000;
  expect(await codesAfter({ name: "late" })).toEqual([ENDED, ENDED, "ExpiredToken"]);
  expect((await bench.sts(app)).code).toBe("InvalidClientTokenId");
  const WRONG = "SignatureDoesNotMatch";
  expect(await codesAfter({ expiresMs: null, secretKey: secret })).toEqual([WRONG, ENDED, WRONG]);
  expect(await bench.code({ accessKey: "app", secretKey: secret })).toBe(WORKS);
  expect(
    await bench.outcome(createKey, { ...keysOf("brief"), grants: ["docs:r"], expiresMs }),
  ).toBe("ok");
  expect(await bench.code(keysOf("brief"))).toBe(ENDED);
});

test("format 9 of S3: a plain key's limits and a closed tab's grace read as they were written", () => {
  expect(keyRow.decode(Uint8Array.fromHex(fixture.value))).toMatchObject({
    grants: ["docs:r"],
    limits: { isDisabled: true, expiresMs: 1_900_000_000_000 },
  });
  expect(revocationRow.decode(Uint8Array.fromHex(fixture.signOut))).toEqual({
    revokedMs: 1_800_000_000_000,
    graceUntilMs: 1_900_000_000_000,
  });
});

test("a grant that would open nothing, and a key without a grant, are refused", async () => {
  const bench = new Operator();
  bench.standalone("app", ["docs//old/*:r"]);
  const prefixes = ["/pub/", "pub/ ", "pub/ /", "pub /", " pub/", "pub//", "../", "pub/*.txt/"];
  for (const grants of [[], ["docs/pub/*:a"], ...prefixes.map((each) => [`docs/${each}*:r`])])
    for (const route of [createKey, updateKey]) {
      const request = route === createKey ? { grants } : { accessKey: "app", grants };
      expect(await bench.outcome(route, request)).toMatch(/^USAGE: .*(open nothing|needs a grant)/);
    }
  const grants = ["docs//old/*:r", "docs/my files/report *:r"];
  expect(await bench.outcome(updateKey, { accessKey: "app", grants })).toBe("ok");
});

test.each([
  ["its policy rule has a Deny", "groups", statement("Deny", "s3:GetObject")],
  [
    "the policy rule tests aws:groups",
    "users",
    statement("Deny", "s3:GetObject", "*", {
      Condition: { "ForAnyValue:StringEquals": { "aws:groups": "staff" } },
    }),
  ],
])("a group with users is not deleted if %s", async (cause, section, denial) => {
  const bench = new Operator();
  const ann = await bench.user("ann", statement("Allow", "s3:*"));
  await bench.declare({
    policies: { rule: policy(denial) },
    groups: { staff: {} },
    users: { ann: { groups: ["staff"] } },
  });
  const holder = { [section]: { [section === "users" ? "ann" : "staff"]: { policies: ["rule"] } } };
  await bench.declare(holder, "add");
  expect((await bench.fromConsole("DELETE cairn-group?name=staff")).text).toContain(cause);
  expect(await bench.code(ann)).toBe("AccessDenied");
  await bench.declare(holder, "remove");
  expect((await bench.fromConsole("DELETE cairn-group?name=staff")).code).toBe("ok");
});

test.each(["248289761001", "corp/248289761001", "ada", "Ada@corp.test", "ada lovelace"])(
  "a person is revoked by the name %s",
  async (name) => {
    const bench = new Operator();
    const maker = await bench.issuer();
    // With this many groups, a session keeps no claim that its policies do not name.
    const groups = Array.from({ length: 200 }, (_, at) => `group-${at}`);
    const names = { preferred_username: "Ada", email: "ada@corp.test", name: "Ada Lovelace" };
    const token = await maker.token({ sub: "248289761001", policy: "readwrite", groups, ...names });
    const [ada, bob] = [
      await bench.keys(token),
      await bench.keys(maker.token({ sub: "2", policy: "readwrite", name: "Bob" })),
    ];
    await bench.edit((directory) => revokeSubject(directory, "corp", name));
    expect([await bench.code(ada), await bench.code(bob)]).toEqual([ENDED, WORKS]);
    expect((await bench.exchange(token)).code).toBe("AccessDenied");
  },
);
