/**
 * Lists objects and versions a page at a time, and deletes them in pages.
 */
import { element, leaf, type XmlElement } from "../../s3/api/body/xml.ts";
import type { ResultPage } from "../parts/state.ts";
import { readXml } from "./read-xml.ts";
import { RequestFailure } from "./send.ts";
import { callS3, fetchXml } from "./session.ts";
import type { StringMap } from "./sign.ts";

export type ObjectEntry = {
  readonly key: string;
  readonly kind: "folder" | "object" | "marker";
  readonly size: number;
  readonly modified: string | null;
  readonly versionId: string | null;
  readonly isLatest: boolean;
};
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
    versionId: xml.text("VersionId"),
    isLatest: xml.text("IsLatest") !== "false",
  };
}

export async function listPage(
  { bucket, prefix, hasVersions }: ListingScope,
  more: StringMap,
): Promise<ResultPage<ObjectEntry, StringMap>> {
  const kind: StringMap = hasVersions ? { versions: "" } : { "list-type": "2" };
  const query = { ...kind, prefix, "encoding-type": "url", "max-keys": "100", ...more };
  const { responseText } = await callS3({ path: bucket, query });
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
  return { items: all.map(entryIn), next: xml.flag("IsTruncated") ? next : null };
}

/** Yields pages of the selected objects, and of all objects below the selected folders. */
export async function* listSelectedPages(
  bucket: string,
  chosen: readonly ObjectEntry[],
  hasVersions: boolean,
  signal: AbortSignal,
): AsyncGenerator<readonly ObjectEntry[]> {
  const isListed = ({ kind }: ObjectEntry): boolean => kind === "folder" || hasVersions;
  yield chosen.flatMap((entry) =>
    isListed(entry) || entry.kind === "marker" ? [] : { ...entry, versionId: null },
  );
  for (const { key, kind } of chosen.filter(isListed))
    for (let from: StringMap | null = {}; from !== null; ) {
      signal.throwIfAborted();
      const page = await listPage(
        { bucket, prefix: key, hasVersions },
        { ...from, "max-keys": "1000" },
      );
      const items = page.items.filter((each) => kind === "folder" || each.key === key);
      from = items.length < page.items.length ? null : page.next;
      yield items;
    }
}

/**
 * The ACL for an object that replaces these versions (null is the current one): public only if all of
 * them are. Without an ACL, a public bucket would expose the object. An unreadable ACL counts as
 * private.
 */
export async function aclForReplacement(
  path: string,
  ...versions: (string | null)[]
): Promise<string> {
  const found = versions.map((versionId) =>
    fetchXml({ path, query: { acl: "", ...(versionId && { versionId }) } }).then(
      (xml) => xml.child("AccessControlList")?.all("Grant").some(isForAll) === true,
      (error: unknown) => (error instanceof RequestFailure && error.status === 404 ? [] : false),
    ),
  );
  const arePublic = (await Promise.all(found)).flat();
  return arePublic.length > 0 && arePublic.every(Boolean) ? "public-read" : "private";
}

const isForAll = (grant: XmlElement): boolean =>
  grant.child("Grantee")?.text("URI")?.endsWith("/AllUsers") === true;

/** Deletes the entries in one DeleteObjects request. If some are refused, throws an error that names the first. */
export async function deleteEntries(
  bucket: string,
  entries: readonly ObjectEntry[],
): Promise<void> {
  if (entries.length === 0) return;
  const objects = entries.map(({ key, versionId }) =>
    element("Object", leaf("Key", key), leaf("VersionId", versionId)),
  );
  const body = element("Delete", leaf("Quiet", true), ...objects);
  const result = await fetchXml({ method: "POST", path: bucket, query: { delete: "" }, body });
  const [first, ...others] = result.all("Error");
  if (first === undefined) return;
  const { message } = new RequestFailure(403, first.required("Code"), first.required("Message"));
  const more = others.length === 0 ? "" : ` and ${others.length} more`;
  throw new Error(`${first.text("Key")}${more} could not be deleted. ${message}`);
}
