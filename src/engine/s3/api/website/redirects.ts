/**
 * The redirects of a site. Only its setting and its objects choose the host that one leads to. What comes
 * from the request is percent-encoded, and stays in the path or the query.
 */
import type { RoutingRule, Website } from "../../metadata/website.ts";
import { encodePath, type S3Response } from "../../protocol/request.ts";

/** What a redirect takes from a request. */
export type PageAddress = {
  /** The site's host name, which has been checked. */
  readonly host: string;
  /** The decoded path, without its first slash. */
  readonly key: string;
  /** The query with its `?`, as it was sent, or empty. */
  readonly search: string;
};

/** Encodes what a URL cannot have in a header's text, in which each character is one byte. */
const encodeBytes = (text: string): string =>
  text.replace(
    /[^!-~]|["<>\\]/g,
    (char) => `%${char.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`,
  );

/** Encodes a rule's replacement. It keeps `?`, `#` and `%`, with which sites lead to a query or a fragment. */
const encodeReplacement = (text: string): string =>
  text.replace(/^\/+/, "").replace(/[^!-~]|["<>\\]/gu, (char) => encodePath(char.toWellFormed()));

const redirectTo = (location: string, status: number): S3Response => ({
  status,
  headers: { location },
});

/** Without a `Protocol` the location has no scheme, so it is also right behind a proxy that ends TLS. */
export function redirectBy(
  { Condition, Redirect }: RoutingRule,
  { host, key, search }: PageAddress,
): S3Response {
  const { HostName, Protocol, ReplaceKeyWith: whole, ReplaceKeyPrefixWith: start } = Redirect;
  const rest = start === undefined ? key : key.slice(Condition?.KeyPrefixEquals?.length ?? 0);
  const path =
    encodeReplacement(whole ?? start ?? "") + (whole === undefined ? encodePath(rest) : "");
  const scheme = Protocol === undefined ? "" : `${Protocol}:`;
  const origin = (HostName ?? Protocol) === undefined ? "" : `${scheme}//${HostName ?? host}`;
  // After a `#`, the query goes to the page's own router, whose route the rest of the path is.
  const query = path.includes("?") ? "" : encodeBytes(search);
  // A browser would take what follows two slashes for a host.
  const location = `${origin.replace(/\/$/, "")}/${path.replace(/^\//, "%2F")}${query}`;
  return redirectTo(location, Number(Redirect.HttpRedirectCode ?? 301));
}

/** As in S3 this redirect is temporary, since an object may take the folder's name later. */
export const redirectToFolder = (address: PageAddress): S3Response =>
  redirectBy({ Redirect: { HttpRedirectCode: "302" } }, { ...address, key: `${address.key}/` });

/** The redirect that an object's header asks for, or null if it has none that S3 would accept. */
export const redirectOfObject = (location: string | undefined): S3Response | null =>
  location !== undefined && /^(\/|https?:\/\/)/.test(location)
    ? redirectTo(encodeBytes(location), 301)
    : null;

/** The first rule for a key. With `status` it is among those for that error, and otherwise among the rest. */
export const ruleFor = (website: Website, key: string, status?: number): RoutingRule | undefined =>
  website.RoutingRules?.find(
    ({ Condition }) =>
      Condition?.HttpErrorCodeReturnedEquals === status?.toString() &&
      key.startsWith(Condition?.KeyPrefixEquals ?? ""),
  );
