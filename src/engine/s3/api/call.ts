/**
 * One authenticated and authorised request, as the operations see it: its target, its body, the
 * metadata of this node's replica, and the way to the leader and the chunk stores.
 */

import type { Semaphore } from "../../base/semaphore.ts";
import { immediateTask, type Task } from "../../host/task.ts";
import type { LogAccess } from "../../http/access.ts";
import type { LargeRead } from "../../paxos/services/large-read.ts";
import type { RequestAccess } from "../../requests/service.ts";
import type { LogClient } from "../audit/log-client.ts";
import { auditOf } from "../metadata/audit/trail.ts";
import type { S3Command } from "../metadata/commands.ts";
import type { RowGuard, S3Rows } from "../metadata/rows.ts";
import { type Audit, type Bucket, bucketRow, rowKeys, versionOf } from "../metadata/schema.ts";
import type { CommitResult } from "../metadata/service.ts";
import type { AccessKey, Keyring } from "../policy/keys.ts";
import { leaderError, S3Error } from "../protocol/errors.ts";
import { type ChunkSigning, type LaneJobs, SMALL_BODY_BYTES } from "../protocol/plans.ts";
import {
  encodePath,
  isBucketName,
  type RequestTarget,
  type S3Request,
  type S3Response,
  uriDecode,
} from "../protocol/request.ts";
import { UNSIGNED_PAYLOAD } from "../protocol/sigv4.ts";
import type { S3Node } from "../service/node.ts";
import type { AclDefaults } from "./access/acl-defaults.ts";
import type { RefusedAction } from "./access/decision.ts";
import { findKey } from "./auth/find-key.ts";
import { Payload } from "./body/payload.ts";
import { parseXml, type XmlElement } from "./body/xml.ts";
import type { ListBudget } from "./buckets/list-budget.ts";
import type { DataPath } from "./data/intake.ts";
import type { SiteNames } from "./website/hosts.ts";

export const XML_BYTES_MAX = 256 * 1_024;
/** The body limit for a CompleteMultipartUpload with 10,000 checksums, or a DeleteObjects with 1,000 long keys. */
export const LONG_XML_BYTES_MAX = 4 * 1_024 * 1_024;
/** The largest body of a single PUT, a part or a copy. */
export const BODY_BYTES_MAX = 5 * 1_024 ** 3;
export const OBJECT_BYTES_MAX = 5 * 1_024 ** 4;

/** The sizes that the simulator scales down together with its blocks. */
export type GatewaySizes = {
  /** Up to this size the main thread moves object data itself. */
  readonly smallBodyBytes: number;
  /** The least size of each part of an object but the last. */
  readonly partBytesMin: number;
};
export const REAL_SIZES: GatewaySizes = {
  smallBodyBytes: SMALL_BODY_BYTES,
  partBytesMin: 5 * 1_024 * 1_024,
};

/** The MinIO settings of `cairn server`. */
export type MinioMode = {
  readonly region: string;
  /** The origins that are allowed without CORS rules. */
  readonly origins: readonly string[];
  /** The host name of the service on Kubernetes. It lies below the domain. */
  readonly serviceHost: string | null;
};

/** The services that an S3 operation can use, including the main thread's data path. */
export type S3Services = DataPath & {
  readonly lanes: LaneJobs;
  /** Runs a large read off the main thread, on the newest chosen state. */
  large<Ask, Result>(read: LargeRead<Ask, Result>, ask: Ask): Task<Result>;
  /** Whether reads wait for the leader's newest version. A request may ask for the other mode. */
  readonly reads: "linearizable" | "local";
  /** The slots for listings, which are taken before a request is authorised. */
  readonly listings: Semaphore;
  readonly listBudget: ListBudget;
  readonly sizes: GatewaySizes;
  /** When the gateway first served, by the monotonic clock. */
  readonly openedMs: number;
  readonly table: S3Node;
  readonly log: LogClient;
  readonly keyring: Keyring;
  /** Whether Signature Version 2 is accepted. */
  readonly signatureV2: boolean;
  readonly minio: MinioMode | undefined;
  readonly sites: SiteNames;
  readonly acls: AclDefaults;
  readonly logAccess: LogAccess;
  /** The record of requests, which a simulated gateway lacks. */
  readonly requests?: RequestAccess | undefined;
};

