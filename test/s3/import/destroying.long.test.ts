/** What `s3 import` may delete and replace, with the real importer between two stores in memory. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { readUnchanged } from "../../../src/engine/client/copier/source-object.ts";
import { BucketImporter } from "../../../src/engine/client/s3-import/bucket.ts";
import { attempt, type ImportJob } from "../../../src/engine/client/s3-import/job.ts";
import { originsOf } from "../../../src/engine/client/s3-import/source.ts";
import { BUCKET, MemoryStore } from "./memory-store.ts";
import { recordsInMemory } from "./records.ts";

const VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const KEYS = ["a", "a/b", "c"];

class Stores {
  readonly clock = { nowMs: Date.UTC(2030, 0) };
  readonly source = new MemoryStore(this.clock);
  readonly target = new MemoryStore(this.clock);
  records = recordsInMemory();

  /** Returns the differences. */
  async import(adopts = false): Promise<string[]> {
    const { source, target } = this;
    const differences: string[] = [];
    const { isMinio, origins } = await originsOf(source, "http://old", [BUCKET]);
    const job = {
      ...{ source, target, isMinio, adopts, isDryRun: false, retry: { waitMs: 0 }, tally: {} },
      records: this.records,
      report: async (kind, _, text) => void (kind === "difference" && differences.push(text)),
    } as ImportJob;
    const importer = new BucketImporter(job, BUCKET, origins.get(BUCKET)!);
    await attempt(job, BUCKET, "refused", () => importer.run());
    return differences;
  }

  /** Puts a new, empty bucket in the source's place. */
  rebuild(): void {
    this.source.objects = new Map();
    this.source.createdMs = this.source.tick();
  }

  /** Gives the copies the marks that 0.7.0 wrote, which have only the first two parts. */
  shortenMarks(): void {
    for (const each of [...this.target.objects.values()].flat())
      each.mark = each.mark?.slice(0, 49);
  }
}

async function imported(setUp = (_: MemoryStore): unknown => null): Promise<Stores> {
  const stores = new Stores();
  setUp(stores.source);
  for (const key of ["old", "ledger", "draft"]) stores.source.write(key, key);
  expect(await stores.import()).toEqual([]);
  return stores;
}

const KINDS = [
  ...["put", "put", "put", "put", "delete", "purge", "import", "import", "import"],
  ...["rebuild", "rebuild soon", "empty", "edit policy", "write here", "empty here", "shorten"],
];
const worlds = fc.record({
  vendor: fc.constantFrom("minio", "aws", "seaweed"),
  isVersioned: fc.boolean(),
  listsBuckets: fc.boolean(),
  steps: fc.array(fc.tuple(fc.constantFrom(...KINDS), fc.nat(29)), { maxLength: 30, size: "max" }),
});

test("an import destroys only what the source's own users have replaced or deleted", async () => {
  let destroyedCount = 0;
  const property = fc.property(worlds, async ({ vendor, isVersioned, listsBuckets, steps }) => {
    const stores = new Stores();
    const { source, target } = stores;
    Object.assign(source, { isMinio: vendor === "minio", isSeaweed: vendor === "seaweed" });
    if (isVersioned) source.settings.set("versioning", VERSIONING);
    if (!listsBuckets) source.denied.add("");
    /** Each body is written once. These are the ones that a user of the source has destroyed. */
    const givenUp = new Set<string>();
    const asUser = (change: () => void): void => {
      const before = source.bodies;
      change();
      for (const body of before) if (!source.bodies.includes(body)) givenUp.add(body);
    };
    const importChecked = async (): Promise<string[]> => {
      const before = target.bodies;
      const differences = await stores.import();
      const destroyed = before.filter((body) => !target.bodies.includes(body));
      expect(destroyed.filter((body) => !givenUp.has(body))).toEqual([]);
      destroyedCount += destroyed.length;
      return differences;
    };
    for (const [at, [kind, count]] of steps.entries()) {
      const key = KEYS[count % KEYS.length]!;
      if (kind === "put") asUser(() => source.write(key, `there ${at}`));
      if (kind === "delete") asUser(() => source.write(key, null));
      if (kind === "purge")
        asUser(() => source.remove(key, source.objects.get(key)?.[0]?.id ?? ""));
      if (kind === "empty") asUser(() => source.objects.clear());
      if (kind === "rebuild") stores.rebuild();
      if (kind === "edit policy" && vendor === "aws") source.createdMs = source.tick();
      if (kind === "write here") target.write(key, `here ${at}`);
      if (kind === "empty here") target.objects.clear();
      if (kind === "shorten") stores.shortenMarks();
      if (kind === "rebuild soon") {
        // The source is lost while the import runs, and an application writes to the new one.
        let leftCount = 12 + count;
        source.beforeRequest = () => {
          if (leftCount-- !== 0) return;
          stores.rebuild();
          source.write(key, `new ${at}`);
        };
      }
      if (kind === "import" || kind === "rebuild soon") await importChecked();
      source.beforeRequest = () => {};
    }
    const differences = await importChecked();
    const isHiding = source.isMinio && steps.some(([, count]) => count % KEYS.length === 1);
    const areEqual = () => Bun.deepEquals(target.bodies.sort(), source.bodies.sort());
    if (differences.length === 0 && !isHiding) expect(areEqual()).toBe(true);
    const isMixed = steps.some(([kind]) => kind === "write here");
    if (isHiding || isMixed || source.objects.size === 0) return;
    expect([await stores.import(true), areEqual()]).toEqual([[], true]);
  });
  await fc.assert(property, { numRuns: 500 });
  // This seed reaches a source that is rebuilt during an import, which most miss.
  await fc.assert(property, { seed: 119, numRuns: 1_000 });
  expect(destroyedCount).toBeGreaterThan(10);
}, 120_000);

