/**
 * The S3 gateway: every request passes through `answer`, in one order. The readiness check, parsing,
 * authentication and authorisation all come before the operation, and so before any of the body is
 * read. Access is denied unless something allows it. This layer knows no sockets.
 */

import { EngineError } from "../../base/errors.ts";
import { Semaphore } from "../../base/semaphore.ts";
import { sleep } from "../../host/host.ts";
import { catching, Future, slotOf, spawn, type Task } from "../../host/task.ts";
import { type Health, retryAfterSeconds } from "../../http/health.ts";
import { LogClient, type LogRoles } from "../audit/log-client.ts";
import { awaitFreshness } from "../chunks/deps.ts";
import type { Keyring } from "../policy/keys.ts";
import { asS3Error, S3Error } from "../protocol/errors.ts";
import {
  headerValue,
  hostNameOf,
  LaneNeeded,
  parseS3Count,
  parseTarget,
  type RequestTarget,
  type S3Request,
  type S3Response,
} from "../protocol/request.ts";
import { refuseUnsupported } from "../protocol/unsupported.ts";
import type { S3Node } from "../service/node.ts";
import { dropBarredAcl } from "./access/barred-acl.ts";
import { fetchAgreedTime, policyNeedsTime, timeForExpiry } from "./access/context.ts";
import { hideMissingBucket, mayCreateBucket } from "./access/key-rights.ts";
import { Permissions } from "./access/permissions.ts";
import { logRefusal, logSignInRefusal } from "./auth/access-lines.ts";
import { AUTH_PARAMETERS, parseSignature, type SignatureClaim } from "./auth/auth.ts";
import { authenticate, canExpire, refuseExpiredKey } from "./auth/caller.ts";
import { answerSts, isStsCall, stsErrorResponse } from "./auth/sts.ts";
import { leaf, XML_DECLARATION, xmlResponse } from "./body/xml.ts";
import { corsHeaders, stsCorsHeaders } from "./buckets/cors.ts";
import { ListBudget } from "./buckets/list-budget.ts";
import { findBucket, perform, REAL_SIZES, S3Call, type S3Services } from "./call.ts";
import { startDownload } from "./data/object-data.ts";
import { TransferSlots } from "./data/transfers.ts";
import { healthCheckIn } from "./minio.ts";
import { adminErrorResponse, adminRouteOf } from "./minio-admin/routes.ts";
import { keepAttributes } from "./objects/replacement.ts";
import { routeOf, type S3Route } from "./routes.ts";
import type { SignIn } from "./sign-in/sign-in.ts";

export type GatewayOptions = {
  /** Whether reads wait for the leader's newest version. A request may ask for the other mode. */
  readonly reads: "linearizable" | "local";
  /** The base domain for virtual-host requests: a subdomain names a bucket. */
  readonly domain: string | null;
  readonly signatureV2: boolean;
  readonly sizes?: S3Services["sizes"];
  readonly minio?: S3Services["minio"];
  readonly acls: S3Services["acls"];
  /** The prefix of every request ID, unique to this process. */
  readonly name: string;
  readonly random: S3Services["random"];
  health(): Health;
  /** The node's data path, or null until its store is open. */
  table(): S3Node | null;
  lanes(): S3Services["lanes"];
  readonly large: S3Services["large"];
  readonly signIn: SignIn;
  readonly logAccess: S3Services["logAccess"];
  logRoles(): LogRoles;
  /** Returns the keyring, or null if this node lacks the cluster's current secret. */
  keyring(): Keyring | null;
  onBug(error: unknown): void;
};

/** The CRC32 of an empty body. The JavaScript SDK presigns every PUT with it, so it is ignored in a URL. */
const EMPTY_CRC32 = "AAAAAA==";
/** A request waits this long for a leader, as the store's own requests do. */
const ELECTION_MS = 5_000;
const ELECTION_POLL_MS = 20;
/** The limit on concurrent listings. Each may need a store snapshot, and cannot wait for it once authorised. */
const LISTINGS_MAX = 64;
const LISTINGS: readonly string[] = [
  "ListBucket",
  "ListBucketVersions",
  "ListBucketMultipartUploads",
];

