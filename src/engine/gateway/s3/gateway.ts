/**
 * The S3 gateway: every request passes through `answer`, in one order. The start-up gate, parsing,
 * authentication and authorisation all come before the operation, and so before any of the body is
 * read. Access is denied unless a grant allows it. This layer knows no sockets.
 */
import type { TableNode } from "../../table/data/node.ts";
import { catchUp } from "../../table/data/ports.ts";
import { promised } from "../../table/data/task.ts";
import { type Health, retryAfterSeconds } from "../admin.ts";
import { AUTH_PARAMETERS, type Claim, claimOf, verify } from "./auth.ts";
import { bucketIn, Call, type Services } from "./call.ts";
import { corsHeaders } from "./cors.ts";
import { asS3Error, S3Error } from "./errors.ts";
import { allows, type Keyring } from "./keys.ts";
import {
  countOf,
  headerValue,
  parseTarget,
  type S3Request,
  type S3Response,
  type Target,
} from "./request.ts";
import { type Route, routeOf } from "./routes.ts";
import { Transfers } from "./transfers.ts";
import { refuseUnsupported } from "./unsupported.ts";
import { leaf, xmlResponse } from "./xml.ts";

export type GatewayOptions = {
  /** Whether reads wait for the master's newest version. A request may ask for the other mode. */
  readonly reads: "linearizable" | "local";
  /** Host names below it name a bucket. */
  readonly domain: string | null;
  /** Begins every request ID: unique to this process. */
  readonly name: string;
  health(): Health;
  /** Null until the node's store is open and it has the cluster secret. */
  parts(): { readonly table: TableNode; readonly keyring: Keyring } | null;
  onBug(error: unknown): void;
};

/** The JavaScript SDK presigns a PUT with the checksum of an empty body, whatever is sent later. */
const EMPTY_CRC32 = "AAAAAA==";

export class Gateway {
  /** Answered requests by `operation status`. */
  readonly counts = new Map<string, number>();
  private readonly options: GatewayOptions;
  private services: Services | null = null;
  private requestCount = 0;

  constructor(options: GatewayOptions) {
    this.options = options;
  }

  /** Never rejects. */
  async answer(request: S3Request): Promise<S3Response> {
    const id = `${this.options.name}-${++this.requestCount}`;
    let [call, operation]: [Call | null, string] = [null, "None"];
    let response: S3Response;
    try {
      const services = this.openServices();
      const target = parseTarget(request, this.options.domain);
      const route = routeOf(request.method, target);
      operation = route.name;
      call = new Call(services, request, target);
      await this.admit(call, route, target);
      response = await route.run(call);
    } catch (thrown) {
      const error = asS3Error(thrown);
      if (error === null) this.options.onBug(thrown);
      response = errorResponse(error ?? new S3Error("InternalError"), id);
    }
    Object.assign(response.headers, call?.responseHeaders)["x-amz-request-id"] = id;
    const counted = `${operation} ${response.status}`;
    this.counts.set(counted, (this.counts.get(counted) ?? 0) + 1);
    return response;
  }

  private openServices(): Services {
    const health = this.options.health();
    const parts = this.options.parts();
    if (health.ready && parts !== null) {
      this.services ??= { ...parts, transfers: new Transfers(parts.table) };
      return this.services;
    }
    const missing = health.missing.map(({ task, step }) => `${task}: ${step}`).join(", ");
    throw new S3Error("ServiceUnavailable", `This node is not ready (${missing || "starting"}).`, {
      headers: { "retry-after": String(retryAfterSeconds(health)) },
    });
  }

  private async admit(call: Call, route: Route, target: Target): Promise<void> {
    const { request, headers } = call;
    const { ports } = call.services.table;
    // A preflight repeats the URL of the real request, whose signature is for another method.
    const claim = route.access === "none" ? null : claimOf(request, target, call.nowMs);
    const minVersion = countOf("x-cairn-min-version", headers.get("x-cairn-min-version")) ?? 0;
    const mode = headers.get("x-cairn-consistency") ?? this.options.reads;
    if (mode !== "local" && mode !== "linearizable")
      throw new S3Error("InvalidArgument", "x-cairn-consistency must be local or linearizable.");
    const isRead = request.method === "GET" || request.method === "HEAD";
    // The master checks a plain PUT's bucket and key again, so this replica's state is good enough
    // to accept one. To refuse it, the replica must be up to date.
    const isPlainPut = route.name === "PutObject" && !headers.has("x-amz-copy-source");
    const isLocal = isRead ? mode === "local" : isPlainPut && target.query.size === 0;
    if (!isLocal || minVersion > 0) await promised(catchUp(ports, isLocal, minVersion));
    if (!this.lookUp(call, claim) && isLocal && !isRead) {
      await promised(catchUp(ports));
      this.lookUp(call, claim);
    }
    if (call.found !== null) Object.assign(call.responseHeaders, corsHeaders(call));
    if (claim !== null) authenticate(call, target, claim);
    if (call.found === null && route.name !== "CreateBucket" && route.access !== "key")
      throw new S3Error("NoSuchBucket");
    if (!isAllowed(call, route)) throw new S3Error("AccessDenied");
    hoistHeaders(request, target);
    refuseUnsupported(request);
  }

  /** Finds the bucket and the key that the request claims. Returns whether both exist. */
  private lookUp(call: Call, claim: Claim | null): boolean {
    return call.read((rows) => {
      call.found = bucketIn(rows, call.bucketName);
      call.claimed = claim && call.services.keyring.find(rows, claim.accessKey);
      return call.found !== null && (claim === null || call.claimed !== null);
    });
  }
}

function authenticate(call: Call, target: Target, claim: Claim): void {
  const { claimed: key } = call;
  if (key === null) throw new S3Error("InvalidAccessKeyId");
  const { time, scope, payloadHash, signature } = claim;
  const signer = { key: call.services.keyring.signingKeyOf(key, scope), time, scope };
  verify(call.request, target, claim, signer);
  call.caller = { key, payloadHash, signing: { signer, seed: signature } };
}

function isAllowed(call: Call, { access }: Route): boolean {
  const { bucketName, found, key, caller, query } = call;
  switch (access) {
    case "none":
    case "form":
      return true;
    case "key":
      return caller.key !== null;
    case "any":
      return call.may(null, bucketName, found, null);
    case "each-key":
      return allows(caller.key?.grants ?? [], null, bucketName, null);
    case "l":
      return call.may(access, bucketName, found, query.get("prefix") ?? "");
    default:
      return call.may(access, bucketName, found, key === "" ? null : key);
  }
}

/** A presigned URL carries its `x-amz-*` headers as query parameters. */
function hoistHeaders({ headers }: S3Request, { query }: Target): void {
  for (const [given, value] of query) {
    const name = given.toLowerCase();
    if (!name.startsWith("x-amz-") || AUTH_PARAMETERS.includes(given)) continue;
    if (name === "x-amz-checksum-crc32" && value === EMPTY_CRC32) continue;
    if (!/^[\w.-]+$/.test(name)) throw new S3Error("InvalidArgument", "Invalid parameter name.");
    if (!headers.has(name)) headers.set(name, headerValue(name, value));
  }
}

function errorResponse({ code, message, status, extras }: S3Error, id: string): S3Response {
  const fields = Object.entries(extras.fields ?? {}).map(([name, value]) => leaf(name, value));
  const named = [leaf("Code", code), leaf("Message", message), ...fields, leaf("RequestId", id)];
  const response = xmlResponse("Error", ...named);
  return { ...response, status, headers: { ...response.headers, ...extras.headers } };
}
