import { beforeAll, describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { joinBytes, utf8 } from "../../src/engine/base/bytes.ts";
import { immediateTask, toPromise } from "../../src/engine/host/task.ts";
import { ChunkedBody } from "../../src/engine/s3/api/body/chunked.ts";
import {
  ALGORITHM_NAMES,
  type Algorithm,
  combinedCrcOf,
  hasherOf,
  isCrc,
  loadChecksums,
} from "../../src/engine/s3/protocol/checksums.ts";
import { signingKey } from "../../src/engine/s3/protocol/sigv4.ts";

beforeAll(loadChecksums);

function sumOf(algorithm: Algorithm, data: Uint8Array): Uint8Array {
  const hasher = hasherOf(algorithm);
  hasher.update(data);
  return hasher.digest();
}

describe("checksums", () => {
  test("the CRCs give their standard check values, also when requests take turns", () => {
    const wanted = { CRC32: "cbf43926", CRC32C: "e3069283", CRC64NVME: "ae8b14860a799888" };
    for (const [algorithm, check] of Object.entries(wanted)) {
      const hashers = [0, 1, 2].map(() => hasherOf(algorithm as Algorithm));
      for (const digit of "123456789") for (const hasher of hashers) hasher.update(utf8(digit));
      expect(hashers.map((hasher) => hasher.digest().toHex())).toEqual([check, check, check]);
    }
  });

  test("the other algorithms agree with the runtime's, also when requests take turns", () => {
    const piece = utf8("123456789".repeat(100));
    const whole = joinBytes([piece, piece]);
    const wanted = {
      SHA512: Bun.SHA512.hash(whole, "hex"),
      MD5: Bun.MD5.hash(whole, "hex"),
      XXHASH64: Bun.hash.xxHash64(whole).toString(16).padStart(16, "0"),
      XXHASH3: Bun.hash.xxHash3(whole).toString(16).padStart(16, "0"),
    };
    for (const [algorithm, check] of Object.entries(wanted)) {
      const hashers = [0, 1].map(() => hasherOf(algorithm as Algorithm));
      for (const hasher of [...hashers, ...hashers]) hasher.update(piece);
      expect(hashers.map((hasher) => hasher.digest().toHex())).toEqual([check, check]);
    }
    expect(sumOf("XXHASH128", new Uint8Array(0)).toHex()).toBe("99aa06d3014798d86001c324468d497f");
  });

  test("the combined CRC of parts is the CRC of their concatenation", async () => {
    const partsOf = fc.array(fc.uint8Array({ maxLength: 3_000, size: "max" }), {
      minLength: 1,
      maxLength: 4,
    });
    await fc.assert(
      fc.property(
        fc.constantFrom(...ALGORITHM_NAMES.filter(isCrc)),
        partsOf,
        (algorithm, parts) => {
          const summed = parts.map((part) => ({
            size: part.length,
            checksum: { algorithm, value: sumOf(algorithm, part).toBase64() },
          }));
          expect(combinedCrcOf(algorithm, summed)).toBe(
            sumOf(algorithm, joinBytes(parts)).toBase64(),
          );
        },
      ),
      { numRuns: 30 },
    );
  });
});

/** The two worked examples of signed chunks in the Amazon S3 API reference: 66,560 times "a". */
describe("aws-chunked", () => {
  const scope = "20130524/us-east-1/s3/aws4_request";
  const key = signingKey("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", scope);
  const bodyOf = ([one, two, last]: readonly string[], trailer: string): string =>
    `10000;chunk-signature=${one}\r\n${"a".repeat(65_536)}\r\n400;chunk-signature=${two}\r\n${"a".repeat(1_024)}\r\n0;chunk-signature=${last}\r\n${trailer}\r\n`;
  const plain = {
    seed: "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9",
    body: bodyOf(
      [
        "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
        "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
        "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
      ],
      "",
    ),
  };
  const trailing = {
    seed: "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e",
    body: bodyOf(
      [
        "b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
        "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
        "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
      ],
      "x-amz-checksum-crc32c:sOO8/Q==\r\nx-amz-trailer-signature:d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435\r\n",
    ),
  };

  /** The decoded length, or the error's code. */
  async function decode(
    { seed, body }: typeof plain,
    pieceBytes: number,
  ): Promise<number | string> {
    const bytes = utf8(body);
    let [at, length] = [0, 0];
    const source = (): Uint8Array | null => {
      at += pieceBytes;
      return at - pieceBytes < bytes.length ? bytes.subarray(at - pieceBytes, at) : null;
    };
    const chunked = new ChunkedBody(() => immediateTask(source), {
      seed,
      signer: { key, scope, time: "20130524T000000Z" },
    });
    try {
      for (
        let data = await toPromise(chunked.read());
        data !== null;
        data = await toPromise(chunked.read())
      )
        length += data.length;
      return length;
    } catch (error) {
      return (error as { code: string }).code;
    }
  }

  test("both decode, however the network cuts them", async () => {
    for (const pieceBytes of [7, 87, 4_096, 1e6])
      expect([await decode(plain, pieceBytes), await decode(trailing, pieceBytes)]).toEqual([
        66_560, 66_560,
      ]);
  });

  test.each([
    [
      "a changed byte",
      (body: string) => body.replace("aaaa\r\n", "aaab\r\n"),
      "SignatureDoesNotMatch",
    ],
    [
      "a chunk left out",
      (body: string) => body.replace(/400;.*\r\n.*\r\n/, ""),
      "SignatureDoesNotMatch",
    ],
    ["a changed trailer", (body: string) => body.replace("sOO8", "sOO9"), "SignatureDoesNotMatch"],
    [
      "no trailer signature",
      (body: string) => body.replace(/x-amz-trailer-sig.*\r\n/, ""),
      "SignatureDoesNotMatch",
    ],
    ["no final chunk", (body: string) => body.slice(0, body.indexOf("\n0;") + 1), "IncompleteBody"],
  ])("%s is refused", async (_, change, code) => {
    expect(await decode({ ...trailing, body: change(trailing.body) }, 4_096)).toBe(code);
  });
});
