/**
 * ListObjects (both versions), ListObjectVersions and ListMultipartUploads. Each page is read from one
 * version of the metadata. A worker thread lists whatever exceeds the main thread's budget
 * (docs/design/lanes.md).
 */

import { fromUtf8, utf8 } from "../../../base/bytes.ts";
import type { Task } from "../../../host/task.ts";
import type { LargeRead } from "../../../paxos/services/large-read.ts";
import { FORMAT_KEY, parseUploadId, uploadIdOf } from "../../metadata/format.ts";
import {
  type ListedObject,
  type ListedUpload,
  type ListedVersion,
  type ListingPage,
  type ListQuery,
  listObjects,
  listUploads,
  listVersions,
} from "../../metadata/listing.ts";
import { SEARCH_PARAM } from "../../metadata/name-search.ts";
import { findVersion } from "../../metadata/objects.ts";
import { keyRangesFor, S3Rows } from "../../metadata/rows.ts";
import {
  decodeHead,
  OBJECT_KEY_BYTES_MAX,
  type ObjectHead,
  parseStampId,
  rowKeys,
  versionIdOf,
} from "../../metadata/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import { encodePath, parseS3Count, type S3Response } from "../../protocol/request.ts";
import { Permissions } from "../access/permissions.ts";
import { yieldToLoop } from "../body/long-lists.ts";
import { documentResponse, element, escapeXml, isoTime, leaf, xmlDocument } from "../body/xml.ts";
import type { S3Call } from "../call.ts";
import { OWNER, storageClassOf } from "../objects/attributes.ts";
import { uploadXml } from "../objects/multipart.ts";
import { checkVersionId } from "../objects/object-read.ts";
import { type ListBudget, PAGE_COST_MAX } from "./list-budget.ts";
import { metadataXml } from "./listed-metadata.ts";

const PAGE_MAX = 1_000;
/** An entry with metadata costs about this many plain ones, since it is decoded and authorised. */
const METADATA_COST = 4;
/** A page of a search ends after some ten thousand keys, however few it has found. */
const SEARCH_COST_MAX = 15_000;
const OWNER_XML = element("Owner", OWNER);

/** The parameters of one listing page. */
type PageRequest = {
  readonly kind: "objects" | "versions" | "uploads";
  readonly bucketName: string;
  readonly given: S3Call["query"];
  readonly query: ListQuery;
  /** The XML that the main thread has already written for this page, and the query for the remaining entries. */
  readonly begun: { readonly written: Written; readonly rest: ListQuery } | null;
  /** Writes further elements of an object. A request that has it stays on the main thread. */
  readonly describe?: (entry: ListedObject) => string;
};

/** The XML of some entries and common prefixes, and how many they are together. */
type Written = { readonly entries: string; readonly prefixes: string; readonly count: number };
type WrittenPage<Entry> = Written & Pick<ListingPage<Entry>, "next" | "passedCount">;

/** The parameters that all listings share. */
function queryOf(
  call: S3Call,
  countName: string,
  marker: string,
  stampMarker: number | null,
): ListQuery {
  const given = call.query;
  if ((given.get("encoding-type") ?? "url") !== "url")
    throw new S3Error("InvalidArgument", "encoding-type must be url.");
  const prefix = given.get("prefix") ?? "";
  const delimiter = given.get("delimiter") ?? "";
  if (utf8(prefix).length > OBJECT_KEY_BYTES_MAX || utf8(marker).length > OBJECT_KEY_BYTES_MAX)
    throw new S3Error("KeyTooLongError");
  if (prefix.includes("\0")) throw new S3Error("InvalidArgument", "The prefix contains a NUL.");
  const countMax = Math.min(parseS3Count(countName, given.get(countName)) ?? PAGE_MAX, PAGE_MAX);
  const query = { bucket: call.bucket.id, prefix, delimiter, marker, stampMarker, countMax };
  const search = given.get(SEARCH_PARAM);
  if (search === undefined) return query;
  if (delimiter !== "")
    throw new S3Error("InvalidArgument", `${SEARCH_PARAM} cannot be used with a delimiter.`);
  return { ...query, search, costMax: SEARCH_COST_MAX };
}

