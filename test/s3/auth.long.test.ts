/** Every route, signed in a header and in the URL with both signature versions, with every kind of tampering and every missing right. */

import { expect, setDefaultTimeout, test } from "bun:test";
import { createHmac } from "node:crypto";
import { ROUTES } from "../../src/engine/s3/api/routes.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { adminPost, type Keys, type Raw, sdkAt, sendRaw, signRaw, signRawV2 } from "./cluster.ts";

setDefaultTimeout(90_000);
const live = liveCluster(60_000);

const RIGHTS = ["r", "w", "l", "d", "a", "k", "b"];
/** The right that each route needs, written independently of the gateway's table. `*`: any. */
const NEEDS: Readonly<Record<string, string>> = {
  "GET /": "*",
  "GET /?cairn-grants": "*",
  "POST /?cairn-access": "*",
  "GET /bucket?cairn-usage": "l",
  "PUT /bucket": "a",
  "DELETE /bucket": "a",
  "HEAD /bucket": "*",
  "GET /bucket": "l",
  "GET /bucket?versions": "l",
  "GET /bucket?uploads": "l",
  "GET /bucket?location": "*",
  "GET /bucket?requestPayment": "*",
  "GET /bucket?object-lock": "*",
  "PUT /bucket?object-lock": "a",
  "GET /bucket?versioning": "*",
  "PUT /bucket?versioning": "a",
  "GET /bucket?acl": "a",
  "PUT /bucket?acl": "a",
  ...Object.fromEntries(
    [
      "cors",
      "lifecycle",
      "tagging",
      "policy",
      "publicAccessBlock",
      "encryption",
      "ownershipControls",
      "website",
    ].flatMap((name) =>
      ["GET", "PUT", "DELETE"].map((method) => [`${method} /bucket?${name}`, "a"]),
    ),
  ),
  ...Object.fromEntries(
    ["policyStatus", "accelerate", "logging", "notification", "replication"].map((name) => [
      `GET /bucket?${name}`,
      "a",
    ]),
  ),
  "POST /bucket?delete": "d",
  "GET /bucket/key": "r",
  "HEAD /bucket/key": "r",
  "PUT /bucket/key": "w",
  "DELETE /bucket/key": "d",
  "GET /bucket/key?attributes": "r",
  "GET /bucket/key?acl": "r",
  "PUT /bucket/key?acl": "w",
  "GET /bucket/key?tagging": "r",
  "PUT /bucket/key?tagging": "w",
  "DELETE /bucket/key?tagging": "w",
  "GET /bucket/key?retention": "r",
  "PUT /bucket/key?retention": "k",
  "GET /bucket/key?legal-hold": "r",
  "PUT /bucket/key?legal-hold": "k",
  "POST /bucket/key?uploads": "w",
  "PUT /bucket/key?uploadId": "w",
  "POST /bucket/key?uploadId": "w",
  "DELETE /bucket/key?uploadId": "w",
  "GET /bucket/key?uploadId": "w",
  "GET /bucket/key?cairn-proof": "r",
  "GET /bucket?cairn-audit": "l",
  "PUT /bucket?cairn-audit": "a",
  "PUT /bucket?notification": "a",
  "GET /bucket?events": "l",
  "POST /bucket?cairn-skip": "a",
  "GET /bucket?cairn-removals": "w",
  "POST /bucket?cairn-watermark": "w",
  ...Object.fromEntries(
    ["PUT", "GET", "POST", "DELETE"].map((method) => [`${method} /bucket?cairn-subscription`, "a"]),
  ),
};
const REFUSED = /^(AccessDenied|InvalidAccessKeyId|Signature|RequestTimeTooSkewed|Authorization)/;

const keyWith = (...grants: string[]): Promise<Keys> => adminPost(live, "/s3/keys", { grants });
const timeOf = (offsetMs: number): string =>
  new Date(Date.now() + offsetMs).toISOString().replace(/[-:]|\.\d+/g, "");
const flipped = (text: string): string =>
  text.replace(
    /(Signature=|^AWS \w+:)(%..|.)/,
    (_, name, digit) => `${name}${digit === "0" ? "1" : "0"}`,
  );

type Variant = {
  readonly accepted: boolean;
  readonly keys?: Keys;
  readonly offsetMs?: number;
  readonly tamper?: (raw: Raw) => Raw;
};

const withHeaders = (raw: Raw, headers: Raw["headers"]): Raw => ({
  ...raw,
  headers: { ...raw.headers, ...headers },
});

