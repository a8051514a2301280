import { expect, test } from "bun:test";
import { answerOperate } from "../../src/engine/admin/operate.ts";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { HttpHandler, HttpRequest } from "../../src/engine/http/types.ts";
import { answerPromote } from "../../src/engine/log/api/promote.ts";
import { ScrubRoute } from "../../src/engine/log/api/scrub.ts";
import { compactRoute } from "../../src/engine/node/daemon/compact-route.ts";
import { S3Admin } from "../../src/engine/s3/admin/routes.ts";
import { answerVolumes } from "../../src/engine/volume/api/routes.ts";
import { publicKeysOf, publicKeyTexts } from "../../src/engine/wire/identity.ts";

const ACTED = "the route acted";

/** Stands for any part of a node. Reading its fields is harmless, and calling one throws. */
const part: never = new Proxy(() => {}, {
  get: () => part,
  apply: () => {
    throw new Error(ACTED);
  },
}) as never;

const operate: HttpHandler = (request) => answerOperate(request, () => part);
const s3: HttpHandler = (request) =>
  new S3Admin({ url: part, health: part, table: () => part, secret: part, random: part }).answer(
    request,
  );
const scrub: HttpHandler = (request) => new ScrubRoute("boot").answer(request, part);
const promote: HttpHandler = (request) => answerPromote(request, part);
const volumes: HttpHandler = (request) => answerVolumes(request, part);
const compact = compactRoute({ disk: part, replica: part, isClosing: false });

async function post(handler: HttpHandler, target: string, body: unknown): Promise<string> {
  const bytes = utf8(typeof body === "string" ? body : JSON.stringify(body));
  const request = { method: "POST", target, body: async () => bytes } as unknown as HttpRequest;
  try {
    return `status ${(await handler(request)).status}`;
  } catch (error) {
    return (error as Error).message;
  }
}

const keys = publicKeyTexts(publicKeysOf(new Uint8Array(32)));
const member = { id: "d", rank: 3, birth: "11".repeat(8), ...keys };
const addresses = { peer: "delta:1", log: "delta:2", admin: "delta:3" };

/** The bodies that the commands of every release send. */
const SENT: [string, object, HttpHandler][] = [
  ["/members/change", { what: "add", ...member, ...addresses }, operate],
  ["/members/change", { what: "add", ...member }, operate],
  ["/members/change", { what: "replace", ...member, was: "22".repeat(8) }, operate],
  ["/members/keys", { id: "d", ...keys, isDecided: true }, operate],
  ["/members/remove", { id: "d" }, operate],
  ["/paxos/trim", {}, operate],
  ["/sync/force", {}, operate],
  ["/store/compact", {}, compact],
  ["/log/scrub", { mode: "repair" }, scrub],
  ["/log/promote", { epoch: 1, backupquorum: 1, key: null }, promote],
  ["/log/promote", { epoch: 1, backupquorum: 1, key: "ab".repeat(32) }, promote],
  ["/s3/keys", { grants: [] }, s3],
  ["/s3/rotate-secret", { acceptsLoss: true }, s3],
  ["/s3/revoke", { accessKey: "KEY" }, s3],
  ["/s3/quota", { bucket: "docs", quotaBytes: null }, s3],
  ["/s3/job", { name: "collect", graceMs: 0, isDryRun: false }, s3],
  ["/s3/job", { name: "expire" }, s3],
  ["/s3/job", { name: "scrub" }, s3],
  ["/volumes/v/recover", { acceptLoss: true }, volumes],
];

test.each(SENT)("POST %s takes %j, and refuses an unknown field", async (path, body, handler) => {
  expect(await post(handler, path, body)).toBe(ACTED);
  expect(await post(handler, path, { ...body, dryRun: true })).toBe('unknown field "dryRun"');
});

test.each([
  ["/s3/job", { name: "collect", isDryRun: "true" }, '"isDryRun" must be true or false'],
  ["/s3/job", { name: "expire", isDryRun: true }, 'unknown field "isDryRun"'],
  ["/s3/job", { name: "collect", graceMs: -1 }, '"graceMs" must be a whole number, 0 or more'],
  [
    "/s3/job",
    { name: "all" },
    '"name" must be one of expire, collect, scrub, census, relieve, reseal',
  ],
  ["/s3/quota", { bucket: "docs" }, 'the field "quotaBytes" is missing'],
  ["/s3/keys", "", 'the field "grants" is missing'],
  ["/s3/keys", "[]", "the body is not a JSON object"],
  ["/s3/keys", "{", "the body is not JSON"],
])("POST %s refuses %j", async (path, body, message) => {
  expect(await post(s3, path, body)).toBe(message);
});
