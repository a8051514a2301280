/** Who may use MinIO's admin API. The real mc is in `differential.ci.test.ts`. */
import { expect, test } from "bun:test";
import { createCipheriv, pbkdf2Sync } from "node:crypto";
import { ACCOUNT_OPERATIONS } from "../../../src/engine/s3/api/minio-admin/accounts.ts";
import { openEnvelope } from "../../../src/engine/s3/api/minio-admin/envelope.ts";
import { POLICY_OPERATIONS } from "../../../src/engine/s3/api/minio-admin/policies.ts";
import { SERVER_OPERATIONS } from "../../../src/engine/s3/api/minio-admin/server.ts";
import { USER_OPERATIONS } from "../../../src/engine/s3/api/minio-admin/users.ts";
import { randomBytes, signRawV2 } from "../cluster.ts";
import { Bench, policy, statement } from "./bench.ts";

const API = "/minio/admin/v3";
const ADMIN_ROUTES = Object.keys({
  ...USER_OPERATIONS,
  ...POLICY_OPERATIONS,
  ...ACCOUNT_OPERATIONS,
  ...SERVER_OPERATIONS,
});
const GROUPS = `GET ${API}/groups`;

/** Seals one fragment as a client in FIPS mode does, whose key is cheap. It shares no code with the gateway. */
function sealed(secret: string, value: object): Buffer {
  const [salt, nonce] = [randomBytes(32), randomBytes(8)];
  const key = pbkdf2Sync(secret, salt, 8_192, 32, "sha256");
  const seal = (sequence: number, extra: Uint8Array, text: string): Buffer => {
    const iv = Buffer.from([...nonce, sequence, 0, 0, 0]);
    const cipher = createCipheriv("aes-256-gcm", key, iv).setAAD(extra);
    return Buffer.concat([cipher.update(text), cipher.final(), cipher.getAuthTag()]);
  };
  const extra = Buffer.from([0x80, ...seal(0, new Uint8Array(0), "")]);
  return Buffer.concat([salt, Buffer.of(2), nonce, seal(1, extra, JSON.stringify(value))]);
}

test("only the root key, the root user of a server, and an admin: action administer", async () => {
  const bench = new Bench();
  const released = bench.standalone("app", ["*:rwldakb"]);
  const fromSettings = bench.standalone("admin", ["*:rwldakb"], "from-settings");
  const lister = await bench.user("lister", { Effect: "Allow", Action: "admin:ListGroups" });
  const plain = await bench.user("plain", statement("Allow", "s3:*"));
  await bench.declare({ users: { plain: { name: "from-settings" } } });
  const allowed = async () => {
    const found = [];
    for (const keys of [bench.root, released, fromSettings, lister, plain])
      found.push(...(await bench.allows(keys, GROUPS)));
    return found;
  };
  expect(await allowed()).toEqual([true, false, false, true, false]);
  bench.minio = { region: "us-east-1", origins: [] };
  expect(await allowed()).toEqual([true, false, true, true, false]);
});

test("every operation refuses a key without the right, and every other route gets 501", async () => {
  const bench = new Bench();
  const keys = await bench.account(
    "job",
    (await bench.user("plain", statement("Allow", "s3:*"))).accessKey,
  );
  const lines = ADMIN_ROUTES.map((line) => `${line.replace(" ", ` ${API}/`)}?accessKey=plain`);
  expect(lines.length).toBeGreaterThan(20);
  expect(await bench.allows(keys, ...lines)).toEqual(lines.map(() => false));
  expect(await bench.code(bench.root, `POST ${API}/service?action=restart`)).toBe("NotImplemented");
});

test("the admin API takes no signature that leaves out its parameters or its body", async () => {
  const bench = new Bench();
  const v2 = signRawV2("http://localhost", bench.root, { method: "GET", path: `${API}/groups` });
  expect((await bench.answer(v2)).text).toContain("Version 4");
  expect(await bench.code(bench.root, GROUPS, { signQuery: true })).toBe("AccessDenied");
});

test("a user makes service accounts only for itself, and a narrowed key makes none", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", statement("Allow", "s3:*"));
  const add = (keys, fields) =>
    bench.code(keys, `PUT ${API}/add-service-account`, { body: sealed(keys.secretKey, fields) });
  const narrowed = await bench.account("job", "alice", { policy: policy() });
  expect(await add(narrowed, {})).toBe("AccessDenied");
  expect(await add(await bench.account("wide", "alice"), {})).toBe("AccessDenied");
  expect(await add(alice, { targetUser: bench.root.accessKey })).toBe("AccessDenied");
  expect(await add(alice, { accessKey: "job" })).toBe("XMinioIAMServiceAccountNotAllowed");
  await bench.account("other", bench.root.accessKey);
  const remove = (name: string) => `DELETE ${API}/delete-service-account?accessKey=${name}`;
  expect(await bench.allows(alice, remove("other"), remove("job"))).toEqual([false, true]);
  expect(await add(alice, { accessKey: "own", secretKey: "own-secret", policy: policy() })).toBe(
    "ok",
  );
  expect(await bench.code({ accessKey: "own", secretKey: "own-secret" })).toBe("AccessDenied");
});

