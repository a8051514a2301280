/** What the gateway and the admin port tell the record, and who may read it. */
import { expect, test } from "bun:test";
import { timeIn } from "../../../src/cmd/requests/search.ts";
import { settingsToRestore, withLaterProtection } from "../../../src/engine/backup/settings.ts";
import { EngineError } from "../../../src/engine/base/errors.ts";
import { checkRequests } from "../../../src/engine/health/machines.ts";
import { kvCommandCodec } from "../../../src/engine/kv/commands.ts";
import { EventLog } from "../../../src/engine/node/events/event-log.ts";
import { lineOfAccess } from "../../../src/engine/requests/access-lines.ts";
import { BucketRequests } from "../../../src/engine/s3/api/buckets/metrics.ts";
import { send } from "../../admin/in-process.ts";
import { until } from "../../cluster/eventually.ts";
import { signRaw } from "../../s3/cluster.ts";
import { Bench, policy, statement } from "../../s3/identity/bench.ts";
import { Members, MIB } from "./bench.ts";

function recording(reads = false) {
  const [bench, members] = [new Bench(), new Members(["a"], { bytesMax: MIB, reads })];
  bench.requests = members.of("a");
  const lines = async (filter = {}) => (await members.search(filter)).lines;
  return { bench, members, lines };
}

const bulkDelete = (bench: Bench, keys, ...names: string[]) => {
  const body = `<Delete>${names.map((name) => `<Object><Key>${name}</Key></Object>`).join("")}</Delete>`;
  return bench.request(
    keys,
    "POST /docs?delete",
    { "content-md5": Bun.MD5.hash(body, "base64") },
    body,
  );
};

test("a bulk delete names each object, with its caller, and the rule for one that is refused", async () => {
  const { bench, lines } = recording();
  await bench.user(
    "ada",
    statement("Allow", "s3:*"),
    statement("Deny", "s3:DeleteObject", "docs/kept"),
  );
  const account = await bench.account("backup-job", "ada");
  const { headers } = await bulkDelete(bench, account, "gone", "kept");
  const caller = {
    id: headers["x-amz-request-id"],
    client: "127.0.0.1",
    credential: "backup-job",
    owner: "ada",
  };
  expect(await lines({ object: "gone" })).toMatchObject([
    { ...caller, kind: "delete", operation: "DeleteObjects", bucket: "docs", status: 200 },
  ]);
  expect(await lines({ object: "kept" })).toMatchObject([
    {
      ...caller,
      kind: "refusal",
      status: 403,
      rule: expect.stringMatching(/^the policy ada .* denies DeleteObject on docs\/kept$/),
    },
  ]);
});

test("a bulk delete of which all is refused adds nothing to the deletions", async () => {
  const { bench, lines } = recording();
  const ada = await bench.user("ada", statement("Allow", "s3:DeleteObject", "docs/own/*"));
  expect((await bulkDelete(bench, ada, "x", "y")).status).toBe(200);
  expect(await lines()).toMatchObject(Array(2).fill({ kind: "refusal", status: 403 }));
});

test("a presigned URL whose question mark was encoded cannot be rebuilt from the record or the log", async () => {
  const { bench, lines } = recording();
  const query = "X-Amz-Security-Token=the-token&X-Amz-Signature=5ec4e7&x=1";
  for (const tail of [query, encodeURIComponent(encodeURIComponent(query))])
    await bench.request(null, `GET /docs/k%3F${tail}`);
  const written: string[] = [];
  const events = new EventLog({ write: (line) => written.push(line) });
  for (const { message, ...fields } of bench.lines) events.access.log(message, fields);
  expect((await lines()).map(({ object }) => object)).toContain(
    "k?X-Amz-Security-Token=[secret]&X-Amz-Signature=[secret]&x=1",
  );
  expect(written.length).toBe(2);
  expect(JSON.stringify([await lines(), written])).not.toMatch(/the-token|5ec4e7/);
});

