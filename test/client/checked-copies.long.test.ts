/** Copies to, from and between stores whose traffic is damaged, refused or cut short. */
import { describe, expect, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { crc32 } from "node:zlib";
import { BucketSide } from "../../src/engine/client/copier/bucket.ts";
import { copyBetweenStores } from "../../src/engine/client/copier/remote-copy.ts";
import { withRetries } from "../../src/engine/client/retry.ts";
import { etagOf, flipped, refusal, type Seen, SmallStore } from "./small-store.ts";

const MIB = 1_024 * 1_024;
const { signal } = new AbortController();
const retry = { waitMs: 0, triesMin: 3, clock: { nowMs: () => 0, pause: async () => {} } };
const DATA = randomBytes(6 * MIB);
const UNDER_KMS = { etag: `"${"ab".repeat(16)}"`, "x-amz-server-side-encryption": "aws:kms" };
const inParts = { parts: [DATA.subarray(0, 5 * MIB), DATA.subarray(5 * MIB)], isMultipart: true };
const crc = Buffer.from(crc32(DATA).toString(16).padStart(8, "0"), "hex").toString("base64");
const OBJECTS = {
  small: { parts: [DATA.subarray(0, 100)] },
  whole: { parts: [DATA] },
  parts: inParts,
  crc: { parts: [DATA], headers: { ...UNDER_KMS, "x-amz-checksum-crc32": crc } },
  kms: { parts: [DATA], headers: UNDER_KMS },
  "kms-parts": { ...inParts, headers: { ...UNDER_KMS, etag: `"${"ab".repeat(16)}-2"` } },
  "old-minio": { parts: [DATA], headers: { etag: `"${"0".repeat(32)}-1"` } },
};
const WITH_DIGEST = ["small", "whole", "parts"];
const WITHOUT_DIGEST = ["kms", "kms-parts", "old-minio"];

async function benchOf() {
  const [from, to] = [await SmallStore.start(OBJECTS), await SmallStore.start()];
  const [source, target] = [from.client(), to.client()];
  const sideOf = (client, more = {}) =>
    new BucketSide(client, { bucket: "docs", prefix: "" }, { signal, retry, ...more });
  const progress = { bytes: 0 };
  const onBytes = (count: number) => {
    progress.bytes += count;
  };
  return {
    ...{ from, to, progress, sideOf },
    copy: (key: string, more = {}) =>
      copyBetweenStores(
        { client: source, path: `docs/${key}` },
        {
          client: target,
          path: `docs/${key}`,
          headers: {},
          conditions: {},
          signal,
          retry,
          onBytes,
          ...more,
        },
      ),
    async download(key: string, side = sideOf(source)): Promise<string> {
      const hasher = new Bun.CryptoHasher("md5");
      for await (const piece of (await side.open(key)).pieces) {
        hasher.update(piece);
        onBytes(piece.length);
      }
      return hasher.digest("hex");
    },
    upload: (pieces: Buffer[]) =>
      sideOf(target).write("file", { size: null, stamp: "", pieces, close() {} }, onBytes),
    async [Symbol.asyncDispose]() {
      for (const store of [from, to]) await store[Symbol.asyncDispose]();
    },
  };
}

/** Damages the data of the GETs for which `when` holds. */
function damageReads(store: SmallStore, when: (request: Seen) => boolean = () => true): void {
  store.intercept = (request, serve) => {
    const answer = serve();
    return request.method === "GET" && when(request)
      ? { ...answer, body: flipped(answer.body) }
      : answer;
  };
}

/** Holds only for the first request for which `holds` does. */
function once(holds: (request: Seen) => boolean = () => true): (request: Seen) => boolean {
  let isSpent = false;
  return (request) => {
    if (isSpent || !holds(request)) return false;
    isSpent = true;
    return true;
  };
}

const readCount = ({ seen }: SmallStore): number =>
  seen.filter(({ method }) => method === "GET").length;

describe("between stores", () => {
  test("an intact object is read once, and keeps its ETag", async () => {
    await using bench = await benchOf();
    for (const key of WITH_DIGEST) expect((await bench.copy(key)).etag).toBe(etagOf(OBJECTS[key]));
    // One more request brings the head of the multipart object.
    expect(readCount(bench.from)).toBe(5);
  });

  test.each(WITH_DIGEST)("a source that always gives %s damaged is refused", async (key) => {
    await using bench = await benchOf();
    damageReads(bench.from);
    await expect(bench.copy(key)).rejects.toThrow("the data is damaged");
    expect([bench.to.md5Of(key), bench.to.upload]).toEqual([null, null]);
  });

  test.each([...WITH_DIGEST, ...WITHOUT_DIGEST])(
    "one damaged write of %s is never committed",
    async (key) => {
      await using bench = await benchOf();
      const isDamaged = once(({ method }) => method === "PUT");
      bench.to.intercept = (request, serve) => {
        if (isDamaged(request)) request.body = flipped(request.body);
        return serve();
      };
      // An object without a digest has used up its second reading.
      if (key === "kms") await expect(bench.copy(key)).rejects.toThrow("the data is damaged");
      else await bench.copy(key);
      expect(bench.to.md5Of(key)).toBe(key === "kms" ? null : bench.from.md5Of(key));
    },
  );

  test.each(["parts", "kms-parts"])(
    "one damaged read of %s repeats only that part",
    async (key) => {
      await using bench = await benchOf();
      damageReads(
        bench.from,
        once(({ headers }) => headers.range?.startsWith("bytes=0-")),
      );
      await bench.copy(key);
      expect([bench.to.md5Of(key), bench.to.partsPut]).toEqual([
        bench.from.md5Of(key),
        ["1", "1", "2"],
      ]);
      expect(bench.progress.bytes).toBe(DATA.length);
    },
  );

  test("a target that ignores Content-MD5 is found out by its ETag", async () => {
    await using bench = await benchOf();
    bench.to.intercept = (request, serve) => {
      if (request.method === "PUT")
        Object.assign(request, { body: flipped(request.body), headers: {} });
      return serve();
    };
    for (const key of WITH_DIGEST)
      await expect(bench.copy(key)).rejects.toThrow("the data is damaged");
    expect(bench.to.md5Of("parts")).toBeNull();
  });

  test("a target that demands a digest of each part gets one", async () => {
    await using bench = await benchOf();
    bench.to.intercept = ({ method, headers }, serve) =>
      method === "PUT" && !headers["content-md5"] ? refusal(400, "InvalidRequest") : serve();
    expect((await bench.copy("parts", { retry: undefined })).etag).toBe(etagOf(inParts));
  });

  test("a target with ETags of its own gets later parts only once", async () => {
    await using bench = await benchOf();
    bench.to.intercept = ({ method }, serve) => ({
      ...serve(),
      ...(method === "PUT" && { headers: UNDER_KMS }),
    });
    await bench.copy("parts");
    bench.to.seen.length = 0;
    await bench.copy("parts");
    expect([bench.to.md5Of("parts"), bench.to.partsPut]).toEqual([
      bench.from.md5Of("parts"),
      ["1", "2"],
    ]);
  });

  test("a store that tells a part's size only to a GET still gives the ETag", async () => {
    await using bench = await benchOf();
    bench.from.intercept = (request, serve) => {
      if (request.method === "HEAD") request.query.delete("partNumber");
      return serve();
    };
    expect((await bench.copy("parts")).etag).toBe(etagOf(inParts));
  });

  test("a write on condition of an ETag is not repeated, since it may have made a version", async () => {
    await using bench = await benchOf();
    bench.to.intercept = (_, serve) => serve() && refusal(500, "InternalError");
    await expect(bench.copy("small", { conditions: { "if-match": '"1"' } })).rejects.toThrow(
      "InternalError",
    );
    expect(bench.to.seen).toHaveLength(1);
  });

  test("a refused part is retried, and not the object", async () => {
    await using bench = await benchOf();
    const isSecond = ({ query }: Seen) => query.get("partNumber") === "2";
    const isRefused = once(isSecond);
    bench.to.intercept = (request, serve) =>
      isRefused(request) ? refusal(400, "RequestTimeout") : serve();
    await bench.copy("parts");
    expect(bench.to.partsPut).toEqual(["1", "2", "2"]);
    bench.to.seen.length = 0;
    bench.to.intercept = (request, serve) =>
      isSecond(request) ? refusal(503, "SlowDown") : serve();
    await expect(withRetries(retry, () => bench.copy("parts"))).rejects.toMatchObject({
      code: "UNAVAILABLE",
    });
    expect([bench.to.partsPut, bench.to.upload]).toEqual([["1", "2", "2", "2"], null]);
  });
});

describe("a download", () => {
  test.each([...WITH_DIGEST, "crc", ...WITHOUT_DIGEST])(
    "of %s is read twice only without a digest",
    async (key) => {
      await using bench = await benchOf();
      expect(await bench.download(key)).toBe(bench.from.md5Of(key));
      expect(readCount(bench.from)).toBe(WITHOUT_DIGEST.includes(key) ? 2 : 1);
    },
  );

  test.each([...WITH_DIGEST, "crc", ...WITHOUT_DIGEST])(
    "of damaged data fails before the end of %s",
    async (key) => {
      await using bench = await benchOf();
      damageReads(bench.from, WITHOUT_DIGEST.includes(key) ? once() : undefined);
      await expect(bench.download(key)).rejects.toThrow("the data is damaged");
      expect(bench.progress.bytes).toBeLessThan(Buffer.concat(OBJECTS[key].parts).length);
    },
  );

  test("is checked by a CRC64NVME of the whole object, but not by a checksum of checksums", async () => {
    await using bench = await benchOf();
    const put = (text: string, headers: object) =>
      bench.from.objects.set("key", { parts: [Buffer.from(text)], isMultipart: true, headers });
    // The check value of this CRC.
    const whole = {
      "x-amz-checksum-crc64nvme": "rosUhgp5mIg=",
      "x-amz-checksum-type": "FULL_OBJECT",
    };
    for (const headers of [whole, { "x-amz-checksum-crc32": crc }]) {
      put("123456789", headers);
      expect(await bench.download("key")).toBe(bench.from.md5Of("key"));
    }
    put("123456780", whole);
    await expect(bench.download("key")).rejects.toThrow("does not have the CRC64NVME");
  });

  test("that breaks off goes on where it stopped, but not with another object", async () => {
    await using bench = await benchOf();
    const breaksFirst = ({ headers }: Seen, serve) => ({
      ...serve(),
      ...(!headers.range && { halfway: "breaks" }),
    });
    bench.from.intercept = breaksFirst;
    expect(await bench.download("whole")).toBe(bench.from.md5Of("whole"));
    expect(bench.progress.bytes).toBe(DATA.length);
    bench.from.intercept = (request, serve) => {
      if (request.headers.range) bench.from.objects.set("kms", { parts: [flipped(DATA)] });
      return breaksFirst(request, serve);
    };
    await expect(bench.download("kms")).rejects.toMatchObject({ code: "S3_CONFLICT" });
  });

  test("that waits for its store ends at a signal", async () => {
    await using bench = await benchOf();
    bench.from.intercept = (_, serve) => ({ ...serve(), halfway: "stalls" });
    const stop = new AbortController();
    const side = bench.sideOf(bench.from.client(), { signal: stop.signal });
    const [unread, content] = [await side.open("small"), await side.open("small")];
    const reading = Array.fromAsync(content.pieces);
    setImmediate(() => stop.abort(new Error("stopped")));
    await expect(reading).rejects.toThrow("stopped");
    unread.close();
  });

  test("from a store that falls silent ends", async () => {
    await using bench = await benchOf();
    bench.from.intercept = (_, serve) => ({ ...serve(), halfway: "stalls" });
    const side = bench.sideOf(bench.from.client(50), { retry: undefined });
    await expect(bench.download("small", side)).rejects.toThrow("silent for 50 ms");
  });
});

test("an upload repeats a part that was damaged on its way", async () => {
  await using bench = await benchOf();
  const isDamaged = once(({ query }) => query.get("partNumber") === "2");
  bench.to.intercept = (request, serve) => {
    if (isDamaged(request)) request.body = flipped(request.body);
    return serve();
  };
  const pieces = [DATA, DATA, DATA, DATA.subarray(0, 9)];
  expect((await bench.upload(pieces)).size).toBe(3 * DATA.length + 9);
  expect([bench.to.md5Of("file"), bench.to.partsPut]).toEqual([
    Bun.MD5.hash(Buffer.concat(pieces), "hex"),
    ["1", "2", "2"],
  ]);
});
