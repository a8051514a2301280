/**
 * The memory of `backup create` with very many objects, each with a chunk of its own. Their rows and
 * chunks are written straight into a stopped node, which takes seconds where PUTs take many minutes.
 */

import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import { makeBlock } from "../../src/engine/s3/chunks/blocks.ts";
import {
  bucketRow,
  chunkIdOf,
  chunkRow,
  objectRow,
  rowKeys,
} from "../../src/engine/s3/metadata/schema.ts";
import { BINARY } from "../cli/run-cairn.ts";
import { SigningCluster } from "./backups.ts";
import { must } from "./contents.ts";
import { timed } from "./speed-run.ts";

const MEMORY_MIB_MAX = 300;
const BATCH_OBJECTS = 10_000;

async function fill(dir: string, count: number): Promise<void> {
  const disk = await openDisk(dir);
  const stored = () => {
    using snap = disk.snapshot();
    const bucket = bucketRow.decode(snap.get("replicated", rowKeys.bucket("data"))!);
    const first = objectRow.decode(snap.get("replicated", rowKeys.current(bucket.id, "first"))!);
    return { bucket, first };
  };
  const { bucket, first } = stored();
  for (let from = 0; from < count; from += BATCH_OBJECTS) {
    const rows: Op[] = [];
    const small: Op[] = [];
    for (let at = from; at < Math.min(count, from + BATCH_OBJECTS); at++) {
      const key = `photos/${String(at).padStart(12, "0")}.jpg`;
      const data = utf8(key);
      const chunk = chunkIdOf(1, at + 1);
      const size = data.length;
      const object = objectRow.encode({ ...first, size, chunk, etag: Bun.MD5.hash(data, "hex") });
      const placed = chunkRow.encode({
        size,
        holders: [nodeId("a")],
        shards: [],
        isReduced: false,
        isUnconverted: false,
      });
      rows.push({ op: "put", key: rowKeys.current(bucket.id, key), value: object, wroteAt: 1 });
      rows.push({ op: "put", key: rowKeys.chunk(chunk), value: placed, wroteAt: 1 });
      small.push({
        op: "put",
        key: Uint8Array.fromHex(chunk),
        value: makeBlock(chunk, 0, [data], size),
      });
    }
    await disk.write({ db: "replicated", batch: rows });
    await disk.write({ db: "small", batch: small });
  }
  await disk.close();
}

export async function runBackupMemory(count: number): Promise<{ isOk: boolean; says: string[] }> {
  await using cluster = await new SigningCluster().open(["--nodes", "1"]);
  const { folder, data } = cluster.bench;
  await must(cluster, "s3", "bucket", "create", "data");
  await must(cluster, "s3", "put", "/dev/null", "data/first");
  await cluster.stopUp();
  await fill(cluster.path("a"), count);
  await cluster.startUp();
  const says: string[] = [];
  let peakMiB = 0;
  for (const which of ["first", "next"]) {
    const words = ["backup", "create", "--to", "dir:ours", "--cluster", data, "--timeout", "60s"];
    if (which === "first") words.push("--init");
    const { memoryMiB, stdout } = await timed(folder, BINARY, ...words);
    peakMiB = Math.max(peakMiB, memoryMiB);
    says.push(`the ${which} backup took ${Math.round(memoryMiB)} MiB: ${stdout.trim()}`);
  }
  return { isOk: peakMiB <= MEMORY_MIB_MAX, says };
}