test("a line names a copy, a missing bucket and the user whom mc changes", async () => {
  const { bench, members, lines } = recording();
  const requests = [
    [null, "PUT /docs/copy", { "x-amz-copy-source": "docs/k?versionId=null" }],
    [null, "GET /absent/k"],
    [bench.root, "DELETE /minio/admin/v3/remove-user?accessKey=ada"],
  ];
  for (const [keys, line, headers] of requests) {
    members.timeMs++;
    await bench.request(keys, line, headers);
  }
  expect((await lines()).reverse()).toMatchObject([
    { operation: "CopyObject", detail: "from=docs/k" },
    { bucket: "absent", rule: expect.stringContaining("the bucket does not exist") },
    { operation: "Admin remove-user", object: "ada" },
  ]);
});

test("doctor names a webhook that fails", () => {
  const nodes = [
    {
      id: "a",
      facts: {
        failingWebhooks: [{ name: "requests", reason: "it is down" }],
      },
    },
    { id: "b", facts: { failingWebhooks: [] } },
    { id: "c", facts: null },
  ];
  expect(checkRequests({ nodes })).toMatchObject([
    { node: "a", problem: expect.stringContaining("it is down") },
  ]);
  expect(checkRequests({ nodes: nodes.slice(1) })).toEqual([]);
});

test("a restore keeps the proxies, also those of a later backup, and leaves the webhook out", () => {
  const config =
    '[listen]\nproxies = ["10.0.0.5"]\n[requests]\nreads = true\nwebhook = "https://logs.test/"\n';
  const place = { nodeCount: 3, hosts: [], isTrial: false };
  const { settings, notes } = settingsToRestore({ config }, place);
  expect(settings).toEqual({ listen: { proxies: ["10.0.0.5"] }, requests: { reads: true } });
  expect(notes).toEqual(["these settings wait for `cairn backup take-over`: requests.webhook"]);
  const earlier = withLaterProtection({ config: "[listen]\n" }, { config });
  expect(settingsToRestore(earlier, place).settings).toEqual({ listen: { proxies: ["10.0.0.5"] } });
});

test("a change whose outcome is unknown stays among the changes, with each of its objects", async () => {
  const { bench, lines } = recording();
  for (const [code, kind] of [
    ["PAXOS_OUTCOME_UNKNOWN", "delete"],
    ["PAXOS_NO_QUORUM", "refusal"],
  ]) {
    bench.beforeCommit = () => {
      throw new EngineError(code, "no leader");
    };
    await bulkDelete(bench, bench.root, `${kind}/x`, `${kind}/y`);
    const found = await lines({ object: `${kind}/`, isPrefix: true });
    expect(found).toMatchObject(Array(2).fill({ kind, status: 503, owner: "root" }));
  }
});

test("changes and refusals are kept by default, and reads only with the setting", async () => {
  for (const reads of [false, true]) {
    const { bench, members, lines } = recording(reads);
    const key = bench.standalone("reader", ["docs:r"], "the website");
    const versioning =
      "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    const requests = [
      [bench.root, "PUT /docs?versioning", versioning],
      [bench.root, "DELETE /docs/k"],
      [bench.root, "GET /docs/missing"],
      [bench.root, "GET /docs"],
      [key, "DELETE /docs/k"],
      [null, "GET /docs/k"],
      [null, "GET /minio/health/live"],
    ];
    for (const [keys, line, body] of requests) {
      members.timeMs++;
      await bench.request(keys, line, {}, body);
    }
    const read = [
      { kind: "read", operation: "GetObject", status: 404 },
      { kind: "read", operation: "ListObjects" },
    ];
    expect((await lines()).reverse()).toMatchObject([
      {
        kind: "admin",
        operation: "PutBucketVersioning",
        bucket: "docs",
        bytesIn: versioning.length,
      },
      {
        kind: "delete",
        object: "k",
        status: 204,
        version: expect.any(String),
        detail: expect.stringContaining("marker"),
      },
      ...(reads ? read : []),
      {
        kind: "refusal",
        credential: "reader",
        owner: "the website",
        rule: "nothing allows DeleteObject on docs/k",
      },
      { kind: "refusal", operation: "GetObject", code: "AccessDenied" },
    ]);
  }
});

