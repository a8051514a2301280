/** Publishing to a directory and to a small S3 server, compared with files made independently. */

import { describe, expect, test } from "bun:test";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import aws4 from "aws4";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import {
  copyLog,
  type LogCopyResult,
  PUBLISHED_FILES,
} from "../../src/engine/client/publish/copy.ts";
import { openTarget } from "../../src/engine/client/target/open-target.ts";
import type { StorageTarget } from "../../src/engine/client/target/target.ts";
import { readPublishConfig } from "../../src/engine/config/merge-config.ts";
import { parseTarget } from "../../src/engine/config/publish-config.ts";
import { signCheckpoint } from "../../src/engine/log/format/checkpoint.ts";
import { cosign } from "../../src/engine/log/format/cosignature.ts";
import { vkeyOf } from "../../src/engine/log/format/note.ts";
import { signReceiptKeys } from "../../src/engine/log/format/receipt-keys.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { type Files, filesOf, headOf, LOG_KEY } from "../log/format/log-files.ts";
import { seedOf } from "../log/format/note-vectors.ts";
import { valuesOf } from "../node/setting-values.ts";

const TARGET_OPTIONS = { timeoutMs: 30_000 };

const dirTarget = (path: string): StorageTarget =>
  openTarget({ name: "dir", kind: "dir", path }, PUBLISHED_FILES, TARGET_OPTIONS);

const publish = (target: StorageTarget, files: Files, isNewOnly = false): Promise<LogCopyResult> =>
  copyLog(target, {
    source: { read: async (path) => files.get(path) ?? null },
    vkey: LOG_KEY.vkey,
    isNewOnly,
    logLine: (text) => expect.unreachable(text),
  });

const filesIn = (dir: string): Files =>
  new Map(
    readdirSync(dir, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile() && entry.name !== ".publish.lock")
      .map(({ parentPath, name }) => join(parentPath, name))
      .map((path) => [relative(dir, path), new Uint8Array(readFileSync(path))]),
  );

