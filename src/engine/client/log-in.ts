/**
 * The first contact with a cluster, for `cairn login`: it settles whom to trust before the token is
 * sent, tries the token, and learns the other members' addresses.
 */
import { RELAY_PATH } from "../admin/table.ts";
import { clientTls, givenCaPath, useClusterAccess } from "../node/http/client-trust.ts";
import { speaksPlainHttp } from "./addresses.ts";
import { requestCluster } from "./ask-in-turn.ts";
import { type ClientCluster, clusterOfUrls, fetchLocations } from "./cluster.ts";
import { withAllMembers } from "./discover.ts";

type Attempt = {
  readonly origins: readonly string[];
  readonly token: string;
  /** The file of an authority that the user vouches for. */
  readonly caPath: string | undefined;
  readonly timeoutMs: number;
};
type Contact = {
  readonly addresses: readonly string[];
  /** The authority as PEM, or null if the cluster needs none or a public one. */
  readonly authority: string | null;
  readonly isPinned: boolean;
};

/** Returns what to save, or `plain` if a port without TLS answers. Throws if the token or the cluster is refused. */
export async function logIn({
  origins,
  token,
  caPath,
  timeoutMs,
}: Attempt): Promise<Contact | "plain"> {
  const secured = origins.filter((each) => each.startsWith("https:"));
  if (await speaksPlainHttp(secured.map((each) => new URL(each).host))) return "plain";
  if (caPath !== undefined) process.env["CAIRN_CA"] = caPath;
  useClusterAccess({ tls: null, lookup: { origins: secured, token, path: null } });
  const cluster = clusterOfUrls(origins.join(), origins, token);
  await requestCluster(cluster, "GET /health", timeoutMs);
  const authority = secured.length === 0 ? null : ((await clientTls()).ca ?? null);
  const addresses = [...new Set([...origins, ...(await otherAddresses(cluster, timeoutMs))])];
  return { addresses, authority, isPinned: givenCaPath() !== null };
}

/** The addresses of the other members. One that does not answer counts if this machine is in the members' network. */
async function otherAddresses(cluster: ClientCluster, timeoutMs: number): Promise<string[]> {
  // An application's token may not ask for the members.
  const told = (await fetchLocations(cluster, timeoutMs)).find(({ value }) => value !== null);
  if (told?.value == null) return [];
  const { id, members = [] } = told.value;
  const inner = members.flatMap((each) => (each.id === id ? null : each.admin) ?? []);
  const reached = (await withAllMembers(cluster)).nodes
    .map(({ admin }) => admin)
    .filter((admin) => !admin.includes(RELAY_PATH));
  const isInside = members.some(({ admin = "" }) => reached.includes(admin));
  const { protocol } = new URL(told.node.admin);
  return isInside ? inner.filter((admin) => URL.parse(admin)?.protocol === protocol) : [];
}