test("no line has a secret, a signature or a token, wherever a client puts it", async () => {
  const { bench, lines } = recording(true);
  const ada = await bench.user("ada", statement("Allow", "s3:*"));
  const secret = "wJalrXUtnFEMIK7MDENGbPxRfiCY";
  const signed = signRaw("http://localhost", ada, { method: "GET", path: "/docs/k" });
  const signature = /Signature=(\w+)/.exec(signed.headers["authorization"])[1];
  await bench.answer(signed);
  await bench.answer({ ...signed, path: "/docs/other" });
  await bench.request({ accessKey: secret, secretKey: "ada" }, "GET /docs/k");
  const names = `authorization x-amz-security-token cookie x-amz-date x-amz-content-sha256 x-amz-meta-a
    x-amz-server-side-encryption-customer-key x-amz-copy-source-server-side-encryption-customer-key referer`;
  for (const name of names.split(/\s+/))
    for (const keys of [null, ada])
      for (const method of ["GET", "PUT"])
        await bench.answer({
          ...(keys
            ? signRaw("http://localhost", keys, { method, path: "/docs/k" })
            : { method, path: "/docs/k", body: "" }),
          headers: { ...(keys && signed.headers), [name]: secret },
        });
  for (const name of [
    "X-Amz-Signature",
    "X-Amz-Credential",
    "X-Amz-Security-Token",
    "AWSAccessKeyId",
    "Signature",
  ])
    await bench.request(null, `GET /docs/k?${name}=${secret}&Expires=9999999999`);
  await bench.request(
    ada,
    `PUT /minio/admin/v3/add-user?accessKey=bob&secretKey=${secret}`,
    {},
    secret,
  );
  const text = JSON.stringify(await lines());
  expect((await lines()).length).toBe(45);
  for (const hidden of [secret, signature, ada.secretKey]) expect(text).not.toContain(hidden);
  // A key whose signature is wrong is only claimed.
  expect(await lines({ object: "other" })).toEqual([expect.not.objectContaining({ owner: "ada" })]);
});

function searchAs(bench, keys, filter: object, limit = 50) {
  const query = `filter=${encodeURIComponent(JSON.stringify(filter))}&limit=${limit}`;
  const path = `/minio/admin/v3/cairn-requests?${query}`;
  const headers = { "x-cairn-admin": "1" };
  return bench.answer({
    ...signRaw("http://localhost", keys, { method: "GET", path, headers }),
    port: "console",
  });
}

const HIDDEN_LINES = [
  { bucket: "own", object: "hidden" },
  { bucket: "own", credential: "hidden" },
  { bucket: "docs", object: "staff/hidden" },
  { bucket: "docs", object: ".cairn-kept/staff/hidden" },
  { bucket: "docs", object: "copy", detail: "from=own/hidden" },
];
const deniedTracer = (bench) =>
  bench.user(
    "tracer",
    { Effect: "Allow", Action: "admin:ServerTrace" },
    statement("Deny", "s3:ListBucket", "own"),
    statement("Deny", "s3:GetObject", "docs/staff/*"),
  );

test("a search obeys the caller's Deny, and its cursor gives away no name", async () => {
  const { bench, members } = recording();
  const tracer = await deniedTracer(bench);
  for (const line of [{ bucket: "docs", object: "shown" }, ...HIDDEN_LINES]) members.add("a", line);
  const found = async (filter: object, limit?: number) =>
    JSON.parse((await searchAs(bench, tracer, filter, limit)).text);
  expect((await found({})).lines).toMatchObject([{ object: "shown" }]);
  expect((await found({ object: "sh", isPrefix: true })).lines).toHaveLength(1);
  expect((await found({ object: "other" })).lines).toEqual([]);
  const guess = (object: string) => found({ bucket: "docs", object, isPrefix: true }, 1);
  expect((await guess("staff/h")).next).toBe((await guess("staff/x")).next);
});