/** Builds the XML elements that all kinds of listing share. */
class Listing {
  readonly request: PageRequest;
  readonly hasOwner: boolean;
  private readonly isEncoded: boolean;
  /** Caches the last formatted time, since adjacent entries were often written in the same second. */
  private lastTime = { second: -1, text: "" };

  constructor(request: PageRequest) {
    const { given } = request;
    this.request = request;
    this.hasOwner = !given.has("list-type") || given.get("fetch-owner") === "true";
    this.isEncoded = given.has("encoding-type");
  }

  /** An element that holds a key or a part of one. */
  key(name: string, text: string | undefined): string {
    return text === undefined ? "" : `<${name}>${this.keyText(text)}</${name}>`;
  }

  time(ms: number): string {
    const second = Math.floor(ms / 1_000);
    if (second !== this.lastTime.second) this.lastTime = { second, text: isoTime(ms) };
    return this.lastTime.text;
  }

  object(entry: ListedObject, head: ObjectHead): string {
    return `<Key>${this.keyText(entry.key)}</Key><LastModified>${this.time(head.modifiedMs)}</LastModified><ETag>&quot;${head.etag}&quot;</ETag><Size>${head.size}</Size><StorageClass>${storageClassOf(head)}</StorageClass>${this.request.describe?.(entry) ?? ""}`;
  }

  /** Writes a page's common elements. ListObjects v1 clears `isPrefixEncoded`: its clients do not decode the prefix. */
  frame({ prefixes, next, passedCount }: WrittenPage<unknown>, isPrefixEncoded = true): string {
    const { prefix, delimiter, search } = this.request.query;
    return (
      (isPrefixEncoded ? this.key("Prefix", prefix) : leaf("Prefix", prefix)) +
      this.key("Delimiter", delimiter === "" ? undefined : delimiter) +
      leaf("EncodingType", this.isEncoded ? "url" : null) +
      leaf("IsTruncated", next !== null) +
      leaf("PassedCount", search === undefined ? null : passedCount) +
      prefixes
    );
  }

  private keyText(text: string): string {
    if (!this.isEncoded) return escapeXml(text);
    return /^[\w./-]*$/.test(text) ? text : encodePath(text);
  }
}

function markerOfToken(token: string): string {
  try {
    return fromUtf8(Uint8Array.fromBase64(token, { alphabet: "base64url" }));
  } catch {
    throw new S3Error("InvalidArgument", "The continuation token is not valid.");
  }
}

export function listBucket(call: S3Call): Task<S3Response> {
  const { query } = call;
  const type = query.get("list-type");
  if (type !== undefined && type !== "2") throw new S3Error("InvalidArgument", "Bad list-type.");
  const token = query.get("continuation-token");
  const marker =
    type === "2" && token
      ? markerOfToken(token)
      : query.get(type === "2" ? "start-after" : "marker");
  return respond(call, "objects", queryOf(call, "max-keys", marker ?? "", null));
}

const objectXml = (listing: Listing, entry: ListedObject): string =>
  `<Contents>${listing.object(entry, decodeHead(entry.row.value))}${listing.hasOwner ? OWNER_XML : ""}</Contents>`;

function objectsXml(listing: Listing, page: WrittenPage<ListedObject>): string {
  const { request } = listing;
  const { given, query } = request;
  const isV2 = given.has("list-type");
  const next = page.next?.marker;
  const paging = isV2
    ? [
        leaf("KeyCount", page.count),
        leaf("ContinuationToken", given.get("continuation-token")),
        leaf(
          "NextContinuationToken",
          next && utf8(next).toBase64({ alphabet: "base64url", omitPadding: true }),
        ),
        listing.key("StartAfter", given.get("start-after")),
      ]
    : [
        listing.key("Marker", query.marker),
        listing.key(
          "NextMarker",
          query.delimiter === "" && query.search === undefined ? undefined : next,
        ),
      ];
  return xmlDocument(
    "ListBucketResult",
    leaf("Name", request.bucketName),
    leaf("MaxKeys", query.countMax),
    ...paging,
    listing.frame(page, isV2),
    page.entries,
  );
}

