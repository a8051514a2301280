/** What the restore of one bucket reads of a backup's rows, and what it keeps. */
import { expect, test } from "bun:test";
import { hasPrefix } from "../../src/engine/backup/chunk-list.ts";
import { BlobStore } from "../../src/engine/backup/repository/blobs.ts";
import { RepositoryKeys } from "../../src/engine/backup/repository/keys.ts";
import { writeBlobList } from "../../src/engine/backup/repository/lists.ts";
import type { Manifest } from "../../src/engine/backup/repository/manifest.ts";
import { openSavedBucket } from "../../src/engine/backup/restore/saved-bucket.ts";
import { RowSearch, sortPrefixes } from "../../src/engine/backup/row-search.ts";
import { nextBelow, nextBytes, prng } from "../../src/engine/base/prng.ts";
import { inlineDataOf } from "../../src/engine/s3/metadata/objects.ts";
import type { S3Row } from "../../src/engine/s3/metadata/rows.ts";
import { objectRow, prefixes, rowKeys } from "../../src/engine/s3/metadata/schema.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { inBucket, Master } from "../s3/master.ts";
import { MemoryTarget } from "./memory-target.ts";

const keys = new RepositoryKeys(new Uint8Array(32));

async function backupOf(rows: readonly S3Row[], pageRows: number, pieces: string[] = []) {
  const target = new MemoryTarget();
  const blobs = await BlobStore.open(target, keys);
  const puts = rows.map(({ key, value }) => ({ op: "put", key, value }) as const);
  const pages: string[] = [];
  while (puts.length > 0)
    pages.push(await blobs.putContent(encodeBatch(puts.splice(0, pageRows), null)));
  const store = { version: 1, list: await writeBlobList(blobs, pages) };
  const manifest = {
    store,
    objects: { list: await writeBlobList(blobs, pieces) },
    secret: null,
  } as Manifest;
  await blobs.flush();
  return { number: 1, keys, blobs, manifest, target };
}

test("a search finds exactly the rows under its prefixes, in order", async () => {
  for (let seed = 0; seed < 40; seed++) {
    const rng = prng(seed);
    const rows = Array.from({ length: 300 }, (_, at) =>
      Uint8Array.of(at >> 6, (at >> 3) & 7, at & 7),
    )
      .filter(() => nextBelow(rng, 4) > 0)
      .map((key) => ({ key, value: key }));
    const { blobs, manifest } = await backupOf(rows, 1 + nextBelow(rng, 5));
    const wanted = Array.from({ length: nextBelow(rng, 12) }, () =>
      nextBytes(rng, 1 + (seed % 3)).map((byte) => byte & 7),
    );
    const found: string[] = [];
    await (await RowSearch.open(blobs, manifest)).each(sortPrefixes(...wanted), ({ key }) =>
      found.push(key.toHex()),
    );
    const expected = rows.filter(({ key }) => wanted.some((prefix) => hasPrefix(key, prefix)));
    expect(found, `seed ${seed}`).toEqual(expected.map(({ key }) => key.toHex()));
  }
});

test("a small bucket is opened without most pages of a large one, and with none of its rows", async () => {
  const [master, rng] = [new Master(), prng(1)];
  master.upgrade();
  const { stamp } = master.run({
    kind: "create-bucket",
    by: "",
    bucket: "other",
    isPublic: false,
    settings: null,
    lock: null,
  });
  const other = { bucket: "other", bucketId: stamp };
  const own = ["z", "long".repeat(250), "a"].map((key) => ({ key, inline: nextBytes(rng, 9) }));
  for (const { key, inline } of own) {
    master.put(key, { inline });
    for (let at = 0; at < 200; at++)
      master.put(key + at, { ...other, inline: nextBytes(rng, 1_000) });
  }
  const [foreign, chunk] = [master.newChunk(5), master.newChunk(7)];
  master.put("file", { ...other, chunk: foreign });
  master.put("file", { chunk });
  const pieces = ["foreign", "own"].map((name) => keys.idOfName(name));
  const { target, ...backup } = await backupOf([...master.storedRows()], 1, pieces);
  const read = target.read.bind(target);
  let readBytes = 0;
  target.read = async (path, range) => {
    const bytes = await read(path, range);
    readBytes += bytes?.length ?? 0;
    return bytes;
  };
  const saved = await openSavedBucket(backup, "docs", () => () => {});
  expect(readBytes).toBeWithin(1, target.bytes / 5);
  expect(saved.piecesOf(chunk)).toMatchObject([{ blob: pieces[1], to: 7 }]);
  saved.read((rows) => {
    for (const { key, inline } of own)
      expect(
        inlineDataOf(rows, rows.get(rowKeys.current(inBucket.bucketId, key), objectRow)!),
      ).toEqual(inline);
    const counts = [prefixes.current, prefixes.inline, prefixes.tail, prefixes.chunk].map(
      (prefix) => [...rows.scan(prefix)].length,
    );
    expect(counts).toEqual([4, 3, 1, 1]);
  });
});
