/**
 * The entry point of the website port (docs/reference/websites.md). Every page, index and error page is a
 * stranger's GetObject, which the evaluator of the S3 port decides. Hot path.
 */
import { catching, type Task } from "../../../host/task.ts";
import { awaitFreshness } from "../../chunks/deps.ts";
import { findVersion } from "../../metadata/objects.ts";
import type { Bucket } from "../../metadata/schema.ts";
import { type Website, websiteOf } from "../../metadata/website.ts";
import { asS3Error, S3Error } from "../../protocol/errors.ts";
import {
  checkKey,
  hostNameOf,
  isShortKey,
  type RequestTarget,
  type S3Request,
  type S3Response,
  uriDecode,
} from "../../protocol/request.ts";
import { fetchAgreedTime, policyNeedsTime } from "../access/context.ts";
import { DeniedByRule } from "../access/decision.ts";
import { formerNamesOf } from "../access/kept-names.ts";
import { Permissions } from "../access/permissions.ts";
import { escapeXml } from "../body/xml.ts";
import { corsHeaders, preflight } from "../buckets/cors.ts";
import { findBucket, S3Call, type S3Services } from "../call.ts";
import { startDownload } from "../data/object-data.ts";
import { REDIRECT_HEADER } from "../objects/attributes.ts";
import { getObject } from "../objects/object-read.ts";
import { bucketOfHost } from "../website/hosts.ts";
import {
  type PageAddress,
  redirectBy,
  redirectOfObject,
  redirectToFolder,
  ruleFor,
} from "../website/redirects.ts";
import { completed, type EntryPoint, type Gate, type Visit } from "./entry-point.ts";

/** What the gateway knows of a site's request. S3's rules for paths and queries do not hold for it. */
export const NO_TARGET: RequestTarget = { path: "", query: new Map(), bucket: "", key: "" };

const METHODS = ["GET", "HEAD", "OPTIONS"];
/** The headers with credentials, keys or S3's own options. */
const S3_HEADER = /^(authorization$|x-amz-|x-cairn-)/;
/** The headers that are about the page which was asked for, and so not about its error page. */
const PAGE_CONDITION = /^(if-|range$)/;

/** The site's own page for an error. The error is still thrown, so that the gateway records it. */
const errorPages = new WeakMap<S3Error, S3Response>();

type Site = { readonly name: string; readonly bucket: Bucket; readonly website: Website };

export const WEBSITE_ENTRY: EntryPoint = {
  takes: () => true,
  answer: (visit, _, gate) => answerSite(visit, gate),
  refusal: (error, id) => errorPages.get(error) ?? plainErrorPage(error, id),
};

function* answerSite(visit: Visit, gate: Gate): Task<S3Response> {
  const { request } = visit;
  visit.operation = "GetWebsitePage";
  for (const name of request.headers.keys()) if (S3_HEADER.test(name)) request.headers.delete(name);
  const services = yield* gate.open();
  const { table, acls } = services;
  yield* awaitFreshness(table.deps, { isRead: true, mode: services.reads, minVersion: 0 });
  if (acls.isDue(table)) yield* acls.settle(table);
  const host = hostNameOf(request).replace(/\.$/, "");
  const site = findSite(services, host);
  if (!METHODS.includes(request.method))
    throw new S3Error("MethodNotAllowed", undefined, { headers: { allow: METHODS.join(", ") } });
  const address = addressOf(host, request.target);
  const { key } = address;
  const { IndexDocument, RedirectAllRequestsTo: Redirect } = site.website;
  const index = key === "" || key.endsWith("/") ? (IndexDocument?.Suffix ?? "") : "";
  const call = callFor(services, request, site, checkKey(key + index));
  call.id = visit.id;
  visit.call = call;
  visit.headers = corsHeaders(call);
  if (request.method === "OPTIONS") return preflight(call);
  const rule = Redirect === undefined ? ruleFor(site.website, key) : { Redirect };
  if (rule !== undefined) return redirectBy(rule, address);
  if (policyNeedsTime(call, site.name)) yield* fetchAgreedTime(call);
  // Nothing waits between the check and the object's lookup: both see one version.
  const permissions = new Permissions(call);
  const { isAllowed, isOfMissingObject } = permissions.decide({
    action: "GetObject",
    key: call.key,
  });
  if (isAllowed && exists(call, call.key)) {
    const page = yield* getObject(call);
    return redirectOfObject(page.headers[REDIRECT_HEADER]) ?? (yield* started(visit, call, page));
  }
  const isMissing =
    isAllowed || (isOfMissingObject === true && hidesNothing(permissions, call.key));
  const error = isMissing ? new S3Error("NoSuchKey") : denial(call, permissions);
  if (index === "" && isPage(call, permissions, `${key}/${IndexDocument?.Suffix}`))
    return redirectToFolder(address);
  const errorRule = ruleFor(site.website, key, error.status);
  if (errorRule !== undefined) return redirectBy(errorRule, address);
  const page = yield* errorPageOf(site, call, permissions, error.status);
  if (page !== null) errorPages.set(error, yield* started(visit, call, page));
  throw error;
}

