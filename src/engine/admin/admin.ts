/**
 * The admin endpoints `GET /health`, `GET /status` and `GET /metrics` (docs/http-api.md), as a pure
 * function of the request and the node's state. `http/access.ts` decides who may ask.
 */

import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";
import { type AdminAccess, admitCaller, bearerOf, isToken } from "../http/access.ts";
import { type Health, healthAnswer } from "../http/health.ts";
import { type Metric, metricsAnswer } from "../http/metrics.ts";
import {
  type HttpAnswer,
  type HttpHandler,
  type HttpRequest,
  jsonAnswer,
  methodRefused,
  splitTarget,
} from "../http/types.ts";
import { mustUnderstand } from "../http/writes.ts";
import { type AskReplica, answerKv, KV_PATH, kvWriteOf } from "../kv/api/routes.ts";
import type { AppliedStore } from "../kv/api/watch.ts";
import { callerOf, isApplicationToken } from "../kv/etcd/access.ts";
import type { RevisionStore } from "../kv/etcd/store.ts";
import { REVOKE_PATH, TOKENS_PATH } from "../kv/etcd/token-routes.ts";
import { ADMINISTRATOR, type Caller } from "../kv/tokens.ts";
import { PROMOTE_PATH } from "../log/api/promote.ts";
import { SCRUB_PATH } from "../log/api/scrub.ts";
import { answerVolumes, VOLUMES_PATH, writeRouteOf } from "../volume/api/routes.ts";
import type { VolumeNode } from "../volume/node.ts";
import { answerMembers, answerOperate, OPERATE_PATHS, type Operator } from "./operate.ts";
import { answerTouched, type PinnedStore, TOUCHED_PATH } from "./store-rows.ts";
import { DIGEST_PATH, DIGESTS_PATH, ROWS_PATH, type StoreTrees, TREE_PATH } from "./store-trees.ts";
import { answerTrace, TRACE_PATH, type Tracer } from "./trace.ts";

/** The operations of the node's replica. */
export type AdminReplica = Operator & {
  readonly store: AppliedStore & PinnedStore;
  readonly trees: StoreTrees;
  readonly trace: Tracer;
};

export type AdminEtcd = {
  readonly store: RevisionStore;
  answerAdmin(request: HttpRequest, path: string): Promise<HttpAnswer>;
};

/** Request header: the client gives up after this many milliseconds. */
export const PATIENCE_HEADER = "x-cairn-timeout-ms";
export const PATIENCE_MS_MAX = 999_999_999;
/** Request header: the ID of the cluster that the client means, in hex. */
export const CLUSTER_HEADER = "x-cairn-cluster";

export type AdminView = AdminAccess & {
  /** The ID of the node's cluster, in hex. */
  readonly cluster?: string;
  health(): Health;
  status(): object;
  metrics(): readonly Metric[];
  /** The node's recent events. */
  events?(): object;
  /** The state of the whole cluster. */
  overview?(request: HttpRequest): Promise<object>;
  /** Null while the node has no replica. */
  replica(): AdminReplica | null;
  /** Null while the node is starting or stopping. */
  volumes?(): VolumeNode | null;
  /** Further routes by path, which need the node's disk or sockets. */
  readonly own?: ReadonlyMap<string, HttpHandler>;
  /** Answers the paths below `/s3/`. */
  readonly s3?: HttpHandler;
  /** Revisions, leases and tokens. Null while the node is starting or stopping. */
  etcd?(): AdminEtcd | null;
  /** Answers `/log/scrub`. */
  readonly scrub?: HttpHandler;
  /** Answers `/log/promote`. */
  readonly promote?: HttpHandler;
};

const JSON_PATH = "/v3/";

export function answerAdmin(
  request: HttpRequest,
  view: AdminView,
): HttpAnswer | Promise<HttpAnswer> {
  const { path } = splitTarget(request.target);
  const secret = bearerOf(request);
  if (
    secret !== null &&
    isApplicationToken(secret) &&
    !isToken(secret, view.token, view.old?.token)
  )
    return answerApplication(request, secret, view);
  const caller = admitCaller(request, path, view);
  mustBeOwnCluster(request, view);
  if (caller === "anonymous" || caller === "submitter")
    return path === "/health"
      ? healthAnswer(publicHealth(view.health()))
      : jsonAnswer(200, submitterStatus(view.status()));
  const patienceMs = patienceOf(request);
  if (request.method !== "GET" && request.method !== "HEAD")
    mustUnderstand(
      request,
      path.startsWith(KV_PATH) ? kvWriteOf(request.method) : writeRouteOf(request.method, path),
    );
  const own = view.own?.get(path);
  if (own !== undefined) return own(request);
  if (path.startsWith("/s3/") && view.s3 !== undefined) return view.s3(request);
  if (path === SCRUB_PATH && view.scrub !== undefined) return view.scrub(request);
  if (path === PROMOTE_PATH && view.promote !== undefined) return view.promote(request);
  if (path.startsWith(KV_PATH)) return answerKeys(request, view, patienceMs, ADMINISTRATOR);
  if (path.startsWith(JSON_PATH) || path === TOKENS_PATH || path === REVOKE_PATH)
    return openEtcd(view).answerAdmin(request, path);
  if (path === VOLUMES_PATH || path.startsWith(`${VOLUMES_PATH}/`)) {
    const volumes = view.volumes?.() ?? null;
    if (volumes === null) throw new EngineError("NOT_READY", "the node's volumes are not open");
    return answerVolumes(request, volumes, patienceMs);
  }
  const patient = (): AdminReplica => {
    const replica = openReplica(view);
    return { ...replica, ask: patiently(replica.ask, patienceMs) };
  };
  if (OPERATE_PATHS.includes(path)) return answerOperate(request, patient);
  const [answer, reader] = [routes.get(path), readers.get(path)];
  if (answer === undefined && reader === undefined)
    throw new EngineError(
      "NOT_FOUND",
      `unknown path ${path}; the paths are ${[...routes.keys(), ...readers.keys(), KV_PATH, VOLUMES_PATH, ...OPERATE_PATHS, ...(view.own?.keys() ?? [])].join(", ")}`,
    );
  if (request.method !== "GET" && request.method !== "HEAD")
    return methodRefused(request.method, "GET, HEAD");
  if (answer !== undefined) return answer(view, request);
  invariant(reader !== undefined, `${path} is a path of the admin port`);
  return reader(request, patient());
}

