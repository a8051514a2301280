/**
 * Takes a login that was made with `--ca` through a rotation of the cluster's own authority
 * (docs/design/tls.md). Its token may prove nothing, so it asks while the saved authority is still trusted.
 */
import { X509Certificate } from "node:crypto";
import { callAdminPort, catchEngineError } from "../../calls/admin-client.ts";
import { PEM_LIMIT } from "../../calls/authorities.ts";
import type { Trust } from "../../calls/client-trust.ts";
import { isOwnAuthority } from "../../config/auto-tls-files.ts";
import { certificatesOf } from "../../log/format/pem.ts";
import type { AdminNode } from "../../operations/admin-calls.ts";
import { readText } from "../../os/read-whole.ts";
import { replaceFile } from "../../os/replace-file.ts";

/** The authorities of a bundle, newest first. There are none if any of them is not a cluster's own. */
function ownAuthoritiesIn(pem: string): string[] {
  try {
    const all = Array.from(certificatesOf(pem), (der) => new X509Certificate(der));
    return all.every(isOwnAuthority) ? all.map(({ fingerprint256 }) => fingerprint256) : [];
  } catch {
    return []; // the request that needs the file reports its damage
  }
}

/** Whether `offered` is the next step of a rotation after `saved`. A node that lags offers an earlier one. */
export function isLaterBundle(saved: string, offered: string): boolean {
  const [newest, ...previous] = ownAuthoritiesIn(saved);
  const [first, second] = ownAuthoritiesIn(offered);
  if (newest === undefined) return false;
  return second === undefined ? first === newest && previous.length > 0 : second === newest;
}

/** Saves the authority that the first node to answer offers, if it is a later one. Returns whether it did. */
export async function followAuthority(
  { nodes, trust }: { readonly nodes: readonly AdminNode[]; readonly trust: Trust },
  timeoutMs: number,
): Promise<boolean> {
  const { lookup } = trust.access;
  // A login with origins gets a new authority by its token's proof.
  if (lookup?.path == null || lookup.origins.length > 0 || trust.givenCaPath() !== null)
    return false;
  const saved = await readText(lookup.path, PEM_LIMIT).catch(() => "");
  if (ownAuthoritiesIn(saved).length === 0) return false;
  const offers = nodes
    .filter(({ admin }) => admin.startsWith("https:"))
    .map((node) => callAdminPort(node, "GET /authority", timeoutMs));
  const offer = await Promise.any(offers).catch(({ errors }: AggregateError) => {
    for (const error of errors) catchEngineError(error);
    return null;
  });
  if (offer === null || !isLaterBundle(saved, offer.certificate)) return false;
  // If the file cannot be written, a later command tries again.
  return replaceFile(lookup.path, offer.certificate, 0o600).then(
    () => true,
    () => false,
  );
}
