/**
 * Cross-origin resource sharing: a bucket's CORS rules, preflight requests, and the headers that a
 * matching rule adds to other responses. CORS grants no access; requests are authorised as usual.
 */
import type { Task } from "../../../host/task.ts";
import { settingOf } from "../../metadata/lifecycle.ts";
import { S3Error } from "../../protocol/errors.ts";
import { parseS3Count, type S3Request, type S3Response } from "../../protocol/request.ts";
import { element, leaf, malformedXml, type XmlElement, xmlResponse } from "../body/xml.ts";
import type { MinioMode, S3Call, SettingCall } from "../call.ts";
import { ok } from "../objects/attributes.ts";

const METHODS = ["GET", "PUT", "HEAD", "POST", "DELETE"];
const RULES_MAX = 100;
const CORS_BYTES_MAX = 64 * 1_024;

type CorsRule = {
  readonly id: string | null;
  readonly origins: readonly string[];
  readonly methods: readonly string[];
  readonly headers: readonly string[];
  readonly exposed: readonly string[];
  readonly maxAgeS: number | null;
};

/** The CORS rules that let any site send any request, as MinIO does. */
export const OPEN_CORS: readonly CorsRule[] = [
  { id: null, origins: ["*"], methods: METHODS, headers: ["*"], exposed: ["*"], maxAgeS: null },
];

/** The response headers that CORS exposes by default. Browsers ignore `*` for requests with credentials. */
const MINIO_EXPOSED = ["ETag", "Accept-Ranges", "Content-Range", "Content-Disposition", "*"];

const rulesFor = (origins: readonly string[]): readonly CorsRule[] =>
  OPEN_CORS.map((rule) => ({ ...rule, origins, exposed: MINIO_EXPOSED }));

function ruleIn(rule: XmlElement): CorsRule {
  const [origins = [], methods = [], headers = [], exposed = []] = [
    "AllowedOrigin",
    "AllowedMethod",
    "AllowedHeader",
    "ExposeHeader",
  ].map((name) => rule.all(name).map(({ content }) => content.trim()));
  if (origins.length === 0 || methods.length === 0)
    throw malformedXml("A CORS rule needs an AllowedOrigin and an AllowedMethod.");
  if (methods.some((method) => !METHODS.includes(method)))
    throw new S3Error("InvalidRequest", `AllowedMethod must be one of ${METHODS.join(", ")}.`);
  if ([...origins, ...headers].some((pattern) => pattern.split("*").length > 2))
    throw new S3Error("InvalidRequest", "An origin or header may have at most one wildcard.");
  if (exposed.some((name) => !/^[\w*-]+$/.test(name)))
    throw new S3Error("InvalidRequest", "ExposeHeader must be a header name.");
  const maxAgeS = parseS3Count("MaxAgeSeconds", rule.text("MaxAgeSeconds"));
  return { id: rule.text("ID"), origins, methods, headers, exposed, maxAgeS };
}

export function* putCors(call: S3Call): Task<S3Response> {
  const rules = (yield* call.xml("CORSConfiguration", CORS_BYTES_MAX)).all("CORSRule").map(ruleIn);
  if (rules.length === 0 || rules.length > RULES_MAX)
    throw malformedXml(`A CORS configuration has 1 to ${RULES_MAX} rules.`);
  const json = JSON.stringify(rules);
  yield* call.commit({ kind: "configure", ...call.inBucket, name: "cors", json });
  return ok();
}

const rulesOf = (call: SettingCall): readonly CorsRule[] | null =>
  call.read((rows) => settingOf<CorsRule[]>(rows, call.bucket.id, "cors"));

export function getCors(call: SettingCall): S3Response {
  const rules = rulesOf(call);
  if (rules === null) throw new S3Error("NoSuchCORSConfiguration");
  const leaves = (name: string, values: readonly string[]): string =>
    values.map((value) => leaf(name, value)).join("");
  const xml = rules.map((rule) =>
    element(
      "CORSRule",
      leaf("ID", rule.id),
      leaves("AllowedOrigin", rule.origins),
      leaves("AllowedMethod", rule.methods),
      leaves("AllowedHeader", rule.headers),
      leaves("ExposeHeader", rule.exposed),
      leaf("MaxAgeSeconds", rule.maxAgeS),
    ),
  );
  return xmlResponse("CORSConfiguration", ...xml);
}

function fits(pattern: string, text: string): boolean {
  const [start = "", end] = pattern.split("*");
  if (end === undefined) return pattern === text;
  return text.length >= start.length + end.length && text.startsWith(start) && text.endsWith(end);
}

/** The headers for a request to a bucket; null if no rule allows it. */
export function corsHeaders(call: S3Call): Record<string, string> | null {
  const { headers, request, services } = call;
  if (!headers.has("origin")) return null;
  // A missing bucket answers like one without rules.
  const own = call.found && rulesOf(call);
  const rules = own ?? rulesFor(services.minio?.origins ?? []);
  return headersBy(rules, own !== null, { headers, method: request.method });
}

/** STS has no bucket, and answers any site unless MinIO's settings name some. The console's port answers none. */
export function stsCorsHeaders(
  request: S3Request,
  minio: MinioMode | undefined,
): Record<string, string> | null {
  if (request.port === "console") return null;
  return headersBy(rulesFor(minio?.origins ?? ["*"]), minio === undefined, request);
}

/** The headers of the first rule that allows a request. With `keepsStar`, a rule for all sites names none. */
function headersBy(
  rules: readonly CorsRule[],
  keepsStar: boolean,
  request: { readonly headers: ReadonlyMap<string, string>; readonly method: string },
): Record<string, string> | null {
  const { headers } = request;
  const origin = headers.get("origin");
  if (origin === undefined) return null;
  const method = headers.get("access-control-request-method") ?? request.method;
  const requested = (headers.get("access-control-request-headers") ?? "").toLowerCase();
  const names = requested.split(",").flatMap((name) => name.trim() || []);
  const rule = rules.find(
    (each) =>
      each.methods.includes(method) &&
      each.origins.some((pattern) => fits(pattern, origin)) &&
      names.every((name) => each.headers.some((pattern) => fits(pattern.toLowerCase(), name))),
  );
  if (rule === undefined) return null;
  const isForAll = keepsStar && rule.origins.includes("*");
  const values = {
    "access-control-allow-origin": isForAll ? "*" : origin,
    "access-control-allow-credentials": isForAll ? "" : "true",
    "access-control-allow-methods": rule.methods.join(", "),
    "access-control-allow-headers": names.join(", "),
    "access-control-expose-headers": rule.exposed.join(", "),
    "access-control-max-age": String(rule.maxAgeS ?? ""),
    vary: "Origin, Access-Control-Request-Headers, Access-Control-Request-Method",
  };
  return Object.fromEntries(Object.entries(values).filter(([, value]) => value !== ""));
}

export function preflight(call: S3Call): S3Response {
  if (!call.headers.has("origin") || !call.headers.has("access-control-request-method"))
    throw new S3Error("BadRequest", "A preflight needs Origin and Access-Control-Request-Method.");
  const headers = corsHeaders(call);
  if (headers === null) throw new S3Error("AccessForbidden");
  return { status: 200, headers };
}