test("a user may change its own secret, but neither another's nor its policies", async () => {
  const bench = new Bench();
  const [alice] = [await bench.user("alice"), await bench.user("bob")];
  const set = (name: string, more = {}) =>
    bench.code(alice, `PUT ${API}/add-user?accessKey=${name}`, {
      body: sealed(alice.secretKey, { secretKey: "a-new-secret", status: "enabled", ...more }),
    });
  expect(await set("bob")).toBe("AccessDenied");
  expect(await set("alice", { policy: "consoleAdmin" })).toBe("AccessDenied");
  expect(await set("alice")).toBe("ok");
  expect(await bench.code(alice)).toBe("SignatureDoesNotMatch");
});

test("no derived key sets its parent's secret, though it may set another user's", async () => {
  const bench = new Bench();
  const enrol = { Effect: "Allow", Action: "admin:CreateUser" };
  const chief = await bench.user("chief", enrol);
  const derived = [
    await bench.account("narrow", "chief", { policy: policy(enrol) }),
    await bench.account("wide", "chief"),
    await bench.assume(chief),
  ];
  for (const keys of derived) {
    const body = sealed(keys.secretKey, { secretKey: "a-new-secret", status: "enabled" });
    const set = (name: string) =>
      bench.code(keys, `PUT ${API}/add-user?accessKey=${name}`, { body });
    expect([await set("chief"), await set("newcomer")]).toEqual(["AccessDenied", "ok"]);
  }
});

test("a key with an inline policy or an expiry gets no key of its parent without them", async () => {
  const bench = new Bench();
  const manage = { Effect: "Allow", Action: "admin:*ServiceAccount" };
  const chief = await bench.user("chief", manage);
  await bench.user("other");
  const wide = await bench.account("wide", "chief");
  const narrow = await bench.account("narrow", "chief", { policy: policy(manage) });
  const brief = await bench.account("brief", "chief", { expires: "2999-01-01" });
  const add = (keys, fields) =>
    bench.code(keys, `PUT ${API}/add-service-account`, { body: sealed(keys.secretKey, fields) });
  const update = (keys, name: string, fields) =>
    bench.code(keys, `POST ${API}/update-service-account?accessKey=${name}`, {
      body: sealed(keys.secretKey, fields),
    });
  for (const keys of [narrow, brief, await bench.assume(chief, policy(manage))]) {
    expect([
      await add(keys, {}),
      await update(keys, "wide", { newSecretKey: "a-new-secret" }),
      await update(keys, "narrow", { newPolicy: {} }),
      await update(keys, "brief", { newExpiration: "1970-01-01T00:00:00Z" }),
    ]).toEqual(Array(4).fill("AccessDenied"));
    expect(await add(keys, { targetUser: "other" })).toBe("ok");
  }
  expect(await update(narrow, "narrow", { newSecretKey: "a-new-secret" })).toBe("ok");
  expect([await add(wide, {}), await add(await bench.assume(chief), {})]).toEqual(["ok", "ok"]);
});

test("a bucket named minio keeps its objects, and swallows no command of mc", async () => {
  const bench = new Bench();
  await bench.code(bench.root, "PUT /minio");
  expect(await bench.code(bench.root, GROUPS)).toBe("NoSuchKey");
  const headers = { "user-agent": "MinIO (linux; amd64) madmin-go/3.0.70" };
  expect(await bench.code(bench.root, GROUPS, { headers })).toBe("ok");
});

test("a route that Cairn lacks is explained", async () => {
  const bench = new Bench();
  for (const route of ["metrics", "log"])
    expect(await bench.send(bench.root, "GET", `${API}/${route}`)).toMatchObject({
      code: "NotImplemented",
      text: expect.stringContaining("This is Cairn."),
    });
});

test("a body that is cut, changed or under another secret does not open", async () => {
  const body = sealed("secret", { a: 1 });
  expect(Buffer.from(await openEnvelope("secret", body)).toString()).toBe('{"a":1}');
  expect(await openEnvelope("other", body)).toBeNull();
  for (const length of [0, 32, 41, body.length - 1])
    expect(await openEnvelope("secret", body.subarray(0, length))).toBeNull();
  for (const at of [0, 32, 33, 45])
    expect(await openEnvelope("secret", body.with(at, body[at] ^ 0x40))).toBeNull();
});

test("a Deny of disabling, or of taking a user out of a group, holds", async () => {
  const bench = new Bench();
  const Action = ["admin:DisableUser", "admin:DisableGroup", "admin:RemoveUserFromGroup"];
  const desk = await bench.user(
    "desk",
    { Effect: "Allow", Action: "admin:*" },
    { Effect: "Deny", Action },
  );
  await bench.user("clerk");
  const members = (isRemove: boolean) =>
    bench.code(desk, `PUT ${API}/update-group-members`, {
      body: JSON.stringify({ group: "staff", members: ["clerk"], isRemove }),
    });
  expect([await members(false), await members(true)]).toEqual(["ok", "AccessDenied"]);
  for (const route of ["set-user-status?accessKey=clerk", "set-group-status?group=staff"]) {
    const lines = ["enabled", "disabled"].map((status) => `PUT ${API}/${route}&status=${status}`);
    expect(await bench.allows(desk, ...lines)).toEqual([true, false]);
  }
  const body = sealed(desk.secretKey, { secretKey: "a-new-secret", status: "disabled" });
  expect(await bench.code(desk, `PUT ${API}/add-user?accessKey=clerk`, { body })).toBe(
    "AccessDenied",
  );
});
