/**
 * What a node's client ports (admin, log, S3, NBD and etcd) have in common: one budget of
 * descriptors, and one TLS certificate, which is read again on SIGHUP and when its files change.
 */

import { existsSync } from "node:fs";
import type { nodeStatus } from "../../admin/answers.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { SentJson } from "../../base/shape.ts";
import { trustOfNode } from "../../calls/client-trust.ts";
import type { NodeSettings } from "../../config/config.ts";
import { watchFiles } from "../../config/file-watch.ts";
import { proxyRangesOf } from "../../config/requests-config.ts";
import { readSealRecord } from "../../config/seal/record.ts";
import { type AutoTls, tokenRotations } from "../../config/security-config.ts";
import type { PendingStep } from "../../http/health.ts";
import { type LocalUsers, strangerOf } from "../../http/local-users.ts";
import { gauge, type Metric } from "../../http/metrics.ts";
import type { HttpHandler } from "../../http/types.ts";
import type { AuthoritySeeds } from "../../operations/authority.ts";
import { pendingStep } from "../../operations/missing.ts";
import { ClientDescriptors, type ClientPort } from "../../os/descriptors.ts";
import { endpointText, LOOPBACK_HOST } from "../../os/endpoint.ts";
import { bindAddressOf } from "../../os/own-name.ts";
import { userAtOtherEnd } from "../../os/socket-user.ts";
import { localUsersOf } from "../../os/user-ids.ts";
import { forwardedClient, RELAYED_HEADER, relayedClient } from "../../requests/proxies.ts";
import { PeriodicJobs } from "../daemon/chores.ts";
import type { EventLog } from "../events/event-log.ts";
import { CertificateIssuer } from "../tls/issuer.ts";
import { type Certificate, certificateFaults, readCertificate } from "./certificate.ts";
import { PublicCertificates } from "./public-certificates.ts";
import { RequestTimes } from "./request-times.ts";
import { type AcceptPolicy, HTTP_LIMITS, type HttpServer, listenHttp } from "./server.ts";
import { type ClientTrust, logRefusedCertificates, trustClients } from "./tls-sessions.ts";

const authorityStateOf = (seeds: AuthoritySeeds | null): "provisional" | "rotating" | "settled" =>
  seeds === null ? "provisional" : seeds.length > 1 ? "rotating" : "settled";

/** The hosts that a node's certificate must name. */
function certifiedHosts({ members, self }: NodeSettings): string[] {
  const isSingle = members.length === 1 && self.admin.host === LOOPBACK_HOST;
  return isSingle ? [] : [self.admin.host, self.log.host];
}

/** How often a node looks whether its own certificate is due, unless its lifetime is very short. */
const RENEWAL_CHECK_MS = 30_000;

export class ClientPorts {
  /** Issues the node's certificate, if it has `tls.auto`. */
  issuer: CertificateIssuer | null = null;
  readonly times = new RequestTimes();
  private readonly node: NodeSettings;
  private readonly events: EventLog;
  private sealKeyId: string | null = null;
  private readonly descriptors: ClientDescriptors;
  private readonly publicCertificates: PublicCertificates;
  private localUsers: LocalUsers = [];
  private certificate: Certificate | null = null;
  /** Tells each thread with connections of clients about their reloaded authorities. */
  private readonly trustListeners = [trustClients];
  /** Serialises renewals and reloads of the certificate, so that the last one wins. */
  private changing: Promise<unknown> = Promise.resolve();

  constructor(node: NodeSettings, events: EventLog, mark: (name: string) => void) {
    this.node = node;
    this.events = events;
    this.publicCertificates = new PublicCertificates(node, events);
    this.descriptors = new ClientDescriptors((port) => mark(`clients.refused.${port}`));
  }

