/**
 * Lists objects and versions a page at a time, deletes them in pages, and restores a version.
 */
import { Semaphore } from "../../base/semaphore.ts";
import { element, leaf, type XmlElement } from "../../s3/api/body/xml.ts";
import { encodePath, KEEP_HEADER, uriEncode } from "../../s3/protocol/request.ts";
import type { ResultPage } from "../parts/state.ts";
import { readXml } from "./read-xml.ts";
import { ifTaken, RequestFailure } from "./send.ts";
import { callS3, fetchXml } from "./session.ts";
import type { StringMap } from "./sign.ts";

/** The limit of a listing's page, and of DeleteObjects. */
export const REQUEST_KEYS_MAX = 1_000;

export type ObjectEntry = {
  readonly key: string;
  readonly kind: "folder" | "object" | "marker";
  readonly size: number;
  readonly modified: string | null;
  readonly etag: string | null;
  readonly versionId: string | null;
  readonly isLatest: boolean;
};
export type Refusal = { readonly key: string; readonly reason: string };
export type ListingScope = {
  readonly bucket: string;
  readonly prefix: string;
  readonly hasVersions?: boolean;
};

const nameIn = (xml: XmlElement, name: string): string => decodeURIComponent(xml.text(name) ?? "");

function entryIn(xml: XmlElement): ObjectEntry {
  const isFolder = xml.name === "CommonPrefixes";
  const size = xml.text("Size");
  return {
    key: nameIn(xml, isFolder ? "Prefix" : "Key"),
    kind: isFolder ? "folder" : size === null ? "marker" : "object",
    size: Number(size),
    modified: xml.text("LastModified"),
    etag: xml.text("ETag"),
    versionId: xml.text("VersionId"),
    isLatest: xml.text("IsLatest") !== "false",
  };
}

export async function listPage(
  { bucket, prefix, hasVersions }: ListingScope,
  more: StringMap,
  signal?: AbortSignal,
): Promise<ResultPage<ObjectEntry, StringMap> & { readonly passedCount: number }> {
  const kind: StringMap = hasVersions ? { versions: "" } : { "list-type": "2" };
  const query = { ...kind, prefix, "encoding-type": "url", "max-keys": "100", ...more };
  const { responseText } = await callS3({ path: bucket, query, ...(signal && { signal }) });
  // Delete markers are parsed as versions, so that the two keep their relative order.
  const xml = readXml(responseText.replaceAll("DeleteMarker>", "Version>"));
  const versionId = xml.text("NextVersionIdMarker");
  const next: StringMap = hasVersions
    ? {
        "key-marker": nameIn(xml, "NextKeyMarker"),
        ...(versionId && { "version-id-marker": versionId }),
      }
    : { "continuation-token": xml.text("NextContinuationToken") ?? "" };
  const all = ["CommonPrefixes", "Contents", "Version"].flatMap((name) => xml.all(name));
  const passedCount = Number(xml.text("PassedCount"));
  return { items: all.map(entryIn), next: xml.flag("IsTruncated") ? next : null, passedCount };
}

/** Yields pages of the selected objects, and of all objects below the selected folders. */
export async function* listSelectedPages(
  bucket: string,
  chosen: readonly ObjectEntry[],
  hasVersions: boolean,
  signal: AbortSignal,
): AsyncGenerator<readonly ObjectEntry[]> {
  const isListed = ({ kind }: ObjectEntry): boolean => kind === "folder" || hasVersions;
  const objects = chosen.filter((entry) => !isListed(entry) && entry.kind !== "marker");
  for (let at = 0; at < objects.length; at += REQUEST_KEYS_MAX)
    yield objects.slice(at, at + REQUEST_KEYS_MAX).map((entry) => ({ ...entry, versionId: null }));
  for (const { key, kind } of chosen.filter(isListed))
    for (let from: StringMap | null = {}; from !== null;) {
      signal.throwIfAborted();
      const page = await listPage(
        { bucket, prefix: key, hasVersions },
        { ...from, "max-keys": String(REQUEST_KEYS_MAX) },
      );
      const items = page.items.filter((each) => kind === "folder" || each.key === key);
      from = items.length < page.items.length ? null : page.next;
      yield items;
    }
}

const lookups = new Semaphore(4);

/** Whether the node says that a key has no current object. A key that may not list learns nothing. */
async function isGone(bucket: string, key: string): Promise<boolean> {
  await lookups.take();
  return listPage({ bucket, prefix: key }, { "max-keys": "1" })
    .then(
      ({ items }) => items[0]?.key !== key,
      (error: unknown) =>
        error instanceof RequestFailure && error.status === 403 ? false : Promise.reject(error),
    )
    .finally(() => lookups.release());
}

/** Deletes the entries in one DeleteObjects request, unless their content was replaced. One that is gone already counts as deleted. */
export async function deleteEntries(
  bucket: string,
  entries: readonly ObjectEntry[],
): Promise<Refusal[]> {
  if (entries.length === 0) return [];
  const objects = entries.map(({ key, versionId, etag }) => {
    // A version with an ID of its own never changes.
    const condition = leaf("ETag", (versionId ?? "null") === "null" ? etag : null);
    return element("Object", leaf("Key", key), leaf("VersionId", versionId), condition);
  });
  const body = element("Delete", leaf("Quiet", true), ...objects);
  const result = await fetchXml({ method: "POST", path: bucket, query: { delete: "" }, body });
  const refusals = result.all("Error").map(async (error): Promise<Refusal[]> => {
    const [key, code] = [error.required("Key"), error.required("Code")];
    if (code !== "PreconditionFailed")
      return [{ key, reason: new RequestFailure(403, code, error.required("Message")).message }];
    // The condition also fails for a missing object, as after a request whose answer was lost.
    if (error.text("VersionId") === null && (await isGone(bucket, key))) return [];
    return [{ key, reason: "It was replaced since it was shown. To delete it, select it anew." }];
  });
  return (await Promise.all(refusals)).flat();
}

/** Makes a copy of a version the current one. With `ifDeleted`, it replaces no object. */
export async function restoreVersion(
  bucket: string,
  { key, versionId }: ObjectEntry,
  ifDeleted: boolean,
): Promise<void> {
  const path = `${bucket}/${key}`;
  const headers = {
    "x-amz-copy-source": `${encodePath(path)}?versionId=${uriEncode(versionId ?? "null")}`,
    [KEEP_HEADER]: "true",
    ...(ifDeleted && { "if-none-match": "*" }),
  };
  await fetchXml({ method: "PUT", path, headers }).catch(ifTaken("It was stored again meanwhile."));
}