describe("a directory", () => {
  test("is not created below a missing folder, whose disk may not be mounted", async () => {
    await using folder = await emptyFolder();
    const target = dirTarget(join(folder.path, "nomount", "log"));
    await expect(publish(target, filesOf(1))).rejects.toMatchObject({
      code: "NOT_FOUND",
      hint: expect.stringContaining(`mkdir -p ${folder.path}/nomount`),
    });
    expect(readdirSync(folder.path)).toEqual([]);
  });

  test("gets every file of each size, and loses partial tiles once they are full", async () => {
    await using folder = await emptyFolder();
    const dir = join(folder.path, "new");
    const target = dirTarget(dir);
    for (const size of [0, 1, 255, 256, 257, 258, 600]) {
      await publish(target, filesOf(size), true);
      const found = filesIn(dir);
      for (const [path, bytes] of filesOf(size))
        expect([path, found.get(path)]).toEqual([path, bytes]);
    }
    const extra = [...filesIn(dir).keys()].filter((path) => !filesOf(600).has(path));
    expect(extra).toEqual(["tile/1/000.p/1"]);
    expect(await publish(target, filesOf(600))).toMatchObject({ previousSize: 600, files: 0 });
  });

  test("gets the log's newest list of receipt keys, but none that the log did not sign", async () => {
    await using folder = await emptyFolder();
    const listOf = (count: number, seed = 4): string =>
      signReceiptKeys(
        { origin: LOG_KEY.origin, seed: seedOf(seed) },
        [],
        ["a", "b"].slice(0, count).map((name) => vkeyOf(name, 1, LOG_KEY.vkey.publicKey)),
      );
    const after = async (list: string): Promise<string> => {
      await publish(dirTarget(folder.path), filesOf(1).set("receipt-keys", utf8(list)));
      return readFileSync(join(folder.path, "receipt-keys"), "utf8");
    };
    expect(await after(listOf(1))).toBe(listOf(1));
    expect(await after(listOf(2))).toBe(listOf(2));
    expect(await after(listOf(1, 9))).toBe(listOf(2));
  });

  test("keeps a signed list of receipt keys for as long as the log's list lacks one of its keys", async () => {
    await using folder = await emptyFolder();
    const file = join(folder.path, "receipt-keys");
    const listOf = (names: string, seed = 4): string =>
      signReceiptKeys(
        { origin: LOG_KEY.origin, seed: seedOf(seed) },
        [],
        [...names].map((name) => vkeyOf(name, 1, LOG_KEY.vkey.publicKey)),
      );
    writeFileSync(file, listOf("z", 9) + listOf("ab"));
    for (const [names, kept] of [
      ["ac", ["ab"]],
      ["ac", ["ab"]],
      ["acd", ["ab"]],
      ["a", ["acd", "ab"]],
      ["abcd", []],
    ] as const) {
      await publish(dirTarget(folder.path), filesOf(1).set("receipt-keys", utf8(listOf(names))));
      expect(readFileSync(file, "utf8")).toBe(
        [names, ...kept].map((each) => listOf(each)).join(""),
      );
    }
  });

  test("a foreign file among the partial tiles stays", async () => {
    await using folder = await emptyFolder();
    const target = dirTarget(folder.path);
    await publish(target, filesOf(1));
    writeFileSync(join(folder.path, "tile/0/000.p/notes"), "");
    await publish(target, filesOf(256));
    expect(filesIn(folder.path).has("tile/0/000.p/notes")).toBe(true);
  });

  test("a lost tile is written again, and a changed one stops publishing", async () => {
    await using folder = await emptyFolder();
    const target = dirTarget(folder.path);
    await publish(target, filesOf(300));
    const tile = join(folder.path, "tile/0/000");
    rmSync(tile);
    expect((await publish(target, filesOf(300))).files).toBe(1);
    writeFileSync(tile, "other");
    await expect(publish(target, filesOf(400))).rejects.toMatchObject({
      code: "LOG_PUBLISH_CONFLICT",
      message: "dir: tile/0/000 exists with other bytes",
    });
    expect(readFileSync(tile, "utf8")).toBe("other");
    expect(filesIn(folder.path).get("checkpoint")).toEqual(headOf(300));
  });

  test("gets renewed cosignatures, also after a witness has left, and never loses one otherwise", async () => {
    await using folder = await emptyFolder();
    const note = fromUtf8(headOf(10));
    const cosigned = (...times: number[]): string =>
      note +
      times
        .map((timeSeconds, n) => cosign({ name: `w${n}`, seed: seedOf(n), note, timeSeconds }))
        .join("");
    const after = async (offered: string): Promise<string> => {
      await publish(dirTarget(folder.path), new Map(filesOf(10)).set("checkpoint", utf8(offered)));
      return readFileSync(join(folder.path, "checkpoint"), "utf8");
    };
    await after(cosigned(7));
    expect(await after(cosigned(7, 7))).toBe(cosigned(7, 7));
    expect(await after(cosigned(7))).toBe(cosigned(7, 7));
    expect(await after(cosigned(600))).toBe(cosigned(600));
  });

  const forged = (size: number, seed: number): Uint8Array =>
    signCheckpoint({ origin: LOG_KEY.origin, size, root: new Uint8Array(32) }, seedOf(seed));

  test.each([
    ["a larger checkpoint", headOf(11), "LOG_HEAD_ROLLBACK"],
    ["another root at the same size", forged(10, 4), "LOG_PUBLISH_CONFLICT"],
    ["another root at a smaller size", forged(5, 4), "LOG_PUBLISH_CONFLICT"],
    ["another log's checkpoint", forged(5, 9), "LOG_PUBLISH_CONFLICT"],
    ["something that is no checkpoint", utf8("hello"), "LOG_PUBLISH_CONFLICT"],
  ])("with %s is left alone", async (_name, checkpoint, code) => {
    await using folder = await emptyFolder();
    writeFileSync(join(folder.path, "checkpoint"), checkpoint);
    const target = dirTarget(folder.path);
    await expect(publish(target, filesOf(10))).rejects.toMatchObject({ code });
    expect(filesIn(folder.path)).toEqual(new Map([["checkpoint", checkpoint]]));
  });

  test("gets nothing that the signed root does not prove", async () => {
    await using folder = await emptyFolder();
    const files = filesOf(300);
    const bundle = files.get("tile/entries/000") as Uint8Array;
    files.set("tile/entries/000", bundle.with(-1, (bundle.at(-1) as number) ^ 1));
    await expect(publish(dirTarget(folder.path), files)).rejects.toMatchObject({
      code: "LOG_ENTRY_MISMATCH",
    });
    const found = filesIn(folder.path);
    expect([found.has("checkpoint"), found.has("tile/entries/000")]).toEqual([false, false]);
  });
});

