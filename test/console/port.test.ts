/** The rules of the console's port, with a stand-in for the gateway that checks signatures as the real one does. */

import { expect, test } from "bun:test";
import {
  signedHeaders,
  signedUrl,
  type UnsignedRequest,
  urlOf,
} from "../../src/engine/console/api/sign.ts";
import { immediateTask, toPromise } from "../../src/engine/host/task.ts";
import { jsonAnswer } from "../../src/engine/http/types.ts";
import { answerConsole } from "../../src/engine/node/console/answer.ts";
import { ClientPorts } from "../../src/engine/node/http/client-ports.ts";
import { parseSignature, verifyV4 } from "../../src/engine/s3/api/auth/auth.ts";
import type { ReadPlan, ResponseHead } from "../../src/engine/s3/protocol/plans.ts";
import { parseTarget, type S3Request } from "../../src/engine/s3/protocol/request.ts";
import { signingKey } from "../../src/engine/s3/protocol/sigv4.ts";

const NOW_MS = Date.UTC(2030, 0, 31);
const KEYS = { accessKey: "key", secretKey: "sécret ".repeat(12) };
const STORED = {
  "content-type": "text/html",
  "content-disposition": "inline",
  "cache-control": "public",
  "access-control-allow-origin": "*",
  etag: '"1"',
};

async function ask(
  method: string,
  url: string,
  headers = {},
  hasAdminToken = true,
  address = "192.0.2.1",
) {
  const [reached, heads]: [S3Request[], ResponseHead[]] = [[], []];
  const adminTargets: string[] = [];
  const request: S3Request = {
    method,
    target: `/${url}`,
    headers: new Map(Object.entries({ host: "docs.s3.example", ...headers })),
    address,
    port: "console",
    isSecure: true,
    tlsVersion: 1.3,
    isGone: () => false,
    sendAhead: (head) => void heads.push(head),
    read: () => immediateTask(() => null),
    lane: {
      store: () => expect.unreachable(),
      download: (head) => immediateTask(() => void heads.push(head)),
    },
  };
  const response = await answerConsole(request, {
    about: () => ({
      timeMs: NOW_MS,
      s3: null,
      hasAdminToken,
      hasOwnAuthority: false,
      dir: "/data",
    }),
    async s3(relayed) {
      const head = { status: 200, headers: { ...STORED } };
      reached.push(relayed);
      relayed.sendAhead(head, " ");
      if (relayed.lane !== null)
        await toPromise(relayed.lane.download(head, {} as ReadPlan, () => {}));
      return head;
    },
    adminToken: () => (hasAdminToken ? "token" : null),
    answerAdmin: ({ target }) => jsonAnswer(200, adminTargets.push(target)),
  });
  return {
    status: response!.status,
    body: response!.body,
    reached,
    heads: [...heads, response!],
    adminTargets,
  };
}

const signed = (call: UnsignedRequest, more = {}): ReturnType<typeof ask> =>
  ask(call.method ?? "GET", urlOf(call), { ...signedHeaders(KEYS, call, NOW_MS), ...more });

test("a request or a link reaches the gateway with its exact name and a valid signature", async () => {
  for (const key of ["a/../b", "./", "x//y", "%2e%2e/%", "a+b c&path=/d?e#f", "\u202e😀\n'"]) {
    const call = { path: `bucket/${key}`, query: { versionId: "a+b" } };
    const { pathname, search } = new URL(signedUrl(KEYS, call, NOW_MS, 60), "http://proxy/");
    for (const { reached } of [await signed(call), await ask("GET", pathname.slice(1) + search)]) {
      const target = parseTarget(reached[0]!, "s3.example");
      expect([target.bucket, target.key]).toEqual(["bucket", key]);
      const claim = parseSignature(reached[0]!, target, NOW_MS) as Parameters<typeof verifyV4>[2];
      verifyV4(reached[0]!, target, claim, {
        ...claim,
        key: signingKey(KEYS.secretKey, claim.scope),
      });
    }
  }
});

