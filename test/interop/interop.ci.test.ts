/**
 * Outside judges: golang.org/x/mod/sumdb and Tessera's fsck accept our logs of every size at which
 * tiles begin or end, from a folder and over HTTP, and refuse damaged ones; our fsck accepts what
 * Tessera wrote. Needs Go, so it runs in the ci tier.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import { addCosignature, cosign } from "../../src/engine/log/format/cosignature.ts";
import { parseVkey, vkeyOf } from "../../src/engine/log/format/note.ts";
import { encodeProof } from "../../src/engine/log/format/proof-file.ts";
import { verifyLog } from "../../src/engine/log/format/verify.ts";
import { type Files, filesOf, hashesOf, LOG_KEY } from "../log/format/log-files.ts";
import { naivePath, split32 } from "../log/format/naive.ts";
import { keyOf, seedOf } from "../log/format/note-vectors.ts";

const SIZES = [0, 1, 255, 256, 257, 1_000, 65_536, 70_000];
const BUILD_MS_MAX = 300_000;
const CHECK_MS_MAX = 60_000;
const vkey = vkeyOf(LOG_KEY.origin, 1, LOG_KEY.vkey.publicKey);
type Run = { readonly status: number; readonly stdout: string; readonly stderr: string };

let folder = "";
let taken = 0;
beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "interop-"));
  expect(
    await run(["go", "build", "-o", `${folder}/`, "./cmd/logcheck", "./cmd/peer"], import.meta.dir),
  ).toMatchObject({ status: 0, stdout: "" });
}, BUILD_MS_MAX);
afterAll(() => rm(folder, { recursive: true, force: true }));

async function run(argv: readonly string[], cwd: string = folder): Promise<Run> {
  const child = Bun.spawn([...argv], { cwd, stdin: "ignore", stdout: "pipe", stderr: "pipe" });
  const [status, stdout, stderr] = await Promise.all([
    child.exited,
    child.stdout.text(),
    child.stderr.text(),
  ]);
  return { status, stdout, stderr };
}
const logcheck = (...argv: readonly string[]): Promise<Run> => run(["./logcheck", ...argv, vkey]);

/** A folder of its own with the files of a log. */
async function written(files: Files): Promise<string> {
  const place = join(folder, `log${taken++}`);
  for (const [path, bytes] of files) await Bun.write(join(place, path), bytes);
  return place;
}

describe("our logs", () => {
  for (const size of SIZES) {
    test(
      `of ${size} entries pass sumdb and Tessera's fsck`,
      async () => {
        const place = await written(filesOf(size));
        expect(
          await logcheck(
            "-sample",
            "300",
            "-sizes",
            "1,2,255,256,257,999,1000,65535,65536,69999",
            place,
          ),
        ).toMatchObject({
          status: 0,
          stdout: `ok size ${size}\n`,
        });
        await rm(place, { recursive: true });
      },
      CHECK_MS_MAX,
    );
  }

  test(
    "pass over HTTP, with served proofs, a cosignature, and the partial pieces of older heads",
    async () => {
      const files = filesOf(600);
      for (const size of [100, 255, 300, 513])
        for (const [path, bytes] of filesOf(size)) if (!files.has(path)) files.set(path, bytes);
      const note = fromUtf8(files.get("checkpoint") as Uint8Array);
      const name = `${LOG_KEY.origin}/s1`;
      const cosigned = addCosignature(
        note,
        cosign({ name, seed: seedOf(5), note, timeSeconds: 1_700_000_000 }),
      );
      files.set("checkpoint", utf8(cosigned));
      const leaves = split32(hashesOf(600));
      const proofOf = (index: number): string =>
        encodeProof({
          index,
          path: Uint8Array.from(naivePath(index, leaves).flatMap((hash) => [...hash])),
          checkpoint: cosigned,
          extra: null,
        });
      using server = Bun.serve({
        hostname: "127.0.0.1",
        port: 0,
        fetch({ url }) {
          const { pathname, searchParams } = new URL(url);
          if (pathname === "/log/proof")
            return new Response(proofOf(Number(searchParams.get("index"))));
          const bytes = files.get(pathname.slice("/log/".length));
          return bytes === undefined
            ? new Response(null, { status: 404 })
            : new Response(bytes.slice());
        },
      });
      const url = `http://127.0.0.1:${server.port}/log/`;
      const cosigner = vkeyOf(name, 4, keyOf(name, 4, 5).publicKey);
      const all = [
        "-served-proofs",
        "-sample",
        "20",
        "-published",
        "100,255,300,513,600",
        "-cosigner",
        cosigner,
        url,
      ];
      expect(await logcheck(...all)).toMatchObject({ status: 0, stdout: "ok size 600\n" });
      files.delete("tile/0/001.p/44");
      expect(await logcheck(...all)).toMatchObject({
        status: 1,
        stdout: expect.stringContaining("published size 300: tile/0/001.p/44"),
      });
      expect(
        await logcheck("-cosigner", vkeyOf(`${LOG_KEY.origin}/s2`, 4, LOG_KEY.vkey.publicKey), url),
      ).toMatchObject({ status: 1 });
    },
    CHECK_MS_MAX,
  );

  test(
    "are refused if any file is changed, truncated, extended or missing",
    async () => {
      const files = filesOf(257);
      const place = await written(files);
      for (const [path, bytes] of files) {
        const flipped = bytes.map((byte, i) => (i === bytes.length - 1 ? byte ^ 1 : byte));
        for (const wrong of [flipped, bytes.slice(0, -1), Uint8Array.of(...bytes, 0, 0), null]) {
          if (wrong === null) await rm(join(place, path));
          else await Bun.write(join(place, path), wrong);
          const { status, stdout } = await logcheck("-fsck=false", place);
          expect([path, status, stdout.trimEnd().split("\n").length]).toEqual([path, 1, 1]);
          await Bun.write(join(place, path), bytes);
        }
      }
      expect((await logcheck(place)).stdout).toBe("ok size 257\n");
    },
    CHECK_MS_MAX,
  );
});

test(
  "Tessera's log and both copies of it pass our fsck",
  async () => {
    const place = join(folder, "peer-logs");
    const peer = await run(["./peer", "-entries", "70000", "-bytes", "60", "-dir", place, "-keep"]);
    expect(peer.status).toBe(0);
    expect(JSON.parse(peer.stdout)).toMatchObject({ entries: 70_000, bytes: 60, verified: true });
    const key = parseVkey(peer.stderr.trim());
    for (const name of ["log", "copy0", "copy1"]) {
      const read = async (path: string): Promise<Uint8Array | null> =>
        new Uint8Array(await readFile(join(place, name, path)));
      expect(await verifyLog({ read }, { vkey: key })).toMatchObject({
        checkpoint: { size: 70_000 },
        bundles: 274,
        tiles: 277,
      });
    }
  },
  CHECK_MS_MAX,
);
