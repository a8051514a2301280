/**
 * The certificates of `listen.publicCerts`, which stand beside the node's own (docs/reference/websites.md).
 * One that is missing or broken never stops the node, since it may be issued only once the port answers.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import type { NodeSettings } from "../../config/config.ts";
import { PUBLIC_CERT_FILES } from "../../config/security-config.ts";
import type { EventLog } from "../events/event-log.ts";
import { type Certificate, type CertificatesByName, readPair } from "./certificate.ts";

type Loaded = { readonly pem: CertificatesByName["others"][number]; readonly expires: Date };
type FolderStatus = { folder: string; expires: string | null; fault: string | null };

async function readFolder(folder: string): Promise<Loaded> {
  const refuse = (why: string): never => {
    throw new EngineError("BAD_CONFIG", `listen.publicCerts ${folder} ${why}`);
  };
  const [cert, key] =
    PUBLIC_CERT_FILES.find(([name]) => existsSync(join(folder, name))) ??
    refuse(`has no fullchain.pem, tls.crt or public.crt, or the node's user cannot enter it`);
  const { pem, chain } = await readPair(
    ["the public certificate", join(folder, cert)],
    ["the public certificate's key", join(folder, key)],
  );
  const [{ subjectAltName = "", validToDate: expires }] = chain;
  const names = subjectAltName
    .toLowerCase()
    .split(", ")
    .flatMap((each) => /^dns:(.+)/.exec(each)?.[1] ?? []);
  if (names.length === 0) refuse("has a certificate without a host name in its subjectAltName");
  return { pem: { ...pem, names }, expires };
}

export class PublicCertificates {
  private readonly node: NodeSettings;
  private readonly events: EventLog;
  private readonly loaded = new Map<string, Loaded>();
  private readonly faults = new Map<string, string>();
  private byName: CertificatesByName | null = null;

  constructor(node: NodeSettings, events: EventLog) {
    this.node = node;
    this.events = events;
  }

  /** The files whose change or arrival calls for `load`. */
  paths(): string[] {
    return this.node.publicCerts.flatMap((folder) =>
      PUBLIC_CERT_FILES.flat().map((name) => join(folder, name)),
    );
  }

  /** Reads every folder. Where that fails, the certificate that was read before stays in use. */
  async load(): Promise<void> {
    const { node, loaded } = this;
    for (const folder of node.publicCerts) await this.loadFolder(folder);
    const { admin, log, peer } = node.self;
    const ownNames = [admin, log, peer].map(({ host }) => host.toLowerCase());
    const others = node.publicCerts.flatMap((folder) => loaded.get(folder)?.pem ?? []);
    this.byName = others.length === 0 ? null : { ownNames, others };
  }

  /** Adds the public certificates to the node's own. */
  beside(own: Certificate | null): Certificate | null {
    const { byName } = this;
    return own === null || byName === null ? own : { ...own, pem: { ...own.pem, byName } };
  }

  /** The field of `/status`, which a node without public certificates leaves out. */
  status(): FolderStatus[] | undefined {
    const publicCerts = this.node.publicCerts.map((folder) => ({
      folder,
      expires: this.loaded.get(folder)?.expires.toISOString() ?? null,
      fault: this.faults.get(folder) ?? null,
    }));
    return publicCerts.length === 0 ? undefined : publicCerts;
  }

  private async loadFolder(folder: string): Promise<void> {
    const [old, now] = [this.loaded.get(folder), new Date()];
    try {
      const next = await readFolder(folder);
      if (old !== undefined && old.expires > now && next.expires <= now)
        throw new EngineError("BAD_CONFIG", `the public certificate in ${folder} has expired`);
      this.loaded.set(folder, next);
      this.faults.delete(folder);
      const fields = { folder, names: next.pem.names.join(), expires: next.expires.toISOString() };
      if (next.pem.cert !== old?.pem.cert) this.events.info("public certificate loaded", fields);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.faults.set(folder, error.message);
      const kept = old === undefined ? "" : ", the old one stays in use";
      this.events.warn(`public certificate not loaded${kept}`, { reason: error.message });
    }
  }
}
