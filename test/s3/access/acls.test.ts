/** Which buckets honour ACLs, and that moved data keeps its protection (docs/s3-access.md). */
import { expect, test } from "bun:test";
import { toPromise } from "../../../src/engine/host/task.ts";
import { AclDefaults, settleSavedAcls } from "../../../src/engine/s3/api/access/acl-defaults.ts";
import { findBucket } from "../../../src/engine/s3/api/call.ts";
import { OWNERSHIP_FORMAT } from "../../../src/engine/s3/metadata/format.ts";
import { ownershipOf } from "../../../src/engine/s3/policy/settings.ts";
import { Bench, statement } from "../identity/bench.ts";
import { inBucket, MEMBERS } from "../master.ts";

const PUBLIC = { "x-amz-acl": "public-read" };
const WRITER = { "x-amz-object-ownership": "ObjectWriter" };
const anyone = async (bench: Bench, path: string) =>
  (await bench.request(null, `HEAD /${path}`)).status;
const asRoot = async (bench: Bench, line: string, headers = {}) =>
  (await bench.request(bench.root, line, headers)).code;
const copy = (bench: Bench, from: string, to: string, headers = {}) =>
  asRoot(bench, `PUT /${to}`, { "x-amz-copy-source": from, ...headers });

test("a new bucket drops an upload's ACL, for good, unless it has asked for ACLs", async () => {
  const bench = new Bench();
  bench.master.put("k");
  const published = async (bucket: string, headers: object) => {
    expect(await asRoot(bench, `PUT /${bucket}`, headers)).toBe("ok");
    expect(await copy(bench, "docs/k", `${bucket}/k`, PUBLIC)).toBe("ok");
    return [
      await anyone(bench, `${bucket}/k`),
      (await bench.request(null, `GET /${bucket}`)).status,
    ];
  };
  expect(await published("plain", PUBLIC)).toEqual([403, 403]);
  expect(await published("asked", WRITER)).toEqual([200, 403]);
  expect(await published("site", { ...PUBLIC, "x-cairn-public-objects": "true" })).toEqual([
    200, 200,
  ]);
  bench.acls = new AclDefaults({ areOn: true, isServer: false, onClosed() {} });
  expect(await published("by-variable", {})).toEqual([200, 403]);
  expect(await asRoot(bench, "PUT /plain/k?acl", PUBLIC)).toBe("AccessControlListNotSupported");
  const on =
    "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
  expect((await bench.request(bench.root, "PUT /plain?ownershipControls", {}, on)).code).toBe("ok");
  expect(await anyone(bench, "plain/k")).toBe(403);
  expect(await asRoot(bench, "DELETE /asked?ownershipControls")).toBe("ok");
  expect(await anyone(bench, "asked/k")).toBe(403);
});

test("a dropped ACL needs no right, and asking for ACLs does", async () => {
  const bench = new Bench();
  const app = await bench.user("app", statement("Allow", ["s3:PutObject", "s3:CreateBucket"]));
  const codes = async (line: string, headers: object) =>
    (await bench.request(app, line, headers)).code;
  expect(await codes("POST /docs/k?uploads", PUBLIC)).toBe("ok");
  expect(await codes("PUT /own", WRITER)).toBe("AccessDenied");
  bench.configure("ownership", "ObjectWriter");
  expect(await codes("POST /docs/k?uploads", PUBLIC)).toBe("AccessDenied");
});

/** The rows of 0.9.0, with an object that has a public ACL. */
function earlierRows(hasSettingsKey: boolean, ownership: string | null = null): Bench {
  const bench = new Bench(OWNERSHIP_FORMAT - 1);
  bench.master.put("k", { acl: "public-read" });
  bench.configure("ownership", ownership);
  if (hasSettingsKey) bench.standalone("admin", ["*:rwldakb"], "from-settings");
  return bench;
}

function start(
  bench: Bench,
  how: object,
  membersAtStart: number,
  members = membersAtStart,
): string[] {
  const listed = [];
  const onClosed = (names) => listed.push(...names);
  bench.acls = new AclDefaults({ areOn: false, isServer: false, onClosed, ...how });
  bench.acls.membersAtStart = membersAtStart;
  bench.table.deps.members = () => MEMBERS.slice(0, members);
  return listed;
}

