/**
 * The first contact with a cluster, for `cairn login`: it settles whom to trust before the token is
 * sent, tries the token, and learns the other members' addresses.
 */
import { EngineError } from "../../base/errors.ts";
import { Trust } from "../../calls/client-trust.ts";
import { consoleSeenFrom } from "../../health/overview.ts";
import { speaksPlainHttp } from "../addresses.ts";
import { requestCluster } from "../ask-in-turn.ts";
import { clusterOfUrls, fetchLocations, trusted } from "../cluster.ts";
import type { Login } from "./logins.ts";
import { addressesWith, advertisedAddresses } from "./members.ts";

const HINTS = {
  token:
    "check the address, and use the secret that the nodes were started with: a node has it in /etc/cairn/secret. An application's token also needs --ca FILE",
  authority: "the cluster has an authority of your own, so give its PEM file as --ca FILE",
};

type Attempt = {
  readonly origins: readonly string[];
  readonly token: string;
  /** The file of an authority that the user vouches for. */
  readonly caPath: string | undefined;
  readonly timeoutMs: number;
};
type Contact = Pick<Login, "addresses" | "members" | "isPinned"> & {
  /** The authority as PEM, or null if the cluster needs none or a public one. */
  readonly authority: string | null;
  readonly console: string | undefined;
};

const isUntrusted = (error: unknown): boolean =>
  error instanceof EngineError && error.code === "TLS_UNTRUSTED";

/**
 * Returns what to save, or `plain` if a port without TLS answers. Throws if the token or the cluster is
 * refused. If the token proves no authority, that of the earlier login at `savedCaPath` may still fit.
 */
export async function logIn(
  attempt: Attempt,
  savedCaPath: string | null,
): Promise<Contact | "plain"> {
  try {
    return await contact(attempt);
  } catch (error) {
    if (!isUntrusted(error) || attempt.caPath !== undefined || savedCaPath === null) throw error;
    return contact({ ...attempt, caPath: savedCaPath }).catch((second: unknown) =>
      Promise.reject(isUntrusted(second) ? error : second),
    );
  }
}

async function contact({ origins, token, caPath, timeoutMs }: Attempt): Promise<Contact | "plain"> {
  const secured = origins.filter((each) => each.startsWith("https:"));
  if (await speaksPlainHttp(secured.map((each) => new URL(each).host))) return "plain";
  const access = { tls: null, givenCa: caPath, lookup: { origins: secured, token, path: null } };
  const trust = new Trust();
  const cluster = trusted(
    { ...clusterOfUrls(origins.join(), origins, token), access, hints: HINTS },
    trust,
  );
  await requestCluster(cluster, "GET /health", timeoutMs);
  const authority = secured.length === 0 ? null : ((await trust.clientTls()).ca ?? null);
  // An application's token may not ask for the members.
  const answers = await fetchLocations(cluster, timeoutMs);
  const members = (await advertisedAddresses(answers)) ?? [];
  const addresses = addressesWith(
    { addresses: [...new Set(origins)], members: [] },
    members,
    answers,
  );
  const [console] = answers.flatMap(
    ({ node, value }) => consoleSeenFrom(node.admin, value?.addresses.console) ?? [],
  );
  return { ...addresses, authority, console, isPinned: trust.givenCaPath() !== null };
}
