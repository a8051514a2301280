/** An edit of a user, a group, a policy or a key names the state that it began from, and is done whole. */
import { expect, test } from "bun:test";
import { toPromise } from "../../../src/engine/host/task.ts";
import { listKeys, revokeKey, updateKey } from "../../../src/engine/s3/admin/keys.ts";
import { readDirectory } from "../../../src/engine/s3/identity/edit.ts";
import { randomBytes, signRaw } from "../cluster.ts";
import { Bench, keysOf, policy, statement } from "./bench.ts";

const STALE = "PreconditionFailed";
const CONFLICT = { code: "S3_CONFLICT" };
const { secretKey } = keysOf("ada");

class Page extends Bench {
  keys = this.root;
  readonly admin = {
    ...this.editor,
    view: { random: randomBytes, secret: { isWrong: () => false, keyring: () => this.keyring } },
  };

  call(line: string, digest?: string, body?: object) {
    const [method, name] = line.split(" ");
    const request = signRaw("http://localhost", this.keys, {
      ...{ method, path: `/minio/admin/v3/${name}`, body: body && JSON.stringify(body) },
      headers: { "x-cairn-admin": "1", ...(digest && { "x-cairn-if-setting": digest }) },
    });
    return this.answer({ ...request, port: "console" });
  }

  async outcome(line: string, digest?: string, body?: object): Promise<string> {
    return (await this.call(line, digest, body)).code;
  }

  async users() {
    return JSON.parse((await this.call("GET list-users")).text);
  }

  async group(name: string) {
    return JSON.parse((await this.call(`GET group?group=${name}`)).text);
  }

  async key(name: string) {
    const { keys } = await toPromise(listKeys(this.admin, true));
    return keys.find(({ accessKey }) => accessKey === name);
  }
}

async function withStaff(): Promise<Page> {
  const page = new Page();
  await page.declare({
    groups: { staff: { policies: ["readonly"] } },
    users: { ada: { secret: secretKey, groups: ["staff"] }, bob: {} },
  });
  return page;
}

test.each([
  ["its policies", [{ policies: ["writeonly"] }]],
  ["its secret", [{ secret: "a newer secret" }]],
  ["its deletion", [null]],
  ["a namesake", [null, { secret: secretKey, groups: ["staff"], isDisabled: true }]],
])("a stale page does nothing to a user after %s", async (_what, changes) => {
  const page = await withStaff();
  await page.declare({ users: { ada: { isDisabled: true } } });
  const { digest } = (await page.users()).ada;
  for (const ada of changes) await page.declare({ users: { ada } });
  const before = await page.users();
  expect([
    await page.outcome("PUT cairn-user?name=ada", digest, { secretKey, policies: ["readwrite"] }),
    await page.outcome("PUT set-user-status?accessKey=ada&status=enabled", digest),
    await page.outcome("DELETE remove-user?accessKey=ada", digest),
  ]).toEqual([STALE, STALE, STALE]);
  expect(await page.users()).toEqual(before);
});

test.each([
  ["its policies", { groups: { staff: { policies: [] } } }],
  ["its members", { users: { bob: { groups: ["staff"] } } }],
  ["its deletion", { users: { ada: { groups: [] } }, groups: { staff: null } }],
])("a stale page does nothing to a group after %s", async (_what, change) => {
  const page = await withStaff();
  await page.declare({ groups: { staff: { isDisabled: true } } });
  const { digest } = await page.group("staff");
  await page.declare(change);
  expect([
    await page.outcome("PUT cairn-group?name=staff", digest, { policies: ["readwrite"] }),
    await page.outcome("PUT set-group-status?group=staff&status=enabled", digest),
    await page.outcome("DELETE cairn-group?name=staff", digest),
  ]).toEqual([STALE, STALE, STALE]);
});

test("a stale page replaces, revives and deletes no policy", async () => {
  const page = new Page();
  const [wide, narrow] = ["*", "docs/*"].map((path) =>
    policy(statement("Allow", "s3:GetObject", path)),
  );
  const [wasWide, wasNarrow] = [wide, narrow].map((each) =>
    Bun.SHA256.hash(JSON.stringify(each), "hex"),
  );
  const [PUT, DELETE] = ["PUT add-canned-policy?name=p", "DELETE remove-canned-policy?name=p"];
  expect(await page.outcome(PUT, "none", wide)).toBe("ok");
  expect(await page.outcome(PUT, wasWide, narrow)).toBe("ok");
  expect((await page.call(PUT, "none", wide)).text).toContain("The policy p exists already.");
  expect((await page.call(PUT, wasWide, wide)).text).toContain("The policy p was changed");
  expect(await page.outcome(DELETE, wasWide)).toBe(STALE);
  expect(await page.outcome(DELETE, wasNarrow)).toBe("ok");
  expect((await page.call(PUT, wasNarrow, wide)).text).toContain("The policy p was deleted");
});

