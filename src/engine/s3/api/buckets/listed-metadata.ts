/**
 * The elements that MinIO's `metadata=true` adds to each entry of a listing. As in MinIO, a caller
 * sees an object's tags and headers only if it may read them from the object itself.
 */
import type { ListedObject } from "../../metadata/listing.ts";
import { objectRow, versionIdOf } from "../../metadata/schema.ts";
import type { Permissions } from "../access/permissions.ts";
import { element, leaf } from "../body/xml.ts";
import { setEncryptionHeaders } from "../data/encryption.ts";
import { CONTENT_HEADERS, taggingText } from "../objects/attributes.ts";

/** Matches the header names that XML allows as the name of an element. */
const XML_NAME = /^[\w.-]+$/;

/** Spells a header's name as MinIO does. Its clients look names up with their case. */
const listedName = (name: string): string =>
  CONTENT_HEADERS.includes(name) ? name : name.replace(/(?<=^|-)[a-z]/g, (c) => c.toUpperCase());

/** Decodes a stored header's value, which has one character for each byte of UTF-8. */
const listedValue = (value: string): string =>
  new TextDecoder().decode(Uint8Array.from(value, (char) => char.charCodeAt(0)));

export function metadataXml(
  permissions: Permissions,
  { key, row }: ListedObject,
  isByVersion: boolean,
): string {
  const version = objectRow.decode(row.value);
  const named = { key, versionId: isByVersion ? versionIdOf(version) : null };
  const tags = taggingText(version.tags);
  const showsTags = tags !== "" && permissions.allows({ action: "GetObjectTagging", ...named });
  const tagsXml = showsTags ? leaf("UserTags", tags) : "";
  if (!permissions.allows({ action: "GetObject", ...named })) return tagsXml;
  const headers: Record<string, string> = { "content-type": "binary/octet-stream" };
  for (const { name, value } of version.headers) if (XML_NAME.test(name)) headers[name] = value;
  setEncryptionHeaders({ responseHeaders: headers }, version.encryption);
  const fields = Object.entries(headers).map(([name, value]) =>
    leaf(listedName(name), listedValue(value)),
  );
  return element("UserMetadata", ...fields) + tagsXml;
}
