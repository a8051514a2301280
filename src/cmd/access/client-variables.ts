/**
 * The variables with which other programs trust a cluster and send its token.
 * Only a login or a cluster with its own authority gets them: etcdctl refuses a variable beside the
 * same option, which scripts for other clusters pass.
 */
import { X509Certificate } from "node:crypto";
import { mkdir } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { getCACertificates } from "node:tls";
import { PEM_LIMIT, parseCaBundle, pemOf } from "../../engine/calls/authorities.ts";
import { EXPORTED_VARIABLE } from "../../engine/client/addresses.ts";
import type { ClientCluster } from "../../engine/client/cluster.ts";
import { AUTHORITY_FILE, isOwnAuthority } from "../../engine/config/auto-tls-files.ts";
import { readText } from "../../engine/os/read-whole.ts";
import { replaceFile } from "../../engine/os/replace-file.ts";
import { stateFolder } from "../../engine/os/state-folder.ts";
import { BUNDLE_VARIABLES, RIVAL_BUNDLE } from "../../engine/s3/api/client-settings.ts";

const KNOWN: readonly string[] = [
  ...[...BUNDLE_VARIABLES, RIVAL_BUNDLE, "AWS_ENDPOINT_URL"],
  ...["ETCDCTL_USER", "ETCDCTL_CACERT", "CAIRN_TOKEN", "CAIRN_CA", "NBD_TLS_DIR"],
];

/** The variables that an earlier `cairn env` has set for the trust and the token of its cluster. */
export function exportedVariables(): string[] {
  const listed = process.env[EXPORTED_VARIABLE]?.split(",").filter((name) => KNOWN.includes(name));
  return listed === undefined ? [] : [...listed, EXPORTED_VARIABLE];
}

/** The variables to unset beside `variables`, since they belong to another cluster or would hide its authority. */
export function staleVariables(variables: Readonly<Record<string, string>>): string[] {
  const isHidden = "SSL_CERT_FILE" in variables && RIVAL_BUNDLE in process.env;
  const names = new Set([...exportedVariables(), ...(isHidden ? [RIVAL_BUNDLE] : [])]);
  return [...names].filter((name) => !(name in variables));
}

const isClusterAuthority = (pem: string): boolean => isOwnAuthority(new X509Certificate(pem));

/** Whether a variable has no value of the user's own, such as the authorities of a company. */
const isFree = (name: string): boolean => !process.env[name] || exportedVariables().includes(name);

/** The public authorities and those that this shell trusts, without any cluster's, which may be retired. */
async function otherAuthorities(): Promise<string[]> {
  const paths = new Set([RIVAL_BUNDLE, ...BUNDLE_VARIABLES].map((name) => process.env[name] ?? ""));
  const named = [...paths].map((path) =>
    readText(path, PEM_LIMIT)
      .then((text) => parseCaBundle(text, "server").map((each) => pemOf([each])))
      .catch(() => []),
  );
  const all = [getCACertificates("system"), getCACertificates("bundled"), await Promise.all(named)];
  const unique = new Set(all.flat(2).map((pem) => new X509Certificate(pem).toString()));
  return [...unique].filter((pem) => !isClusterAuthority(pem)).sort();
}

/** Writes the files for other programs, and returns the authority's own and one that has the public authorities too. */
async function authorityFiles(
  pem: string,
  id: string,
  known: string | null,
): Promise<{ own: string; bundle: string }> {
  const folder = join(stateFolder(), "authorities", id);
  const others = (await otherAuthorities()).join("");
  // Shells that trust different authorities do not share a file.
  const bundle = join(folder, `bundle-${Bun.hash(others).toString(16)}.pem`);
  const own = known !== null && basename(known) === AUTHORITY_FILE ? known : null;
  try {
    await mkdir(folder, { recursive: true, mode: 0o700 });
    await replaceFile(bundle, `${pem}\n${others}`, 0o644);
    if (own === null) await replaceFile(join(folder, AUTHORITY_FILE), pem, 0o644);
  } catch (error) {
    // A container may have no home to write to.
    if (known === null) throw error;
    return { own: known, bundle: known };
  }
  return { own: own ?? join(folder, AUTHORITY_FILE), bundle };
}

/** `id` names the folder for the cluster's files. */
export async function trustVariables(
  { nodes, trust }: ClientCluster,
  id: string,
): Promise<Record<string, string>> {
  await trust.lookUpAuthority(); // during a rotation, this adds the new authority to a login
  const [{ token = null, admin = "" } = {}] = nodes;
  const pem = admin.startsWith("https:") ? (await trust.clientTls()).ca : undefined;
  const files = pem === undefined ? null : await authorityFiles(pem, id, trust.caPath());
  const variables = {
    ...(token !== null && { CAIRN_TOKEN: token, ETCDCTL_USER: `root:${token}` }),
    ...(files !== null && {
      CAIRN_CA: files.own,
      ETCDCTL_CACERT: files.own,
      NBD_TLS_DIR: dirname(files.own),
    }),
  };
  const bundles = files && Object.fromEntries(BUNDLE_VARIABLES.map((name) => [name, files.bundle]));
  // A bundle that has taken in the user's own authorities is never unset, since those would go with it.
  const listed = {
    ...variables,
    ...([RIVAL_BUNDLE, ...BUNDLE_VARIABLES].every(isFree) && bundles),
  };
  return { ...variables, ...bundles, [EXPORTED_VARIABLE]: Object.keys(listed).join() };
}
