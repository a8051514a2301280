/** Listings of stores that have an order of their own. */
import { expect, test } from "bun:test";
import { listVersions } from "../../src/engine/client/copier/listing.ts";
import { sortedByKey } from "../../src/engine/client/copier/sort.ts";
import { OtherStore } from "../../src/engine/client/other-store.ts";

Object.assign(process.env, { AWS_ACCESS_KEY_ID: "key", AWS_SECRET_ACCESS_KEY: "secret" });

const BY_FOLDERS = ["blog/a", "blog/b", "blog/c", "blog-old/a", "blog.html", "index"];
const PAGE_LENGTH = 2;

/** Pages as SeaweedFS does: it walks the folders, and takes the marker of versions for a place in byte order. */
async function listed(hasVersions: boolean, server = "SeaweedFS"): Promise<string[]> {
  await using store = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch({ url }) {
      const query = new URL(url).searchParams;
      const left = BY_FOLDERS.slice(BY_FOLDERS.indexOf(query.get("continuation-token")) + 1).filter(
        (key) => key.startsWith(query.get("prefix")) && key > (query.get("key-marker") ?? ""),
      );
      const keys = left.slice(0, PAGE_LENGTH);
      const [root, entry, ids] = query.has("versions")
        ? ["ListVersionsResult", "Version", ["2", "1"]]
        : ["ListBucketResult", "Contents", ["null"]];
      const rows = keys.flatMap((key) =>
        ids.map(
          (id) =>
            `<${entry}><Key>${key}</Key><VersionId>${id}</VersionId><LastModified>2026-01-01</LastModified></${entry}>`,
        ),
      );
      const next = `<NextKeyMarker>${keys.at(-1)}</NextKeyMarker><NextContinuationToken>${keys.at(-1)}</NextContinuationToken>`;
      return new Response(
        `<${root}><IsTruncated>${left.length > keys.length}</IsTruncated>${next}${rows.join("")}</${root}>`,
        { headers: { server } },
      );
    },
  });
  const client = new OtherStore(store.url.origin, "docs", 60_000);
  const entries = await Array.fromAsync(listVersions({ client, bucket: "docs", hasVersions }, ""));
  return entries.map(({ key, id }) => (hasVersions ? `${key} ${id}` : key));
}

test("a listing by folders is put in the order of its bytes, across pages", async () => {
  expect(await listed(false)).toEqual(BY_FOLDERS.toSorted());
});

test("the keys that fall between two pages of versions are found", async () => {
  const versions = BY_FOLDERS.toSorted().flatMap((key) => [`${key} 2`, `${key} 1`]);
  expect(await listed(true)).toEqual(versions);
});

test("a store that should need no sorting is refused if it does", async () => {
  await expect(listed(false, "MinIO")).rejects.toThrow('"blog-old/a" out of order');
});

test.each([1, 7, 600, 5_000])(
  "runs of %d are merged, and equal keys keep their order",
  async (runLength) => {
    const items = Array.from({ length: 1_800 }, (_, at) => ({ key: `é${(at * 7_919) % 500}`, at }));
    async function* listing() {
      yield* items;
    }
    const expected = items.toSorted((a, b) => Number(a.key > b.key) - Number(a.key < b.key));
    expect(await Array.fromAsync(sortedByKey(listing(), runLength))).toEqual(expected);
  },
);
