/** Imports untidy data from a real store, changes it, and imports again. No run may find a difference. */
import { expect } from "bun:test";
import type * as sdk from "@aws-sdk/client-s3";
import { forEachConcurrent } from "../../../src/engine/base/in-order.ts";
import type { UpBench } from "../../node/up-bench.ts";
import { clientOf, MIB, ODD_KEY, putInParts, startS3 } from "./stores.ts";

type Store = {
  readonly endpoint: string;
  readonly env: Record<string, string>;
  readonly hasVersions: boolean;
};

const KEYS = [
  ...[ODD_KEY, "blog.html", "blog-old/first.html", "blog/first.html", "blog0", "Blog/upper"],
  ...["a?b#c=d;e", "<tag> & 'quotes\"", "100%", "trailing space ", "\uFF5E wide", "😀/emoji"],
  `deep/${"folder/".repeat(20)}${"n".repeat(200)}`,
];
/** These make a page of a listing end inside `blog/`, whose neighbours some stores sort in their own way. */
const FILLERS = Array.from({ length: 1_010 }, (_, at) => `blog/post-${at}`);

export async function expectUntidyImport(bench: UpBench, store: Store) {
  const { endpoint, env, hasVersions } = store;
  const { ready } = await bench.up("--nodes", "1", "--no-merge");
  const own = clientOf(ready.nodes[0]!.s3, ready.s3.accessKey, ready.s3.secretKey);
  const old = clientOf(
    endpoint,
    env.AWS_ACCESS_KEY_ID!,
    env.AWS_SECRET_ACCESS_KEY!,
    env.AWS_REGION,
  );
  const buckets = hasVersions ? ["plain", "history"] : ["plain"];
  const read = (s3: sdk.S3, Bucket: string, Key: string) =>
    s3.getObject({ Bucket, Key }).then(
      async ({ Body, Metadata }) => [Key, Bun.hash(await Body!.transformToByteArray()), Metadata],
      (error) => [Key, error.name],
    );
  const importAll = async (): Promise<{ copied: number; removed: number }> => {
    const { status, stdout, stderr } = await startS3(bench, env, "import", endpoint, "--json");
    expect(status, stdout + stderr).toBe(0);
    for (const bucket of buckets)
      for (const key of [...KEYS, "large", "empty", "logs/day1", "early", FILLERS[999]!])
        expect(await read(own, bucket, key)).toEqual(await read(old, bucket, key));
    return JSON.parse(stdout.trim().split("\n").at(-1)!);
  };

  await old.createBucket({ Bucket: "nothing" });
  for (const Bucket of buckets) {
    const put = (Key: string, Body = Key) => old.putObject({ Bucket, Key, Body });
    await old.createBucket({ Bucket });
    await put("early", "before versioning");
    if (Bucket === "history")
      await old.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
    await forEachConcurrent(
      [...KEYS, ...FILLERS, "early", "logs/day1"].values(),
      8,
      async (key) => {
        await put(key);
      },
    );
    await put("empty", "");
    await put("folder/", "");
    await putInParts(old, { Bucket, Key: "large" }, [5 * MIB, 5 * MIB]);
    await putInParts(old, { Bucket, Key: "large", Metadata: { by: "me" } }, [6 * MIB, MIB]);
    await old.createMultipartUpload({ Bucket, Key: "unfinished" });
    await old.deleteObject({ Bucket, Key: "blog0" });
    await old.deleteObject({ Bucket, Key: "100%" });
    await put("100%", "back again");
  }
  expect((await importAll()).copied).toBeGreaterThan(buckets.length * FILLERS.length);
  expect(await importAll()).toMatchObject({ copied: 0, removed: 0 });

  for (const Bucket of buckets) {
    await old.putObject({ Bucket, Key: ODD_KEY, Body: "new", Metadata: { by: "you" } });
    await old.deleteObject({ Bucket, Key: "blog.html" });
  }
  expect(await importAll()).toMatchObject({ copied: hasVersions ? 3 : 1, removed: 1 });
  return { old, importAll };
}
