/**
 * Cairn's own S3 operations for audited buckets (docs/s3-audit.md): begin an audit, read its
 * records, and get the proof of an object.
 */
import { fromUtf8, joinBytes, utf8 } from "../../../base/bytes.ts";
import { sleep } from "../../../host/host.ts";
import type { Task } from "../../../host/task.ts";
import { leafHash } from "../../../log/format/merkle.ts";
import { objectProofText } from "../../audit/proof.ts";
import { signedLeafOf } from "../../audit/relay.ts";
import { partsText } from "../../metadata/audit/record.ts";
import { auditOf, hasAuditRecord } from "../../metadata/audit/trail.ts";
import { RAW_CODEC, type S3Rows } from "../../metadata/rows.ts";
import { type Audit, digestsRow, rowKeys } from "../../metadata/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import { parseS3Count, type S3Response } from "../../protocol/request.ts";
import { Permissions } from "../access/permissions.ts";
import type { S3Call } from "../call.ts";
import { targetVersion } from "../objects/object-read.ts";
import { newAuditKey, openAuditSeed } from "./keys.ts";
import { requireRecordAccess } from "./record-access.ts";

const PAGE_RECORDS = 2_000;
const PAGE_BYTES = 1_024 * 1_024;
const PROOF_WAIT_MS = 5_000;
const PROOF_POLL_MS = 50;
const NEWLINE = Uint8Array.of(10);

const textResponse = (body: string | Uint8Array, type = "text/plain"): S3Response => ({
  status: 200,
  headers: {
    "content-type": `${type}; charset=utf-8`,
    "x-content-type-options": "nosniff",
    "cache-control": "no-store",
  },
  body,
});

function mustBeAudited(audit: Audit | null): Audit {
  if (audit === null) throw new S3Error("NoSuchAudit");
  return audit;
}

/** Builds a JSON Lines response: the audit's state, and then one line for each record. */
function recordsResponse(audit: Audit, records: readonly Uint8Array[]): S3Response {
  const { id, phase, first, count, logged } = audit;
  const lines = [utf8(JSON.stringify({ id, phase, first, count, logged })), ...records];
  return textResponse(joinBytes(lines.flatMap((line) => [line, NEWLINE])), "application/jsonl");
}

const partsTextOf = (rows: S3Rows, bucket: number, seq: number): string =>
  partsText(rows.get(rowKeys.recordParts(bucket, seq), digestsRow)?.digests ?? []);

/** Starts auditing a bucket. It is idempotent. */
export function* putAudit(call: S3Call): Task<S3Response> {
  if (call.query.has("replaces"))
    throw new S3Error(
      "AccessDenied",
      "Only the admin token can begin an audit again: run `cairn s3 bucket audit BUCKET --restart` of this release.",
    );
  if (call.audit() === null)
    yield* call.commit({
      kind: "audit-start",
      ...call.inBucket,
      ...newAuditKey(call.services),
      replaces: null,
      isKeyLost: null,
    });
  return recordsResponse(mustBeAudited(call.audit()), []);
}

export function getAudit(call: S3Call): S3Response {
  const { query, bucket } = call;
  // Audit records name every object, so permission to list only a prefix or one level is not enough.
  if (query.has("delimiter")) throw new S3Error("InvalidArgument", "Records have no delimiter.");
  const permissions = new Permissions(call);
  permissions.require({ action: "ListBucketVersions" });
  const [from, parts] = ["from", "parts"].map((name) => parseS3Count(name, query.get(name)));
  return call.read((rows) => {
    const audit = mustBeAudited(auditOf(rows, bucket.id));
    if (typeof parts === "number") return textResponse(partsTextOf(rows, bucket.id, parts));
    const page =
      typeof from === "number"
        ? rows.page(
            rowKeys.recordTexts(bucket.id),
            rowKeys.record(bucket.id, from),
            PAGE_RECORDS,
            PAGE_BYTES,
          )
        : [];
    const records = page.map(({ value }) => value);
    requireRecordAccess(permissions, records);
    return recordsResponse(audit, records);
  });
}

const notYet = (message: string): S3Error =>
  new S3Error("ServiceUnavailable", message, { headers: { "retry-after": "1" } });

export function* getProof(call: S3Call): Task<S3Response> {
  const { services, bucket, caller } = call;
  // Anonymous callers need an explicit Allow, since the proof reveals the writer's access key.
  const permissions = new Permissions(call);
  if (caller.key === null) permissions.requireAllow({ action: "GetObjectProof", key: call.key });
  else permissions.requireNoDeny({ action: "GetObjectProof", key: call.key });
  const { version } = targetVersion(call);
  const audit = mustBeAudited(call.audit());
  if (version.encryption?.isCustomer === true)
    throw new S3Error(
      "InvalidRequest",
      "Data under a customer key is not hashed, and has no proof.",
    );
  if (!hasAuditRecord(audit, version)) throw notYet("The audit has not reached this object yet.");
  const seq = version.auditSeq ?? 0;
  const { leaf, record, parts } = services.table.deps.read((rows) => ({
    leaf: signedLeafOf(rows, bucket.id, seq, audit, openAuditSeed(services, audit)),
    record: fromUtf8(rows.get(rowKeys.record(bucket.id, seq), RAW_CODEC) ?? NEWLINE),
    parts: partsTextOf(rows, bucket.id, seq),
  }));
  requireRecordAccess(permissions, [utf8(record)]);
  const { deps } = services.table;
  for (const untilMs = deps.monotonicMs() + PROOF_WAIT_MS; deps.monotonicMs() < untilMs;) {
    const { proof } = yield* services.log.find([leafHash(leaf)], true);
    if (proof !== "")
      return textResponse(objectProofText({ record, parts, leaf: fromUtf8(leaf), proof }));
    call.checkMayCommit();
    yield* sleep(deps, PROOF_POLL_MS, "proof");
  }
  services.log.rotateNodes();
  throw notYet(
    "The change is not in a published checkpoint yet. The log may be waiting for its witnesses.",
  );
}
