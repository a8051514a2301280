/**
 * Reads every version for a deep audit, and compares its bytes with its record.
 */
import type { IncomingMessage } from "node:http";
import { lenientText } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Auditor } from "../../s3/audit/auditor.ts";
import { versionName } from "../../s3/audit/findings.ts";
import type { RecordedVersion } from "../../s3/audit/versions.ts";
import { objectDigest, PieceHasher, parseParts } from "../../s3/metadata/audit/record.ts";
import { isRefusedAs, isS3NotFound, webPageError, withRetries } from "../retry.ts";
import type { S3ClientRequest } from "../s3.ts";
import { type AuditGateway, fetchAuditBytes, uncachedGet } from "./records.ts";

const READS_AT_ONCE = 8;
/** After this many consecutive objects are refused, the audit considers the gateway down. */
const REFUSED_COUNT_MAX = 16;

/** The number of versions that were hashed, and of those skipped for a customer key or a concurrent write. */
export type DeepCounts = { readonly hashed: number; readonly skipped: number };

type Deep = {
  readonly auditor: Auditor;
  /** The object versions that were already reported as missing from the listing. They are not read. */
  readonly gone: ReadonlySet<RecordedVersion>;
  readonly obstacles: EngineError[];
  readRecords(): Promise<void>;
};

const NOT_ASKED = new EngineError("UNAVAILABLE", "the remaining objects were not read");

/** What is wrong with a version, unless a client has changed it meanwhile. */
type Wrong = { readonly how: string; readonly evidence?: string };
type Doubts = Map<RecordedVersion, Wrong | EngineError>;

/** Recognises a proxy's error page: HTML without the ETag that a stored page would have. */
const isProxyPage = ({ headers }: IncomingMessage): boolean =>
  headers["etag"] === undefined && headers["content-type"]?.startsWith("text/html") === true;

/**
 * Downloads into `hasher`, and returns the bytes read, which may exceed `size`. A gateway that finds
 * lost data can only close the connection, and names the cause when the rest is requested.
 */
async function download(
  gateway: AuditGateway,
  ask: () => S3ClientRequest,
  hasher: PieceHasher,
  size: number,
): Promise<number | Wrong> {
  const { client } = gateway;
  let at = 0;
  /** Resumes the download. Returns null if it broke again after some progress. */
  const readOn = async (): Promise<number | Wrong | null> => {
    const from = at;
    try {
      const headers = from === 0 ? {} : { range: `bytes=${from}-` };
      const response = await client.send({ ...ask(), headers });
      if (isProxyPage(response)) {
        response.destroy();
        throw webPageError();
      }
      // A proxy may ignore the range.
      let repeatedCount = response.statusCode === 200 ? from : 0;
      for await (const data of client.pieces(response)) {
        const rest = data.subarray(repeatedCount);
        repeatedCount -= data.length - rest.length;
        hasher.update(rest);
        at += rest.length;
        if (at > size) break;
      }
      return at;
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      if (at > from) return at === size ? at : null;
      if (isS3NotFound(error)) return { how: "it cannot be found" };
      if (!isRefusedAs(error, "unreadable")) throw error;
      return { how: "the cluster finds no intact copy of its data" };
    }
  };
  for (;;) {
    const outcome = await withRetries(gateway, readOn);
    if (outcome !== null) return outcome;
  }
}

/** Hashes an object version, and returns null if it matches its audit record. Without `isById`, it is read by key. */
async function check(
  gateway: AuditGateway,
  recorded: RecordedVersion,
  isById: boolean,
): Promise<Wrong | null> {
  const { key, version, seq, size = 0, parts, sha256 } = recorded;
  const list = { "cairn-audit": "", parts: String(seq) };
  const pieces =
    parts === undefined
      ? []
      : parseParts(lenientText(await fetchAuditBytes(gateway, list)), recorded);
  if (pieces === null) return { how: "its list of parts differs" };
  const hasher = new PieceHasher(pieces.map(({ size }) => size));
  const query = isById ? { versionId: version } : {};
  const ask = (): S3ClientRequest => uncachedGet(`${gateway.bucket}/${key}`, query);
  const read = await download(gateway, ask, hasher, size);
  if (typeof read !== "number") return read;
  const digest = objectDigest(hasher.finish(), parts !== undefined);
  if (read === size && digest === sha256) return null;
  return { how: "its bytes differ", evidence: read > size ? "longer" : `${digest}` };
}

/** Checks the versions, and then reads the new records, which may explain a mismatch. */
async function doubtsAbout(
  gateway: AuditGateway,
  { readRecords }: Deep,
  versions: readonly RecordedVersion[],
  isById: (recorded: RecordedVersion) => boolean,
): Promise<Doubts> {
  const queue = versions.entries();
  const doubts: Doubts = new Map();
  let refusedCount = 0;
  const work = async (): Promise<void> => {
    for (const [at, recorded] of queue) {
      gateway.progress?.(() => `${gateway.bucket}: hashed ${at} of ${versions.length} versions`);
      const checkOnce = (): Promise<Wrong | null> => check(gateway, recorded, isById(recorded));
      // A mismatch is checked again, since one bad download proves nothing.
      const doubt = await checkOnce()
        .then((wrong) => wrong && checkOnce())
        .catch((error: unknown) => {
          if (!(error instanceof EngineError)) throw error;
          return new EngineError(error.code, `reading ${versionName(recorded)}: ${error.message}`);
        });
      if (doubt !== null) doubts.set(recorded, doubt);
      if (refusedCount >= REFUSED_COUNT_MAX) return;
      refusedCount = doubt instanceof EngineError ? refusedCount + 1 : 0;
    }
  };
  await Promise.all(Array.from({ length: READS_AT_ONCE }, work));
  for (const [, recorded] of queue) doubts.set(recorded, NOT_ASKED);
  if (doubts.size > 0) await readRecords();
  return doubts;
}

/** Hashes every version. The newest is read by key, as clients do, or by its ID if it was overwritten meanwhile. */
export async function hashAllVersions(gateway: AuditGateway, deep: Deep): Promise<DeepCounts> {
  const { auditor, gone } = deep;
  auditor.watch();
  const covered = auditor.covered();
  const objects = auditor.known.all().filter((each) => each.etag !== undefined && !gone.has(each));
  const readable = objects.filter(({ sha256 }) => sha256 !== undefined);
  const doubts = await doubtsAbout(gateway, deep, readable, (each) => covered.has(each));
  const overtaken = [...doubts.keys()].filter(
    (each) => !covered.has(each) && auditor.hasKeyChanged(each.key) && !auditor.hasChanged(each),
  );
  for (const each of overtaken) doubts.delete(each);
  for (const [each, doubt] of await doubtsAbout(gateway, deep, overtaken, () => true))
    doubts.set(each, doubt);
  const standing = [...doubts].filter(([each]) => !auditor.hasChanged(each));
  const refusals = new Set<EngineError>();
  for (const [each, doubt] of standing.sort(([a], [b]) => a.seq - b.seq)) {
    if (doubt instanceof EngineError) refusals.add(doubt);
    else {
      const message = `${versionName(each)} is not what record ${each.seq} stored: ${doubt.how}`;
      const evidence = `${message} ${doubt.evidence}`;
      auditor.findings.add("different", message, { ...each, evidence });
    }
  }
  for (const each of refusals) deep.obstacles.push(each);
  const hashed = readable.length - doubts.size;
  return { hashed, skipped: objects.length - hashed - standing.length };
}
