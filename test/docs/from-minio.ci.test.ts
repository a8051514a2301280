/**
 * The steps by hand of docs/reference/import.md, from a real MinIO to a real node.
 */
import { expect, test } from "bun:test";
import { copyFileSync, existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import * as sdk from "@aws-sdk/client-s3";
import { fencedBlocks, MANUAL_ROOT } from "../../scripts/docs/pages.ts";
import { shell } from "../cli/run-cairn.ts";
import { PASSWORD, startMinio, USER } from "../interop/minio.ts";
import { UpBench } from "../node/up-bench.ts";
import { PYTHON } from "../s3/python.ts";

/** The manual of 0.6.0 has the steps on the second page. */
const PAGE = ["docs/reference/import.md", "docs/s3-from-minio.md"]
  .map((path) => join(MANUAL_ROOT, path))
  .find((path) => existsSync(path));
const BLOCKS = fencedBlocks(readFileSync(PAGE, "utf8"), "sh");
const SWITCH_AT = BLOCKS.findIndex((block) => block.startsWith("mc mirror"));
const ODD_KEY = "a b+c/é&.txt";
const WIDE_HEADERS = "by=Müller\u3000€;Content-Disposition=1.00\u202fPM.png";

const clientOf = (endpoint: string, accessKeyId: string, secretAccessKey: string): sdk.S3 =>
  new sdk.S3({
    endpoint,
    region: "us-east-1",
    forcePathStyle: true,
    credentials: { accessKeyId, secretAccessKey },
    requestChecksumCalculation: "WHEN_REQUIRED",
  });

/** Every version and delete marker, in the order of the listing, with all that a client can read of it. */
async function contentsOf(s3: sdk.S3, Bucket: string): Promise<unknown[]> {
  const contents: unknown[] = [];
  for (let marker = {}; ;) {
    const page = await s3.listObjectVersions({ Bucket, MaxKeys: 1, ...marker });
    for (const { Key, IsLatest } of page.DeleteMarkers ?? []) contents.push({ Key, IsLatest });
    for (const { Key, IsLatest, VersionId } of page.Versions ?? []) {
      const got = await s3.getObject({ Bucket, Key, VersionId });
      const { TagSet } = await s3.getObjectTagging({ Bucket, Key, VersionId });
      const hash = Bun.hash(await got.Body!.transformToByteArray());
      const headers = [got.ContentType, got.CacheControl, got.ContentDisposition, got.Metadata];
      const locks = [
        got.ObjectLockMode,
        got.ObjectLockRetainUntilDate,
        got.ObjectLockLegalHoldStatus,
      ];
      contents.push({ Key, IsLatest, hash, headers, TagSet, locks });
    }
    if (!page.IsTruncated) return contents;
    marker = { KeyMarker: page.NextKeyMarker, VersionIdMarker: page.NextVersionIdMarker };
  }
}

test.skipIf(
  PYTHON === undefined || ["minio", "mc", "jq", "unzip"].some((tool) => !Bun.which(tool)),
)(
  "keys, settings and every version move from MinIO as the reference says (needs minio, mc, jq, unzip and boto3)",
  async () => {
    await using bench = await UpBench.open();
    await using minio = await startMinio(bench.folder);
    const { ready } = await bench.up("--nodes", "1", "--no-merge");
    const endpoint = ready.nodes[0]!.s3;
    const old = clientOf(minio.endpoint, USER, PASSWORD);
    const root = clientOf(endpoint, ready.s3.accessKey, ready.s3.secretKey);
    copyFileSync(
      join(MANUAL_ROOT, "docs/copy-versions.py"),
      join(bench.folder, "copy-versions.py"),
    );
    const run = async (...blocks: string[]): Promise<string> => {
      const preamble = `set -e -o pipefail
        export OLD_ENDPOINT=${minio.endpoint} OLD_ACCESS_KEY=${USER} OLD_SECRET_KEY=${PASSWORD}
        export CAIRN_CLUSTER='${bench.data}' MC_CONFIG_DIR="$PWD/mc" AWS_EC2_METADATA_DISABLED=true
        export PATH="$PATH:${process.env["PATH"]}"
        python3() { '${PYTHON}' "$@"; }`;
      await Bun.write(join(bench.folder, "move.sh"), [preamble, BLOCKS[0], ...blocks].join("\n"));
      const { status, stdout, stderr } = await shell("bash move.sh", { folder: bench.folder });
      expect(status, stdout + stderr).toBe(0);
      return stdout;
    };

    const docs = { Bucket: "docs", Key: "report", ContentType: "text/plain" };
    const site = { Bucket: "site", Key: "index.html", ContentType: "text/html" };
    await old.createBucket({ Bucket: "docs" });
    await old.createBucket({ Bucket: "site" });
    await old.createBucket({ Bucket: "vault", ObjectLockEnabledForBucket: true });
    await old.putObject({ ...docs, Body: "from before versioning" });
    await old.putObject({ ...site, Body: "one", CacheControl: "no-cache", Metadata: { by: "me" } });
    await old.putObject({ ...site, Key: "gone.html", Body: "gone" });
    await run(`mc version enable old/docs
      echo text > small; head -c 9M /dev/zero > large
      for target in docs/small docs/large site/small; do
        mc cp --attr '${WIDE_HEADERS}' "$(basename $target)" old/$target
      done
      mc admin user add old web-app web-app-secret
      mc admin policy attach old readonly --user web-app
      mc anonymous set download old/site
      mc ilm rule add old/docs --noncurrent-expire-newer 30 --prefix drafts/
      mc ilm rule add old/docs --expire-days 30 --tags 'a=b&c=d' --size-gt 1KiB`);
    await old.putObject({ ...docs, Body: "two", Tagging: "a=b", Metadata: { by: "me" } });
    await old.deleteObject(docs);
    await old.putObject({
      ...docs,
      Body: new Uint8Array(9 << 20).fill(7),
      CacheControl: "no-cache",
    });
    await old.putObject({ ...docs, Key: ODD_KEY, Body: new Uint8Array(0) });
    const undone = await old.deleteObject({ ...docs, Key: ODD_KEY });
    await old.putObject({
      ...docs,
      Bucket: "vault",
      Body: "kept",
      ContentMD5: Bun.MD5.hash("kept", "base64"),
      ObjectLockMode: "GOVERNANCE",
      ObjectLockRetainUntilDate: new Date("2099-01-01"),
      ObjectLockLegalHoldStatus: "ON",
    });

    const first = await run(
      ...BLOCKS.slice(1, SWITCH_AT),
      "cairn s3 bucket create vault --lock; python3 copy-versions.py vault",
    );
    expect(first).toContain("docs: copied 8 versions and delete markers");
    await old.deleteObject({ ...docs, Key: ODD_KEY, VersionId: undone.VersionId });
    await old.deleteObject(docs);
    await old.deleteObject({ ...site, Key: "gone.html" });
    await old.putObject({
      ...site,
      Body: "two",
      Tagging: "a=b",
      CacheControl: "no-cache",
      Metadata: { by: "me" },
    });
    expect(await run(...BLOCKS.slice(SWITCH_AT))).toContain("docs: copied 1 versions");

    for (const [bucket, count] of Object.entries({ docs: 8, site: 2, vault: 1 })) {
      const expected = await contentsOf(old, bucket);
      expect(expected).toHaveLength(count);
      expect(await contentsOf(root, bucket)).toEqual(expected);
    }
    const rulesOf = async (s3: sdk.S3) =>
      (await s3.getBucketLifecycleConfiguration(docs)).Rules?.map(({ Filter, ...rule }) => ({
        ...rule,
        filter: [Filter?.Prefix, Filter?.And?.Tags?.length, Filter?.And?.ObjectSizeGreaterThan],
      }));
    expect(await rulesOf(root)).toEqual(await rulesOf(old));
    const app = clientOf(endpoint, "web-app", "web-app-secret");
    expect((await app.listObjectsV2(docs)).Contents?.map(({ Key }) => Key)).toEqual([
      ODD_KEY,
      "large",
      "small",
    ]);
    await expect(app.putObject({ ...docs, Body: "x" })).rejects.toThrow("Access Denied");
    const page = await fetch(`${endpoint}/site/index.html`, {
      headers: { origin: "https://example.com" },
    });
    expect(await page.text()).toBe("two");
    expect(page.headers.get("access-control-allow-origin")).toBe("https://example.com");
  },
  120_000,
);
