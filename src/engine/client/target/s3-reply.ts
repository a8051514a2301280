/**
 * Interprets the response of an S3 service: whether a failure is transient, and the error to report.
 */
import { EngineError } from "../../base/errors.ts";
import { escapeLine } from "../../base/text.ts";
import { parseXml } from "../../s3/api/body/xml.ts";

const ERROR_BYTES_MAX = 16 * 1_024;
const TEXT_LENGTH_MAX = 300;
/** These error codes come with a status below 500, although the same request may succeed later. */
const PASSING_CODES: readonly string[] = [
  "RequestTimeout",
  "SlowDown",
  "Throttling",
  "ThrottlingException",
  "RequestLimitExceeded",
  "OperationAborted",
  "ConditionalRequestConflict",
  "BadDigest",
  "IncompleteBody",
];

export type TargetReply = {
  readonly status: number;
  readonly body: Uint8Array;
  readonly headers: Headers;
};

const startOf = ({ body }: TargetReply): string =>
  new TextDecoder().decode(body.subarray(0, ERROR_BYTES_MAX));

export const s3CodeOf = (reply: TargetReply): string =>
  reply.status < 300 ? "" : (/<Code>(\w{1,64})<\/Code>/.exec(startOf(reply))?.[1] ?? "");

export const isBucketFull = (reply: TargetReply): boolean =>
  reply.status === 507 || /QuotaExceeded|StorageFull/.test(s3CodeOf(reply));

export function isTransientReply(reply: TargetReply): boolean {
  const { status } = reply;
  if (isBucketFull(reply) || status === 501 || status === 505) return false;
  return status >= 500 || [408, 429].includes(status) || PASSING_CODES.includes(s3CodeOf(reply));
}

/** A field of an error document. A proxy's plain text counts as the message. */
function fieldOf(reply: TargetReply, name: string): string {
  let text = "";
  try {
    text = parseXml(reply.body.subarray(0, ERROR_BYTES_MAX), "Error").text(name) ?? "";
  } catch {
    if (name === "Message" && !startOf(reply).includes("<")) text = startOf(reply);
  }
  return printable(text);
}

/** Makes a server's text safe to print. The query of a signed URL grants access, so it is never quoted. */
const printable = (text: string): string =>
  escapeLine(
    text
      .replace(/(X-Amz-[\w-]+)=\S+/gi, "$1=…")
      .trim()
      .slice(0, TEXT_LENGTH_MAX),
  );

/** The server's code and message. */
export const serverErrorText = (reply: TargetReply): string =>
  [s3CodeOf(reply), fieldOf(reply, "Message")].filter((part) => part !== "").join(": ");

/** Builds the error for a failed request. `request` describes it, and `region` is the one it was signed for. */
export function targetErrorOf(request: string, reply: TargetReply, region: string): EngineError {
  const { status, headers } = reply;
  const detail = `${request}: HTTP ${status} ${serverErrorText(reply)}`.trim();
  if (s3CodeOf(reply) === "NoSuchBucket")
    return new EngineError("NOT_FOUND", `${request}: NoSuchBucket: create the bucket first`);
  if (status === 404) return new EngineError("NOT_FOUND", detail);
  if (status === 429 || status >= 500 || isTransientReply(reply))
    return new EngineError("UNAVAILABLE", detail);
  const remedies: string[] = [];
  const wanted = printable(headers.get("x-amz-bucket-region") ?? "") || fieldOf(reply, "Region");
  if (status <= 400 && wanted !== "" && wanted !== region)
    remedies.push(`the bucket is in the region ${wanted}, not ${region}: set AWS_REGION`);
  // A redirect is never followed, so that data goes only where the user has sent it.
  if (status >= 300 && status < 400) {
    const endpoint = fieldOf(reply, "Endpoint") || URL.parse(headers.get("location") ?? "")?.origin;
    remedies.push(`the bucket needs another endpoint${endpoint ? `, such as ${endpoint}` : ""}`);
  }
  if (/DomainForbidden|VirtualHost/.test(s3CodeOf(reply)))
    remedies.push("put {bucket} into the endpoint's host name");
  const text = remedies.length === 0 ? detail : `${detail} (${remedies.join("; ")})`;
  if (status === 401 || status === 403) return new EngineError("S3_DENIED", text);
  return new EngineError(remedies.length === 0 ? "FAILED" : "BAD_OPTION", text);
}