/** Not a refusal of the request, so the client goes on to its other nodes. */
function mustBeOwnCluster(request: HttpRequest, { cluster }: AdminView): void {
  if ((request.header(CLUSTER_HEADER) ?? cluster) !== cluster)
    throw new EngineError("UNAVAILABLE", "the node at this address belongs to another cluster");
}

async function answerApplication(
  request: HttpRequest,
  secret: string,
  view: AdminView,
): Promise<HttpAnswer> {
  const { path } = splitTarget(request.target);
  const isRead = request.method === "GET" || request.method === "HEAD";
  mustBeOwnCluster(request, view);
  if (isRead && path === "/health") return healthAnswer(publicHealth(view.health()));
  const etcd = openEtcd(view);
  const caller = await callerOf({ secret, certificateName: null }, view, etcd.store);
  if (caller === null) throw new EngineError("NOT_ALLOWED", "the token is wrong");
  if (path.startsWith(JSON_PATH)) return etcd.answerAdmin(request, path);
  if (!path.startsWith(KV_PATH))
    throw new EngineError("NOT_ALLOWED", "this token allows only keys: use the admin token");
  if (!isRead) mustUnderstand(request, kvWriteOf(request.method));
  return answerKeys(request, view, patienceOf(request), caller);
}

function answerKeys(
  request: HttpRequest,
  view: AdminView,
  patienceMs: number | undefined,
  caller: Caller,
): HttpAnswer | Promise<HttpAnswer> {
  const { ask, store } = openReplica(view);
  const revisions = (): RevisionStore => openEtcd(view).store;
  return answerKv(request, patiently(ask, patienceMs), store, { caller, revisions });
}

function openEtcd(view: AdminView): AdminEtcd {
  const etcd = view.etcd?.() ?? null;
  if (etcd === null) throw new EngineError("NOT_READY", "the node's store is not open");
  return etcd;
}

const patiently = (ask: AskReplica, patienceMs: number | undefined): AskReplica =>
  patienceMs === undefined ? ask : (body) => ask(body, patienceMs);

/** How long the caller waits. An undecided request is answered with what is known before then. */
function patienceOf(request: Pick<HttpRequest, "header">): number | undefined {
  const text = request.header(PATIENCE_HEADER);
  if (text === undefined) return undefined;
  if (!/^[1-9][0-9]{0,8}$/.test(text))
    throw new EngineError(
      "USAGE",
      `${PATIENCE_HEADER} is ${JSON.stringify(text)}: expected whole milliseconds, up to nine digits`,
    );
  return Number(text);
}

function openReplica(view: AdminView): AdminReplica {
  const replica = view.replica();
  if (replica === null) throw new EngineError("NOT_READY", "the node's store is not open");
  return replica;
}

/** Maps, not objects: paths are untrusted, and every object has a `constructor`. */
const routes = new Map<string, (view: AdminView, request: HttpRequest) => ReturnType<HttpHandler>>([
  ["/health", (view) => healthAnswer(view.health())],
  ["/status", (view) => jsonAnswer(200, view.status())],
  ["/events", (view) => jsonAnswer(200, view.events?.() ?? {})],
  ["/overview", async (view, request) => jsonAnswer(200, (await view.overview?.(request)) ?? {})],
  ["/metrics", (view) => metricsAnswer(view.metrics())],
]);

/** Read-only routes that need the replica. */
const readers = new Map<
  string,
  (request: HttpRequest, replica: AdminReplica) => HttpAnswer | Promise<HttpAnswer>
>([
  [TRACE_PATH, (request, { trace }) => answerTrace(request, trace)],
  [TREE_PATH, (request, { trees }) => trees.answerTree(request)],
  [DIGESTS_PATH, (request, { trees }) => trees.answerDigests(request)],
  [ROWS_PATH, (request, { trees }) => trees.answerRows(request)],
  [DIGEST_PATH, (_, { trees }) => trees.answerDigest()],
  ["/members", (_, replica) => answerMembers(replica)],
  [TOUCHED_PATH, (request, { store }) => answerTouched(request, store)],
]);

/** The details name nodes, files and errors. A probe needs none of them. */
const publicHealth = ({ ready, missing }: Health): Health => ({
  ready,
  missing: missing.map((each) => ({ ...each, detail: "" })),
});

/** For the log token: where to add entries, and nothing else. */
function submitterStatus(status: object): object {
  const { id, addresses } = status as { id?: string; addresses?: { log?: string } };
  return { id, addresses: { log: addresses?.log } };
}
