/**
 * Lists a bucket's versions and its objects for an audit, as any S3 client would. The answers are
 * untrusted. Every audit lists the whole bucket, so this is its hot path.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { lenientText, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { malformedXml, parseXml, type XmlElement } from "../../s3/api/body/xml.ts";
import { unquoteEtag } from "../../s3/api/objects/attributes.ts";
import type { Auditor } from "../../s3/audit/auditor.ts";
import {
  compareObjects,
  compareVersions,
  type VersionListingEntry,
} from "../../s3/audit/comparison.ts";
import type { RecordedVersion } from "../../s3/audit/versions.ts";
import { S3Error } from "../../s3/protocol/errors.ts";
import { isS3NotFound } from "../retry.ts";
import { type AuditGateway, fetchAuditBytes } from "./records.ts";

/** The plausible listing entries per audit record. A key repeats if a page's marker is deleted, but not this often. */
const LISTED_PER_RECORD_MAX = 4;
/** The report names up to this many objects that no record accounts for. */
const PLANTED_COUNT_MAX = 100_000;

type Query = Readonly<Record<string, string>>;
type Kind = {
  readonly name: string;
  readonly root: string;
  readonly query: Query;
  next(frame: XmlElement): Query;
};

const VERSIONS: Kind = {
  name: "versions",
  root: "ListVersionsResult",
  query: { versions: "" },
  next: (frame) => ({
    "key-marker": decodeURIComponent(frame.required("NextKeyMarker")),
    "version-id-marker": frame.text("NextVersionIdMarker") ?? "",
  }),
};
const OBJECTS: Kind = {
  name: "objects",
  root: "ListBucketResult",
  query: { "list-type": "2" },
  next: (frame) => ({ "continuation-token": frame.required("NextContinuationToken") }),
};

const ENTRY_NAMES = ["Version", "DeleteMarker", "Contents"];
const FIRST_ENTRY = new RegExp(`<(?:${ENTRY_NAMES.join("|")})>`);
/** Matches a listing entry in the form that Cairn writes. It is several times faster than the XML parser. */
const USUAL_ENTRY = new RegExp(
  `<(${ENTRY_NAMES.join("|")})><Key>([^<&]*)</Key><LastModified>([^<&]*)</LastModified>` +
    "(?:<ETag>&quot;([^<&]*)&quot;</ETag><Size>(\\d+)</Size><StorageClass>\\w*</StorageClass>)?" +
    "(?:<VersionId>([^<&]*)</VersionId><IsLatest>(true|false)</IsLatest>" +
    "<Owner><ID>[^<]*</ID><DisplayName>[^<]*</DisplayName></Owner>)?</\\1>",
  "y",
);

const secondsOf = (date: string): number => Math.floor(Date.parse(date) / 1_000) || 0;

/** Splits a listing into the text of its entries and the surrounding XML. */
function split(text: string, root: string): { entries: string; frame: XmlElement } {
  const to = text.lastIndexOf(`</${root}>`);
  const found = text.search(FIRST_ENTRY);
  const from = found < 0 ? to : found;
  const frame = parseXml(utf8(text.slice(0, from) + text.slice(to)), root);
  return { entries: text.slice(from, to), frame };
}

function listedIn(entries: string): VersionListingEntry[] {
  const listed: VersionListingEntry[] = [];
  for (USUAL_ENTRY.lastIndex = 0; USUAL_ENTRY.lastIndex < entries.length;) {
    const match = USUAL_ENTRY.exec(entries);
    if (match === null) return listedInXml(parseXml(utf8(`<Page>${entries}</Page>`), "Page"));
    const [, , key = "", date = "", etag, size, version = "", isLatest] = match;
    listed.push({
      key: key.includes("%") ? decodeURIComponent(key) : key,
      version,
      isLatest: isLatest === "true",
      size: size === undefined ? undefined : Number(size),
      etag,
      dateS: secondsOf(date),
    });
  }
  return listed;
}

const listedInXml = (page: XmlElement): VersionListingEntry[] =>
  ENTRY_NAMES.flatMap((name) => page.all(name)).map((each) => {
    const size = each.text("Size");
    const etag = each.text("ETag");
    return {
      key: decodeURIComponent(each.required("Key")),
      version: each.text("VersionId") ?? "",
      isLatest: each.text("IsLatest") === "true",
      size: size === null ? undefined : Number(size),
      etag: etag === null ? undefined : unquoteEtag(etag),
      dateS: secondsOf(each.required("LastModified")),
    };
  });

/** Yields the pages of a listing, and prefetches the next one. Throws FRAME_CORRUPT. */
async function* pagesOf(gateway: AuditGateway, kind: Kind): AsyncGenerator<VersionListingEntry[]> {
  const ask = (markers: Query): Promise<Uint8Array> => {
    const body = fetchAuditBytes(gateway, { ...kind.query, "encoding-type": "url", ...markers });
    // The prefetched page is never awaited if the listing ends early.
    body.catch(() => undefined);
    return body;
  };
  try {
    for (let body: Promise<Uint8Array> | null = ask({}); body !== null;) {
      const { entries, frame } = split(lenientText(await body), kind.root);
      body = frame.required("IsTruncated") === "true" ? ask(kind.next(frame)) : null;
      await nextTurn();
      const listed = listedIn(entries);
      if (body !== null && listed.length === 0) throw malformedXml("A page is empty.");
      yield listed;
    }
  } catch (cause) {
    if (!(cause instanceof S3Error || cause instanceof URIError)) throw cause;
    const detail = `the bucket's listing is malformed: ${cause.message}`;
    throw new EngineError("FRAME_CORRUPT", detail, { cause });
  }
}

/**
 * Compares the bucket's listings with its audit records, and returns the recorded versions that are
 * missing. If a listing fails, it compares the part that it has before it throws.
 */
export async function compareListings(
  gateway: AuditGateway,
  auditor: Auditor,
  readRecords: () => Promise<void>,
): Promise<Set<RecordedVersion>> {
  const { bucket } = gateway;
  const list = async (kind: Kind, into: VersionListingEntry[]): Promise<void> => {
    const pageEnds = new Set<string>();
    const countMax = (): number => LISTED_PER_RECORD_MAX * auditor.count;
    for await (const page of pagesOf(gateway, kind)) {
      for (const each of page) into.push(each);
      gateway.progress?.(() => `${bucket}: listed ${into.length} ${kind.name}`);
      if (into.length > countMax()) await readRecords();
      if (into.length <= countMax()) continue;
      const last = JSON.stringify(page.at(-1));
      if (pageEnds.has(last) || into.length > countMax() + PLANTED_COUNT_MAX)
        throw new EngineError("UNAVAILABLE", `the listing of ${bucket} does not end`);
      pageEnds.add(last);
    }
  };
  const [versions, objects]: [VersionListingEntry[], VersionListingEntry[]] = [[], []];
  let isWhole = false;
  let failure: EngineError | null = null;
  auditor.watch();
  try {
    await list(VERSIONS, versions).catch(unlessBucketIsGone);
    isWhole = true;
    await list(OBJECTS, objects).catch(unlessBucketIsGone);
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    failure = error;
  }
  await readRecords();
  const gone = compareVersions(auditor, versions, isWhole);
  if (failure !== null) throw failure;
  compareObjects(auditor, versions, objects);
  return gone;
}

function unlessBucketIsGone(error: unknown): void {
  if (!isS3NotFound(error)) throw error;
}
