/**
 * Which site a host name leads to, and which names belong to the cluster itself (docs/reference/websites.md).
 */
import type { S3Rows } from "../../metadata/rows.ts";
import { claimantOf, claimedHosts, type Website } from "../../metadata/website.ts";

/** What a node's settings say about the names of sites. */
export type SiteNames = {
  /** Each site is also `BUCKET.domain`. */
  readonly domain: string;
  /** A second such domain below the first, by which sites are shown, or null. */
  readonly certifiedDomain: string | null;
  /** The domain of S3's virtual-host requests. */
  readonly s3Domain: string | null;
  /** The names of the members, and of S3's public address. */
  serviceHosts(): readonly string[];
  /** The URL of a host on this node's website port, or null while that is closed. */
  urlOf(host: string): string | null;
};

export const DEFAULT_SITE_NAMES: SiteNames = {
  domain: "localhost",
  certifiedDomain: null,
  s3Domain: null,
  serviceHosts: () => [],
  urlOf: () => null,
};

const HOST_LENGTH_MAX = 253;
/** The last label begins with a letter, so no IP address matches. */
const HOST_NAME = /^([a-z0-9_-]{1,63}\.)*[a-z][a-z0-9-]{0,62}$/;

export const isHostName = (text: string): boolean =>
  text.length <= HOST_LENGTH_MAX && HOST_NAME.test(text);

const isBelow = (host: string, domain: string): boolean => host.endsWith(`.${domain}`);

/** Whether clients reach S3 or the console by this name. Where the two domains overlap, the longer one decides. */
export function isServiceHost(host: string, names: SiteNames): boolean {
  const { domain, s3Domain } = names;
  if (host === "localhost" || host === s3Domain || names.serviceHosts().includes(host)) return true;
  if (s3Domain === null || !isBelow(host, s3Domain)) return false;
  return !isBelow(host, domain) || domain.length < s3Domain.length;
}

/** The bucket that a host below the sites' domain names, or null for any other host. */
export function bucketInHost(host: string, { domain, certifiedDomain }: SiteNames): string | null {
  const found = [certifiedDomain ?? domain, domain].find((each) => isBelow(host, each));
  return found === undefined ? null : host.slice(0, -found.length - 1);
}

/**
 * The name of the bucket that a host leads to, or null. The node's settings go before a claim, which may
 * be older than they are.
 */
export function bucketOfHost(rows: S3Rows, host: string, names: SiteNames): string | null {
  if (!isHostName(host) || isServiceHost(host, names)) return null;
  return bucketInHost(host, names) ?? claimantOf(rows, host);
}

/** The hosts that lead to a site on this node. A trial's claimed ones lead to its source. */
export const hostsOfSite = (
  rows: S3Rows,
  bucket: string,
  website: Website,
  names: SiteNames,
): string[] =>
  [
    ...new Set([
      ...(rows.isTrial() ? [] : claimedHosts(bucket, website)),
      `${bucket}.${names.certifiedDomain ?? names.domain}`,
    ]),
  ].filter((host) => bucketOfHost(rows, host, names) === bucket);
