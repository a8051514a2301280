/** `fixtures/formats/s3-v1` is the stopped node of a one-node cluster, written through boto3. Its keys protect nothing. */
import { expect, test } from "bun:test";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import keys from "../../fixtures/formats/s3-v1/keys.json";
import { fromUtf8 } from "../../src/engine/base/bytes.ts";
import { Keyring } from "../../src/engine/gateway/s3/keys.ts";
import { openDisk } from "../../src/engine/node/disk/disk.ts";
import { DiskChunks } from "../../src/engine/node/s3/chunk-files.ts";
import { emptyLayer } from "../../src/engine/paxos/layer.ts";
import { viewAt } from "../../src/engine/paxos/view.ts";
import { dataOf, isIntact } from "../../src/engine/table/data/blocks.ts";
import { partsOf } from "../../src/engine/table/data/reader.ts";
import { promised } from "../../src/engine/table/data/task.ts";
import { lifecycleOf } from "../../src/engine/table/lifecycle.ts";
import { listUploads, listVersions } from "../../src/engine/table/listing.ts";
import { Rows } from "../../src/engine/table/rows.ts";
import { bucketRow, chunkRow, objectRow, rowKeys } from "../../src/engine/table/schema.ts";
import { emptyFolder } from "../cli/run-cairn.ts";

const FIXTURE = join(import.meta.dir, "../../fixtures/formats/s3-v1");

test("format 1 of S3: rows, small and large chunks, and sealed keys read as they were written", async () => {
  await using folder = await emptyFolder();
  for (const path of readdirSync(FIXTURE, { recursive: true, encoding: "utf8" })) {
    if (!path.endsWith(".gz")) continue;
    mkdirSync(dirname(join(folder.path, path)), { recursive: true });
    const bytes = Bun.gunzipSync(new Uint8Array(readFileSync(join(FIXTURE, path))));
    writeFileSync(join(folder.path, path.slice(0, -".gz".length)), bytes);
  }
  const disk = await openDisk(folder.path);
  try {
    using snap = disk.snapshot();
    const state = {
      last: 0,
      accepted: new Map(),
      leaving: emptyLayer(),
      waiting: emptyLayer(),
      unlaid: [],
    };
    const rows = new Rows(viewAt({ state, snap }, 0), 0);
    const files = new DiskChunks(folder.path, disk, () => {});
    const textOf = async (id: string): Promise<string> => {
      expect(rows.get(rowKeys.chunk(id), chunkRow)?.holders.join()).toBe("a");
      let text = "";
      for (let index = 0; ; index++) {
        const block = await promised(files.read(id, index)[Symbol.iterator]());
        if (block === null) return text;
        expect(isIntact(id, index, block)).toBe(true);
        text += fromUtf8(dataOf(block));
      }
    };
    const bucket = rows.get(rowKeys.bucket("docs"), bucketRow)?.id ?? 0;
    const all = { bucket, prefix: "", delimiter: "", marker: "", stampMarker: null, countMax: 10 };
    const found = listVersions(rows, all).entries.map(async ({ key, row }) => {
      const version = objectRow.decode(row.value);
      const text = await textOf(version.chunk ?? partsOf(rows, version)?.[0]?.chunk ?? "");
      return { key, text, ...version };
    });
    expect(await Promise.all(found)).toMatchObject([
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
  } finally {
    await disk.close();
  }
});