export class S3Gateway {
  /** The number of answered requests, keyed by operation name and HTTP status. */
  readonly counts = new Map<string, number>();
  private readonly options: GatewayOptions;
  private readonly listings = new Semaphore(LISTINGS_MAX, "both ends");
  private services: S3Services | null = null;
  private requestCount = 0;
  /** The shared wait for a leader, if one has begun since the gateway was last ready. */
  private election: Future<void> | "none" | "never-open" = "never-open";

  constructor(options: GatewayOptions) {
    this.options = options;
  }

  /** Answers a request, and never throws. Returns null if the request must be repeated on a worker thread. */
  *answer(request: S3Request): Task<S3Response | null> {
    const id = `${this.options.name}-${++this.requestCount}`;
    let call: S3Call | null = null;
    let operation = "None";
    let response: S3Response;
    let isListing = false;
    let refusal = errorResponse;
    let stsCors: Record<string, string> | null = null;
    try {
      const starting = this.isStarting ? this.options.table() : null;
      if (starting !== null) yield* this.waitWhile(starting, () => this.openServices() === null);
      const target = parseTarget(request, this.isForService(request) ? null : this.options.domain);
      const check = healthCheckIn(request, target);
      if (check !== null) {
        operation = "Health";
        response = this.healthResponse(check);
      } else if (isStsCall(request, target)) {
        refusal = stsErrorResponse;
        stsCors = stsCorsHeaders(request, this.options.minio);
        if (request.method === "OPTIONS") {
          operation = "Preflight";
          if (stsCors === null) throw new S3Error("AccessForbidden");
          response = { status: 200, headers: {} };
        } else {
          operation = "AssumeRole";
          const services = this.openServices() ?? (yield* this.afterElection());
          const stsCall = Object.assign(new S3Call(services, request, target), { id });
          response = yield* catching(answerSts(stsCall, target, this.options.signIn), (error) => {
            if (error instanceof S3Error) logSignInRefusal(stsCall, error);
            throw error;
          });
        }
      } else {
        const services = this.openServices() ?? (yield* this.afterElection());
        call = new S3Call(services, request, target);
        call.id = id;
        const adminRoute = adminRouteOf(call);
        if (adminRoute !== null) refusal = adminErrorResponse;
        const route = adminRoute ?? routeOf(request.method, target);
        operation = route.name;
        if (LISTINGS.includes(route.access)) {
          const mustWait = !this.listings.tryTake();
          if (mustWait) yield* slotOf(this.listings);
          isListing = true;
          if (mustWait) call.checkIsWanted();
        }
        yield* this.admit(call, route, target);
        // Nothing waits between the check and the operation's first read: both see one version.
        if (!isAllowed(call, route)) throw new S3Error("AccessDenied");
        refuseUnsupported(request, route.conditions);
        response = yield* perform(route.run, call);
        if (response.download !== undefined)
          yield* startDownload(call, completed(response, call, id), response.download);
      }
    } catch (thrown) {
      if (thrown instanceof LaneNeeded) return null;
      const error = asS3Error(thrown);
      if (error === null) this.options.onBug(thrown);
      else if (call !== null) logRefusal(call, operation, error);
      response = refusal(error ?? new S3Error("InternalError"), id, call);
    } finally {
      if (isListing) this.listings.release();
    }
    Object.assign(response.headers, stsCors);
    const counted = `${operation} ${response.status}`;
    this.counts.set(counted, (this.counts.get(counted) ?? 0) + 1);
    if (call?.isAnswerBegun === true)
      return { ...response, body: String(response.body).slice(XML_DECLARATION.length) };
    return completed(response, call, id);
  }

  /** The services for requests, and for background work that needs keys. */
  servicesOf(table: S3Node): S3Services {
    const { options } = this;
    this.services ??= {
      table,
      log: new LogClient(table.deps, options.logRoles),
      // The keyring is looked up each time, because a rotation of the secret replaces it.
      get keyring(): Keyring {
        const keyring = options.keyring();
        if (keyring !== null) return keyring;
        throw new EngineError("NOT_READY", "this node does not have the cluster's secret");
      },
      signatureV2: options.signatureV2,
      sizes: options.sizes ?? REAL_SIZES,
      minio: options.minio,
      acls: options.acls,
      logAccess: options.logAccess,
      random: options.random,
      mover: table.mover,
      transfers: new TransferSlots(table.mover),
      lanes: options.lanes(),
      large: options.large,
      listBudget: new ListBudget(table.deps),
      openedMs: table.deps.monotonicMs(),
    };
    return this.services;
  }

