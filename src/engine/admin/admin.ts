/**
 * Answers a request to the admin port by the table of routes (docs/http-api.md): admits the caller,
 * checks the method, the parameters and the body, and calls the route's handler.
 */

import { fromUtf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { type SentJson, schemaErrorIn } from "../base/shape.ts";
import { type AdminAccess, admitCaller, bearerOf, isValidToken } from "../http/access.ts";
import { ALIVE, type Health, healthAnswer, publicHealth } from "../http/health.ts";
import {
  errorAnswer,
  type HttpAnswer,
  type HttpRequest,
  type JsonAnswer,
  jsonAnswer,
  methodRefused,
  splitTarget,
} from "../http/types.ts";
import { rejectUnsupported } from "../http/writes.ts";
import { authenticateKv, isApplicationToken } from "../kv/etcd/access.ts";
import type { RevisionStore } from "../kv/etcd/store.ts";
import { ADMINISTRATOR, type KvCaller } from "../kv/tokens.ts";
import type { RequestSink } from "../requests/line.ts";
import type { nodeLocationSchema, nodeStatus } from "./answers.ts";
import { withLine } from "./request-lines.ts";
import {
  type AdminRouteName,
  type AdminRouteTable,
  type BodyOf,
  CLUSTER_HEADER,
  DEFAULT_BODY_LIMIT,
  type QueryOf,
  ROUTES,
  type RouteSpec,
  TIMEOUT_HEADER,
  UNKNOWN_HEADER,
} from "./table.ts";
import { isRouteForVolumes } from "./volume-access.ts";

/** An admin request that has been authorized and validated against the route table. */
export type AdminCall<R extends AdminRouteName = AdminRouteName> = {
  readonly request: HttpRequest;
  /** The path parameter `:name`. Like `snapshot`, it is empty if the route does not have it. */
  readonly name: string;
  readonly snapshot: string;
  readonly query: { get(name: QueryOf<R>): string | null };
  readonly body: BodyOf<R>;
  /** The authenticated caller, whose grants limit access to keys and volumes. */
  readonly caller: KvCaller;
  /** Whether the caller has only the read token. */
  readonly isReader: boolean;
  /** The client's timeout, from a request header. The handler should answer before it, even without an outcome. */
  readonly timeoutMs: number | undefined;
};

/** What a route's handler returns. A plain object is sent with status 200. */
export type RouteResult<R extends AdminRouteName> = AdminRouteTable[R] extends { answer: infer S }
  ? SentJson<S> | JsonAnswer<SentJson<S>>
  : HttpAnswer;

export type AdminHandlers<Some extends AdminRouteName> = {
  readonly [R in Some]: (call: AdminCall<R>) => RouteResult<R> | Promise<RouteResult<R>>;
};
/** The routes whose path begins with `Path`. */
export type RoutesBelow<Path extends string> = Extract<
  AdminRouteName,
  `${string} ${Path}${string}`
>;

export type AdminView = AdminAccess & {
  /** The ID of the node's cluster, in hex. */
  readonly cluster?: string;
  /** Takes a line for each write. */
  readonly requests?: RequestSink;
  health(): Health;
  readiness(): Promise<Health>;
  status(): SentJson<typeof nodeStatus>;
  /** The store that holds the application tokens. Throws NOT_READY. */
  revisions(): RevisionStore;
  readonly handlers: AdminHandlers<AdminRouteName>;
};

/** The routes of one path, by method. */
type Resource = {
  readonly pattern: RegExp;
  readonly routes: ReadonlyMap<string, AdminRouteName>;
  readonly allowed: readonly string[];
};

const specOf = (route: AdminRouteName | undefined): RouteSpec =>
  route === undefined ? {} : ROUTES[route];

/** The routes by path. A Map, since an untrusted path such as `constructor` would match a property of an object. */
const RESOURCES = new Map(
  Map.groupBy(Object.keys(ROUTES) as AdminRouteName[], (route) => route.replace(/^\S+ /, ""))
    .entries()
    .map(([path, all]): [string, Resource] => {
      const routes = new Map(all.map((route) => [route.replace(/ .*/, ""), route]));
      const allowed = [...routes].flatMap(([method, route]) =>
        specOf(route).hasHead ? [method, "HEAD"] : [method],
      );
      const pattern = new RegExp(`^${path.replace(/:\w+/g, "([^/]+)").replace("*", ".*")}$`, "s");
      return [path, { pattern, routes, allowed }];
    }),
);
const WITH_PARAMETERS = [...RESOURCES].flatMap(([path, each]) => (/[:*]/.test(path) ? each : []));

export function dispatchAdmin(
  request: HttpRequest,
  view: AdminView,
): HttpAnswer | Promise<HttpAnswer> {
  const { method } = request;
  const { path, query } = splitTarget(request.target);
  const resource = RESOURCES.get(path) ?? WITH_PARAMETERS.find(({ pattern }) => pattern.test(path));
  const isRead = method === "GET" || method === "HEAD";
  const route = resource?.routes.get(isRead ? "GET" : method) ?? resource?.routes.get("ANY");
  const spec = specOf(route);

  const dispatch = (caller: KvCaller): HttpAnswer | Promise<HttpAnswer> => {
    const timeoutMs = timeoutOf(request);
    if (!isRead) rejectUnsupported(request, spec);
    if (resource === undefined)
      return unknown("route", errorAnswer("NOT_FOUND", `${path} is not a route of the admin port`));
    if (route === undefined || !(resource.allowed.includes(method) || resource.routes.has("ANY")))
      return methodRefused(method, resource.allowed.join(", "));
    const [, name = "", snapshot = ""] = resource.pattern.exec(path) ?? [];
    const handle = (body: object): HttpAnswer | Promise<HttpAnswer> => {
      const handler = view.handlers[route] as (call: object) => object;
      const isReader = who === "reader";
      const call = { request, name, snapshot, query, body, caller, isReader, timeoutMs };
      const answer = (): HttpAnswer | Promise<HttpAnswer> =>
        spec.answer === undefined ? (handler(call) as HttpAnswer) : asJson(handler(call));
      if (isRead || view.requests === undefined) return answer();
      return withLine(view.requests, route, call, answer);
    };
    return spec.body === undefined ? handle({}) : withBody(request, spec, handle);
  };

  const secret = bearerOf(request);
  const isApplication =
    secret !== null &&
    isApplicationToken(secret) &&
    !isValidToken(secret, view.token, view.old?.token);
  const who = isApplication ? "application" : admitCaller(request, spec.who, view);
  if (!isApplication) request.keepAdmitted?.(() => admitCaller(request, spec.who, view));
  // Reject a request meant for another cluster with UNAVAILABLE, so that the client tries its other
  // nodes.
  if ((request.header(CLUSTER_HEADER) ?? view.cluster) !== view.cluster)
    throw new EngineError("UNAVAILABLE", "the node at this address belongs to another cluster");
  if (who === "admin" || who === "reader") return dispatch(ADMINISTRATOR);
  if (route === "GET /readyz") return view.readiness().then(publicHealth).then(healthAnswer);
  if (route === "GET /authority") return dispatch(ADMINISTRATOR);
  if (spec.who === "anyone")
    return healthAnswer(publicHealth(route === "GET /livez" ? ALIVE : view.health()));
  if (who !== "application") return jsonAnswer(200, submitterStatus(view.status()));
  const credentials = { secret, certificateName: null, stranger: request.stranger };
  return authenticateKv(credentials, view, view.revisions()).then((caller) => {
    if (caller === null) throw new EngineError("NOT_ALLOWED", "the token is wrong");
    const isForKeys = resource?.routes.values().some((each) => specOf(each).who === "application");
    if (isForKeys || (caller.volumes != null && isRouteForVolumes(route))) return dispatch(caller);
    const allowed = caller.volumes == null ? "keys" : "what its grants name";
    throw new EngineError("NOT_ALLOWED", `this token allows only ${allowed}: use the admin token`);
  });
}

const unknown = (what: "route" | "field", refusal: HttpAnswer): HttpAnswer => ({
  ...refusal,
  headers: { ...refusal.headers, [UNKNOWN_HEADER]: what },
});

async function asJson(result: object): Promise<HttpAnswer> {
  const value = await result;
  return "body" in value && value.body instanceof Uint8Array
    ? (value as HttpAnswer)
    : jsonAnswer(200, value);
}

async function withBody(
  request: HttpRequest,
  spec: RouteSpec,
  handle: (body: object) => HttpAnswer | Promise<HttpAnswer>,
): Promise<HttpAnswer> {
  const { bytesMax, tooLarge } = spec.bodyLimit ?? DEFAULT_BODY_LIMIT;
  const bytes = await request.body(bytesMax, tooLarge);
  let body: object;
  try {
    body = checkedBody(spec, bytes.length === 0 ? [] : fieldsIn(bytes));
  } catch (error) {
    if (!(error instanceof UnknownField)) throw error;
    return unknown("field", errorAnswer(error.code, error.message));
  }
  return handle(body);
}

class UnknownField extends EngineError {}

/**
 * Validates a request body. A field of the wrong type is refused, and so is one that the route does not
 * have: a misspelt `isDryRun` must not run the real thing. A field that is null counts as absent unless
 * null has a meaning there. Throws USAGE.
 */
export function checkedBody(
  { body: shape = {} }: RouteSpec,
  fields: readonly (readonly [string, unknown])[],
): object {
  const body: Record<string, unknown> = {};
  for (const [name, value] of fields) {
    const field = Object.hasOwn(shape, name) ? shape[name] : undefined;
    if (field === undefined)
      throw new UnknownField("USAGE", `unknown field ${JSON.stringify(name)}`);
    if (value !== null || schemaErrorIn(field, null) === null) body[name] = value;
  }
  const fault = schemaErrorIn(shape, body);
  if (fault !== null) throw new EngineError("USAGE", fault);
  return body;
}

function fieldsIn(bytes: Uint8Array): [string, unknown][] {
  let value: unknown;
  try {
    value = JSON.parse(fromUtf8(bytes));
  } catch (cause) {
    throw new EngineError("USAGE", "the body is not JSON", { cause });
  }
  if (typeof value !== "object" || value === null || Array.isArray(value))
    throw new EngineError("USAGE", "the body is not a JSON object");
  return Object.entries(value);
}

function timeoutOf(request: HttpRequest): number | undefined {
  const text = request.header(TIMEOUT_HEADER);
  if (text === undefined) return undefined;
  if (!/^[1-9][0-9]{0,8}$/.test(text))
    throw new EngineError(
      "USAGE",
      `${TIMEOUT_HEADER} is ${JSON.stringify(text)}: expected whole milliseconds, up to nine digits`,
    );
  return Number(text);
}

/** The reduced status for a caller with the log token: only where to add entries. */
const submitterStatus = (
  status: SentJson<typeof nodeStatus>,
): SentJson<typeof nodeLocationSchema> => ({
  id: status.id,
  ready: undefined,
  addresses: { log: status.addresses.log, console: undefined },
  members: undefined,
  fingerprint: status.fingerprint,
});