test.each([
  ["a cluster", {}, [3], true, 200, []],
  ["a single node that was no server", {}, [1], false, 200, []],
  ["a server", { isServer: true }, [1], true, 403, []],
  ["a server with ACLs on", { isServer: true, areOn: true }, [1], true, 200, []],
  ["a possible server that grows", {}, [1, 3], true, 403, ["docs"]],
  ["an empty node that joins it", {}, [0, 2], true, 403, ["docs"]],
  ["an empty node that joins a cluster", {}, [0, 3], true, 200, []],
])(
  "an earlier release's bucket keeps what was in effect: %s",
  async (_, how, members, hasKey, status, closed) => {
    for (const ownership of [null, "ObjectWriter"]) {
      const bench = earlierRows(hasKey, ownership);
      // The rows are raised before the gateway looks, or else by its first command.
      if (ownership === null) bench.master.upgrade();
      else bench.beforeCommit = () => void bench.master.upgrade();
      const listed = start(bench, how, ...members);
      expect([await anyone(bench, "docs/k"), listed]).toEqual([status, closed]);
      start(bench, {}, ...members);
      expect(await asRoot(bench, "PUT /later")).toBe("ok");
      // No later start changes the fact, or takes the new bucket for an old one.
      for (const next of [{ isServer: true }, { areOn: true }, {}]) {
        start(bench, next, 3);
        expect(await anyone(bench, "docs/k")).toBe(status);
        expect(ownershipOf(bench.master.rows, findBucket(bench.master.rows, "later"))).toBeNull();
      }
    }
  },
);

test("a node that settles late touches nothing that has changed since another one did", async () => {
  const bench = earlierRows(false);
  start(bench, {}, 3);
  bench.beforeCommit = () => {
    bench.beforeCommit = () => {};
    const rows = bench.master.rows;
    settleSavedAcls(rows, true);
    const writes = rows.ops().map(({ key, value }) => ({ key, was: null, now: value }));
    bench.master.run({ kind: "identities", by: "", revision: 0, writes });
    bench.configure("ownership", null);
  };
  await toPromise(bench.acls.settle(bench.table));
  expect(await anyone(bench, "docs/k")).toBe(403);
});

test("an earlier release's backup keeps a cluster's ACLs, and closes those of a possible server", () => {
  const settled = (wasCluster: boolean) => {
    const { rows } = earlierRows(true).master;
    return [settleSavedAcls(rows, wasCluster), ownershipOf(rows, findBucket(rows, "docs"))];
  };
  expect([settled(true), settled(false)]).toEqual([
    [[], "ObjectWriter"],
    [["docs"], null],
  ]);
});

function publicBucket(): Bench {
  const bench = new Bench();
  bench.master.run({ kind: "set-bucket", ...inBucket, versioning: null, isPublic: true });
  bench.master.put("open");
  bench.master.put("draft", { acl: "private" });
  return bench;
}

test("in a public bucket, a write without an ACL publishes neither private bytes nor a private name", async () => {
  const bench = publicBucket();
  for (const [from, to, headers, status] of [
    ["draft", "moved", {}, 403],
    ["open", "copied", {}, 200],
    ["open", "moved", {}, 403],
    ["draft", "named", PUBLIC, 200],
  ]) {
    expect(await copy(bench, `docs/${from}`, `docs/${to}`, headers)).toBe("ok");
    expect([to, await anyone(bench, `docs/${to}`)]).toEqual([to, status]);
  }
  const head = await bench.request(bench.root, "HEAD /docs/draft");
  expect(head.headers["x-cairn-acl"]).toBe("private");
});

test("private bytes are no part of an upload that would be public", async () => {
  const bench = publicBucket();
  const { text } = await bench.request(bench.root, "POST /docs/big?uploads");
  const [, id] = /<UploadId>(.*?)</.exec(text);
  const part = `docs/big?partNumber=1&uploadId=${id}`;
  // The objects are empty, so a copy that is let through ends at its range.
  const range = { "x-amz-copy-source-range": "bytes=0-0" };
  expect(await copy(bench, "docs/open", part, range)).toBe("InvalidRange");
  expect(await copy(bench, "docs/draft", part, range)).toBe("AccessDenied");
});

test("a kept object is read only by those who could read it under its own name", async () => {
  const bench = new Bench();
  const all = { Principal: "*" };
  bench.bucketPolicy(
    statement("Allow", "s3:GetObject", "docs/*", all),
    ...["payroll/*", "team/secret/*", "*.key"].map((path) =>
      statement("Deny", "s3:GetObject", `docs/${path}`, all),
    ),
  );
  const statuses = {
    ".cairn-kept/logo": 200,
    ".cairn-kept/payroll/march": 403,
    "team/.cairn-kept/secret/plan": 403,
    ".cairn-kept/host.key.0123456789ab": 403,
    [`.cairn-kept/0123456789ab${"x".repeat(250)}`]: 403,
  };
  for (const [key, status] of Object.entries(statuses)) {
    bench.master.put(key);
    expect([key, await anyone(bench, `docs/${key}`)]).toEqual([key, status]);
  }
  const { places } = await bench.access({ bucket: "docs", places: [".cairn-kept/"], as: "" });
  expect(places[0].holders[0].may.read.reasons.map(({ where }) => where)).toContain(
    "docs/.cairn-kept/payroll/*",
  );
});
