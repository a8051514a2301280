/**
 * `fixtures/formats/s3-v1` is the stopped node of a one-node cluster, written through boto3. Its keys
 * protect nothing. `fixtures/formats/s3-v2` is a node that was promoted, backed up and recovered.
 */

import { expect, spyOn, test } from "bun:test";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { xxhash3 } from "hash-wasm";
import keys from "../../fixtures/formats/s3-v1/keys.json";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import type { Snapshot } from "../../src/engine/base/effects.ts";
import { logIdOf } from "../../src/engine/config/config.ts";
import { toPromise } from "../../src/engine/host/task.ts";
import { termsAfter } from "../../src/engine/log/merge/promotion/follow.ts";
import { checkFormats } from "../../src/engine/paxos/services/formats.ts";
import { storedView } from "../../src/engine/paxos/services/view.ts";
import { dataOf, isIntact, makeBlock } from "../../src/engine/s3/chunks/blocks.ts";
import { readManifestParts } from "../../src/engine/s3/chunks/transfer/reader.ts";
import { lifecycleOf } from "../../src/engine/s3/metadata/lifecycle.ts";
import { listUploads, listVersions } from "../../src/engine/s3/metadata/listing.ts";
import { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import {
  bucketRow,
  chunkRow,
  objectRow,
  rowKeys,
  versionOf,
} from "../../src/engine/s3/metadata/schema.ts";
import { s3Service } from "../../src/engine/s3/metadata/service.ts";
import { Keyring } from "../../src/engine/s3/policy/keys.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { openChunks } from "./disk-chunks.ts";

type Opened = Awaited<ReturnType<typeof objectsIn>> & { readonly snap: Snapshot };

async function withFixture(name: string, check: (opened: Opened) => void): Promise<void> {
  const fixture = join(import.meta.dir, "../../fixtures/formats", name);
  await using folder = await emptyFolder();
  for (const path of readdirSync(fixture, { recursive: true, encoding: "utf8" })) {
    if (!path.endsWith(".gz")) continue;
    mkdirSync(dirname(join(folder.path, path)), { recursive: true });
    const bytes = Bun.gunzipSync(new Uint8Array(readFileSync(join(fixture, path))));
    writeFileSync(join(folder.path, path.slice(0, -".gz".length)), bytes);
  }
  await using opened = await openChunks(folder.path);
  using snap = opened.disk.snapshot();
  check({ snap, ...(await objectsIn(snap, opened)) });
}

/** Every version in the bucket `docs`, with its bytes as text. */
async function objectsIn(
  snap: Snapshot,
  { chunks, small }: Awaited<ReturnType<typeof openChunks>>,
) {
  const rows = new S3Rows(storedView(snap), 0);
  const textOf = async (id: string): Promise<string> => {
    let text = "";
    for (let index = 0; ; index++) {
      const block =
        (index === 0 ? small.read(id) : null) ?? (await toPromise(chunks.read(id, index)));
      if (block === null) return text;
      expect(isIntact(id, index, block)).toBe(true);
      text += fromUtf8(dataOf(block));
    }
  };
  const bucket = rows.get(rowKeys.bucket("docs"), bucketRow)?.id ?? 0;
  const all = { bucket, prefix: "", delimiter: "", marker: "", stampMarker: null, countMax: 10 };
  const found = listVersions(rows, all).entries.map(async ({ key, row }) => {
    const version = objectRow.decode(row.value);
    const chunk = version.chunk ?? readManifestParts(rows, version)?.at(0)?.chunk ?? "";
    const holders = rows.get(rowKeys.chunk(chunk), chunkRow)?.holders.join();
    return { key, text: await textOf(chunk), holders, ...version };
  });
  return { rows, bucket, all, objects: await Promise.all(found) };
}

test("format 1 of S3: rows, small and large chunks, and sealed keys read as they were written", () =>
  withFixture("s3-v1", ({ rows, bucket, all, objects }) => {
    expect(objects.map(({ holders }) => holders)).toEqual(["a", "a", "a", "a"]);
    expect(objects).toMatchObject([
      { key: "l".repeat(1_024), text: "0123456789".repeat(30_000) },
      { key: "parts", text: "one part" },
      { key: "small", text: "second", isNull: false },
      {
        key: "small",
        text: "first",
        isNull: true,
        headers: [{ name: "x-amz-meta-note", value: "kept" }],
        tags: [{ name: "a", value: "b" }],
      },
    ]);
    expect(listUploads(rows, all).entries).toMatchObject([{ key: "open" }]);
    expect(lifecycleOf(rows, bucket)).toMatchObject([{ prefix: "tmp/", days: 3 }]);
    const keyring = new Keyring(Uint8Array.fromHex(keys.clusterSecret));
    expect(keyring.root.accessKey).toBe(keys.root);
    expect(keyring.find(rows, keys.key.accessKey)?.secretKey).toBe(keys.key.secretKey);
  }));

test("format 2 of S3: stamps from before and after a recovery give their versions", () =>
  withFixture("s3-v2", ({ snap, objects }) => {
    expect(objects.map(({ key, text, stamp }) => [key, text, versionOf(stamp)])).toEqual([
      ["after", "written after the recovery", 5_409_654_179_405],
      ["before", "written before the recovery", 7],
    ]);
    expect(() => checkFormats([s3Service], snap)).not.toThrow();
    expect(() => checkFormats([{ ...s3Service, format: 1 }], snap)).toThrow("have format 2");
  }));

test("the term of a promotion reads as it was written", () =>
  withFixture("s3-v2", ({ snap }) => {
    expect(termsAfter(snap, logIdOf("cairn/f6ba431d"), 1)?.last).toEqual({
      epoch: 2,
      primary: "b",
      backupquorum: 1,
      size: 5,
      root: Uint8Array.fromBase64("4QbebTMegmIlvyacTXCGdgvPvfg+1YRXRXYy1wceqWM="),
    });
  }));

test("block checksums do not depend on whether the runtime's XXH3 uses all 64 bits of a seed", async () => {
  const [id, data] = ["a-1-1", utf8("some data")];
  const block = makeBlock(id, 3, [data], data.length);
  const seed = Number.parseInt((await xxhash3(`${id}/3`)).slice(8), 16);
  expect(block.subarray(data.length).toHex()).toBe(await xxhash3(data, seed, 0));
  using hashed = spyOn(Bun.hash, "xxHash3");
  expect(isIntact(id, 3, block)).toBe(true);
  expect(hashed.mock.calls.at(-1)?.[1]).toBe(BigInt(seed));
});