test("a trace obeys the caller's Deny", async () => {
  const { bench, members } = recording();
  const tracer = await deniedTracer(bench);
  let shown = "";
  bench.onAhead = (text) => {
    shown += text;
  };
  const tracing = bench.request(tracer, "GET /minio/admin/v3/trace?s3=true&threshold=0s");
  await until(() => shown !== "");
  for (const line of [...HIDDEN_LINES, { bucket: "docs", object: "shown" }]) members.add("a", line);
  await until(() => shown.includes("/docs/shown"));
  await bench.declare({ users: { tracer: { isDisabled: true } } });
  members.add("a", { bucket: "docs", object: "later" });
  await tracing;
  expect(shown.trim().split("\n")).toHaveLength(1);
});

test("a key needs admin:ServerTrace to search or follow, and then sees only S3", async () => {
  const { bench, members } = recording();
  members.add("a", { service: "kv", object: "/registry/secrets/db" });
  members.add("a", { object: "photo" });
  const users = {
    plain: await bench.user("plain", statement("Allow", "s3:*"), {
      Effect: "Allow",
      Action: "admin:ServerInfo",
    }),
    tracer: await bench.user("tracer", { Effect: "Allow", Action: "admin:ServerTrace" }),
  };
  const search = (keys, filter: object) => searchAs(bench, keys, filter);
  for (const filter of [{}, { service: "kv" }])
    expect(JSON.parse((await search(users.tracer, filter)).text).lines).toMatchObject([
      { object: "photo" },
    ]);
  expect((await search(users.tracer, { typo: 1 })).status).toBe(400);
  expect((await search(users.plain, {})).code).toBe("AccessDenied");
  expect(await bench.code(users.plain, "GET /minio/admin/v3/trace?s3=true")).toBe("AccessDenied");
  expect(members.of("a").wantsReads).toBe(false);
});

test("a trace ends with its right, and shows nothing that came after that", async () => {
  const { bench, members } = recording();
  const tracer = await bench.user("tracer", { Effect: "Allow", Action: "admin:ServerTrace" });
  let shown = "";
  bench.onAhead = (text) => {
    shown += text;
    if (shown.includes("later")) throw new Error("the trace has outlived its right");
  };
  const tracing = bench.request(tracer, "GET /minio/admin/v3/trace?s3=true&threshold=0s");
  await until(() => shown !== "");
  members.add("a", { bucket: "docs", object: "earlier" });
  await until(() => shown.includes("/docs/earlier"));
  await bench.declare({ policies: { tracer: policy(statement("Allow", "s3:*")) } });
  members.add("a", { bucket: "docs", object: "later" });
  await tracing;
  await until(() => !members.of("a").wantsReads);
  expect(shown).not.toContain("later");
});

test("the admin port's writes have lines, which show no secret of their bodies", async () => {
  const { members, lines } = recording();
  const view = { requests: members.of("a") };
  const failing = (code) => () => {
    throw new EngineError(code, "it went wrong");
  };
  const encoded = (command) => ({ command: kvCommandCodec.encode(command).toBase64() });
  const sent = [
    ["POST /s3/add-key", { grants: ["docs:r"], accessKey: "app", secretKey: "a-secret-key" }],
    ["POST /log/promote", { epoch: 2, backupquorum: 1, key: "a-secret-key" }],
    ["DELETE /volumes/db"],
    ["DELETE /kv/a%20b"],
    [
      "POST /store/restore",
      encoded({
        kind: "restore-begin",
        id: 1n,
        prefix: Buffer.from("/registry/"),
        sourceRevision: 7,
        isCopy: false,
        comparedAt: null,
      }),
    ],
    ["POST /store/restore", encoded({ kind: "restore-stage", id: 1n, entries: [], leases: [] })],
    ["POST /store/restore", encoded({ kind: "restore-switch", id: 1n, keyCount: 0 })],
    ["GET /status"],
    ["POST /backup/hold", { id: "h" }],
    ["POST /members/remove", { id: "c" }, failing("PAXOS_OUTCOME_UNKNOWN")],
    ["POST /s3/quota", { bucket: "docs", quotaBytes: 5 }, failing("NOT_FOUND")],
  ];
  for (const [line, body, handler] of sent) {
    members.timeMs++;
    await send(line, { view, body, handlers: handler && { [line]: handler } });
  }
  expect((await lines()).reverse()).toMatchObject([
    {
      kind: "admin",
      service: "s3",
      credential: "admin",
      object: "app",
      detail: "grants=docs:r accessKey=app",
    },
    { kind: "admin", service: "log", detail: "epoch=2 backupquorum=1" },
    { kind: "admin", service: "volume", operation: "DELETE /volumes/:name", object: "db" },
    { kind: "delete", service: "kv", object: "a b" },
    { kind: "admin", service: "kv", object: "/registry/" },
    { kind: "admin", service: "kv", detail: "what=switch keyCount=0" },
    { kind: "admin", service: "cluster", object: "c", code: "PAXOS_OUTCOME_UNKNOWN" },
    { kind: "refusal", bucket: "docs", status: 404 },
  ]);
});

