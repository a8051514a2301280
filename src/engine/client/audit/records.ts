/**
 * Reads the state and the records of an audited bucket from a gateway. Nothing here is verified.
 */
import { lenientText } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { AuditChain, ChainState } from "../../s3/audit/chain.ts";
import { auditHash, isAuditId, parseRecord } from "../../s3/metadata/audit/record.ts";
import type { Audit } from "../../s3/metadata/schema.ts";
import {
  HttpRefusal,
  isS3NotFound,
  type RetryPolicy,
  rejectHtmlBody,
  withRetries,
} from "../retry.ts";
import type { S3Client, S3ClientRequest } from "../s3.ts";

export type AuditGateway = RetryPolicy & { readonly bucket: string; readonly client: S3Client };
type Query = NonNullable<S3ClientRequest["query"]>;
export type AuditState = Pick<Audit, "id" | "phase" | "first" | "count" | "logged">;
export type RecordPage = { readonly state: AuditState; readonly records: readonly string[] };

export const ADOPTION_ADVICE =
  "a lost object holds this up until it is deleted or replaced, and `cairn s3 scrub` names it";

export const auditIdOption = {
  name: "id",
  type: "string",
  value: "HEX",
  description: "the ID that the bucket's audit must have, as `s3 bucket audit` printed it",
} as const;

export function parseAuditIdOption(text: string | undefined): string | undefined {
  if (text === undefined || isAuditId(text)) return text;
  throw new EngineError("BAD_OPTION", "--id must be 64 lower-case hex digits");
}

export async function requestAudit(
  client: S3Client,
  bucket: string,
  query: Query = {},
  method = "GET",
): Promise<RecordPage> {
  const body = await client.bytes({ method, path: bucket, query: { "cairn-audit": "", ...query } });
  return pageIn(body);
}

function pageIn(body: Uint8Array): RecordPage {
  const [head = "", ...records] = lenientText(body).split("\n").slice(0, -1);
  try {
    const state: AuditState = JSON.parse(head);
    const areCounts = [state.first, state.count, state.logged].every(
      (count) => Number.isSafeInteger(count) && count >= 0,
    );
    if (areCounts && isAuditId(state.id)) return { state, records };
  } catch {}
  throw new EngineError("NOT_READY", "the answer is not a page of audit records");
}

/** Builds a GET with a unique URL, since a cached response may be older than the records read before it. */
export const uncachedGet = (path: string, query: Query): S3ClientRequest => ({
  method: "GET",
  path,
  query: { ...query, "cairn-nonce": crypto.randomUUID() },
});

export const fetchAuditBytes = (gateway: AuditGateway, query: Query): Promise<Uint8Array> =>
  withRetries(gateway, () =>
    gateway.client.bytes(uncachedGet(gateway.bucket, query)).then(rejectHtmlBody),
  );

export const fetchAuditRecords = async (gateway: AuditGateway, from: number): Promise<RecordPage> =>
  pageIn(await fetchAuditBytes(gateway, { "cairn-audit": "", from: String(from) }));

/** Fetches a bucket's audit state. Throws S3_AUDIT if `mustBeAudited` is set and the bucket is not audited. */
export async function fetchAuditState(
  gateway: AuditGateway,
  mustBeAudited: boolean,
): Promise<AuditState> {
  const body = await fetchAuditBytes(gateway, { "cairn-audit": "" }).catch((error: unknown) => {
    if (!isS3NotFound(error)) throw error;
    const { code, message, answer } = error;
    if (mustBeAudited) throw new EngineError("S3_AUDIT", `the audited bucket is gone: ${message}`);
    if (answer.s3Code !== "NoSuchAudit") throw error;
    const ownHint = `its changes so far have no records; \`cairn s3 bucket audit ${gateway.bucket}\` records those from now on, and cannot be undone`;
    throw new HttpRefusal({ code, message, ownHint }, answer);
  });
  return pageIn(body).state;
}

/** Checks that the records belong to the audit that the gateway named, and adds a finding if not. */
export function checkAuditStart(chain: AuditChain, { id, first }: AuditState): boolean {
  if (chain.id === id && chain.first === first && chain.count > first) return true;
  chain.findings.add("records", `record ${first} is not the start of the newest audit, ${id}`);
  return false;
}

/** Why the bucket's records do not continue a saved audit, or null if they link to its last record. */
export async function findChainBreak(
  gateway: AuditGateway,
  { count, head }: ChainState,
): Promise<string | null> {
  const { state, records } = await fetchAuditRecords(gateway, count - 1);
  if (state.count < count)
    return `record ${state.count} is gone: an earlier audit saw ${count} records`;
  const isLink = (text: string): boolean =>
    auditHash(text) === head || parseRecord(text)?.prev === head;
  if (head === "" || records.slice(0, 2).some(isLink)) return null;
  return `the records before ${count} are not those that an earlier audit saw`;
}