const TAMPERINGS: Readonly<Record<string, (raw: Raw) => Raw>> = {
  signature: (raw) => {
    const { authorization } = raw.headers;
    if (authorization === undefined) return { ...raw, path: flipped(raw.path) };
    return withHeaders(raw, { authorization: flipped(authorization) });
  },
  query: (raw) => ({
    ...raw,
    path: `${raw.path}${raw.path.includes("?") ? "&" : "?"}X-Amz-Meta-Added=1`,
  }),
  path: (raw) => {
    const path = raw.path.replace("/bucket", "/second");
    return path === raw.path
      ? { ...raw, method: "GET", path: `/second${path.slice(1).replace(/grants|access/, "usage")}` }
      : { ...raw, path };
  },
  host: (raw) => withHeaders(raw, { host: "localhost" }),
  "signed header": (raw) => withHeaders(raw, { "x-amz-acl": "public-read" }),
  "unsigned header": (raw) => withHeaders(raw, { "x-amz-meta-added": "1" }),
  "no credentials": ({ headers: { authorization: _, ...headers }, ...raw }) => ({
    ...raw,
    headers,
    path: raw.path.replace(/[?&](X-Amz-|AWSAccessKeyId).*/, ""),
  }),
};

test("the table of this test names every route", () => {
  // Listening to all buckets needs a right on any one of them, which test/s3/feed checks.
  const special = ["GET /?events", "POST /bucket", "OPTIONS /bucket", "OPTIONS /bucket/key"];
  expect([...Object.keys(NEEDS), ...special].sort()).toEqual([...ROUTES.keys()].sort());
});

test("no request is wrongly accepted or wrongly refused", async () => {
  const s3 = sdkAt(live, 0);
  for (const Bucket of ["bucket", "second"]) {
    await s3.createBucket({ Bucket });
    await s3.putObject({ Bucket, Key: "stays", Body: "so that DeleteBucket fails" });
  }
  const root = live.ready.s3;
  const revoked = await keyWith("*:rwldakb");
  await adminPost(live, "/s3/revoke", { accessKey: revoked.accessKey });
  const elsewhere = await keyWith("second:rwldakb");
  const otherPrefix = await keyWith("bucket/other/*:rwldakb");
  const only = await Promise.all(RIGHTS.map((right) => keyWith(`bucket:${right}`)));
  const variantsOf = (route: string, need: string, form: string): Record<string, Variant> => ({
    intact: { accepted: true },
    "a clock 10 minutes ahead": { accepted: true, offsetMs: 600_000 },
    "an hour old": { accepted: false, offsetMs: -3_600_000 },
    "an hour ahead": { accepted: form === "V2 presigned", offsetMs: 3_600_000 },
    "wrong secret": { accepted: false, keys: { ...root, secretKey: elsewhere.secretKey } },
    "unknown key": { accepted: false, keys: { ...root, accessKey: "CK000000000000000000" } },
    "revoked key": { accepted: false, keys: revoked },
    "another bucket's key": { accepted: !route.includes("/bucket"), keys: elsewhere },
    "another prefix's key": { accepted: need === "*", keys: otherPrefix },
    ...Object.fromEntries(
      RIGHTS.map((right, at) => [
        `only ${right}`,
        { accepted: [right, "*"].includes(need), keys: only[at] },
      ]),
    ),
    // Version 2 signs neither the host nor the time at which a URL was made.
    ...Object.fromEntries(
      Object.entries(TAMPERINGS).map(([name, tamper]) => [
        name,
        { accepted: name === "host" && form.startsWith("V2"), tamper },
      ]),
    ),
  });
  const wrong: string[] = [];
  let count = 0;
  for (const [route, need] of Object.entries(NEEDS))
    for (const form of ["V4 header", "V4 presigned", "V2 header", "V2 presigned"])
      await Promise.all(
        Object.entries(variantsOf(route, need, form)).map(async ([name, variant]) => {
          const { keys = root, offsetMs = 0, tamper = (raw) => raw, accepted } = variant;
          const [method = "", path = ""] = route.split(" ");
          const time = `X-Amz-Date=${timeOf(offsetMs)}&X-Amz-Expires=900`;
          const signQuery = form.endsWith("presigned");
          const url = live.node(count++ % 3).s3;
          const body = path.endsWith("?delete")
            ? "<Delete><Object><Key>key</Key></Object></Delete>"
            : "";
          const request = { method, path, headers: { "x-amz-acl": "private" }, body, signQuery };
          const timed = signQuery
            ? { path: `${path}${path.includes("?") ? "&" : "?"}${time}` }
            : { headers: { ...request.headers, "X-Amz-Date": timeOf(offsetMs) } };
          const raw = form.startsWith("V2")
            ? signRawV2(url, keys, request, Date.now() + offsetMs)
            : signRaw(url, keys, { ...request, ...timed });
          const { status, code } = await sendRaw(tamper(raw));
          const isRefused = status === 403 || REFUSED.test(code);
          if (isRefused === accepted || !(status < 500))
            wrong.push(`${route}, ${form}, ${name}: ${status} ${code}`);
        }),
      );
  expect(wrong).toEqual([]);
  expect(count).toBeGreaterThan(4_000);
});

