import { expect, test } from "bun:test";
import { replicaHandlers } from "../../src/engine/admin/operate.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { S3Admin } from "../../src/engine/s3/admin/routes.ts";
import { publicKeysOf, publicKeyTexts } from "../../src/engine/wire/identity.ts";
import { type Sending, send } from "./in-process.ts";

const ACTED = "the route acted";

/** Stands for any part of a node. Reading its fields is harmless, and calling one throws. */
const part: never = new Proxy(() => {}, {
  get: () => part,
  apply: () => {
    throw new EngineError("FAILED", ACTED);
  },
}) as never;

/** These check more than the table does. */
const handlers: NonNullable<Sending["handlers"]> = {
  ...replicaHandlers(() => part),
  "POST /s3/job": ({ body: { name, node, graceMs, isDryRun } }) => {
    const admin = new S3Admin({ url: part, health: part, table: part, secret: part, random: part });
    return admin.startJob({ name, node, graceMs, isDryRun });
  },
};

async function post(target: string, body: unknown): Promise<unknown> {
  const { said } = await send(`POST ${target}`, { body, handlers });
  return said["error"]?.["message"] ?? ACTED;
}

const keys = publicKeyTexts(publicKeysOf(new Uint8Array(32)));
const member = { id: "d", rank: 3, birth: "11".repeat(8), ...keys };
const addresses = { peer: "delta:1", log: "delta:2", admin: "delta:3" };

/** The bodies that the commands of every release send. */
const SENT: [string, object][] = [
  ["/members/change", { what: "add", ...member, ...addresses }],
  ["/members/change", { what: "add", ...member }],
  ["/members/change", { what: "replace", ...member, was: "22".repeat(8) }],
  ["/members/keys", { id: "d", ...keys, isDecided: true }],
  ["/members/remove", { id: "d" }],
  ["/paxos/trim", {}],
  ["/sync/force", {}],
  ["/sync/pause", { after: "clear", forMs: 1_000 }],
  ["/sync/resume", { isOneStep: true }],
  ["/store/compact", {}],
  ["/log/scrub", { mode: "repair" }],
  ["/log/promote", { epoch: 1, backupquorum: 1, key: null }],
  ["/log/promote", { epoch: 1, backupquorum: 1, key: "ab".repeat(32) }],
  ["/s3/keys", { grants: [] }],
  ["/s3/rotate-secret", { acceptsLoss: true }],
  ["/s3/revoke", { accessKey: "KEY" }],
  ["/s3/quota", { bucket: "docs", quotaBytes: null }],
  ["/s3/job", { name: "collect", graceMs: 0, isDryRun: false }],
  ["/s3/job", { name: "expire" }],
  ["/s3/job", { name: "scrub" }],
  ["/volumes/v/recover", { acceptLoss: true }],
];

test.each(SENT)("POST %s takes %j, and refuses an unknown field", async (path, body) => {
  expect(await post(path, body)).toBe(ACTED);
  expect(await post(path, { ...body, dryRun: true })).toBe('unknown field "dryRun"');
});

test.each([
  ["/s3/job", { name: "collect", isDryRun: "true" }, '"isDryRun" must be true or false'],
  [
    "/s3/job",
    { name: "expire", isDryRun: true },
    '"isDryRun" does not apply to the job expire; nothing was written',
  ],
  ["/s3/job", { name: "census" }, 'the field "node" is missing'],
  ["/members/keys", keys, '"key" does not apply to a request without "id"; nothing was written'],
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
  expect(await post(path, body)).toBe(message);
});