  /** Sets up TLS before any port listens. Returns a cleanup function. Throws BAD_CONFIG. */
  async open(): Promise<() => void> {
    const reload = (): Promise<void> => this.inTurn(() => this.reload());
    const { tls } = this.node;
    // A user may have been deleted since it was named, which must not keep the node down.
    this.localUsers = localUsersOf(this.node.localUsers, process.geteuid?.() ?? 0, (user) =>
      this.events.warn("listen.localUsers names a user that this machine does not have", { user }),
    );
    logRefusedCertificates(this.events.access.log);
    this.sealKeyId = readSealRecord(this.node.dir)?.keyId ?? null;
    const stopRenewals = tls?.auto ? await this.startRenewals(tls.auto) : null;
    const issued = tls?.auto ? [tls.cert, tls.ca] : [];
    const files = tls && [tls.cert, tls.key, tls.ca, tls.clientCert, tls.clientKey, tls.clientCa];
    const watched = (files ?? []).flatMap((each) => (issued.includes(each) ? null : each) ?? []);
    watched.push(...this.publicCertificates.paths());
    const unwatch = watched.length === 0 ? null : await watchFiles(() => watched, reload);
    const close = (): void => {
      process.off("SIGHUP", reload);
      unwatch?.();
      stopRenewals?.();
    };
    await this.load().catch((error: unknown) => {
      close();
      throw error;
    });
    process.on("SIGHUP", reload);
    return close;
  }

  /** Serves a certificate of the authority that the cluster has confirmed. */
  adopt(seeds: AuthoritySeeds): Promise<void> {
    return this.inTurn(async () => {
      const { issuer } = this;
      invariant(issuer !== null, "only a node with tls.auto follows the authority");
      if (await issuer.renew(seeds)) await this.reload();
      issuer.adopted = seeds;
    });
  }

  /** Issues the node's own certificate again if it is due, or lacks a name of the settings. */
  renew(): Promise<void> {
    return this.inTurn(async () => {
      if (await this.issuer?.renew()) await this.reload();
    });
  }

  /** Lists what TLS still needs: clients cannot trust the certificate of a provisional authority. */
  missing(): PendingStep[] {
    const detail = "TLS waits for the cluster's authority, which follows from the cluster secret";
    return this.issuer?.adopted === null ? [pendingStep("cluster", "authority", 95, detail)] : [];
  }

  onTrust(listener: (trust: ClientTrust) => void): void {
    this.trustListeners.push(listener);
  }

  entrance(port: ClientPort, isForPublic = port === "s3"): AcceptPolicy {
    const isMutual = this.node.tls?.clientCaPorts.includes(port) === true;
    return {
      slots: this.descriptors.of(port),
      forwarded: (sender, header) =>
        relayedClient(header(RELAYED_HEADER), this.node.adminToken, this.node.oldAdminToken) ??
        forwardedClient(proxyRangesOf(this.node.proxies), sender, header),
      certificate: () => {
        const own = (isMutual ? this.certificate?.mutual : null) ?? this.certificate;
        return isForPublic ? this.publicCertificates.beside(own) : own;
      },
      // A client certificate is a credential, whoever shows it.
      strangerAt: (socket) =>
        isMutual ? null : strangerOf(userAtOtherEnd(socket), this.localUsers),
      onRefused: (client, fields) =>
        this.events.access.log("access refused", { client, port, ...fields }),
    };
  }

  /** The console port's accept policy. It requires a client certificate if the S3 or the admin port does. */
  consoleEntrance(): AcceptPolicy {
    const guarded = this.node.tls?.clientCaPorts.includes("admin") === true ? "admin" : "s3";
    return { ...this.entrance(guarded, true), slots: this.descriptors.of("s3") };
  }

  /** The website port's accept policy. It asks for no client certificate, since a site takes no credentials. */
  websiteEntrance(): AcceptPolicy {
    return {
      slots: this.descriptors.of("s3"),
      certificate: () =>
        this.node.websitePlain ? null : this.publicCertificates.beside(this.certificate),
    };
  }

  listen(
    port: "admin" | "log",
    handle: HttpHandler,
    nbd?: AcceptPolicy["nbd"],
  ): Promise<HttpServer> {
    return listenHttp(bindAddressOf(this.node.listen[port]), handle, HTTP_LIMITS, {
      ...this.entrance(port),
      nbd,
    });
  }

  metrics(): Metric[] {
    const expiry = (date: Date): Metric =>
      gauge(
        "cairn_certificate_expiry_timestamp_seconds",
        "When the TLS certificate expires.",
        date.getTime() / 1_000,
      );
    return [
      ...this.times.metrics(),
      ...(this.certificate ? [expiry(this.certificate.expires)] : []),
    ];
  }