/** An unknown host and a bucket without a site get the same answer. */
function findSite({ table, sites }: S3Services, host: string): Site {
  return table.deps.read((rows) => {
    const name = bucketOfHost(rows, host, sites) ?? "";
    const bucket = findBucket(rows, name);
    const website = bucket && websiteOf(rows, bucket.id);
    if (bucket === null || website === null)
      throw new S3Error("NoSuchWebsiteConfiguration", "No website has this host name.");
    return { name, bucket, website };
  });
}

function addressOf(host: string, target: string): PageAddress {
  if (!target.startsWith("/")) throw new S3Error("InvalidURI");
  const mark = target.indexOf("?");
  const end = mark < 0 ? target.length : mark;
  return { host, key: uriDecode(target.slice(1, end)), search: target.slice(end) };
}

function callFor(services: S3Services, request: S3Request, site: Site, key: string): S3Call {
  const call = new S3Call(services, request, { ...NO_TARGET, bucket: site.name, key });
  call.found = site.bucket;
  return call;
}

const exists = (call: S3Call, key: string): boolean =>
  call.peek((rows) => findVersion(rows, call.bucket, key, null))?.version.isMarker === false;

const isPage = (call: S3Call, permissions: Permissions, key: string): boolean =>
  isShortKey(key) && exists(call, key) && permissions.allows({ action: "GetObject", key });

/** Whether any object of this name would be readable if a missing one is. Then 404 tells a stranger nothing new. */
const hidesNothing = ({ policy }: Permissions, key: string): boolean =>
  formerNamesOf(key).length === 0 &&
  !policy.some(({ conditions }) => conditions.some((each) => each.key === "s3:existingobjecttag/"));

/** The error of a refused page, with the rule that has decided. */
function denial(call: S3Call, permissions: Permissions): S3Error {
  permissions.allows({ action: "GetObject", key: call.key });
  return new DeniedByRule(call);
}

/** The site's error page, or null if it has none that a stranger can read now. */
function* errorPageOf(
  site: Site,
  refused: S3Call,
  permissions: Permissions,
  status: number,
): Task<S3Response | null> {
  const key = site.website.ErrorDocument?.Key;
  if (key === undefined || !isPage(refused, permissions, key)) return null;
  const { services, request, agreedMs } = refused;
  for (const name of request.headers.keys())
    if (PAGE_CONDITION.test(name)) request.headers.delete(name);
  const call = Object.assign(callFor(services, request, site, key), { agreedMs });
  const page = yield* catching(getObject(call), (error) => {
    if (asS3Error(error) === null) throw error;
    return null;
  });
  if (page === null) return null;
  // A cache must not keep the error for as long as it may keep the object.
  const {
    etag: _etag,
    "last-modified": _time,
    "accept-ranges": _ranges,
    ...headers
  } = page.headers;
  return { ...page, status, headers: { ...headers, "cache-control": "no-cache" } };
}

function* started(visit: Visit, call: S3Call, page: S3Response): Task<S3Response> {
  if (page.download !== undefined)
    yield* startDownload(call, completed(page, visit), page.download);
  return page;
}

/** The page for an error that the site has none for. It repeats nothing of the request. */
function plainErrorPage({ status, code, message, extras }: S3Error, id: string): S3Response {
  // The message of a failure may name the cluster's nodes.
  const detail = status < 500 ? `<p>${escapeXml(message)}</p>\n` : "";
  return {
    status,
    headers: { ...extras.headers, "content-type": "text/html; charset=utf-8" },
    body: `<!doctype html>\n<title>${status} ${code}</title>\n<h1>${status} ${code}</h1>\n${detail}<p>Request ID: ${escapeXml(id)}</p>\n`,
  };
}
