/** Backups in a bucket that fails, stalls, keeps versions or is somewhere else. No test waits for a retry. */
import { afterEach, describe, expect, setSystemTime, test } from "bun:test";
import { RepositoryKeys } from "../../src/engine/backup/repository/keys.ts";
import type { LockPurpose } from "../../src/engine/backup/repository/lock.ts";
import { Repository } from "../../src/engine/backup/repository/repository.ts";
import { verifyRepository } from "../../src/engine/backup/repository/verify.ts";
import type { StorageTarget } from "../../src/engine/client/target/target.ts";
import { randomBytes } from "../s3/cluster.ts";
import { faultOf, pruneAllBut, readBlobs, saveBlobs } from "./memory-target.ts";
import { SmallBucket, s3Error } from "./small-bucket.ts";

const MINUTE_MS = 60_000;
const DATA = randomBytes(3_000);
const keys = new RepositoryKeys(new Uint8Array(32));
const open = (target: StorageTarget, purpose: LockPurpose | null) =>
  Repository.withKeys(target, keys, purpose);
const never = (): Promise<Response> => new Promise(() => {});

async function save(target: StorageTarget, data = randomBytes(3_000)): Promise<void> {
  await using repository = await open(target, "create");
  await saveBlobs(repository, [data]);
}

async function pruned(target: StorageTarget) {
  await using repository = await open(target, "prune");
  return await pruneAllBut(repository, 1);
}

const verified = async (target: StorageTarget) =>
  verifyRepository(await open(target, null), () => () => {});

/** The lock's clock follows the bucket's. */
function followTime(bucket: SmallBucket, more: () => unknown = () => {}): void {
  const startMs = Date.now();
  bucket.onWait = () => {
    setSystemTime(startMs + bucket.nowMs);
    return more();
  };
}
afterEach(() => setSystemTime());

