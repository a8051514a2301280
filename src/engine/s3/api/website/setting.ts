/**
 * GetBucketWebsite and PutBucketWebsite. A setting is checked here once, so that serving can rely on it.
 */
import type { Task } from "../../../host/task.ts";
import {
  claimantOf,
  claimedHosts,
  type RedirectTarget,
  type RoutingRule,
  type Website,
  websiteOf,
} from "../../metadata/website.ts";
import { S3Error } from "../../protocol/errors.ts";
import { isShortKey, type S3Response } from "../../protocol/request.ts";
import { DeniedByRule } from "../access/decision.ts";
import { keyAllows } from "../access/key-rights.ts";
import { type XmlElement, xmlResponse } from "../body/xml.ts";
import { SCHEMAS, type XmlSchema } from "../body/xml-schemas.ts";
import { jsonToXml, WRAPPED_LISTS, xmlToJson } from "../buckets/setting-json.ts";
import type { S3Call, SettingCall } from "../call.ts";
import { ok } from "../objects/attributes.ts";
import { WEBSITE_ROOT } from "./edit.ts";
import { bucketInHost, isHostName, isServiceHost } from "./hosts.ts";

/** Each page parses the setting, so it is kept small. */
const WEBSITE_BYTES_MAX = 32 * 1_024;
const RULES_MAX = 50;
const HOSTS_MAX = 20;
/** A host with an optional port. Some setups add a path, which S3 passes on too. */
const REDIRECT_HOST = /^([\w.-]{1,253}|\[[\da-f:]+\])(:\d{1,5})?(\/[\w.~/-]*)?$/i;

function check(isValid: boolean, message: string): void {
  if (!isValid) throw new S3Error("InvalidArgument", message);
}

const isKey = (text: string | undefined): boolean =>
  text !== undefined && text !== "" && isShortKey(text);

function checkTarget({ HostName, Protocol = "http" }: RedirectTarget): void {
  check(/^https?$/.test(Protocol), "Protocol must be http or https.");
  check(
    HostName === undefined || REDIRECT_HOST.test(HostName),
    "HostName must be a host such as www.example.com, without http://.",
  );
}

/** Checks a rule, and drops an empty condition. */
function checkedRule({ Condition = {}, Redirect = {} }: Partial<RoutingRule>): RoutingRule {
  const { HttpRedirectCode = "301", ReplaceKeyWith, ReplaceKeyPrefixWith } = Redirect;
  check(Object.keys(Redirect).length > 0, "A routing rule needs a Redirect that is not empty.");
  checkTarget(Redirect);
  check(
    /^30[12378]$/.test(HttpRedirectCode),
    "HttpRedirectCode must be 301, 302, 303, 307 or 308.",
  );
  check(
    ReplaceKeyWith === undefined || ReplaceKeyPrefixWith === undefined,
    "A Redirect has either ReplaceKeyWith or ReplaceKeyPrefixWith.",
  );
  check(
    /^[45]\d\d$/.test(Condition.HttpErrorCodeReturnedEquals ?? "404"),
    "HttpErrorCodeReturnedEquals must be an error's status, such as 404.",
  );
  return Object.keys(Condition).length === 0 ? { Redirect } : { Condition, Redirect };
}

/** Throws if an element is repeated where only the first would count. */
function refuseRepeats(xml: XmlElement, schema: XmlSchema): void {
  for (const [name, inner] of Object.entries(schema))
    for (const child of WRAPPED_LISTS.includes(xml.name) ? xml.all(name) : [xml.child(name)])
      if (child !== null) refuseRepeats(child, inner);
}

function websiteIn(xml: XmlElement): Website {
  const schema = SCHEMAS[WEBSITE_ROOT] ?? {};
  refuseRepeats(xml, schema);
  const { RoutingRules = [], Hosts, ...pages } = xmlToJson(xml, WEBSITE_ROOT, schema) as Website;
  const { RedirectAllRequestsTo: target, IndexDocument, ErrorDocument } = pages;
  if (target === undefined) {
    const suffix = IndexDocument?.Suffix;
    check(
      isKey(suffix) && suffix?.includes("/") === false,
      "A website needs an IndexDocument with a Suffix such as index.html, without a slash.",
    );
  } else {
    check(
      (IndexDocument ?? ErrorDocument ?? RoutingRules[0]) === undefined,
      "RedirectAllRequestsTo excludes an index, an error page and routing rules.",
    );
    check(target.HostName !== undefined, "RedirectAllRequestsTo needs a HostName.");
    checkTarget(target);
  }
  check(ErrorDocument === undefined || isKey(ErrorDocument.Key), "ErrorDocument needs a Key.");
  check(RoutingRules.length <= RULES_MAX, `A website has at most ${RULES_MAX} routing rules.`);
  check((Hosts?.length ?? 0) <= HOSTS_MAX, `A website has at most ${HOSTS_MAX} hosts.`);
  const hosts = Hosts?.map((host) => host.trim().toLowerCase().replace(/\.$/, ""));
  return {
    ...pages,
    ...(RoutingRules.length > 0 && { RoutingRules: RoutingRules.map(checkedRule) }),
    ...(hosts && { Hosts: [...new Set(hosts)] }),
  };
}

/** Throws unless the caller may give the site a host that it does not have yet. */
function checkNewHost(call: S3Call, host: string): void {
  const { sites } = call.services;
  check(
    isHostName(host),
    "A host must be a name such as www.example.com, without a port, and in Punycode if it is not ASCII.",
  );
  // In S3, whoever may create the bucket of this name gets the host.
  if (!keyAllows(call, "CreateBucket", host))
    throw new DeniedByRule(
      call,
      `The host ${host} takes the right to create a bucket of that name.`,
    );
  check(!isServiceHost(host, sites), `${host} is a name of the cluster itself.`);
  check(
    (bucketInHost(host, sites) ?? call.bucketName) === call.bucketName,
    `${host} lies below ${sites.domain}, where each name belongs to its bucket.`,
  );
}

export function* putWebsite(call: S3Call): Task<S3Response> {
  const { bucketName } = call;
  const website = websiteIn(yield* call.xml(WEBSITE_ROOT, WEBSITE_BYTES_MAX));
  for (const host of claimedHosts(bucketName, website)) {
    const claimant = call.read((rows) => (isHostName(host) ? claimantOf(rows, host) : null));
    if (claimant === bucketName) continue;
    if (host !== bucketName) checkNewHost(call, host);
    // The leader checks this again, but cannot name the host.
    if (claimant !== null)
      throw new S3Error("WebsiteHostTaken", `The website of ${claimant} has the host ${host}.`);
  }
  const json = JSON.stringify(website);
  yield* call.commit({ kind: "configure", ...call.inBucket, name: "website", json });
  return ok();
}

export function getWebsite(call: SettingCall): S3Response {
  const website = call.read((rows) => websiteOf(rows, call.bucket.id));
  if (website === null) throw new S3Error("NoSuchWebsiteConfiguration");
  const members = Object.entries(website).map(([name, value]) => jsonToXml(name, value));
  return xmlResponse(WEBSITE_ROOT, ...members);
}
