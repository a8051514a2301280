/**
 * Issues and renews a node's own certificate under `tls.auto` (docs/design/tls.md), and keeps the
 * authority that the node has adopted.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import { hostname, networkInterfaces } from "node:os";
import { PEM_LIMIT, parseCaBundle } from "../../calls/authorities.ts";
import { autoTlsPaths, readSeeds, writeAutoFile, writeSeeds } from "../../config/auto-tls-files.ts";
import { readSecret } from "../../config/cluster-secret.ts";
import type { NodeSettings } from "../../config/config.ts";
import { readOpened } from "../../config/seal/texts.ts";
import type { AutoTls } from "../../config/security-config.ts";
import { certifiableName } from "../../config/settings/schemas.ts";
import { certificatesOf } from "../../log/format/pem.ts";
import {
  AUTHORITY_SEED_BYTES,
  type AuthoritySeeds,
  authoritySeedOf,
  isCertificateDue,
  validityAt,
} from "../../operations/authority.ts";
import { isWildcard } from "../../os/endpoint.ts";
import { random } from "../../os/random.ts";
import { readText } from "../../os/read-whole.ts";
import { certifiedDomainOf } from "../s3/site-names.ts";

/** A machine with many containers has many addresses, and the first ones are its own. */
const ADDRESSES_COUNT_MAX = 32;

/** The names by which a node may be reached: those of its settings, and those of its machine. */
function namesOf(node: NodeSettings, auto: AutoTls): string[] {
  const { self, s3, listen } = node;
  const siteDomains = [s3.websiteDomain, certifiedDomainOf(node) ?? []].flat();
  const addresses = Object.values(networkInterfaces())
    .flatMap((each) => each ?? [])
    .filter(({ address }) => !address.startsWith("fe80:"))
    .slice(0, ADDRESSES_COUNT_MAX);
  const bound = [listen.admin, listen.log, listen.s3, listen.etcd, listen.nbd, listen.console];
  const names = [
    ...[self.admin, self.log, self.peer, ...bound].flatMap((at) => at?.host ?? []),
    ...auto.names,
    ...(s3.domain === null ? [] : [s3.domain, `*.${s3.domain}`]),
    ...(listen.website === null ? [] : siteDomains.map((domain) => `*.${domain}`)),
    ...[hostname(), "localhost", "127.0.0.1", "::1"],
    ...addresses.map(({ address }) => address),
  ];
  return [
    ...new Set(names.flatMap((name) => (isWildcard(name) ? null : certifiableName(name)) ?? [])),
  ];
}

const hasName = (leaf: X509Certificate, name: string): boolean =>
  isIP(name) === 0
    ? leaf.subjectAltName?.split(", ").includes(`DNS:${name}`) === true
    : leaf.checkIP(name) !== undefined;

export class CertificateIssuer {
  /** The authority that the cluster has confirmed to this node, or null if there is none yet. */
  adopted: AuthoritySeeds | null;
  /** The certificates of the authority that the node's own is from, as PEM. */
  bundle = "";
  private readonly node: NodeSettings;
  private readonly auto: AutoTls;
  /** The authority to issue from until one is adopted. */
  private readonly provisional: AuthoritySeeds;
  private bundleSeeds = "";

  private constructor(node: NodeSettings, auto: AutoTls, adopted: AuthoritySeeds | null) {
    this.node = node;
    this.auto = auto;
    this.adopted = adopted;
    // The secret yields the cluster's authority, unless either has been replaced.
    const secret = readSecret(node.dir) ?? random(AUTHORITY_SEED_BYTES);
    this.provisional = [authoritySeedOf(secret)];
  }

  static async open(node: NodeSettings, auto: AutoTls): Promise<CertificateIssuer> {
    return new CertificateIssuer(node, auto, await readSeeds(node.dir));
  }

  /** Writes new files if they are due or belong to another authority than `confirmed`, and returns whether it did. */
  async renew(confirmed = this.adopted): Promise<boolean> {
    const { authorityBundleOf, issueNodeCertificate } = await import("./x509.ts");
    const { dir, self } = this.node;
    const seeds = confirmed ?? this.provisional;
    const bundle = seeds.join() === this.bundleSeeds ? this.bundle : authorityBundleOf(seeds);
    const names = namesOf(this.node, this.auto);
    const isDue = await this.isDue(bundle, names).catch(() => true);
    if (confirmed !== null && confirmed.join() !== (await readSeeds(dir))?.join())
      await writeSeeds(dir, confirmed);
    if (isDue) {
      const validity = validityAt(Date.now(), this.auto.lifetimeMs);
      const pem = issueNodeCertificate(seeds, { name: self.name, names }, validity);
      // The bundle comes last, so after a crash it differs and both are written again.
      await writeAutoFile(dir, "cert", pem);
      await writeAutoFile(dir, "ca", bundle);
    }
    [this.bundle, this.bundleSeeds] = [bundle, seeds.join()];
    return isDue;
  }

  /** Whether the files must be written again. Throws if one is missing or damaged. */
  private async isDue(bundle: string, names: readonly string[]): Promise<boolean> {
    const paths = autoTlsPaths(this.node.dir);
    if ((await readText(paths.ca, PEM_LIMIT)) !== bundle) return true;
    const pem = await readOpened(paths.cert, PEM_LIMIT);
    const chain = [...certificatesOf(pem)].map((der) => new X509Certificate(der));
    const [leaf] = chain;
    const isSigned = ({ publicKey }: X509Certificate, at: number): boolean =>
      chain[at]?.verify(publicKey) === true;
    if (!leaf?.checkPrivateKey(createPrivateKey(pem))) return true;
    if (!parseCaBundle(bundle, "server").every(isSigned)) return true;
    const held = {
      fromMs: leaf.validFromDate.getTime(),
      toMs: leaf.validToDate.getTime(),
      names: names.filter((name) => hasName(leaf, name)),
    };
    return isCertificateDue(held, { names, lifetimeMs: this.auto.lifetimeMs }, Date.now());
  }
}