/** The objects below `bucket/log/`. `before` may answer a request instead, or change the objects. */
function bucket(
  before: (request: Request, path: string) => Response | Promise<Response> | undefined,
  timeoutMs = TARGET_OPTIONS.timeoutMs,
): { objects: Files; written: string[]; target: StorageTarget } & AsyncDisposable {
  const objects: Files = new Map();
  const written: string[] = [];
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch(request) {
      const path = new URL(request.url).pathname.replace("/bucket/log/", "");
      const answer = before(request, path);
      if (answer !== undefined) return answer;
      const body = await request.bytes();
      const old = objects.get(path);
      const etag = old === undefined ? "" : `"${Bun.hash(old)}"`;
      if (request.method === "GET")
        return new Response(old?.slice(), {
          status: old === undefined ? 404 : 200,
          headers: { etag },
        });
      const { headers } = request;
      if (
        headers.has("if-none-match")
          ? old !== undefined
          : (headers.get("if-match") ?? etag) !== etag
      )
        return new Response(null, { status: 412 });
      objects.set(path, body);
      written.push(path);
      return new Response();
    },
  });
  const target = openTarget(
    { name: "s3", kind: "s3", bucket: "bucket", prefix: "log/" },
    PUBLISHED_FILES,
    { timeoutMs },
    { endpoint: server.url.origin, accessKey: "key", secretKey: "secret" },
  );
  return { objects, written, target, [Symbol.asyncDispose]: () => server.stop(true) };
}

describe("a bucket", () => {
  test("gets the checkpoint last, and a failed run is continued", async () => {
    let isFailing = true;
    await using s3 = bucket(({ method }, path) =>
      isFailing && method === "PUT" && path === "tile/0/001"
        ? new Response(null, { status: 503 })
        : undefined,
    );
    await expect(publish(s3.target, filesOf(600))).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect(s3.objects.has("checkpoint")).toBe(false);
    isFailing = false;
    await publish(s3.target, filesOf(600));
    expect(s3.objects).toEqual(filesOf(600));
    expect([s3.written.length, s3.written.at(-1)]).toEqual([s3.objects.size, "checkpoint"]);
  });

  test.each([null, 5])(
    "keeps a larger checkpoint that replaced size %p just before ours",
    async (size) => {
      await using s3 = bucket(({ method }, path): undefined => {
        if (method === "PUT" && path === "checkpoint") s3.objects.set(path, headOf(20));
      });
      if (size !== null) s3.objects.set("checkpoint", headOf(size));
      await expect(publish(s3.target, filesOf(10))).rejects.toMatchObject({
        code: "LOG_HEAD_ROLLBACK",
      });
      expect(s3.objects.get("checkpoint")).toEqual(headOf(20));
    },
  );

  test("without conditional writes still gets the log", async () => {
    await using s3 = bucket(({ headers }) =>
      headers.has("if-none-match") ? new Response(null, { status: 501 }) : undefined,
    );
    await publish(s3.target, filesOf(10));
    expect(s3.objects).toEqual(filesOf(10));
  });

  test("that does not answer is a timeout, and the error has no signature", async () => {
    const stuck = Promise.withResolvers<Response>();
    await using s3 = bucket(() => stuck.promise, 50);
    await expect(publish(s3.target, filesOf(1))).rejects.toThrow(
      /^s3 at http:\/\/127\.0\.0\.1:\d+: no answer within 50 ms$/,
    );
    stuck.resolve(new Response());
  });
});

