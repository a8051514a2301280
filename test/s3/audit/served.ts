/** What a gateway answers from the leader's rows and a map of chunks, for the requests of an audit. */

import { fromUtf8, joinBytes, utf8 } from "../../../src/engine/base/bytes.ts";
import { HttpRefusal } from "../../../src/engine/client/retry.ts";
import type { S3ClientRequest } from "../../../src/engine/client/s3.ts";
import { spawn } from "../../../src/engine/host/task.ts";
import { listBucket, listBucketVersions } from "../../../src/engine/s3/api/buckets/list.ts";
import { ListBudget } from "../../../src/engine/s3/api/buckets/list-budget.ts";
import type { S3Call } from "../../../src/engine/s3/api/call.ts";
import { chunkSpans, locateData } from "../../../src/engine/s3/chunks/transfer/reader.ts";
import { partsText } from "../../../src/engine/s3/metadata/audit/record.ts";
import { auditOf } from "../../../src/engine/s3/metadata/audit/trail.ts";
import { findVersion } from "../../../src/engine/s3/metadata/objects.ts";
import type { S3Rows } from "../../../src/engine/s3/metadata/rows.ts";
import {
  bucketRow,
  digestsRow,
  type ObjectVersion,
  rowKeys,
} from "../../../src/engine/s3/metadata/schema.ts";
import { reasonOfRefusal } from "../../../src/engine/s3/protocol/errors.ts";

export type Chunks = Map<string, Uint8Array>;
/** `pageCount`: the entries on a page of a listing or of the records. */
export type Held = { readonly rows: S3Rows; readonly chunks: Chunks; readonly pageCount: number };

export function refusal(status: number, s3Code: string | null, text = "", retryAfterMs = 0) {
  const code = status === 404 ? "NOT_FOUND" : status === 503 ? "UNAVAILABLE" : "FAILED";
  const answer = { status, s3Code, retryAfterMs, reason: reasonOfRefusal(s3Code, text) };
  return new HttpRefusal({ code, message: `${s3Code}: ${text}` }, answer);
}

/** The bytes of each part, or of the whole version. */
export function piecesOf({ rows, chunks }: Held, version: ObjectVersion): Uint8Array[] {
  const { parts, inline } = locateData(rows, version);
  if (inline !== null) return [inline.subarray(0, version.size)];
  return chunkSpans(parts ?? [version], 0, version.size).map(({ id, size, from, to }) => {
    const bytes = chunks.get(id);
    if (bytes?.length !== size) throw refusal(500, "InternalError", "CHUNK_UNREADABLE");
    return bytes.subarray(from, to);
  });
}

/** The name of the answer, and its body. A damaged row gives 500, as on a node. */
export function serve(held: Held, ask: S3ClientRequest): [name: string, body: Uint8Array] {
  try {
    return answer(held, ask);
  } catch (error) {
    throw error instanceof HttpRefusal ? error : refusal(500, "InternalError", String(error));
  }
}

function answer(held: Held, { path, query = {} }: S3ClientRequest): [string, Uint8Array] {
  const { rows, pageCount } = held;
  const bucket = rows.get(rowKeys.bucket("docs"), bucketRow);
  if (bucket === null) throw refusal(404, "NoSuchBucket");
  if (path !== "docs") {
    const found = findVersion(rows, bucket, path.slice("docs/".length), query["versionId"] ?? null);
    if (found === null || found.version.isMarker) throw refusal(404, "NoSuchKey");
    return ["object", joinBytes(piecesOf(held, found.version))];
  }
  if (!("cairn-audit" in query)) {
    const call = {
      query: new Map(Object.entries({ ...query, "max-keys": String(pageCount) })),
      bucket,
      read: (work: (rows: S3Rows) => unknown) => work(rows),
      services: { listBudget: new ListBudget({ timer: () => () => {} }) },
    } as unknown as S3Call;
    const isVersions = "versions" in query;
    const { body } = spawn((isVersions ? listBucketVersions : listBucket)(call)).result();
    return [isVersions ? "listing" : "objects", utf8(body as string)];
  }
  const audit = auditOf(rows, bucket.id);
  if (audit === null) throw refusal(404, "NoSuchAudit");
  if ("parts" in query) {
    const row = rows.get(rowKeys.recordParts(bucket.id, Number(query["parts"])), digestsRow);
    return ["parts", utf8(partsText(row?.digests ?? []))];
  }
  const { id, phase, first, count, logged } = audit;
  const head = `${JSON.stringify({ id, phase, first, count, logged })}\n`;
  if (query["from"] === undefined) return ["state", utf8(head)];
  const from = rowKeys.record(bucket.id, Number(query["from"]));
  const page = rows.page(rowKeys.recordTexts(bucket.id), from, pageCount);
  return ["records", joinBytes([utf8(head), ...page.flatMap(({ value }) => [value, utf8("\n")])])];
}

export const textOf = (held: Held, ask: Omit<S3ClientRequest, "method">): string =>
  fromUtf8(serve(held, { method: "GET", ...ask })[1]);
