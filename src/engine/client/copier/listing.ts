/**
 * Lists the objects or the versions of a bucket in any S3 store.
 */
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { parseXml, type XmlElement } from "../../s3/api/body/xml.ts";
import { type RetryPolicy, withRetries } from "../retry.ts";
import type { S3Client } from "../s3.ts";
import { compareNames } from "./side.ts";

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
  readonly pageSize?: number;
  readonly retry?: RetryPolicy | undefined;
};

/** Yields keys in their order, and a key's versions newest first. Throws if the store has another order. */
export async function* listVersions(
  { client, bucket: path, hasVersions, pageSize, retry }: BucketListing,
  prefix: string,
): AsyncGenerator<ListedVersion> {
  const kind = hasVersions ? { versions: "" } : { "list-type": "2" };
  const size = pageSize === undefined ? {} : { "max-keys": String(pageSize) };
  let lastKey = "";
  for (let next: object | null = {}; next !== null; ) {
    const query = { ...next, ...kind, ...size, "encoding-type": "url", prefix };
    const read = (): Promise<XmlElement> =>
      hasVersions
        ? client.bytes({ method: "GET", path, query }).then(parseVersions)
        : client.xml({ method: "GET", path, query }, "ListBucketResult");
    const page: XmlElement = await (retry === undefined ? read() : withRetries(retry, read));
    // AWS and MinIO encode a space as a plus sign.
    const decode = (text: string): string =>
      page.text("EncodingType") === "url" ? decodeURIComponent(text.replaceAll("+", " ")) : text;
    for (const each of page.all(hasVersions ? "Version" : "Contents")) {
      const key = decode(each.required("Key"));
      if (compareNames(lastKey, key) > 0)
        throw new EngineError("FAILED", `${path} lists ${JSON.stringify(key)} out of order`);
      lastKey = key;
      yield {
        key,
        id: each.text("VersionId") ?? "null",
        isMarker: each.child("Marker") !== null,
        size: Number(each.text("Size")),
        etag: each.text("ETag") ?? "",
        modifiedMs: Date.parse(each.required("LastModified")),
      };
    }
    if (page.required("IsTruncated") !== "true") next = null;
    else if (!hasVersions) next = { "continuation-token": page.required("NextContinuationToken") };
    else {
      const id = page.text("NextVersionIdMarker");
      const marker = decode(page.required("NextKeyMarker"));
      next = { "key-marker": marker, ...(id && { "version-id-marker": id }) };
    }
  }
}

/** The parser groups elements by name, which would lose the place of each marker among the versions. */
function parseVersions(body: Uint8Array): XmlElement {
  const text = fromUtf8(body)
    .replaceAll("<DeleteMarker>", "<Version><Marker/>")
    .replaceAll("</DeleteMarker>", "</Version>");
  return parseXml(utf8(text), "ListVersionsResult");
}
