/** `log verify` on logs that are not Cairn's, in the forms that C2SP allows. Each has one entry. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import foreign from "../../fixtures/vectors/note/other-key-types.json";
import { toBase64, toHex, utf8 } from "../../src/engine/base/bytes.ts";
import { publicKeyOf } from "../../src/engine/base/ed25519.ts";
import { followRedirects } from "../../src/engine/client/redirects.ts";
import { cosign } from "../../src/engine/log/format/cosignature.ts";
import { encodeBundle } from "../../src/engine/log/format/entry.ts";
import { verifyCheckpoint } from "../../src/engine/log/format/log-key.ts";
import { parseVkey, signNote, vkeyOf } from "../../src/engine/log/format/note.ts";
import { checkPolicy, decodePolicy, parsePolicy } from "../../src/engine/log/format/policy.ts";
import { cairn, type Ended } from "../cli/run-cairn.ts";
import { naiveLeaf } from "../log/format/naive.ts";
import { codeOf } from "../thrown.ts";

const NAME = "example.org/log";
const LEAF = naiveLeaf(utf8("hello"));
const seedOf = (byte: number): Uint8Array => new Uint8Array(32).fill(byte);
const logKey = (seed = 1): string => vkeyOf(NAME, 1, publicKeyOf(seedOf(seed)));
const witnessKey = (seed: number): string => vkeyOf(`w${seed}`, 4, publicKeyOf(seedOf(seed)));
const futureKey = (name: string): string => `${name}+01020304+${btoa(`\xff${name}`)}`;

const signed = ({ origin = NAME, more = "", seed = 1 } = {}): string =>
  signNote(`${origin}\n1\n${toBase64(LEAF)}\n${more}`, { name: NAME, type: 1, seed: seedOf(seed) });
const cosigned = (note: string, seed: number): string =>
  note + cosign({ name: `w${seed}`, seed: seedOf(seed), note, timeSeconds: 7 });

let folder = "";
beforeAll(() => {
  folder = mkdtempSync(join(tmpdir(), "cairn-test-"));
});
afterAll(() => rmSync(folder, { recursive: true }));

function write(path: string, content: string | Uint8Array): string {
  mkdirSync(dirname(join(folder, path)), { recursive: true });
  writeFileSync(join(folder, path), content);
  return path;
}
function logWith(checkpoint: string): string {
  write("log/checkpoint", checkpoint);
  write("log/tile/0/000.p/1", LEAF);
  write("log/tile/entries/000.p/1", encodeBundle([utf8("hello")]));
  return "log";
}
const proofText = (checkpoint: string): string =>
  `c2sp.org/tlog-proof@v1\nindex 0\n\n${checkpoint}`;
const verify = (...words: string[]): Promise<Ended> =>
  cairn(["log", "verify", ...words], { folder });
const verifyProof = (text: string | Uint8Array, ...words: string[]): Promise<Ended> =>
  verify(write("proof", text), "--hash", toHex(LEAF), ...words);
const outcome = ({ status, stderr }: Ended): string =>
  status === 0 ? "ok" : (/error\[(\w+)]/.exec(stderr)?.[1] ?? stderr);

describe("checkpoints", () => {
  test("an origin that is not the key's name, with cosigned extension lines", async () => {
    const note = cosigned(signed({ origin: "Some Log + 2", more: "time 5\nmore\n" }), 2);
    const keys = ["--vkey", logKey(), "--cosigner", witnessKey(2)];
    expect((await verifyProof(proofText(note), ...keys)).stdout).toContain("of Some Log + 2,");
    expect((await verify(logWith(note), ...keys)).stdout).toContain("Some Log + 2, size 1");
    const changed = proofText(note.replace("time 5", "time 6"));
    expect(outcome(await verifyProof(changed, ...keys))).toBe("LOG_SIGNATURE");
  });

  test("an older checkpoint must have the same origin", async () => {
    const old = write("old", signed({ origin: "another shard" }));
    const ended = await verify(logWith(signed()), "--vkey", logKey(), "--old", old);
    expect(outcome(ended)).toBe("LOG_SIGNATURE");
  });

  test.each(["ecdsaLog", "mlDsaLog"] as const)("a signature by Go's %s key", async (key) => {
    const words = ["--vkey", foreign[key], "--cosigner", foreign.mlDsaWitness];
    expect((await verify(logWith(foreign.checkpoint), ...words)).stdout).toContain(
      "cosigned by witness.example",
    );
    const changed = utf8(foreign.checkpoint.replace("\n1\n", "\n2\n"));
    expect(codeOf(() => verifyCheckpoint(changed, parseVkey(foreign[key])))).toBe("LOG_SIGNATURE");
  });

  test("a proof that was saved as UTF-16, with CRLF and padded lines", async () => {
    const text = `\ufeff${proofText(signed()).replaceAll("\n", " \r\n")}\r\n`;
    expect(outcome(await verifyProof(Buffer.from(text, "utf16le"), "--vkey", logKey()))).toBe("ok");
  });

  test("a file of a log has a size limit", async () => {
    logWith(signed());
    write("log/tile/0/000.p/1", new Uint8Array(17 * 1_024 * 1_024));
    expect((await verify("log", "--vkey", logKey())).stderr).toContain(
      "the limit for a file of a log",
    );
  });
});

describe("policies", () => {
  const check = (note: string, policy: string): string[] =>
    checkPolicy(note, parsePolicy(policy), parseVkey(logKey())).cosigned.map(({ name }) => name);

  test("a policy supplies the keys for a whole log, also after a rotation", async () => {
    const policy = write(
      "policy",
      `log ${futureKey("other")}\nlog ${logKey(3)}\nlog ${logKey()}\nquorum none\n`,
    );
    const old = write("old", signed({ seed: 3 }));
    const ended = await verify(logWith(signed()), "--policy", policy, "--old", old);
    expect(ended.stderr).toBe(
      "policy: skipped the key of other: signature type 255 is not supported\n",
    );
    expect(ended.status).toBe(0);
    expect(outcome(await verify(logWith(signed({ seed: 4 })), "--policy", policy))).toBe(
      "LOG_SIGNATURE",
    );
  });

  test("a listed key stands only for the origin of its name", () => {
    const note = signed({ origin: "another shard" });
    expect(codeOf(() => check(note, `log ${logKey()}\nquorum none\n`))).toBe("LOG_SIGNATURE");
  });

  test("a skipped key never counts, and never lowers a threshold", () => {
    const note = cosigned(signed(), 2);
    const witnesses = `witness a ${witnessKey(2)}\nwitness b ${futureKey("b")}\n`;
    expect(check(note, `${witnesses}group g any a b\nquorum g\n`)).toEqual(["w2"]);
    for (const policy of [
      `${witnesses}group g all a b\nquorum g\n`,
      `${witnesses}quorum b\n`,
      `log ${futureKey(NAME)}\nquorum none\n`,
    ])
      expect(codeOf(() => check(note, policy))).toBe("LOG_SIGNATURE");
  });

  test("ML-DSA keys for the log and a witness", () => {
    const policy = `log ${foreign.mlDsaLog}\nwitness w ${foreign.mlDsaWitness}\nquorum w\n`;
    expect(check(foreign.checkpoint, policy)).toEqual(["witness.example"]);
  });

  test("names that are not UTF-8, many comments, long lines and a leading zero", () => {
    const text = (quorum: string): string =>
      decodePolicy(
        Buffer.from(
          `${"# caf\xe9\n".repeat(2_000)}witness \xe9 ${witnessKey(2)}\nwitness \xe8 ${witnessKey(3)}\n` +
            `group g 01${" ".repeat(5_000)}${quorum}\nquorum g\n`,
          "latin1",
        ),
      );
    expect(check(cosigned(signed(), 2), text("\xe9"))).toEqual(["w2"]);
    expect(codeOf(() => check(cosigned(signed(), 2), text("\xe8")))).toBe("LOG_SIGNATURE");
  });
});

describe("redirects", () => {
  const serve = (answer: (path: string) => Response): Bun.Server<undefined> =>
    Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      fetch: ({ url }) => answer(new URL(url).pathname),
    });
  const moved = (location: string, status = 302): Response =>
    new Response("moved", { status, headers: { location } });

  test("are followed, within a server and to another", async () => {
    logWith(signed());
    await using files = serve((path) => new Response(Bun.file(join(folder, path))));
    await using front = serve((path) =>
      path.startsWith("/old/")
        ? moved(path.replace("old", "log"), 301)
        : moved(files.url.origin + path, 307),
    );
    expect(outcome(await verify(`${front.url}old`, "--vkey", logKey()))).toBe("ok");
  });

  test("end after ten", async () => {
    let count = 0;
    await using server = serve(() => moved(`/${++count}`));
    expect((await verify(server.url.href, "--vkey", logKey())).stderr).toContain(
      "more than 10 redirects",
    );
    expect(count).toBe(11);
  });

  test("may carry a token only until they leave the origin", async () => {
    const next = ["/b", "https://two.test/c", "https://one.test/d"];
    const allowed: boolean[] = [];
    await followRedirects("https://one.test/a", async (_url, isSameOrigin) => {
      allowed.push(isSameOrigin);
      const location = next.shift();
      return location === undefined ? new Response("") : moved(location);
    });
    expect(allowed).toEqual([true, true, false, false]);
  });

  test.each(["http://one.test/", "file:///log", "s3://bucket/log"])(
    "from HTTPS to %s are refused",
    async (to) => {
      await expect(followRedirects("https://one.test/", async () => moved(to))).rejects.toThrow(
        "refused a redirect",
      );
    },
  );
});