export function listBucketVersions(call: S3Call): Task<S3Response> {
  const marker = call.query.get("key-marker") ?? "";
  const idMarker = checkVersionId(call.query.get("version-id-marker") || null);
  if (idMarker !== null && marker === "")
    throw new S3Error("InvalidArgument", "version-id-marker needs a key-marker.");
  // If the "null" version was deleted since the last page, its key is listed again from the start.
  const stamp =
    idMarker === "null"
      ? (call.read((rows) => findVersion(rows, call.bucket, marker, idMarker))?.version.stamp ??
        Number.MAX_SAFE_INTEGER)
      : parseStampId(idMarker ?? "");
  return respond(call, "versions", queryOf(call, "max-keys", marker, stamp));
}

function versionXml(listing: Listing, entry: ListedVersion): string {
  const { key, head, isLatest } = entry;
  const version = `<VersionId>${versionIdOf(head)}</VersionId><IsLatest>${isLatest}</IsLatest>${OWNER_XML}`;
  return head.isMarker
    ? `<DeleteMarker>${listing.key("Key", key)}<LastModified>${listing.time(head.modifiedMs)}</LastModified>${version}</DeleteMarker>`
    : `<Version>${listing.object(entry, head)}${version}</Version>`;
}

function versionsXml(listing: Listing, page: WrittenPage<ListedVersion>): string {
  const { request } = listing;
  return xmlDocument(
    "ListVersionsResult",
    leaf("Name", request.bucketName),
    leaf("MaxKeys", request.query.countMax),
    listing.key("KeyMarker", request.query.marker),
    leaf("VersionIdMarker", request.given.get("version-id-marker") ?? ""),
    listing.key("NextKeyMarker", page.next?.marker),
    leaf("NextVersionIdMarker", page.next?.entry && versionIdOf(page.next.entry.head)),
    listing.frame(page),
    page.entries,
  );
}

export function listBucketUploads(call: S3Call): Task<S3Response> {
  const marker = call.query.get("key-marker") ?? "";
  const stamp = parseUploadId(call.query.get("upload-id-marker") ?? "");
  return respond(call, "uploads", queryOf(call, "max-uploads", marker, stamp));
}

const listedUploadXml = (
  listing: Listing,
  { key, id, upload }: ListedUpload,
  rows: S3Rows,
): string =>
  element(
    "Upload",
    listing.key("Key", key),
    leaf("UploadId", uploadIdOf(rows, id)),
    leaf("Initiated", listing.time(upload.begunMs)),
    uploadXml(upload),
  );

function uploadsXml(listing: Listing, page: WrittenPage<ListedUpload>, rows: S3Rows): string {
  const { request } = listing;
  return xmlDocument(
    "ListMultipartUploadsResult",
    leaf("Bucket", request.bucketName),
    leaf("MaxUploads", request.query.countMax),
    listing.key("KeyMarker", request.query.marker),
    leaf("UploadIdMarker", request.given.get("upload-id-marker") ?? ""),
    listing.key("NextKeyMarker", page.next?.marker),
    leaf("NextUploadIdMarker", page.next?.entry && uploadIdOf(rows, page.next.entry.id)),
    listing.frame(page),
    page.entries,
  );
}

type Kind<Entry> = {
  /** The key prefixes of the rows that this kind of listing reads. */
  readonly starts: readonly ((bucket: number, prefix: string) => Uint8Array)[];
  list(rows: S3Rows, query: ListQuery): ListingPage<Entry>;
  stampOf(entry: Entry): number | null;
  entry(listing: Listing, entry: Entry, rows: S3Rows): string;
  document(listing: Listing, page: WrittenPage<Entry>, rows: S3Rows): string;
};
type Keyed = { readonly key: string };

const KINDS: Readonly<Record<PageRequest["kind"], Kind<Keyed>>> = {
  objects: {
    starts: [rowKeys.current],
    list: listObjects,
    stampOf: () => null,
    entry: objectXml,
    document: objectsXml,
  } satisfies Kind<ListedObject>,
  versions: {
    starts: [rowKeys.current, rowKeys.olderFrom],
    list: listVersions,
    stampOf: ({ head }: ListedVersion) => head.stamp,
    entry: versionXml,
    document: versionsXml,
  } satisfies Kind<ListedVersion>,
  uploads: {
    starts: [rowKeys.uploadsFrom],
    list: listUploads,
    stampOf: ({ id }: ListedUpload) => id,
    entry: listedUploadXml,
    document: uploadsXml,
  } satisfies Kind<ListedUpload>,
};