test("an edit that another overtakes on its way to the leader is refused", async () => {
  const page = await withStaff();
  const { digest } = (await page.users()).ada;
  const other = await toPromise(readDirectory(page.editor));
  other.setGroup("staff", { isDisabled: true });
  other.setUser("ada", { groups: [] });
  const { revision } = other;
  page.beforeCommit = () =>
    page.master.run({ kind: "identities", by: "", revision, writes: other.writes() });
  const edit = { policies: ["writeonly"], links: ["staff"] };
  expect(await page.outcome("PUT cairn-user?name=ada", digest, edit)).toBe(STALE);
  expect((await page.users()).ada.memberOf).toBeUndefined();
});

test("a create is whole or nothing, can be repeated, and replaces nobody", async () => {
  const page = await withStaff();
  const create = (more: object) =>
    page.outcome("PUT cairn-user?name=eve", "none", {
      secretKey,
      policies: ["readwrite"],
      links: ["staff"],
      ...more,
    });
  expect(await create({ links: ["staff", "gone"] })).toBe("XMinioAdminNoSuchGroup");
  expect(await page.users()).not.toHaveProperty("eve");
  expect([await create({}), await create({})]).toEqual(["ok", "ok"]);
  expect(await create({ secretKey: "another secret" })).toBe(STALE);
  expect((await page.users()).eve).toMatchObject({ policyName: "readwrite", memberOf: ["staff"] });
  expect(await page.outcome("PUT cairn-group?name=staff", "none", { links: ["bob"] })).toBe(STALE);
  const { digest } = await page.group("staff");
  expect(await page.outcome("PUT cairn-group?name=staff", digest, { links: ["bob", "eve"] })).toBe(
    "ok",
  );
  const staff = await page.group("staff");
  expect(staff).toMatchObject({ members: ["bob", "eve"], policy: "" });
  expect(await page.outcome("DELETE cairn-group?name=staff", staff.digest)).toBe("ok");
  expect((await page.users()).bob.memberOf).toBeUndefined();
});

const [LIST, GET, ADD, REMOVE] = ["ListUsers", "GetGroup", "AddUserToGroup", "RemoveUserFromGroup"];
const ATTACH = "AttachUserOrGroupPolicy";
test.each([
  [LIST, "PUT cairn-user?name=bob", {}],
  ["CreateUser", "PUT cairn-user?name=bob", { secretKey }],
  [ATTACH, "PUT cairn-user?name=bob", { policies: ["readwrite"] }],
  [ADD, "PUT cairn-user?name=bob", { links: ["staff"] }],
  [REMOVE, "PUT cairn-user?name=ada", {}],
  [GET, "PUT cairn-group?name=new", {}],
  [ADD, "PUT cairn-group?name=new", {}],
  [ATTACH, "PUT cairn-group?name=staff", { links: ["ada"] }],
  [ADD, "PUT cairn-group?name=staff", { policies: ["readonly"], links: ["ada", "bob"] }],
  [REMOVE, "PUT cairn-group?name=staff", { policies: ["readonly"] }],
  [ADD, "DELETE cairn-group?name=staff", undefined],
  [REMOVE, "DELETE cairn-group?name=staff", undefined],
])("a whole edit needs the action of each part: %s for %s", async (action, line, body) => {
  const page = await withStaff();
  const allow = {
    Effect: "Allow",
    Action: [LIST, GET, ADD, ATTACH, "CreateUser"].map((each) => `admin:${each}`),
  };
  page.keys = await page.user("limited", allow, { Effect: "Deny", Action: `admin:${action}` });
  expect(await page.outcome(line, undefined, body)).toBe("AccessDenied");
  page.keys = await page.user("limited", allow);
  expect(await page.outcome(line, undefined, body)).toBe("ok");
});

test("a stale page gives a key no grant back, and does not revoke it", async () => {
  const page = new Page();
  const { accessKey } = page.standalone("KEY", ["docs:rw"]);
  const update = (grants: string[], ifDigest: string) =>
    toPromise(updateKey(page.admin, { accessKey, grants, ifDigest }));
  const ifDigest = (await page.key(accessKey)).digest;
  await update(["docs:r"], ifDigest);
  await expect(update(["docs:rwl"], ifDigest)).rejects.toMatchObject(CONFLICT);
  await expect(toPromise(revokeKey(page.admin, { accessKey, ifDigest }))).rejects.toMatchObject(
    CONFLICT,
  );
  page.beforeCommit = () =>
    page.master.run({ kind: "update-key", accessKey, grants: ["docs:l"], name: null });
  await expect(update(["docs:rl"], (await page.key(accessKey)).digest)).rejects.toMatchObject(
    CONFLICT,
  );
  expect(await page.key(accessKey)).toMatchObject({ grants: ["docs:l"], isRevoked: false });
});

test("the list of keys deletes a user unless it is stale, and frees only such a name", async () => {
  const page = await withStaff();
  const remove = (accessKey: string, ifDigest?: string) =>
    toPromise(revokeKey(page.admin, { accessKey, ifDigest, freesName: true }));
  const { digest } = await page.key("ada");
  await page.declare({ users: { ada: { groups: [] } } });
  await expect(remove("ada", digest)).rejects.toMatchObject(CONFLICT);
  await remove("ada", (await page.key("ada")).digest);
  await page.declare({ users: { ada: {} } }, "absent");
  page.standalone("KEY", ["docs:r"]);
  await expect(remove("KEY")).rejects.toMatchObject({ code: "NOT_FOUND" });
});