test("the gateway sees the real connection, and no origin", async () => {
  const [request] = (await signed({ path: "bucket" }, { origin: "https://other.example" })).reached;
  expect(request).toMatchObject({ address: "192.0.2.1", isSecure: true, tlsVersion: 1.3 });
  expect(request!.headers.has("origin")).toBe(false);
});

test("what another site could send does not reach the gateway", async () => {
  for (const [method, query, headers] of [
    ["GET", "", {}],
    ["OPTIONS", "", {}],
    ["POST", "&X-Amz-Signature=0", {}],
    ["POST", "", { authorization: "Basic cHJveHk6" }],
  ] as const)
    expect(await ask(method, `s3?path=/bucket${query}`, headers)).toMatchObject({
      status: 403,
      reached: [],
    });
});

test("whatever comes from storage is a sandboxed attachment", async () => {
  const { heads } = await signed({ path: 'bucket/dir/a"é.html' });
  expect(heads).toHaveLength(3);
  for (const { headers } of heads)
    expect(headers).toEqual({
      etag: '"1"',
      "content-type": "application/octet-stream",
      "x-cairn-content-type": "text/html",
      "content-disposition": "attachment; filename*=UTF-8''a_%C3%A9.html",
      "content-security-policy": "sandbox; default-src 'none'; frame-ancestors 'none'",
      "x-content-type-options": "nosniff",
      "cache-control": "no-store",
    });
});

test("of the admin port only the console's routes are there, and only if it has a token", async () => {
  expect((await ask("GET", "admin/s3/keys")).adminTargets).toEqual(["/s3/keys"]);
  expect(await ask("GET", "admin/s3/keys", {}, false)).toMatchObject({
    status: 403,
    adminTargets: [],
  });
  for (const path of ["admin/kv/", "admin/s3/rotate-secret", "admin/s3/keys/../job", "s3/keys"])
    expect(await ask("GET", path)).toMatchObject({ status: 404, adminTargets: [] });
});

test("only a browser on the node's own machine learns its directory", async () => {
  const dirFor = async (address: string, headers = {}) =>
    JSON.parse(Buffer.from((await ask("GET", "about", headers, true, address)).body!).toString())
      .dir;
  expect(await dirFor("127.0.0.1")).toBe("/data");
  expect(await dirFor("192.0.2.1")).toBeNull();
  expect(await dirFor("127.0.0.1", { "x-forwarded-for": "192.0.2.1" })).toBeNull();
});

test("a step of a sign-in reaches no bucket, whatever it asks for", async () => {
  const { reached } = await ask("PUT", "sign-in?path=/bucket/key", {
    authorization: "Basic cHJveHk6",
  });
  expect(reached).toMatchObject([{ method: "POST", target: "/", port: "console" }]);
  expect(Object.fromEntries(reached[0]!.headers)).toEqual({ host: "console" });
});

test("a key gets no report unless the gateway's own check has passed", async () => {
  const headers = signedHeaders(KEYS, { path: "minio/admin/v3/cairn-health" }, NOW_MS);
  const { reached, adminTargets } = await ask("GET", "admin/overview", headers);
  expect(reached.map(({ target }) => target)).toEqual(["/minio/admin/v3/cairn-health"]);
  expect(reached[0]!.headers.has("x-cairn-admin")).toBe(true);
  expect(adminTargets).toEqual([]);
});

test("the port wants a client certificate if the S3 port or the admin port does", () => {
  const certificate = { mutual: {} };
  const isMutual = (port: string): boolean => {
    const ports = new ClientPorts(
      { tls: { clientCaPorts: [port] }, proxies: [] } as never,
      {} as never,
      () => {},
    );
    Object.assign(ports, { certificate });
    return ports.consoleEntrance().certificate() === certificate.mutual;
  };
  expect(["s3", "admin", "log"].map(isMutual)).toEqual([true, true, false]);
});