test("only the admin token searches and follows on the admin port", async () => {
  const view = { token: "admin-token", readToken: "read-token", logToken: "log-token" };
  for (const path of ["/requests", "/requests/trace"])
    for (const token of ["read-token", "log-token"])
      expect(
        (await send(`GET ${path}`, { view, headers: { authorization: `Bearer ${token}` } })).status,
      ).toBe(403);
});

test("the other ports' refusals and the changes of rights come from the log's lines", () => {
  const refusal = {
    client: "10.0.0.7",
    port: "etcd",
    operation: "put",
    token: "app",
    reason: "permission denied",
  };
  expect(lineOfAccess("access refused", refusal)).toMatchObject({
    kind: "refusal",
    service: "kv",
    credential: "app",
  });
  expect(lineOfAccess("access refused", { ...refusal, request: "a-1" })).toBeNull();
  expect(lineOfAccess("access refused", { port: "peer", reason: "wrong key" })).toBeNull();
  expect(
    lineOfAccess("rights changed", {
      key: "ada",
      change: "updated",
      policies: "readwrite",
      by: "bob",
    }),
  ).toMatchObject({
    ...{ kind: "admin", credential: "bob", detail: "key=ada change=updated policies=readwrite" },
  });
});

test("only so many buckets get series of their own, and a deleted one loses them", () => {
  const [bench, counted] = [new Bench(), new BucketRequests()];
  counted.count("docs", "GET", 503);
  for (let at = 0; at < 600; at++) counted.count(`bucket-${at}`, "PUT", 200);
  expect(counted.metrics(null)[0].samples.length).toBe(2 * 501);
  const [requests, errors] = counted
    .metrics(bench.table.deps)
    .map(({ samples }) => samples.filter(({ value }) => value > 0));
  expect(requests).toEqual([
    { labels: { bucket: "docs", kind: "read" }, value: 1 },
    { labels: { bucket: "(others)", kind: "write" }, value: 101 },
  ]);
  expect(errors).toEqual([{ labels: { bucket: "docs", status: "5xx" }, value: 1 }]);
});

test("--since and --until take an age or a time, and nothing that could mean either", () => {
  const nowMs = Date.parse("2027-01-31T14:00Z");
  const given = [
    "2h",
    "90 minutes ago",
    "2027-01-31",
    "2027-01-31 12:30",
    "2027-01-31T12:30:05.250+01:00",
  ];
  expect(
    given.map((text) => new Date(timeIn("since", text, nowMs)).toISOString().slice(11)),
  ).toEqual([
    ...["12:00:00.000Z", "12:30:00.000Z", "00:00:00.000Z", "12:30:00.000Z", "11:30:05.250Z"],
  ]);
  for (const text of ["2027", "1800000000", "31.01.2027", "2027-13-01", ""])
    expect(() => timeIn("since", text, nowMs)).toThrow("expected an age");
});
