/**
 * Lists the objects or the versions of a bucket in any S3 store.
 */
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { parseXml, type XmlElement } from "../../s3/api/body/xml.ts";
import { type RetryPolicy, withRetries } from "../retry.ts";
import type { S3Client } from "../s3.ts";
import { compareNames } from "./side.ts";
import { sortedByKey } from "./sort.ts";

export type ListedVersion = {
  readonly key: string;
  /** The version ID, which is "null" in a bucket without versioning. */
  readonly id: string;
  readonly isMarker: boolean;
  readonly size: number;
  readonly etag: string;
  readonly modifiedMs: number;
};

export type BucketListing = {
  readonly client: S3Client;
  readonly bucket: string;
  readonly hasVersions: boolean;
  /** For a caller that wants only the first keys. They are not sorted, and a wrong order is an error. */
  readonly pageSize?: number;
  readonly retry?: RetryPolicy | undefined;
};

type Page = { readonly entries: readonly ListedVersion[]; readonly isLast: boolean };

/** Yields keys in the order of their bytes, and a key's versions newest first, whatever the store's order is. */
export async function* listVersions(
  listing: BucketListing,
  prefix: string,
): AsyncGenerator<ListedVersion> {
  const pages = pagesOf(listing, prefix);
  const first: Page = (await pages.next()).value;
  async function* all(): AsyncGenerator<ListedVersion> {
    yield* first.entries;
    for await (const { entries } of pages) yield* entries;
  }
  if (listing.client.listsInOrder || listing.pageSize !== undefined)
    return yield* inOrder(listing, all());
  const sorted = sortedByKey(all());
  yield* listing.hasVersions && !first.isLast ? withSkippedKeys(listing, prefix, sorted) : sorted;
}

async function* inOrder(
  { bucket }: BucketListing,
  entries: AsyncIterable<ListedVersion>,
): AsyncGenerator<ListedVersion> {
  let lastKey = "";
  for await (const each of entries) {
    if (compareNames(lastKey, each.key) > 0)
      throw new EngineError("FAILED", `${bucket} lists ${JSON.stringify(each.key)} out of order`);
    lastKey = each.key;
    yield each;
  }
}

/**
 * Adds the keys that only the listing of objects has. If a page of versions ends inside `blog/`,
 * SeaweedFS leaves out `blog.html` and all of `blog-old/`.
 */
async function* withSkippedKeys(
  listing: BucketListing,
  prefix: string,
  versions: AsyncGenerator<ListedVersion>,
): AsyncGenerator<ListedVersion> {
  try {
    let next = await versions.next();
    for await (const { key } of listVersions({ ...listing, hasVersions: false }, prefix)) {
      let isListed = false;
      for (; !next.done && compareNames(next.value.key, key) <= 0; next = await versions.next()) {
        isListed = next.value.key === key;
        yield next.value;
      }
      if (!isListed) yield* versionsOfKey(listing, key);
    }
    for (; !next.done; next = await versions.next()) yield next.value;
  } finally {
    await versions.return(undefined);
  }
}

async function* versionsOfKey(listing: BucketListing, key: string): AsyncGenerator<ListedVersion> {
  for await (const { entries } of pagesOf(listing, key)) {
    yield* entries.filter((each) => each.key === key);
    if (entries.at(-1)?.key !== key) return;
  }
}

/** Yields one or more pages. */
async function* pagesOf(
  { client, bucket: path, hasVersions, pageSize, retry }: BucketListing,
  prefix: string,
): AsyncGenerator<Page> {
  const kind = hasVersions ? { versions: "" } : { "list-type": "2" };
  const size = pageSize === undefined ? {} : { "max-keys": String(pageSize) };
  for (let next: object = {}; ;) {
    const query = { ...next, ...kind, ...size, "encoding-type": "url", prefix };
    const read = (): Promise<XmlElement> =>
      hasVersions
        ? client.bytes({ method: "GET", path, query }).then(parseVersions)
        : client.xml({ method: "GET", path, query }, "ListBucketResult");
    const page: XmlElement = await withRetries(retry, read);
    // AWS and MinIO encode a space as a plus sign.
    const decode = (text: string): string =>
      page.text("EncodingType") === "url" ? decodeURIComponent(text.replaceAll("+", " ")) : text;
    const entries = page.all(hasVersions ? "Version" : "Contents").map((each) => ({
      key: decode(each.required("Key")),
      id: each.text("VersionId") ?? "null",
      isMarker: each.child("Marker") !== null,
      size: Number(each.text("Size")),
      etag: each.text("ETag") ?? "",
      modifiedMs: Date.parse(each.required("LastModified")),
    }));
    const isLast = page.required("IsTruncated") !== "true";
    yield { entries, isLast };
    if (isLast) return;
    if (hasVersions) {
      const id = page.text("NextVersionIdMarker");
      const marker = decode(page.required("NextKeyMarker"));
      next = { "key-marker": marker, ...(id && { "version-id-marker": id }) };
    } else next = { "continuation-token": page.required("NextContinuationToken") };
  }
}

/** The parser groups elements by name, which would lose the place of each marker among the versions. */
function parseVersions(body: Uint8Array): XmlElement {
  const text = fromUtf8(body)
    .replaceAll("<DeleteMarker>", "<Version><Marker/>")
    .replaceAll("</DeleteMarker>", "</Version>");
  return parseXml(utf8(text), "ListVersionsResult");
}

/** The creation date of each bucket of a store, and the account that owns them. */
export async function listBuckets(client: S3Client) {
  const list = await client.xml({ method: "GET", path: "" }, "ListAllMyBucketsResult");
  const buckets = list.child("Buckets")?.all("Bucket") ?? [];
  const dates = new Map(
    buckets.map((each) => [each.text("Name") ?? "", each.text("CreationDate") ?? null]),
  );
  return { dates, owner: list.child("Owner") };
}
