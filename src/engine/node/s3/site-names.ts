/**
 * What a node's settings say about the host names of websites.
 */
import type { NodeConfig } from "../../config/config.ts";
import type { SiteNames } from "../../s3/api/website/hosts.ts";

export function siteNamesOf(node: NodeConfig): SiteNames {
  const { s3, listen } = node;
  const scheme = node.tls === null || node.websitePlain ? "http" : "https";
  const publicHosts = s3.publicUrl === null ? [] : [new URL(s3.publicUrl).hostname];
  // Each page asks, and the list of members is replaced when one changes.
  const known = new WeakMap<NodeConfig["members"], readonly string[]>();
  const hostsOf = (members: NodeConfig["members"]): string[] => [
    ...publicHosts,
    ...members.flatMap(({ peer, admin }) => [peer.host.toLowerCase(), admin.host.toLowerCase()]),
  ];
  return {
    domain: s3.websiteDomain,
    s3Domain: s3.domain,
    serviceHosts: () => known.getOrInsertComputed(node.members, hostsOf),
    urlOf: (host) =>
      listen.website && (URL.parse(`${scheme}://${host}:${listen.website.port}`)?.href ?? null),
  };
}
