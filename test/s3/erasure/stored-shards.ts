/** The objects of `fixtures/formats/s3-v8-shards`, a stopped cluster of six nodes whose keys protect nothing. */
import { basename } from "node:path";
import type { S3 } from "@aws-sdk/client-s3";
import { codeName, codeOf, shardPlaceOf } from "../../../src/engine/s3/metadata/codes.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { unpackCluster } from "../../cluster/stored.ts";
import { UpBench } from "../../node/up-bench.ts";
import { bytesAt, chunkFiles } from "../cluster.ts";

export const Bucket = "docs";

/** Every block of 256 KiB has a byte of its own, and every code ends in a stripe that is not full. */
const bodyOf = (size: number): Buffer =>
  Buffer.from(
    Uint8Array.from({ length: size }, (_, at) => 65 + (at >> 18) + (at % 7 === 0 ? 32 : 0)),
  );

/** The bucket's default class is reduced. Only `2+1` has that class, and the keys name the codes. */
export const BODIES: Readonly<Record<string, Buffer>> = {
  "4+2": bodyOf(3_500_001),
  "3+2": bodyOf(900_001),
  "2+1": bodyOf(600_001),
  copies: bodyOf(300_001),
};

export async function openStoredShards(): Promise<Cluster> {
  const bench = await UpBench.open();
  await unpackCluster("s3-v8-shards", bench.data, 6);
  return new Cluster().openIn(bench);
}

/** Returns the keys that do not read back as they were written. */
export async function wrongKeysAt(s3: S3, bucket = Bucket): Promise<string[]> {
  const wrong = [];
  for (const [key, body] of Object.entries(BODIES))
    if (!body.equals(await bytesAt(s3, bucket, key))) wrong.push(key);
  return wrong;
}

/** The chunk files of all nodes, each with its shard, or with null if it is a whole copy. */
export const filesOf = (cluster: Cluster) =>
  cluster.ids
    .flatMap((id) => chunkFiles(cluster.path(id)))
    .map((path) => ({ path, place: shardPlaceOf(basename(path)) }));

/** Counts the chunk files of each form. */
export function fileCountsOf(cluster: Cluster): Record<string, number> {
  const forms = Map.groupBy(filesOf(cluster), ({ place }) => codeName(place && codeOf(place)));
  return Object.fromEntries([...forms].map(([form, files]) => [form, files.length]));
}
