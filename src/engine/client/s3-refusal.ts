/**
 * Turns the response of an S3 store that refuses a request into an error, with the remedy if one is known.
 */

import type { IncomingMessage } from "node:http";
import { lenientText } from "../base/bytes.ts";
import type { ErrorCode } from "../base/errors.ts";
import { escapeLine } from "../base/text.ts";
import { retryAfterMsOf } from "../calls/http-answer.ts";
import { clockGapText, WRONG_CLOCK_HINT } from "../calls/request-failures.ts";
import { parseXml, type XmlElement } from "../s3/api/body/xml.ts";
import { leaderError, reasonOfRefusal, type S3RefusalReason } from "../s3/protocol/errors.ts";
import { HttpRefusal } from "./retry.ts";

const TEXT_LENGTH_MAX = 300;
const CODES: Readonly<Record<number, ErrorCode>> = {
  400: "USAGE",
  403: "S3_DENIED",
  404: "NOT_FOUND",
  409: "S3_CONFLICT",
  412: "S3_CONFLICT",
  503: "UNAVAILABLE",
  507: "CHUNK_FULL",
};
/** The S3 codes that say more than their status. */
const CODES_BY_NAME: ReadonlyMap<unknown, ErrorCode> = new Map([
  ["QuotaExceeded", "S3_QUOTA"],
  ["RequestTimeout", "UNAVAILABLE"],
]);
const CODES_BY_REASON: ReadonlyMap<S3RefusalReason | null, ErrorCode> = new Map([
  ["locked", "S3_LOCKED"],
  ["unreadable", "CHUNK_UNREADABLE"],
]);

/** What a status means in the answer to HEAD, which has no error document. */
const HEAD_REASONS: Readonly<Record<number, string>> = {
  400: "the name or the version is invalid, or the object is encrypted with a key of its owner",
  403: "access is denied",
  404: "it does not exist",
  405: "that version is a delete marker",
};

/** A store refuses a signature whose time is further than this from its own. */
const SIGNATURE_SKEW_MS = 15 * 60_000;
const KEY_SOURCES =
  "a cluster's key comes from CAIRN_S3_KEY if that is set, and another store's from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
const HINTS: ReadonlyMap<unknown, string> = new Map([
  [
    "InvalidAccessKeyId",
    `this store has no such key, or no longer has it; ${KEY_SOURCES}. If a cluster's root key was revoked, \`cairn secret rotate\` makes a new one`,
  ],
  [
    "SignatureDoesNotMatch",
    `the secret is not that of this key, or a proxy changes the Host header; ${KEY_SOURCES}`,
  ],
  ["ExpiredToken", "the temporary key has expired: get a new one, or unset AWS_SESSION_TOKEN"],
  ["InvalidToken", "AWS_SESSION_TOKEN does not belong to this key: unset it"],
  [
    "WebsiteHostTaken",
    "take the host from the other bucket first: `cairn s3 bucket website BUCKET --host NAME` names those that stay",
  ],
]);

/** With these statuses, a node's other ports answer a request for S3. */
const OTHER_PORT_STATUSES = [400, 403, 404, 501];

/** The advice for a refusal with this code of S3's, or without the error document that S3 would send. */
function hintFor(s3Code: string | null, status: number, { method }: RefusedRequest): string | null {
  if (s3Code !== null) return HINTS.get(s3Code) ?? null;
  if (status === 413)
    return "a proxy on the way limits the size of a request; in nginx, set `client_max_body_size 0`";
  return method !== "HEAD" && OTHER_PORT_STATUSES.includes(status)
    ? "S3 does not answer like that, so check the endpoint and its port; a node's S3 port is 7105 by default"
    : null;
}

export type RefusedRequest = {
  readonly method: string;
  /** How the message begins. */
  readonly subject: string;
  /** The region for which it was signed. */
  readonly region: string;
};

export class S3Refusal extends HttpRefusal {
  /** The store's own code and message, safe to print. A proxy's plain text counts as the message. */
  readonly words: string;
  /** What the user can do, in brackets after a space, or nothing. */
  readonly advice: string;
  /** The region that the store asks for, if the request was signed for another. */
  readonly region: string | null;

  constructor(request: RefusedRequest, response: IncomingMessage, body: Uint8Array) {
    const { statusCode = 0, headers } = response;
    const error = errorIn(body);
    const s3Code = error?.text("Code") ?? null;
    const status = statusCode === 200 ? leaderError(s3Code ?? "").status : statusCode;
    const message = error?.text("Message") ?? "";
    const named = String(headers["x-amz-bucket-region"] ?? error?.text("Region") ?? "");
    const isElsewhere = status <= 400 && /^[\w.-]{1,64}$/.test(named) && named !== request.region;
    const endpoint = error?.text("Endpoint") || URL.parse(headers.location ?? "")?.origin;
    const remedies = [
      isElsewhere && `the bucket is in the region ${named}, not ${request.region}: set AWS_REGION`,
      statusCode >= 300 &&
        statusCode < 400 &&
        `the bucket needs another endpoint${endpoint ? `, such as ${printable(endpoint)}` : ""}`,
      /DomainForbidden|VirtualHost/.test(s3Code ?? "") &&
        "put {bucket} into the endpoint's host name",
    ].filter((remedy) => remedy !== false);
    const advice = remedies.length === 0 ? "" : ` (${remedies.join("; ")})`;
    const bare = (request.method === "HEAD" && HEAD_REASONS[status]) || `HTTP ${status}`;
    const detail = error === null ? bare : `${s3Code}: ${message}`;
    const reason = reasonOfRefusal(s3Code, message);
    const code = CODES_BY_NAME.get(s3Code) ?? CODES_BY_REASON.get(reason) ?? CODES[status];
    // The answer to a HEAD has no code, so its time must tell.
    const aheadMs = status === 403 ? Date.parse(headers.date ?? "") - Date.now() : 0;
    const skew = Math.abs(aheadMs) > SIGNATURE_SKEW_MS ? ` (${clockGapText(aheadMs)})` : "";
    super(
      {
        code: code ?? "FAILED",
        message: request.subject + detail + advice + skew,
        ownHint: skew === "" ? hintFor(s3Code, status, request) : WRONG_CLOCK_HINT,
      },
      {
        status,
        retryAfterMs: retryAfterMsOf((name) => headers[name]),
        s3Code,
        reason,
        isDeleteMarker: headers["x-amz-delete-marker"] === "true",
      },
    );
    const text = lenientText(body);
    const words = [s3Code ?? "", text.includes("<") ? message : text].map(printable);
    this.words = words.filter((part) => part !== "").join(": ");
    this.advice = advice;
    this.region = isElsewhere ? named : null;
  }
}

function errorIn(body: Uint8Array): XmlElement | null {
  try {
    return parseXml(body, "Error");
  } catch {
    return null;
  }
}

/** Makes a server's text safe to print. It may quote a session token, which is left out. */
const printable = (text: string): string =>
  escapeLine(
    text
      .replace(/(X-Amz-[\w-]+)=\S+/gi, "$1=…")
      .trim()
      .slice(0, TEXT_LENGTH_MAX),
  );
