/**
 * A bucket's website setting, and the rows that say which bucket has claimed a host name
 * (docs/design/websites.md). The leader writes both in one command, so no host has two buckets.
 */
import { settingOf } from "./lifecycle.ts";
import { LeaderRefusal } from "./refusal.ts";
import type { S3Rows } from "./rows.ts";
import { rowKeys, siteHostRow } from "./schema.ts";

export type RedirectTarget = { readonly HostName?: string; readonly Protocol?: string };
export type RoutingRule = {
  readonly Condition?: {
    readonly KeyPrefixEquals?: string;
    readonly HttpErrorCodeReturnedEquals?: string;
  };
  readonly Redirect: RedirectTarget & {
    readonly HttpRedirectCode?: string;
    readonly ReplaceKeyPrefixWith?: string;
    readonly ReplaceKeyWith?: string;
  };
};

/** The setting, in the JSON of the aws CLI. `Hosts` is Cairn's own. */
export type Website = {
  readonly RedirectAllRequestsTo?: RedirectTarget;
  readonly IndexDocument?: { readonly Suffix: string };
  readonly ErrorDocument?: { readonly Key: string };
  readonly RoutingRules?: readonly RoutingRule[];
  readonly Hosts?: readonly string[];
};

export const websiteOf = (rows: S3Rows, bucketId: number): Website | null =>
  settingOf<Website>(rows, bucketId, "website");

/** The name of the bucket that has claimed a host, or null. */
export const claimantOf = (rows: S3Rows, host: string): string | null =>
  rows.get(rowKeys.siteHost(host), siteHostRow)?.bucket ?? null;

/** The hosts that a site claims. As in S3, a bucket's name that has a dot is one of them. */
export const claimedHosts = (bucket: string, { Hosts = [] }: Website): string[] => [
  ...new Set([...Hosts, ...(bucket.includes(".") ? [bucket] : [])]),
];

/**
 * Moves a bucket's claims to those of its `next` setting, and returns the setting to store. One without
 * `Hosts`, as S3's own clients send it, keeps the present ones.
 */
export function moveClaims(
  rows: S3Rows,
  bucket: { readonly name: string; readonly id: number },
  next: Website | null,
): Website | null {
  const old = websiteOf(rows, bucket.id);
  for (const host of old === null ? [] : claimedHosts(bucket.name, old))
    rows.delete(rowKeys.siteHost(host));
  if (next === null) return null;
  const { Hosts = old?.Hosts ?? [], ...rest } = next;
  const stored = Hosts.length === 0 ? rest : { ...rest, Hosts };
  for (const host of claimedHosts(bucket.name, stored)) {
    if (claimantOf(rows, host) !== null) throw new LeaderRefusal("WebsiteHostTaken");
    rows.put(rowKeys.siteHost(host), siteHostRow.encode({ bucket: bucket.name }));
  }
  return stored;
}