/** How a request was signed, in the terms of a policy's conditions. `signedMs` is NaN in Version 2. */
export type Signature = {
  readonly version: "AWS4-HMAC-SHA256" | "AWS";
  readonly place: "REST-HEADER" | "REST-QUERY-STRING" | "POST";
  readonly signedMs: number;
};

export type S3Caller = {
  /** The caller's access key, or null for an anonymous request. */
  readonly key: AccessKey | null;
  readonly signature: Signature | null;
  readonly payloadHash: string;
  readonly signing: ChunkSigning | null;
};

export type DeletionOutcome = {
  readonly key: string;
  readonly versionId: string | null;
  readonly isMarker: boolean;
  readonly error: S3Error | null;
};

export const ANONYMOUS: S3Caller = {
  key: null,
  signature: null,
  payloadHash: UNSIGNED_PAYLOAD,
  signing: null,
};

const NO_REQUEST: Omit<S3Request, "headers"> = {
  ...{ method: "", target: "", address: "", isSecure: false, tlsVersion: null, lane: null },
  port: "s3",
  isGone: () => false,
  sendAhead: () => {},
  read: () => immediateTask(() => null),
};

export const findBucket = (rows: S3Rows, name: string): Bucket | null =>
  isBucketName(name) ? rows.get(rowKeys.bucket(name), bucketRow) : null;

/** What the gateway runs for a request. Most reads answer at once, and need not be tasks. */
export type S3Operation = (call: S3Call) => S3Response | Task<S3Response>;

export function* perform(operation: S3Operation, call: S3Call): Task<S3Response> {
  const begun = operation(call);
  return "status" in begun ? begun : yield* begun;
}

/** The parts of a call that are needed to read a bucket's setting. */
export type SettingCall = Pick<S3Call, "bucket" | "read" | "responseHeaders">;

export class S3Call {
  readonly services: S3Services;
  readonly request: S3Request;
  readonly headers: ReadonlyMap<string, string>;
  readonly query: RequestTarget["query"];
  readonly bucketName: string;
  readonly key: string;
  /** Headers to add to the response, even if it is an error. */
  readonly responseHeaders: Record<string, string> = {};
  caller: S3Caller = ANONYMOUS;
  /** The key that the signature names as the log may show it, and why it does not work. */
  namedKey: { readonly shown: string; readonly fault?: string } | null = null;
  /** What the log says of a refused sign-in: the role that it names, and whose token it has, once that is verified. */
  applicant: { issuer?: string; subject?: string; role?: string } | null = null;
  /** What the evaluator has last refused. Some refusals only leave a part out of the response. */
  lastRefused: RefusedAction | null = null;
  found: Bucket | null = null;
  /** The object that the request is about, if that is not the one in its path. */
  objectKey: string | null = null;
  /** What has become of each object that the request deletes, for the record of requests. */
  deletions: DeletionOutcome[] | null = null;
  /** The time that a majority of nodes agreed on for this request. Null unless a policy or an expiry needed it. */
  agreedMs: number | null = null;
  /** The request ID that the response reports. */
  id = "";
  /** Whether the response's headers and XML declaration were sent early, to keep the client waiting. */
  isAnswerBegun = false;
  /** The row that this request's commands need to be unchanged, if it is conditional on a setting. */
  guard: RowGuard | undefined;
  private readonly path: string;
  /** The store version of the leader's last result. */
  private leaderVersion: number | null = null;
  private supposedRows: S3Rows | null = null;

  constructor(
    services: S3Services,
    request: S3Request,
    { path, query, bucket, key }: RequestTarget,
  ) {
    this.path = path;
    this.services = services;
    this.request = request;
    this.headers = request.headers;
    this.query = query;
    this.bucketName = bucket;
    this.key = key;
  }

  get bucket(): Bucket {
    if (this.found === null) throw new S3Error("NoSuchBucket");
    return this.found;
  }

  /** The access key that policies and audit records name: for a temporary key its parent. Empty if anonymous. */
  get accessKey(): string {
    const { key } = this.caller;
    return key?.identity?.kind === "temporary key" ? key.identity.holder : (key?.accessKey ?? "");
  }

  /** The fields that every command about this bucket has. */
  get inBucket(): { by: string; bucket: string; bucketId: number } {
    return { by: this.accessKey, bucket: this.bucketName, bucketId: this.bucket.id };
  }

