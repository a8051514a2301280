/**
 * The S3 gateway: it gives each request to its entry point, lets it in once the node is ready, and turns
 * what goes wrong into a response. This layer knows no sockets.
 */

import { EngineError } from "../../base/errors.ts";
import { Semaphore } from "../../base/semaphore.ts";
import { sleep } from "../../host/host.ts";
import { Future, spawn, type Task } from "../../host/task.ts";
import { type Health, retryAfterSeconds } from "../../http/health.ts";
import { LogClient, type LogRoles } from "../audit/log-client.ts";
import type { Keyring } from "../policy/keys.ts";
import { asS3Error, CAUSE_HEADER, S3Error } from "../protocol/errors.ts";
import {
  hostNameOf,
  LaneNeeded,
  parseTarget,
  type S3Request,
  type S3Response,
} from "../protocol/request.ts";
import type { S3Node } from "../service/node.ts";
import { type AccessRefusal, explainRefusal, logRefusal } from "./auth/access-lines.ts";
import { XML_DECLARATION } from "./body/xml.ts";
import { ListBudget } from "./buckets/list-budget.ts";
import { BucketRequests } from "./buckets/metrics.ts";
import { findBucket, REAL_SIZES, type S3Services } from "./call.ts";
import { TransferSlots } from "./data/transfers.ts";
import { completed, type Gate, type Visit } from "./entries/entry-point.ts";
import { S3_ENTRY } from "./entries/s3.ts";
import { ENTRY_POINTS } from "./entries/table.ts";
import { NO_TARGET } from "./entries/website.ts";
import { addRequestLines } from "./request-lines.ts";
import type { SignIn } from "./sign-in/sign-in.ts";
import { DEFAULT_SITE_NAMES } from "./website/hosts.ts";

export type GatewayOptions = {
  readonly reads: S3Services["reads"];
  /** The base domain for virtual-host requests: a subdomain names a bucket. */
  readonly domain: string | null;
  readonly signatureV2: boolean;
  readonly sizes?: S3Services["sizes"];
  readonly minio?: S3Services["minio"];
  readonly sites?: S3Services["sites"];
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
  readonly requests?: S3Services["requests"];
  logRoles(): LogRoles;
  /** Returns the keyring, or null if this node lacks the cluster's current secret. */
  keyring(): Keyring | null;
  onBug(error: unknown): void;
};

/** A request waits this long for a leader, as the store's own requests do. */
const ELECTION_MS = 5_000;
const ELECTION_POLL_MS = 20;
/** The limit on concurrent listings. Each may need a store snapshot, and cannot wait for it once authorised. */
const LISTINGS_MAX = 64;

export class S3Gateway {
  /** The number of answered requests, keyed by operation name and HTTP status. */
  readonly counts = new Map<string, number>();
  readonly bucketRequests = new BucketRequests();
  private readonly options: GatewayOptions;
  private readonly gate: Gate;
  private services: S3Services | null = null;
  private requestCount = 0;
  /** The shared wait for a leader, if one has begun since the gateway was last ready. */
  private election: Future<void> | "none" | "never-open" = "never-open";

  constructor(options: GatewayOptions) {
    this.options = options;
    this.gate = {
      signIn: options.signIn,
      minio: options.minio,
      open: () => this.open(),
      isWell: (check) => this.isWell(check),
      hasBucket: (name) => this.hasBucket(name),
    };
  }

  /**
   * Answers a request, and never throws. Returns null if the request must be repeated on a worker thread.
   * `onRefusal` learns why access was denied, which the response does not say.
   */
  *answer(
    request: S3Request,
    onRefusal?: (why: AccessRefusal | null) => void,
  ): Task<S3Response | null> {
    const { gate, options } = this;
    const id = `${options.name}-${++this.requestCount}`;
    const visit: Visit = {
      request,
      id,
      operation: "None",
      call: null,
      signInCall: null,
      target: null,
      headers: null,
    };
    const startMs = options.requests?.monotonicMs() ?? 0;
    let entry = S3_ENTRY;
    let response: S3Response;
    let error: S3Error | null = null;
    try {
      const starting = this.isStarting ? options.table() : null;
      if (starting !== null) yield* this.waitWhile(starting, () => this.openServices() === null);
      const target =
        request.port === "website"
          ? NO_TARGET
          : parseTarget(request, this.isForService(request) ? null : options.domain);
      visit.target = target;
      entry = ENTRY_POINTS[request.port].find((each) => each.takes(request, target, gate)) ?? entry;
      response = yield* entry.answer(visit, target, gate);
    } catch (thrown) {
      if (thrown instanceof LaneNeeded) return null;
      error = asS3Error(thrown);
      if (error === null) options.onBug(thrown);
      else if (visit.call !== null) {
        logRefusal(visit.call, visit.operation, error);
        onRefusal?.(explainRefusal(visit.call, error));
      }
      error ??= new S3Error("InternalError");
      response = entry.refusal(error, id, visit.call);
    }
    if (options.requests !== undefined)
      addRequestLines(options.requests, visit, { response, error, startMs });
    if (visit.call?.found && visit.operation !== "Admin")
      this.bucketRequests.count(visit.call.bucketName, request.method, response.status);
    const counted = `${visit.operation} ${response.status}`;
    this.counts.set(counted, (this.counts.get(counted) ?? 0) + 1);
    if (visit.call?.isAnswerBegun === true)
      return { ...response, body: String(response.body).slice(XML_DECLARATION.length) };
    return completed(response, visit);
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
      get signatureV2() {
        return options.signatureV2;
      },
      sizes: options.sizes ?? REAL_SIZES,
      minio: options.minio,
      sites: options.sites ?? DEFAULT_SITE_NAMES,
      acls: options.acls,
      logAccess: options.logAccess,
      requests: options.requests,
      random: options.random,
      mover: table.mover,
      transfers: new TransferSlots(table.mover),
      lanes: options.lanes(),
      large: options.large,
      get reads() {
        return options.reads;
      },
      listings: new Semaphore(LISTINGS_MAX, "both ends"),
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
    return !this.hasBucket(host.slice(0, host.indexOf(".")));
  }

  private hasBucket(name: string): boolean {
    return (this.options.table()?.deps.read((rows) => findBucket(rows, name)) ?? null) !== null;
  }

  private isWell(check: "live" | "ready"): boolean {
    return (
      (check === "live" && !this.isStarting) ||
      (this.openServices() !== null && this.options.keyring() !== null)
    );
  }

  private *open(): Task<S3Services> {
    return this.openServices() ?? (yield* this.afterElection());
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
      headers: { [CAUSE_HEADER]: "NOT_READY", "retry-after": String(retryAfterSeconds(health)) },
    });
  }

  private *waitWhile({ deps }: S3Node, isShut: () => boolean): Task {
    for (
      const untilMs = deps.monotonicMs() + ELECTION_MS;
      isShut() && deps.monotonicMs() < untilMs;
    )
      yield* sleep(deps, ELECTION_POLL_MS, "election");
  }
}
