/**
 * Changes and describes a website's setting, for `cairn s3 bucket website` and the console.
 */
import { EngineError } from "../../../base/errors.ts";
import type { RedirectTarget, Website } from "../../metadata/website.ts";
import type { SiteAddresses } from "../survey/answer.ts";

export const WEBSITE_ROOT = "WebsiteConfiguration";

/** The parts to change. An empty text removes a part. `hosts` is a list with commas or spaces. */
export type WebsiteEdit = Readonly<
  Partial<Record<"index" | "error" | "hosts" | "redirectTo", string | undefined>>
>;

function targetIn(url: string): RedirectTarget {
  const [, Protocol, HostName = ""] = /^(?:(https?):\/\/)?(.*?)\/?$/s.exec(url) ?? [];
  return { HostName, ...(Protocol !== undefined && { Protocol }) };
}

/** The setting after an edit. A redirect of all requests and pages take each other's place. */
export function editedWebsite(old: Website | null, edit: WebsiteEdit): Website {
  const { index, error, redirectTo } = edit;
  if (redirectTo && (index || error))
    throw new EngineError(
      "USAGE",
      "a site that redirects every request has no index or error page",
    );
  const hosts = edit.hosts !== undefined && { Hosts: edit.hosts.split(/[\s,]+/).filter(Boolean) };
  const kept = index || error || redirectTo === "" ? undefined : old?.RedirectAllRequestsTo;
  const target = redirectTo ? targetIn(redirectTo) : kept;
  if (target !== undefined) return { RedirectAllRequestsTo: target, ...hosts };
  const Key = (error ?? old?.ErrorDocument?.Key)?.replace(/^\//, "");
  return {
    IndexDocument: { Suffix: index || old?.IndexDocument?.Suffix || "index.html" },
    ...(Key && { ErrorDocument: { Key } }),
    ...(old?.RoutingRules && { RoutingRules: old.RoutingRules }),
    ...hosts,
  };
}

export const targetText = ({ Protocol, HostName = "" }: RedirectTarget): string =>
  Protocol === undefined ? HostName : `${Protocol}://${HostName}`;

/** The parts that a site has, each with its name. */
export function websiteFacts(website: Website, addresses?: SiteAddresses): [string, string][] {
  const { RedirectAllRequestsTo: target, RoutingRules = [] } = website;
  const { hosts = website.Hosts ?? [], urls = [] } = addresses ?? {};
  const facts: [string, string | undefined][] = [
    urls.length > 0 ? ["Address", urls.join(" ")] : ["Hosts", hosts.join(" ")],
    ["Redirects to", target && targetText(target)],
    ["Index", website.IndexDocument?.Suffix],
    ["Error page", website.ErrorDocument?.Key],
    ...RoutingRules.map((rule): [string, string] => ["Rule", JSON.stringify(rule)]),
  ];
  return facts.flatMap(([name, value]) => (value ? [[name, value]] : []));
}
