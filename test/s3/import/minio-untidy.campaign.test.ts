/** `cairn s3 import` from a real MinIO with untidy data, some of which its listings hide. */
import { expect, test } from "bun:test";
import { startMinio } from "../../interop/minio.ts";
import { UpBench } from "../../node/up-bench.ts";
import { expectUntidyImport } from "./untidy.ts";

test.skipIf(!Bun.which("minio"))(
  "a MinIO with untidy data is imported without a difference (needs minio)",
  async () => {
    await using bench = await UpBench.open();
    await using minio = await startMinio(bench.folder);
    const { endpoint, env } = minio;
    const { old, importAll } = await expectUntidyImport(bench, {
      endpoint,
      env,
      hasVersions: true,
    });
    // These objects hide `logs/day1`, and `blog-old/first.html` with its delete marker.
    await old.deleteObject({ Bucket: "history", Key: "blog-old/first.html" });
    await importAll();
    for (const Bucket of ["plain", "history"])
      for (const Key of ["logs", "blog-old"]) await old.putObject({ Bucket, Key, Body: "a file" });
    expect(await importAll()).toMatchObject({ copied: 4, removed: 0 });
  },
  300_000,
);