  get nowMs(): number {
    return this.services.table.deps.timeMs();
  }

  /** A request without headers that `key` might send to a bucket, as `rows` would answer it. */
  supposing(rows: S3Rows, key: AccessKey | null, bucket: string): S3Call {
    const request = { ...NO_REQUEST, headers: new Map<string, string>() };
    const call = new S3Call(this.services, request, {
      path: "",
      query: new Map(),
      bucket,
      key: "",
    });
    call.supposedRows = rows;
    const [caller, found] = [{ ...ANONYMOUS, key }, findBucket(rows, bucket)];
    return Object.assign(call, { caller, found, agreedMs: this.agreedMs ?? this.nowMs });
  }

  /** The state of the bucket's audit, or null unless it is audited. */
  audit(): Audit | null {
    return this.services.table.deps.read((rows) => auditOf(rows, this.bucket.id));
  }

  /** The whole URL of an object in this bucket, as the client would address it. */
  urlOf(key: string): string {
    const { headers, request } = this;
    const isSecure = request.isSecure || headers.get("x-forwarded-proto") === "https";
    const isBucketInHost = uriDecode(this.path) === `/${this.key}`;
    const bucket = isBucketInHost ? "" : `/${this.bucketName}`;
    return `${isSecure ? "https" : "http"}://${headers.get("host") ?? ""}${bucket}/${encodePath(key)}`;
  }

  /** Runs `work` on one consistent version of the metadata. */
  read<T>(work: (rows: S3Rows) => T): T {
    return this.services.table.deps.read((rows) => {
      this.responseHeaders["x-cairn-read-version"] = String(rows.version);
      this.responseHeaders["x-cairn-version"] = String(rows.version);
      return work(rows);
    });
  }

  /** Runs `work` on the metadata, and does not report that version to the client. */
  peek<T>(work: (rows: S3Rows) => T): T {
    return this.supposedRows === null
      ? this.services.table.deps.read(work)
      : work(this.supposedRows);
  }

  *commit(command: S3Command): Task<CommitResult> {
    this.checkMayCommit();
    const guarded = this.guard === undefined ? command : { ...command, ifRow: this.guard };
    return this.checked(yield* this.services.table.commit(guarded));
  }

  payload(bytesMax: number, isChecksumOfBody = true): Payload {
    const { payloadHash: hash, signing } = this.caller;
    return new Payload(this.request, { hash, signing, bytesMax, isChecksumOfBody });
  }

  *xml(root: string, bytesMax = XML_BYTES_MAX): Task<XmlElement> {
    return parseXml(yield* this.payload(bytesMax).bytes(), root);
  }

  /**
   * Throws if the client has disconnected: it may have rewritten the key since, and this write would
   * undo that. It also throws if the access key was revoked or disabled while the body arrived.
   */
  checkMayCommit(): void {
    this.checkIsWanted();
    this.currentKey();
  }

  /** Throws if the client has disconnected. */
  checkIsWanted(): void {
    if (this.request.isGone())
      throw new S3Error("RequestTimeout", "The client closed the connection.");
  }

  /** The caller's key with the rights that it has now, or null for an anonymous one. Throws if it has ended. */
  currentKey(): AccessKey | null {
    const { services, caller } = this;
    if (caller.key === null) return null;
    const { accessKey, identity } = caller.key;
    const key = services.table.deps.read((rows) =>
      findKey(services.keyring, rows, accessKey, identity?.token ?? undefined),
    );
    // A user of the same name may have taken the place of a deleted one.
    if (key !== null && (identity === undefined || key.secretKey === caller.key.secretKey))
      return key;
    throw new S3Error("InvalidAccessKeyId", undefined, { fields: { AWSAccessKeyId: accessKey } });
  }

  /** The error for a code with which the leader has refused the last command, or one of its items. */
  leaderRefusal(code: string): S3Error {
    return Object.assign(leaderError(code), { leaderVersion: this.leaderVersion });
  }

  /** Throws if the leader refused the command. */
  checked(done: CommitResult): CommitResult {
    this.leaderVersion = versionOf(done.stamp);
    if (done.error !== "") throw this.leaderRefusal(done.error);
    this.responseHeaders["x-cairn-version"] = String(versionOf(done.stamp));
    if (done.versionId !== "") this.responseHeaders["x-amz-version-id"] = done.versionId;
    return done;
  }
}