test("a rebuilt source gets its new keys copied, and the command that goes on is named once", async () => {
  const stores = await imported();
  stores.rebuild();
  for (const key of ["ledger", "new"]) stores.source.write(key, "rebuilt");
  expect(await stores.import()).toEqual([
    expect.stringMatching(
      /3 imported versions.*rebuilt.*`cairn s3 import http:..old docs --adopt`/,
    ),
  ]);
  expect(stores.target.bodies.sort()).toEqual(["draft", "ledger", "old", "rebuilt"]);
  expect([await stores.import(true), stores.target.bodies]).toEqual([[], ["rebuilt", "rebuilt"]]);
});

test.each([
  [
    "a new creation date, as after a policy's edit in AWS",
    (stores: Stores) => {
      stores.source.createdMs = stores.source.tick();
    },
  ],
  ["the marks of 0.7.0", (stores: Stores) => stores.shortenMarks()],
])("an import follows its source with %s", async (_, change) => {
  const stores = await imported();
  change(stores);
  stores.source.write("ledger", "friday");
  stores.source.write("draft", null);
  expect([await stores.import(), stores.target.bodies.sort()]).toEqual([[], ["friday", "old"]]);
});

test("the first two parts of a mark are those that 0.7.0 wrote", async () => {
  const { source, target } = await imported((store) =>
    store.settings.set("versioning", VERSIONING),
  );
  const hash = (...parts: unknown[]) => Bun.SHA256.hash(JSON.stringify(parts), "hex").slice(0, 24);
  const halves = [
    hash(new Date(source.createdMs).toISOString(), "old"),
    hash(source.objects.get("old")![0]!.id),
  ];
  expect(target.objects.get("old")![0]!.mark).toStartWith(`${halves.join("-")}-`);
});

test.each([
  ["a new MinIO that replication has partly filled", { isMinio: true }, {}],
  ["an older store of another account at the same address", {}, { account: "other" }],
])("nothing is deleted for %s", async (_, always, later) => {
  const stores = await imported((store) => Object.assign(store, always));
  Object.assign(stores.source, later, { createdMs: stores.source.tick() });
  stores.source.objects.delete("draft");
  expect(await stores.import()).toEqual([expect.stringContaining("--adopt")]);
  expect(stores.target.bodies).toContain("draft");
});

test("an older object that a restore has brought back keeps every newer copy", async () => {
  const stores = await imported();
  const backup = new Map(stores.source.objects);
  stores.source.write("ledger", "friday");
  stores.source.write("an invoice", "invoice");
  await stores.import();
  stores.source.objects = backup;
  expect(await stores.import()).toEqual([expect.stringMatching(/2 imported versions.*--adopt/)]);
  expect(stores.target.bodies).toEqual(expect.arrayContaining(["friday", "invoice"]));
});

test("a denied setting is one difference, and neither stops the bucket nor exposes it", async () => {
  const policyOf = (...effects: string[]): string =>
    JSON.stringify({ Statement: effects.map((Effect) => ({ Effect, Principal: "*" })) });
  const tagging = "<Tagging><TagSet><Tag><Key>a</Key></Tag></TagSet></Tagging>";
  const stores = await imported();
  const { source, target } = stores;
  source.settings.set("tagging", tagging).set("policy", policyOf("Allow", "Deny"));
  expect(await stores.import()).toEqual([]);
  source.denied = new Set(["tagging", "policy", "website"]);
  source.write("new", "new");
  expect(await stores.import()).toEqual([expect.stringContaining("tagging, policy, website")]);
  expect(target.bodies).toContain("new");
  expect(Object.fromEntries(target.settings)).toEqual({ tagging, policy: policyOf("Deny") });
  source.denied = new Set(["publicAccessBlock"]);
  expect(await stores.import()).toHaveLength(2);
  expect(target.settings.get("policy")).toBe(policyOf("Deny"));
});

test("a policy that was deleted after a run without a record stays deleted", async () => {
  const policy = JSON.stringify({ Statement: [{ Effect: "Allow", Principal: "*" }] });
  const stores = await imported();
  stores.source.settings.set("policy", policy);
  expect([await stores.import(), stores.target.settings.get("policy")]).toEqual([[], policy]);
  stores.records = recordsInMemory();
  stores.target.settings.delete("policy");
  for (let run = 0; run < 2; run++) {
    expect(await stores.import()).toEqual([expect.stringMatching(/policy may have.*--overwrite/)]);
    expect(stores.target.settings.has("policy")).toBe(false);
  }
});

test('the version "null" is read beneath a newer one, unless it has changed', async () => {
  const { source: client } = new Stores();
  client.isSeaweed = true;
  client.write("k", "early");
  client.settings.set("versioning", VERSIONING);
  client.write("k", "late");
  const read = (body: string) => {
    const etag = `"${Bun.MD5.hash(body, "hex")}"`;
    return readUnchanged({ client, path: `${BUCKET}/k`, versionId: "null", etag }, {});
  };
  expect((await read("early")).headers["content-length"]).toBe("5");
  await expect(read("earlier")).rejects.toThrow("it has changed");
});