describe("a failure that may pass", () => {
  test.each([
    [500, "InternalError"],
    [503, "SlowDown"],
    [400, "RequestTimeout"],
    [429, "TooManyRequests"],
    [409, "ConditionalRequestConflict"],
  ])("%d %s at every request ends no create, prune, verify or restore", async (status, code) => {
    await using bucket = new SmallBucket();
    let count = 0;
    bucket.intercept = () => (count++ % 2 === 0 ? s3Error(status, code) : undefined);
    const target = bucket.target();
    await save(target);
    await save(target, DATA);
    await pruned(target);
    expect(await verified(target)).toMatchObject({ intact: [2], faults: [] });
    expect(await readBlobs(await open(target, null), 2)).toEqual([DATA]);
  });

  test("is tried for ten minutes with growing, random waits, and the user is told", async () => {
    await using bucket = new SmallBucket();
    bucket.intercept = () => s3Error(503, "SlowDown", "<Message>Not &amp; now</Message>");
    const target = bucket.target();
    expect(await faultOf(target.read("key"))).toMatch(
      /^UNAVAILABLE: s3: GET key: HTTP 503 SlowDown: Not & now \(\d\d tries in 600 s\)$/,
    );
    const { waits, notes } = bucket;
    expect(waits[0]).toBeLessThan(1_000);
    expect(new Set(waits.filter((ms) => ms >= 10_000 && ms <= 20_000)).size).toBeGreaterThan(20);
    expect(notes[0]).toBe(
      "trying again for up to 10 minutes: s3: GET key: HTTP 503 SlowDown: Not & now",
    );
    expect(notes.length).toBeWithin(10, 22);
    // Cleaning up does not take another ten minutes.
    expect(await faultOf(target.remove("lock"))).toEndWith("(1 try in 0 s)");
  });

  test("waits as long as Retry-After asks, but not beyond its timeout", async () => {
    await using bucket = new SmallBucket();
    const date = "Thu, 01 Jan 2026 00:00:00 GMT";
    const asked = ["45", "Thu, 01 Jan 2026 00:01:30 GMT", "86400"];
    bucket.intercept = () =>
      s3Error(503, "SlowDown", "", { date, "retry-after": asked.shift() ?? "" });
    await faultOf(bucket.target().read("key"));
    expect(bucket.waits.slice(0, 2).map((ms) => Math.floor(ms / 1_000))).toEqual([45, 90]);
    expect(Math.round(bucket.nowMs)).toBe(10 * MINUTE_MS);
  });

  test("a request that stalls is sent again with a longer timeout", async () => {
    await using bucket = new SmallBucket();
    const target = bucket.target({ timeoutMs: 20 });
    await target.write("file", [DATA]);
    bucket.notes.length = 0;
    bucket.intercept = () => (bucket.notes.length < 2 ? never() : undefined);
    bucket.onWait = () => (bucket.nowMs += MINUTE_MS);
    bucket.nowMs += MINUTE_MS;
    expect(await target.read("file")).toEqual(DATA);
    const [first = 0, second = 0] = bucket.notes.map((text) =>
      Number(/within (\d+) ms/.exec(text)?.[1]),
    );
    expect(second).toBeGreaterThan(first);
  });

  test("a server that has answered is waited for, and one that never has is not", async () => {
    const bucket = new SmallBucket();
    const known = bucket.target();
    const unknown = bucket.target();
    await known.read("key");
    await bucket[Symbol.asyncDispose]();
    expect(await faultOf(unknown.read("key"))).toMatch(/^UNAVAILABLE: .* tries in 5 s\)$/);
    expect(await faultOf(known.read("key"))).toMatch(/^UNAVAILABLE: .* tries in 600 s\)$/);
  });

  test("a signal ends the wait, and the lock is still removed", async () => {
    await using bucket = new SmallBucket();
    const stop = new AbortController();
    bucket.intercept = (_, path) =>
      path.startsWith("packs/") ? s3Error(503, "SlowDown") : undefined;
    bucket.onWait = () => stop.abort(new Error("stopped"));
    await expect(save(bucket.target({ signal: stop.signal }))).rejects.toThrow("stopped");
    expect([bucket.waits.length, await Array.fromAsync(bucket.target().list(""))]).toEqual([1, []]);
  });

  test("the lock outlasts a wait that is longer than its life", async () => {
    await using bucket = new SmallBucket();
    followTime(bucket);
    await using repository = await open(bucket.target(), "create");
    bucket.intercept = () => (bucket.nowMs < 5 * MINUTE_MS ? s3Error(503, "SlowDown") : undefined);
    await saveBlobs(repository, [DATA]);
    expect(await faultOf(open(bucket.target(), "prune"))).toStartWith("BACKUP_LOCKED");
    expect(await verified(bucket.target())).toMatchObject({ intact: [1] });
  });

  test("a prune that lost its lock while it waited does not repeat a removal", async () => {
    await using bucket = new SmallBucket();
    await save(bucket.target(), DATA);
    await save(bucket.target());
    let isCutOff = true;
    bucket.intercept = ({ method }, path) =>
      isCutOff && method === "DELETE" && path.startsWith("packs/")
        ? s3Error(503, "SlowDown")
        : undefined;
    followTime(bucket, async () => {
      // This backup takes the prune for dead, and reuses the pack that it was about to remove.
      bucket.nowMs += 3 * MINUTE_MS;
      setSystemTime(Date.now() + 3 * MINUTE_MS);
      isCutOff = false;
      await save(bucket.target(), DATA);
    });
    expect(await faultOf(pruned(bucket.target()))).toBe(
      "BACKUP_LOCKED: the prune failed after it had removed the backups 1: s3: this command has lost its lock",
    );
    expect(await verified(bucket.target())).toMatchObject({ intact: [2, 3], faults: [] });
  });
});