  /** Returns the `security` and `descriptors` fields of `/status`. */
  status(): SentJson<Pick<typeof nodeStatus, "security" | "descriptors">> {
    const { tls, adminToken, readToken, logToken, listen, nbdAllowPlain } = this.node;
    const { admin, log, nbd, s3, etcd } = listen;
    const security = {
      tls: tls !== null,
      certificateExpires: this.certificate?.expires.toISOString() ?? null,
      publicCerts: this.publicCertificates.status(),
      adminToken: adminToken !== null,
      readToken: readToken !== null,
      logToken: logToken !== null,
      oldTokens: tokenRotations(this.node).map(({ setting }) => setting),
      sealKeyId: this.sealKeyId,
      clientCaPorts: tls?.clientCaPorts ?? [],
      authority: this.issuer && authorityStateOf(this.issuer.adopted),
      listen: {
        admin: endpointText(admin),
        log: endpointText(log),
        nbd: nbd && endpointText(nbd),
        s3: s3 && endpointText(s3),
        etcd: etcd && endpointText(etcd),
      },
      nbdPlain: nbd !== null && (tls === null || nbdAllowPlain),
    };
    return { security, descriptors: this.descriptors.status() };
  }

  /** Throws BAD_CONFIG if clients would refuse `next` under these settings for a fault that the served one lacks. */
  mustAddNoFault(next: Certificate, node: NodeSettings): void {
    const served = this.certificate;
    const known = served === null ? [] : certificateFaults(served, certifiedHosts(this.node));
    const faults = certificateFaults(next, certifiedHosts(node));
    const added = faults.filter((fault) => !known.includes(fault));
    if (added.length > 0)
      throw new EngineError("BAD_CONFIG", `tls.cert ${node.tls?.cert}: ${added.join(", and ")}`);
  }

  private inTurn(change: () => Promise<void>): Promise<void> {
    const done = this.changing.then(change);
    this.changing = done.catch(() => {});
    return done;
  }

  /** Issues the node's certificate if it is due, now and from time to time. Returns a function that stops that. */
  private async startRenewals(auto: AutoTls): Promise<() => void> {
    const issuer = await CertificateIssuer.open(this.node, auto);
    this.issuer = issuer;
    // A node with a full disk starts with the certificate that it has.
    await issuer.renew().catch((error: unknown) => {
      if (!existsSync(this.node.tls?.ca ?? "")) throw error;
    });
    const jobs = new PeriodicJobs(this.events, "watch");
    const everyMs = Math.min(RENEWAL_CHECK_MS, auto.lifetimeMs / 12);
    jobs.repeat(everyMs, "certificate not renewed", () => this.renew());
    return () => jobs.close();
  }

  /** Loads the TLS certificate. A fault such as expiry is a warning at startup, but a reload may add no new fault. */
  private async load(): Promise<void> {
    const { tls } = this.node;
    if (tls === null) return;
    await this.publicCertificates.load();
    const [old, next] = [this.certificate, await readCertificate(tls)];
    const faults = certificateFaults(next, certifiedHosts(this.node));
    if (old !== null && old.expires > new Date()) this.mustAddNoFault(next, this.node);
    this.certificate = next;
    const [before, authorities] = [old?.clientAuthorities, next.clientAuthorities];
    if (before !== undefined && authorities !== undefined) {
      const endsUntrusted = before.some((each) => !authorities.includes(each));
      for (const listener of this.trustListeners) listener({ authorities, endsUntrusted });
    }
    const trust = trustOfNode(this.node);
    trust.use(this.node, { isWatched: true });
    // Cache the client certificate now, before its files can be replaced with an invalid one.
    await trust.clientTls().catch(() => {});
    const fields = { cert: tls.cert, expires: next.expires.toISOString() };
    if (faults.length === 0) this.events.info("certificate loaded", fields);
    else this.events.warn(`certificate loaded, but ${faults.join(", and ")}`, fields);
  }

  private async reload(): Promise<void> {
    if (this.node.tls === null) this.events.info("nothing to reload: the node started without TLS");
    try {
      await this.load();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.events.error("certificate not reloaded, the old one stays in use", {
        reason: error.message,
      });
    }
  }
}