  /** Records that the node has reported itself ready, so that even its first request may wait through an election. */
  markReady(): void {
    this.election = "none";
  }

  /** Whether requests wait for the node's first readiness. MinIO setups start clients as soon as the port opens. */
  private get isStarting(): boolean {
    return this.options.minio !== undefined && this.election === "never-open";
  }

  /**
   * Whether the host name is that of MinIO's service on Kubernetes, which takes path-style requests. It
   * names a bucket instead if that bucket exists, or if the request creates it or asks whether it exists.
   */
  private isForService(request: S3Request): boolean {
    const host = this.options.minio?.serviceHost ?? null;
    if (host === null || hostNameOf(request) !== host) return false;
    const { path, query } = parseTarget(request, null);
    const isForBucket = ["PUT", "HEAD"].includes(request.method) || query.has("location");
    if (path === "/" && isForBucket) return false;
    const name = host.slice(0, host.indexOf("."));
    return (this.options.table()?.deps.read((rows) => findBucket(rows, name)) ?? null) === null;
  }

  private healthResponse(check: "live" | "ready"): S3Response {
    const isWell =
      (check === "live" && !this.isStarting) ||
      (this.openServices() !== null && this.options.keyring() !== null);
    return { status: isWell ? 200 : 503, headers: {} };
  }

  /** The services, or null while the node is not ready. */
  private openServices(): S3Services | null {
    const table = this.options.table();
    if (!this.options.health().ready || table === null) return null;
    this.markReady();
    return this.servicesOf(table);
  }

  /** Waits for a leader election if the node has been ready before. Throws 503 if it is then still not ready. */
  private *afterElection(): Task<S3Services> {
    const table = this.options.table();
    const lacksLeader = (): boolean => this.options.health().missing[0]?.step === "quorum";
    if (this.election === "none" && table !== null)
      this.election = spawn(this.waitWhile(table, lacksLeader));
    if (this.election instanceof Future) yield* this.election;
    const services = this.openServices();
    if (services !== null) return services;
    const health = this.options.health();
    const missing = health.missing.map(({ task, step }) => `${task}: ${step}`).join(", ");
    throw new S3Error("ServiceUnavailable", `This node is not ready (${missing || "starting"}).`, {
      headers: { "retry-after": String(retryAfterSeconds(health)) },
    });
  }

  private *waitWhile({ deps }: S3Node, isShut: () => boolean): Task {
    for (
      const untilMs = deps.monotonicMs() + ELECTION_MS;
      isShut() && deps.monotonicMs() < untilMs;
    )
      yield* sleep(deps, ELECTION_POLL_MS, "election");
  }

  private *admit(call: S3Call, route: S3Route, target: RequestTarget): Task {
    const { request, headers, services } = call;
    const { deps } = services.table;
    const isPresigned = target.query.has("X-Amz-Expires") || target.query.has("AWSAccessKeyId");
    const nowMs = isPresigned ? yield* timeForExpiry(call) : call.nowMs;
    // A preflight repeats the URL of the real request, whose signature is for another method.
    let claim: SignatureClaim | null;
    try {
      claim = route.access === "none" ? null : parseSignature(request, target, nowMs);
    } catch (error) {
      // A page can read the error, such as that its URL has expired, only with the CORS headers.
      if (headers.has("origin")) findBucketWithCors(call);
      throw error;
    }
    const minVersion = parseS3Count("x-cairn-min-version", headers.get("x-cairn-min-version")) ?? 0;
    const mode = headers.get("x-cairn-consistency") ?? this.options.reads;
    if (mode !== "local" && mode !== "linearizable")
      throw new S3Error("InvalidArgument", "x-cairn-consistency must be local or linearizable.");
    const isRead = request.method === "GET" || request.method === "HEAD";
    yield* awaitFreshness(deps, { isRead, mode, minVersion });
    findBucketWithCors(call);
    hoistHeaders(request, target);
    if (route.access === "none") return;
    authenticate(call, target, claim);
    const usesBucket = call.found !== null || (route.access === "CreateBucket" && claim !== null);
    if (usesBucket && services.acls.isDue(services.table))
      yield* services.acls.settle(services.table);
    if (canExpire(call)) yield* refuseExpiredKey(call);
    if (policyNeedsTime(call, call.bucketName)) yield* fetchAgreedTime(call);
    if (isForMissingBucket(call, route)) hideMissingBucket(call, call.bucketName, call.key);
    if (route.access === "new-object" || route.access === "CreateBucket")
      dropBarredAcl(call, request.headers, call.key);
    if (route.access === "new-object") keepAttributes(call, request.headers);
  }
}