test("a grant on a prefix covers its keys, its listing and the source of a copy, and no more", async () => {
  await sdkAt(live, 0).createBucket({ Bucket: "prefixed" });
  await sdkAt(live, 0).putObject({ Bucket: "prefixed", Key: "secret", Body: "x" });
  const keys = await keyWith("prefixed/mine/*:rwl");
  const statusOf = async (method: string, path: string, headers = {}): Promise<number> =>
    (await sendRaw(signRaw(live.node(1).s3, keys, { method, path, headers }))).status;
  expect([
    await statusOf("PUT", "/prefixed/mine/a"),
    await statusOf("GET", "/prefixed?prefix=mine%2F"),
    await statusOf("PUT", "/prefixed/mine/b", { "x-amz-copy-source": "prefixed/mine/a" }),
    await statusOf("GET", "/prefixed/mine/../secret"),
    await statusOf("GET", "/prefixed?prefix=min"),
    await statusOf("PUT", "/prefixed/mine/c", { "x-amz-copy-source": "prefixed/secret" }),
  ]).toEqual([200, 200, 200, 404, 403, 403]);
});

test("a Version 2 link cannot be turned into another operation or version", async () => {
  await sdkAt(live, 0).createBucket({ Bucket: "links" });
  const codeOf = async (method: string, path: string, change: (path: string) => string) => {
    const raw = signRawV2(live.node(1).s3, live.ready.s3, { method, path, signQuery: true });
    return (await sendRaw({ ...raw, path: change(raw.path) })).code;
  };
  for (const route of ROUTES.keys()) {
    const [, method = "", path = "", resource] =
      /^(\w+) \/bucket(.*?)(?:\?(.*))?$/.exec(route) ?? [];
    if (resource === undefined) continue;
    const code = await codeOf(method, `/links${path}`, (signed) => `${signed}&${resource}`);
    expect([route, code]).toEqual([route, "SignatureDoesNotMatch"]);
  }
  expect([
    await codeOf("GET", "/links/key", (path) => path),
    await codeOf("GET", "/links/key", (path) => `${path}&versionId=null`),
    await codeOf("GET", "/links/key", (path) => `${path}&response-content-type=text%2Fhtml`),
    await codeOf("GET", "/links/key", (path) => path.replace("Expires=", "Expires=1")),
    await codeOf("GET", "/links/key?response-expires=0&versionId=null", (path) =>
      path.replace("&versionId=", "%26versionId%3D"),
    ),
  ]).toEqual(["NoSuchKey", ...Array(3).fill("SignatureDoesNotMatch"), "InvalidArgument"]);
});

test.each([4, 2])(
  "a POST form of Version %d is stored only within its signed policy",
  async (version) => {
    const Bucket = `forms-${version}`;
    const s3 = sdkAt(live, 0);
    await s3.createBucket({ Bucket });
    const time = timeOf(0);
    const scope = `${time.slice(0, 8)}/us-east-1/s3/aws4_request`;
    const post = async (
      changes: Record<string, string>,
      how: { keys?: Keys; file?: string; ms?: number } = {},
    ) => {
      const { keys = live.ready.s3, file = "a\r\n--b", ms = 60_000 } = how;
      const signing = {
        "x-amz-algorithm": "AWS4-HMAC-SHA256",
        "x-amz-credential": `${keys.accessKey}/${scope}`,
        "x-amz-date": time,
      };
      const conditions = [
        { bucket: Bucket },
        ...(version === 4 ? [signing] : []),
        ["starts-with", "$key", "up/"],
        ["content-length-range", 1, 10],
      ];
      const policy = btoa(JSON.stringify({ expiration: new Date(Date.now() + ms), conditions }));
      const signature = [...scope.split("/"), policy]
        .reduce(
          (key, part) => createHmac("sha256", key).update(part).digest(),
          Buffer.from(`AWS4${keys.secretKey}`),
        )
        .toString("hex");
      const body = new FormData();
      const fields = {
        key: `up/\${filename}`,
        policy,
        ...(version === 4
          ? { ...signing, "x-amz-signature": signature }
          : {
              AWSAccessKeyId: keys.accessKey,
              signature: createHmac("sha1", keys.secretKey).update(policy).digest("base64"),
            }),
        ...changes,
      };
      for (const [name, value] of Object.entries(fields)) body.set(name, value);
      body.set("file", new Blob([file]), "note.txt");
      const answer = await fetch(`${live.node(1).s3}/${Bucket}`, { method: "POST", body });
      return /<Code>(\w+)/.exec(await answer.text())?.[1] ?? answer.status;
    };
    expect([
      await post({ key: "elsewhere" }),
      await post({ "x-amz-meta-extra": "1" }),
      await post({ [version === 4 ? "x-amz-signature" : "signature"]: "0".repeat(64) }),
      await post({}, { ms: -1_000 }),
      await post({}, { keys: await keyWith(`${Bucket}:rl`) }),
      await post({}, { file: "eleven bytes" }),
      await post({}, { file: "" }),
    ]).toEqual([
      "AccessDenied",
      "AccessDenied",
      "SignatureDoesNotMatch",
      "AccessDenied",
      "AccessDenied",
      "EntityTooLarge",
      "EntityTooSmall",
    ]);
    expect((await s3.listObjectsV2({ Bucket })).KeyCount).toBe(0);
    expect(await post({})).toBe(204);
    const stored = await s3.getObject({ Bucket, Key: "up/note.txt" });
    expect(await stored.Body?.transformToString()).toBe("a\r\n--b");
  },
);
