/** The guards of `cairn s3 import`, in this process, between two real nodes. */
import { expect, test } from "bun:test";
import { putOf } from "../../../src/cmd/s3/settings.ts";
import { resolveCluster } from "../../../src/engine/client/cluster.ts";
import { S3Client } from "../../../src/engine/client/s3.ts";
import { BucketImporter } from "../../../src/engine/client/s3-import/bucket.ts";
import { attempt, type ImportJob } from "../../../src/engine/client/s3-import/job.ts";
import { recordsIn } from "../../../src/engine/client/s3-import/record.ts";
import { originsOf } from "../../../src/engine/client/s3-import/source.ts";
import { jsonToXml } from "../../../src/engine/s3/api/buckets/setting-json.ts";
import { UpBench } from "../../node/up-bench.ts";
import { clientOf, putInParts, versionsOf } from "./stores.ts";

async function startStore(bench: UpBench) {
  const { nodes, s3: key } = (await bench.up("--nodes", "1", "--no-merge")).ready;
  const url = nodes[0]!.s3;
  const client = new S3Client({ ...key, url }, 60_000);
  return { url, client, sdk: clientOf(url, key.accessKey, key.secretKey) };
}

const publicPolicy = (Bucket: string) => {
  const allow = { Effect: "Allow", Principal: "*", Action: "s3:GetObject" };
  const Statement = [{ ...allow, Resource: `arn:aws:s3:::${Bucket}/*` }];
  return { Bucket, Policy: JSON.stringify({ Statement }) };
};