/** Whether a request needs a bucket that does not exist. A form is left out, since its body names its caller. */
const isForMissingBucket = (call: S3Call, { access }: S3Route): boolean =>
  call.found === null &&
  call.bucketName !== "" &&
  access !== "CreateBucket" &&
  access !== "form" &&
  adminRouteOf(call) === null;

function findBucketWithCors(call: S3Call): void {
  call.found = call.read((rows) => findBucket(rows, call.bucketName));
  if (call.bucketName !== "") Object.assign(call.responseHeaders, corsHeaders(call));
}

function completed(response: S3Response, call: S3Call | null, id: string): S3Response {
  Object.assign(response.headers, call?.responseHeaders)["x-amz-request-id"] = id;
  return response;
}

function isAllowed(call: S3Call, { access }: S3Route): boolean {
  const { key, caller, query } = call;
  if (access === "none" || access === "form") return true;
  if (access === "key") return caller.key !== null;
  if (access === "CreateBucket") return mayCreateBucket(call);
  const permissions = new Permissions(call);
  const named = { key: key || undefined, versionId: query.get("versionId") };
  switch (access) {
    case "any":
      return permissions.allowsHead();
    case "each-key":
      return permissions.mayDeleteSome();
    case "new-object":
      return permissions.allowsNewObject(key);
    case "ListBucket":
    case "ListBucketVersions":
    case "ListBucketMultipartUploads":
      return permissions.allows({ action: access, key: query.get("prefix") });
    case "GetObjectAttributes":
      return permissions.allowsAttributes(named);
    case "PutObjectTagging":
    case "PutObjectRetention":
    case "PutObjectLegalHold":
      return permissions.allows({ action: access, ...named, isBodyUnread: true });
    default:
      return permissions.allows({ action: access, ...named });
  }
}

/** Copies a presigned URL's `x-amz-*` and `if-*` query parameters into the request's headers. */
function hoistHeaders({ headers }: S3Request, { query }: RequestTarget): void {
  for (const [given, value] of query) {
    const name = given.toLowerCase();
    if (!/^(x-amz-|if-)/.test(name) || AUTH_PARAMETERS.includes(given)) continue;
    if (name === "x-amz-checksum-crc32" && value === EMPTY_CRC32) continue;
    if (!/^[\w.-]+$/.test(name)) throw new S3Error("InvalidArgument", "Invalid parameter name.");
    if (!headers.has(name)) headers.set(name, headerValue(name, value));
  }
}

/** Returns the fields of an error document that name the missing bucket, key, version or upload. */
function subjectOf({ code }: S3Error, call: S3Call): Record<string, string | undefined> {
  const { bucketName: BucketName, key, query, headers } = call;
  if (code === "NoSuchUpload") return { UploadId: query.get("uploadId") };
  // In a copy, the missing bucket or key may be the source's, so do not name the target.
  if (headers.has("x-amz-copy-source") && call.found !== null) return {};
  if (code === "NoSuchKey") return { Key: key || undefined };
  if (code === "NoSuchVersion") return { Key: key, VersionId: query.get("versionId") };
  return /^NoSuch|Bucket|NotFoundError$/.test(code) ? { BucketName } : {};
}

function errorResponse(error: S3Error, id: string, call: S3Call | null): S3Response {
  const { code, message, status, extras } = error;
  const fields = Object.entries({ ...(call && subjectOf(error, call)), ...extras.fields }).map(
    ([name, value]) => leaf(name, value),
  );
  const named = [leaf("Code", code), leaf("Message", message), ...fields, leaf("RequestId", id)];
  const response = xmlResponse("Error", ...named, leaf("HostId", id.replace(/-\d+$/, "")));
  return { ...response, status, headers: { ...response.headers, ...extras.headers } };
}