describe("an upload", () => {
  test("that is damaged on its way is sent again", async () => {
    await using bucket = new SmallBucket();
    bucket.intercept = ({ method }, _, serve) =>
      method === "PUT" && bucket.waits.length === 0 ? serve(DATA.with(9, DATA[9]! ^ 1)) : undefined;
    await bucket.target().write("file", [DATA]);
    expect(await bucket.target().read("file")).toEqual(DATA);
  });

  test("of a manifest never overwrites another, and succeeds if only its answer was lost", async () => {
    await using bucket = new SmallBucket();
    bucket.intercept = ({ method }, path, serve) =>
      method === "PUT" && path === "backups/1" && bucket.waits.length === 0
        ? serve().then(() => s3Error(500, "InternalError"))
        : undefined;
    await save(bucket.target());
    await using repository = await open(bucket.target(), "create");
    await bucket.target().write("backups/2", [DATA]);
    expect(await faultOf(saveBlobs(repository, []))).toBe(
      "BACKUP_LOCKED: s3: another backup has written backups/2",
    );
    expect(await bucket.target().read("backups/2")).toEqual(DATA);
  });

  test.each([501, 400])("succeeds where a condition is answered with %d", async (status) => {
    await using bucket = new SmallBucket();
    bucket.intercept = ({ headers }) =>
      headers.has("if-none-match") ? s3Error(status, "NotImplemented") : undefined;
    await save(bucket.target());
    expect([bucket.waits, (await verified(bucket.target())).intact]).toEqual([[], [1]]);
  });
});

test.each(["plain", "versioned", "locked"] as const)(
  "a prune of a %s bucket says what it has freed, and leaves no lock",
  async (mode) => {
    await using bucket = new SmallBucket();
    bucket.mode = mode;
    await save(bucket.target());
    await save(bucket.target());
    const before = bucket.bytes;
    const { freedBytes, retainedBytes } = await pruned(bucket.target());
    expect(freedBytes).toBe(Math.max(0, before - bucket.bytes));
    expect(mode === "plain" ? freedBytes : retainedBytes).toBeWithin(3_000, 4_500);
    expect(await Array.fromAsync(bucket.target().list("locks/"))).toEqual([]);
    expect(await verified(bucket.target())).toMatchObject({ intact: [2], faults: [] });
    const locks = [...bucket.versions].flatMap(([path, all]) =>
      path.startsWith("locks/") ? all : [],
    );
    if (mode === "versioned") expect(locks).toEqual([]);
  },
);

test.each([
  [
    s3Error(403, "InvalidAccessKeyId", "<Message>No such key.\n</Message>"),
    "S3_DENIED: s3: GET key: HTTP 403 InvalidAccessKeyId: No such key.",
  ],
  [
    s3Error(301, "PermanentRedirect", "<Endpoint>s3.example.org</Endpoint>", {
      "x-amz-bucket-region": "eu-west-1",
    }),
    "BAD_OPTION: s3: GET key: HTTP 301 PermanentRedirect (the bucket is in the region eu-west-1, not us-east-1: set AWS_REGION; the bucket needs another endpoint, such as s3.example.org)",
  ],
  [
    s3Error(403, "SecondLevelDomainForbidden"),
    "S3_DENIED: s3: GET key: HTTP 403 SecondLevelDomainForbidden (put {bucket} into the endpoint's host name)",
  ],
  [
    new Response("no route\x1b for /key?X-Amz-Signature=abc", { status: 400 }),
    "FAILED: s3: GET key: HTTP 400 no route\\u001b for /key?X-Amz-Signature=…",
  ],
])("refusal %# is final, and has the server's words", async (answer, expected) => {
  await using bucket = new SmallBucket();
  bucket.intercept = () => answer;
  expect([await faultOf(bucket.target().read("key")), bucket.waits]).toEqual([expected, []]);
});

test("a bucket is followed to its region", async () => {
  await using bucket = new SmallBucket();
  bucket.intercept = ({ headers }) =>
    headers.get("authorization")!.includes("/eu-west-1/")
      ? undefined
      : s3Error(400, "AuthorizationHeaderMalformed", "<Region>eu-west-1</Region>");
  await bucket.target().write("file", [DATA]);
  expect([await bucket.target().read("file"), bucket.waits]).toEqual([DATA, []]);
});

test("an endpoint with {bucket} puts the bucket into the host, and not into the path", async () => {
  await using bucket = new SmallBucket();
  const paths: string[] = [];
  bucket.intercept = (_, path) => {
    paths.push(path);
    return new Response("<ListBucketResult/>");
  };
  const target = bucket.target({}, `http://{bucket}.0.0.1:${bucket.server.port}`, "127");
  await target.read("key");
  await Array.fromAsync(target.list(""));
  expect(paths).toEqual(["/key", "/"]);
});
