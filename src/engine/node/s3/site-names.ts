/**
 * What a node's settings say about the host names of websites.
 */
import type { NodeConfig, NodeSettings } from "../../config/config.ts";
import type { SiteNames } from "../../s3/api/website/hosts.ts";

/**
 * Clients refuse a wildcard directly above one label, such as `*.localhost`. Returns the longer domain
 * that the node's own certificate covers in that case, and otherwise null.
 */
export function certifiedDomainOf({ s3, tls, websitePlain }: NodeSettings): string | null {
  const isNeeded = tls?.auto != null && !websitePlain && !s3.websiteDomain.includes(".");
  return isNeeded ? `sites.${s3.websiteDomain}` : null;
}

export function siteNamesOf(node: NodeConfig): SiteNames {
  const { s3, listen } = node;
  const scheme = node.tls === null || node.websitePlain ? "http" : "https";
  // Each page asks, and the list of members is replaced when one changes.
  const known = new WeakMap<NodeConfig["members"], readonly string[]>();
  const hostsOf = (members: NodeConfig["members"]): string[] =>
    members.flatMap(({ peer, admin }) => [peer.host.toLowerCase(), admin.host.toLowerCase()]);
  return {
    get domain() {
      return s3.websiteDomain;
    },
    get certifiedDomain() {
      return certifiedDomainOf(node);
    },
    get s3Domain() {
      return s3.domain;
    },
    serviceHosts() {
      const hosts = known.getOrInsertComputed(node.members, hostsOf);
      return s3.publicUrl === null ? hosts : [new URL(s3.publicUrl).hostname, ...hosts];
    },
    urlOf: (host) =>
      listen.website && (URL.parse(`${scheme}://${host}:${listen.website.port}`)?.href ?? null),
  };
}