test("an import loses, locks and exposes nothing", async () => {
  await using there = await UpBench.open();
  await using here = await UpBench.open();
  // Two clusters that start at once could choose the same free port.
  const [source, target] = [await startStore(there), await startStore(here)];
  const [old, own] = [source.sdk, target.sdk];
  /** Runs after each change in Cairn, where a kill could end the run. */
  let afterChange = async (): Promise<void> => {};
  const send = target.client.send.bind(target.client);
  target.client.send = async (request) => {
    const response = await send(request);
    if (!["GET", "HEAD"].includes(request.method)) await afterChange();
    return response;
  };
  const differencesAfter = async (bucket: string, overwrites = false): Promise<string[]> => {
    const differences: string[] = [];
    const job: ImportJob = {
      ...{ source: source.client, target: target.client, isMinio: false, isDryRun: false },
      ...{ cluster: await resolveCluster(here.data), timeoutMs: 60_000, retry: { waitMs: 60_000 } },
      ...{ adopts: false, overwrites, records: recordsIn(await resolveCluster(here.data), 60_000) },
      tally: {
        keys: 0,
        found: 0,
        foundBytes: 0,
        copied: 0,
        doneBytes: 0,
        removed: 0,
        updated: 0,
        equal: 0,
      },
      report: async (kind, _, text) => void (kind === "difference" && differences.push(text)),
    };
    const { origins } = await originsOf(source.client, source.url, [bucket]);
    const importer = new BucketImporter(job, bucket, origins.get(bucket)!);
    await attempt(job, bucket, "refused", () => importer.run());
    return differences;
  };
  const statusOf = async (path: string): Promise<number> =>
    (await fetch(`${target.url}/${path}`)).status;

  const vault = { Bucket: "vault", Key: "k" };
  const setDefault = (Days?: number) =>
    old.putObjectLockConfiguration({
      ...vault,
      ObjectLockConfiguration: {
        ObjectLockEnabled: "Enabled",
        ...(Days && { Rule: { DefaultRetention: { Mode: "COMPLIANCE", Days } } }),
      },
    });
  await old.createBucket({ ...vault, ObjectLockEnabledForBucket: true });
  for (const Body of ["first", "after the default was copied"]) {
    await setDefault();
    await old.putObject({ ...vault, Body, ServerSideEncryption: "AES256", Tagging: "a=b" });
    await putInParts(old, vault, [1]);
    await old.deleteObject(vault);
    await setDefault(1);
    expect(await differencesAfter("vault")).toEqual([]);
    expect(await versionsOf(own, "vault")).toEqual(await versionsOf(old, "vault"));
    afterChange = async () => {
      const { ObjectLockConfiguration } = await own.getObjectLockConfiguration(vault);
      expect(ObjectLockConfiguration?.Rule?.DefaultRetention?.Days).toBe(1);
    };
  }
  afterChange = async () => {};

  const guarded = { Bucket: "guarded", Key: "new" };
  const deny = (Action: string, path: string) => ({
    ...{ Effect: "Deny", Principal: "*", Action },
    Resource: `arn:aws:s3:::guarded/${path}`,
  });
  const setPolicy = (...more: object[]) => {
    const Statement = [deny("s3:DeleteObject", "kept/*"), ...more];
    return old.putBucketPolicy({ ...guarded, Policy: JSON.stringify({ Statement }) });
  };
  await old.createBucket(guarded);
  await setPolicy(...JSON.parse(publicPolicy("guarded").Policy).Statement);
  expect(await differencesAfter("guarded")).toEqual([]);
  await old.putObject({ ...guarded, Body: "never public" });
  // A source that was closed to writers for the last run must not keep its copies out.
  await setPolicy(deny("s3:PutObject", "*"));
  afterChange = async () => {
    await expect(own.deleteObject({ ...guarded, Key: "kept/k" })).rejects.toThrow(/denie/i);
    expect(await statusOf("guarded/new")).toBe(403);
  };
  expect(await differencesAfter("guarded")).toEqual([]);
  afterChange = async () => {};
  await expect(own.putObject({ ...guarded, Body: "late" })).rejects.toThrow(/denie/i);

  const hidden = { Bucket: "hidden", Key: "k" };
  await old.createBucket({ ...hidden, ObjectLockEnabledForBucket: true });
  await old.putObject({ ...hidden, Body: "withdrawn" });
  await old.putObject({
    ...hidden,
    Body: "new",
    SSECustomerAlgorithm: "AES256",
    SSECustomerKey: "k".repeat(32),
  });
  await old.putBucketPolicy(publicPolicy("hidden"));
  expect(await differencesAfter("hidden")).toHaveLength(2);
  expect(await statusOf("hidden/k")).toBe(403);

  const shared = { Bucket: "shared", Key: "k" };
  for (const side of [old, own]) await side.createBucket(shared);
  await own.putObject({ ...shared, Body: "private" });
  await old.putBucketPolicy(publicPolicy("shared"));
  expect(await differencesAfter("shared")).toEqual([expect.stringContaining("no import wrote")]);
  expect(await statusOf("shared/k")).toBe(403);

  const emptied = { Bucket: "emptied", Key: "k" };
  await old.createBucket(emptied);
  await old.putObject({ ...emptied, Body: "the only copy" });
  await old.putBucketPolicy(publicPolicy("emptied"));
  expect(await differencesAfter("emptied")).toEqual([]);
  await old.deleteObject(emptied);
  expect(await differencesAfter("emptied")).toEqual([expect.stringContaining("is empty")]);
  expect(await statusOf("emptied/k")).toBe(200);

  // As MinIO may, the source stops listing a key that has a delete marker and an older version.
  const unlisted = { Bucket: "unlisted", Key: "logs/day1" };
  await old.createBucket({ ...unlisted, ObjectLockEnabledForBucket: true });
  for (const Key of [unlisted.Key, "other"])
    await old.putObject({ ...unlisted, Key, Body: "kept" });
  await old.deleteObject(unlisted);
  expect(await differencesAfter("unlisted")).toEqual([]);
  const ask = source.client.send.bind(source.client);
  source.client.send = ({ query = {}, ...request }) =>
    ask({ ...request, query: "versions" in query ? { ...query, prefix: "other" } : query });
  expect(await differencesAfter("unlisted")).toEqual([]);
  expect(await versionsOf(own, "unlisted")).toEqual(await versionsOf(old, "unlisted"));

  afterChange = async () => {};
  const shut = { Bucket: "shut" };
  await old.createBucket(shut);
  await old.putObject({ ...shut, Key: "k", Body: "first" });
  expect(await differencesAfter("shut")).toEqual([]);
  await old.putBucketPolicy(publicPolicy("shut"));
  expect([await differencesAfter("shut"), await statusOf("shut/k")]).toEqual([[], 200]);
  await own.deleteBucketPolicy(shut);
  for (const Key of ["second", "third"]) {
    await old.putObject({ ...shut, Key, Body: "later" });
    expect(await differencesAfter("shut")).toEqual([
      expect.stringContaining("policy was changed in Cairn"),
    ]);
    expect([
      await statusOf("shut/k"),
      (await own.headObject({ ...shut, Key })).ContentLength,
    ]).toEqual([403, 5]);
  }
  expect([await differencesAfter("shut", true), await statusOf("shut/k")]).toEqual([[], 200]);
  for (const Key of ["k", "second", "third"]) await own.deleteObject({ ...shut, Key });
  await own.deleteBucket(shut);
  for (const _ of [1, 2])
    expect([await differencesAfter("shut"), await statusOf("shut/k")]).toEqual([
      [expect.stringContaining("policy was changed in Cairn")],
      403,
    ]);

  const site = { Bucket: "site" };
  const setSite = (client: S3Client, website: object) =>
    client.headersOf(putOf("site", "website", jsonToXml("WebsiteConfiguration", website)));
  const siteIn = async (client: S3Client): Promise<string> =>
    String(
      Buffer.from(await client.bytes({ method: "GET", path: "site", query: { website: "" } })),
    );
  await old.createBucket(site);
  await setSite(source.client, { IndexDocument: { Suffix: "a.html" }, Hosts: ["www.test"] });
  expect(await differencesAfter("site")).toEqual([]);
  expect(await siteIn(target.client)).toBe(await siteIn(source.client));
  // A source without hosts, as any other store is, leaves those in Cairn.
  await setSite(source.client, { IndexDocument: { Suffix: "b.html" }, Hosts: [] });
  for (const _ of [1, 2]) expect(await differencesAfter("site")).toEqual([]);
  expect(await siteIn(target.client)).toMatch(/b\.html.*www\.test/);
  await own.deleteBucketWebsite(site);
  expect(await differencesAfter("site")).toEqual([
    expect.stringContaining("website was changed in Cairn"),
  ]);
  await expect(own.getBucketWebsite(site)).rejects.toThrow("no website");
}, 120_000);