describe("credentials", () => {
  const ENVIRONMENT = {
    AWS_ACCESS_KEY_ID: "ENVKEY",
    AWS_SECRET_ACCESS_KEY: "secret",
    AWS_SESSION_TOKEN: "a/token+=",
    S3_SESSION_TOKEN: "another",
  };

  type Seen = { url: URL; headers: Record<string, string> };

  /** In a process of its own, because the runtime reads its environment once. */
  async function requestsOf(accessKey: string | null, base = ""): Promise<Seen[]> {
    const requests: Seen[] = [];
    await using server = Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      fetch(request) {
        requests.push({ url: new URL(request.url), headers: request.headers.toJSON() });
        return new Response(
          "<ListBucketResult><Contents><Key>log/0.p/7</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>",
        );
      },
    });
    const args = [
      { name: "s3", kind: "s3", bucket: "bucket", prefix: "log/" },
      PUBLISHED_FILES,
      TARGET_OPTIONS,
      { endpoint: server.url.origin + base, region: null, accessKey, secretKey: "secret" },
    ];
    const source = join(import.meta.dir, "../../src/engine/client/target/s3-target.ts");
    const script = `const { S3Target } = await import(${JSON.stringify(source)});
      await new S3Target(...${JSON.stringify(args)}).removeFolder("0.p");`;
    expect(await Bun.spawn([process.execPath, "-e", script], { env: ENVIRONMENT }).exited).toBe(0);
    return requests;
  }

  const tokensOf = (requests: Seen[]): unknown[] =>
    requests.map(({ headers }) => headers["x-amz-security-token"] ?? null);

  test("a key from the configuration is sent without the environment's session token", async () => {
    expect(tokensOf(await requestsOf("OWNKEY"))).toEqual([null, null]);
  });

  test("a key from the environment is sent with its token, signed as aws4 signs it", async () => {
    const requests = await requestsOf(null, "/base/");
    expect(tokensOf(requests)).toEqual(["a/token+=", "a/token+="]);
    expect(requests.map(({ url }) => url.pathname)).toEqual([
      "/base/bucket",
      "/base/bucket/log/0.p/7",
    ]);
    for (const [at, { url, headers }] of requests.entries()) {
      const signed = aws4.sign(
        {
          method: at === 0 ? "GET" : "DELETE",
          host: url.host,
          path: url.pathname + url.search,
          service: "s3",
          region: "us-east-1",
          headers: { "X-Amz-Date": headers["x-amz-date"] },
        },
        { accessKeyId: "ENVKEY", secretAccessKey: "secret", sessionToken: "a/token+=" },
      );
      expect(headers["authorization"]).toBe(signed.headers.Authorization);
    }
  });
});

describe("settings", () => {
  test("targets", () => {
    expect(parseTarget("dir:a/b", "/node")).toMatchObject({ path: "/node/a/b" });
    expect(parseTarget("s3:logs", "/")).toMatchObject({ bucket: "logs", prefix: "" });
    for (const text of ["s3:logs/a/b", "s3://logs/a/b/"])
      expect(parseTarget(text, "/")).toMatchObject({ bucket: "logs", prefix: "a/b/" });
    for (const text of ["public", "dir:", "s3:", "s3:logs/../other", "s3:logs//a"])
      expect(parseTarget(text, "/")).toBeNull();
  });

  test.each([
    ['merge.publish = ["ftp:x"]', "expected a list of: dir:PATH or s3:BUCKET/PREFIX"],
    ['merge.publish = ["dir:a", "dir:a"]', "lists a target twice"],
    ['publish.accessKey = "key"', "must be set together"],
    ['publish.endpoint = "https://key:secret@host"', 'publish.endpoint is "…"'],
  ])("%s is refused", (text, message) => {
    expect(() => readPublishConfig(valuesOf(text), "/")).toThrow(message);
  });
});
