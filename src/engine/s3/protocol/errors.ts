/**
 * S3's own error codes, with their HTTP status and default message, and how the engine's errors
 * appear to an S3 client.
 */
import { EngineError, type ErrorCode } from "../../base/errors.ts";

const CODES = {
  AccessControlListNotSupported: [400, "The bucket does not allow ACLs."],
  AccessDenied: [403, "Access Denied"],
  AccessForbidden: [403, "CORSResponse: This CORS request is not allowed."],
  AuthorizationHeaderMalformed: [400, "The authorization header is malformed."],
  AuthorizationQueryParametersError: [400, "The query authentication parameters are malformed."],
  AuditBacklog: [503, "Too many changes of this audited bucket wait for the log."],
  AuditBegan: [503, "The bucket became audited during this request. Send it again."],
  BadDigest: [400, "The checksum you specified did not match what was received."],
  BadRequest: [400, "The request is malformed."],
  BucketAlreadyOwnedByYou: [409, "The bucket already exists, and you own it."],
  BucketNotEmpty: [409, "The bucket you tried to delete is not empty."],
  ConditionalRequestConflict: [409, "A conflicting write happened during the request."],
  EntityTooLarge: [400, "Your proposed upload exceeds the maximum allowed size."],
  EntityTooSmall: [400, "Your proposed upload is smaller than the minimum allowed size."],
  ExpiredToken: [400, "The provided token has expired."],
  ExpiredTokenException: [400, "The web identity token has expired."],
  IDPCommunicationError: [400, "The node cannot use the identity provider. Its log says why."],
  IncompleteBody: [400, "The body does not have the number of bytes that was announced."],
  InsufficientStorage: [507, "The cluster has no space for this object."],
  InternalError: [500, "The request failed inside the node. Its log says why."],
  InvalidAccessKeyId: [403, "The access key ID you provided does not exist."],
  InvalidArgument: [400, "Invalid argument."],
  InvalidBucketAclWithObjectOwnership: [400, "BucketOwnerEnforced needs a private bucket ACL."],
  InvalidBucketName: [400, "The specified bucket name is not valid."],
  InvalidBucketState: [409, "Object Lock needs the bucket's versioning to be and stay enabled."],
  InvalidDigest: [400, "The Content-MD5 you specified is not valid."],
  InvalidIdentityToken: [400, "The web identity token is not valid."],
  InvalidPart: [400, "A specified part was not found, or its ETag or checksum does not match."],
  InvalidPartOrder: [400, "The list of parts was not in ascending order."],
  InvalidPolicyDocument: [400, "The policy document is not valid."],
  InvalidRange: [416, "The requested range is not satisfiable."],
  InvalidRequest: [400, "Invalid request."],
  InvalidRetentionPeriod: [400, "The default retention period is not valid."],
  InvalidStorageClass: [400, "The storage class you specified is not valid."],
  InvalidTag: [400, "The tag you provided is not valid."],
  InvalidToken: [400, "The provided token is malformed or otherwise invalid."],
  InvalidURI: [400, "The specified URI could not be parsed."],
  KeyTooLongError: [400, "Your key is longer than 1,024 bytes."],
  MalformedPolicy: [400, "The bucket policy is not valid."],
  MalformedPOSTRequest: [400, "The body of your POST request is not valid multipart/form-data."],
  MalformedTrailerError: [400, "The request's trailer is malformed."],
  MalformedXML: [400, "The XML you provided is not well-formed, or does not match the schema."],
  MaxMessageLengthExceeded: [400, "Your request is too large."],
  MetadataTooLarge: [400, "Your metadata headers exceed the maximum allowed size."],
  MethodNotAllowed: [405, "The specified method is not allowed against this resource."],
  MissingContentLength: [411, "You must provide the Content-Length header."],
  NoSuchAudit: [404, "The bucket is not audited."],
  NoSuchBucket: [404, "The specified bucket does not exist."],
  NoSuchBucketPolicy: [404, "The bucket has no policy."],
  NoSuchCORSConfiguration: [404, "The CORS configuration does not exist."],
  NoSuchEntity: [404, "The access key does not exist."],
  NoSuchKey: [404, "The specified key does not exist."],
  NoSuchLifecycleConfiguration: [404, "The lifecycle configuration does not exist."],
  NoSuchObjectLockConfiguration: [404, "The version does not have this lock."],
  NoSuchPublicAccessBlockConfiguration: [404, "The bucket has no public access block."],
  NoSuchSubscription: [404, "The bucket has no subscription of this name."],
  NoSuchTagSet: [404, "The bucket has no tags."],
  NoSuchUpload: [404, "The specified multipart upload does not exist."],
  NoSuchVersion: [404, "The specified version does not exist."],
  NoSuchWebsiteConfiguration: [404, "The bucket has no website configuration."],
  NotImplemented: [501, "The request needs a feature that is not implemented."],
  ObjectLockConfigurationNotFoundError: [404, "The bucket has no object lock configuration."],
  OperationAborted: [409, "A conflicting operation is in progress on this bucket. Try again."],
  OwnershipControlsNotFoundError: [404, "The bucket has no ownership controls."],
  PackedPolicyTooLarge: [400, "The inline policy and the claims that policies name are too large."],
  PreconditionFailed: [412, "At least one of the preconditions you specified did not hold."],
  QuotaExceeded: [403, "The bucket would exceed its size quota."],
  ReplicationConfigurationNotFoundError: [404, "The bucket has no replication configuration."],
  RequestTimeout: [400, "The body did not arrive within the time limit."],
  RequestTimeTooSkewed: [403, "The request time differs too much from the server's time."],
  ServerSideEncryptionConfigurationNotFoundError: [404, "The bucket has no default encryption."],
  ServiceUnavailable: [503, "The service is not available. Retry the request."],
  SignatureDoesNotMatch: [403, "The signature does not match. Check your key and signing method."],
  SlowDown: [503, "Reduce your request rate."],
  NothingToSkip: [409, "The subscriber has no change that can be skipped."],
  SubscriptionTakenOver: [409, "Another process has taken over this subscription."],
  Throttling: [400, "This node has too many sign-ins at once. Reduce your request rate."],
  TooManySubscribers: [409, "The limit on webhooks, subscriptions or listeners is reached."],
  WebsiteHostTaken: [409, "The website of another bucket has one of these hosts."],
  XAmzContentSHA256Mismatch: [400, "The body does not match x-amz-content-sha256."],
} as const satisfies Record<string, readonly [status: number, message: string]>;