/** Appends the XML of a page's entries to the XML that the main thread has already written. */
function write(listing: Listing, page: ListingPage<Keyed>, rows: S3Rows): Written {
  const { kind, begun } = listing.request;
  const { entry } = KINDS[kind];
  let { entries = "", prefixes = "", count = 0 } = begun?.written ?? {};
  for (const each of page.entries) entries += entry(listing, each, rows);
  for (const each of page.prefixes)
    prefixes += element("CommonPrefixes", listing.key("Prefix", each));
  count += page.entries.length + page.prefixes.length;
  return { entries, prefixes, count };
}

function documentOf(request: PageRequest, page: ListingPage<Keyed>, rows: S3Rows): string {
  const listing = new Listing(request);
  return KINDS[request.kind].document(
    listing,
    { ...write(listing, page, rows), next: page.next, passedCount: page.passedCount },
    rows,
  );
}

/** Starts a listing page on the main thread. Returns the finished XML, or a request for a worker to finish it. */
function beginPage(request: PageRequest, rows: S3Rows, budget: ListBudget): string | PageRequest {
  const { query } = request;
  if (budget.isSpent || query.search !== undefined) return request;
  const { list, stampOf } = KINDS[request.kind];
  const page = list(rows, { ...query, costMax: PAGE_COST_MAX });
  budget.spend(page.cost);
  const countMax = query.countMax - page.entries.length - page.prefixes.length;
  if (page.next === null || countMax === 0) return documentOf(request, page, rows);
  const { marker, entry } = page.next;
  const rest = { ...query, marker, stampMarker: entry && stampOf(entry), countMax };
  return { ...request, begun: { written: write(new Listing(request), page, rows), rest } };
}

const pageRead: LargeRead<PageRequest, Uint8Array> = {
  name: "s3.page",
  spansOf: ({ kind, query }) =>
    keyRangesFor(
      ...KINDS[kind].starts.map((startOf) => startOf(query.bucket, query.prefix)),
      FORMAT_KEY,
      rowKeys.upgraded(),
    ),
  // biome-ignore lint/correctness/useYield: a page is one step
  *run({ view, version }, request) {
    const rows = new S3Rows(view, version);
    return utf8(
      documentOf(
        request,
        KINDS[request.kind].list(rows, request.begun?.rest ?? request.query),
        rows,
      ),
    );
  },
};

export const READS = [pageRead];

/**
 * Responds with a page that has each object's metadata. Only the main thread can authorise that, so the
 * page waits for its budget, is authorised again, and may be shorter than the client allows.
 */
function* respondWithMetadata(call: S3Call, request: PageRequest): Task<S3Response> {
  const { kind, query } = request;
  const { listBudget } = call.services;
  while (listBudget.isSpent) yield* yieldToLoop(call);
  const permissions = new Permissions(call);
  const action = kind === "versions" ? "ListBucketVersions" : "ListBucket";
  permissions.require({ action, key: call.query.get("prefix") });
  const isByVersion = kind === "versions" && call.bucket.versioning !== "";
  const describe = (entry: ListedObject): string => metadataXml(permissions, entry, isByVersion);
  return call.read((rows) => {
    const page = KINDS[kind].list(rows, { ...query, costMax: PAGE_COST_MAX / METADATA_COST });
    listBudget.spend(page.cost * METADATA_COST);
    return documentResponse(documentOf({ ...request, describe }, page, rows));
  });
}

/** Responds with a listing page. Both threads read the metadata version on which the request was authorised. */
function* respond(call: S3Call, kind: PageRequest["kind"], query: ListQuery): Task<S3Response> {
  const request = { kind, bucketName: call.bucketName, given: call.query, query, begun: null };
  if (kind !== "uploads" && call.query.get("metadata") === "true")
    return yield* respondWithMetadata(call, request);
  const begun = call.read((rows) => beginPage(request, rows, call.services.listBudget));
  return documentResponse(
    typeof begun === "string" ? begun : yield* call.services.large(pageRead, begun),
  );
}