export type S3Code = keyof typeof CODES;

/** The header with Cairn's own error code, in the response to a request that the node could not carry out. */
export const CAUSE_HEADER = "x-cairn-error";

type FailureCode = {
  [Code in S3Code]: (typeof CODES)[Code][0] extends 500 | 503 | 507 ? Code : never;
}[S3Code];

/** The cause of each failure of the node, unless the error names a more exact one. */
const CAUSES: Partial<Record<S3Code, ErrorCode>> = {
  AuditBacklog: "LOG_BUSY",
  AuditBegan: "UNAVAILABLE",
  InsufficientStorage: "CHUNK_FULL",
  InternalError: "FAILED",
  ServiceUnavailable: "UNAVAILABLE",
  SlowDown: "LOG_BUSY",
} satisfies Record<FailureCode, ErrorCode>;

type Extras = {
  readonly headers?: Readonly<Record<string, string>>;
  /** Further elements of the error document. */
  readonly fields?: Readonly<Record<string, string>>;
};

export class S3Error extends Error {
  override readonly name = "S3Error";
  readonly code: S3Code;
  readonly status: number;
  readonly extras: Extras;
  /** The store version that the leader has judged, if it was the leader that refused. No client is told. */
  leaderVersion: number | null = null;

  constructor(code: S3Code, message: string = CODES[code][1], extras: Extras = {}) {
    super(message);
    this.code = code;
    this.status = CODES[code][0];
    const cause = CAUSES[code];
    this.extras =
      cause === undefined
        ? extras
        : { ...extras, headers: { [CAUSE_HEADER]: cause, ...extras.headers } };
  }
}

/** The message by which `cairn s3` distinguishes an Object Lock from a missing permission. */
const LOCKED = "The version is protected by Object Lock";

/** Maps the leader's more specific error codes to S3's codes and messages. */
const REFUSALS: ReadonlyMap<string, readonly [S3Code, string]> = new Map(
  Object.entries({
    LogIsRekor: [
      "InvalidRequest",
      "The cluster's log is a Rekor log, so no bucket can be audited.",
    ],
    NoObjectLock: ["InvalidRequest", "Bucket is missing Object Lock Configuration"],
    LegalHold: ["AccessDenied", `${LOCKED}: it has a legal hold.`],
    GovernanceRetention: [
      "AccessDenied",
      `${LOCKED}: its governance retention has not ended. A key with the right b can ask to bypass it.`,
    ],
    ComplianceRetention: ["AccessDenied", `${LOCKED}: its compliance retention has not ended.`],
  } as const),
);

/** Converts the code with which the leader refused a command into an S3 error. */
export function leaderError(code: string): S3Error {
  const refusal = REFUSALS.get(code);
  if (refusal !== undefined) return new S3Error(...refusal);
  return new S3Error(Object.hasOwn(CODES, code) ? (code as S3Code) : "InternalError");
}

/** The error for a request that finds a queue of transfers full. */
export const slowDown = (): S3Error =>
  new S3Error("SlowDown", "Reduce your request rate. This node has too many transfers waiting.", {
    headers: { "retry-after": "1" },
  });

export const notImplemented = (what: string): S3Error =>
  new S3Error("NotImplemented", `${what} is not implemented.`);

/** Converts a thrown error into an S3 error for the client. Returns null if the error is a bug. */
export function asS3Error(error: unknown): S3Error | null {
  if (error instanceof S3Error) return error;
  if (!(error instanceof EngineError)) return null;
  const message = `${error.code}: ${error.message}`;
  const headers = { [CAUSE_HEADER]: error.code };
  if (error.code === "CHUNK_FULL") return new S3Error("InsufficientStorage", message, { headers });
  if (error.row.exit !== 6) return new S3Error("InternalError", message, { headers });
  const outcome = error.code === "PAXOS_OUTCOME_UNKNOWN" ? { "x-cairn-outcome": "unknown" } : {};
  return new S3Error("ServiceUnavailable", message, {
    headers: { ...headers, "retry-after": "1", ...outcome },
  });
}

/** The error message for a copy of over 5 GiB. `cairn s3 cp` recognises it and switches to a multipart copy. */
export const REWRITE_TOO_LARGE =
  "This copy must rewrite its data, and one request rewrites at most 5 GiB. Use a multipart copy.";

export type S3RefusalReason = "locked" | "rewrite-too-large" | "unreadable";

/** Classifies, by message, the errors that S3 has no code for. Released nodes send these texts, so keep them. */
export function reasonOfRefusal(code: string | null, message: string): S3RefusalReason | null {
  if (code === "AccessDenied" && message.startsWith(LOCKED)) return "locked";
  if (code === "InternalError" && message.startsWith("CHUNK_UNREADABLE")) return "unreadable";
  return message === REWRITE_TOO_LARGE ? "rewrite-too-large" : null;
}

/** An `S3Error` as plain data. */
export type S3ErrorData = readonly [code: S3Code, message: string, extras: Extras];
