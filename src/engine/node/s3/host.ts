/**
 * Hosts the S3 service in a running node: the chunk store, which every node has, and the gateway on
 * `listen.s3`. The port listens from the first moment and answers 503 until the node is ready.
 */

import { resolve } from "node:path";
import type { OwedWork } from "../../base/backlog.ts";
import { freeBuffer } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import type { ListedWait } from "../../base/waits.ts";
import { fingerprintAnswer } from "../../calls/fingerprint.ts";
import { REAL_CLOCK } from "../../calls/task-deps.ts";
import type { NodeConfig } from "../../config/config.ts";
import { proxyRangesOf } from "../../config/requests-config.ts";
import { advertisedUrl } from "../../config/security-config.ts";
import { variableWebhooksOf } from "../../config/webhook-config.ts";
import type { Host } from "../../host/host.ts";
import { Future, futureOf, spawn, taskOf, toPromise } from "../../host/task.ts";
import type { LogAccess } from "../../http/access.ts";
import type { Health, PendingStep } from "../../http/health.ts";
import type { Metric } from "../../http/metrics.ts";
import { type HttpHandler, splitTarget } from "../../http/types.ts";
import { vkeyOf } from "../../log/format/note.ts";
import type { ClusterSecret } from "../../operations/cluster-secret.ts";
import { pendingStep } from "../../operations/missing.ts";
import { unreachableMembers } from "../../operations/report.ts";
import type { Endpoint } from "../../os/endpoint.ts";
import { bindAddressOf } from "../../os/own-name.ts";
import { random } from "../../os/random.ts";
import { collectRead, type LargeReads } from "../../paxos/services/large-read.ts";
import { claimedClients } from "../../requests/proxies.ts";
import type { RequestAccess } from "../../requests/service.ts";
import type { StalePresetReport } from "../../s3/admin/leftovers.ts";
import { S3Admin, s3Metrics } from "../../s3/admin/routes.ts";
import { startAudits } from "../../s3/api/audit/work.ts";
import { BucketSizes } from "../../s3/api/buckets/metrics.ts";
import { readRawSpans } from "../../s3/api/data/jobs.ts";
import { divideTransitBudget } from "../../s3/api/data/transit.ts";
import { type GatewayOptions, S3Gateway } from "../../s3/api/gateway.ts";
import { issuersIn, type ProviderProblem, SignIn } from "../../s3/api/sign-in/sign-in.ts";
import { SMALL_CHUNK_BYTES, type Webhook } from "../../s3/chunks/deps.ts";
import type { MainChunkCalls } from "../../s3/chunks/lane.ts";
import type { ChunkSpan } from "../../s3/chunks/transfer/reader.ts";
import { loadChecksums } from "../../s3/protocol/checksums.ts";
import type { S3Request, S3Response } from "../../s3/protocol/request.ts";
import { S3Node } from "../../s3/service/node.ts";
import type { LinkUse } from "../../wire/link-messages.ts";
import { type Answer, refused, type WireRequest } from "../../wire/messages.ts";
import { answerConsole, type ConsoleParts } from "../console/answer.ts";
import type { DataDisks } from "../data-disks/data-disks.ts";
import type { RequestTimes } from "../http/request-times.ts";
import type { AcceptPolicy } from "../http/server.ts";
import type { Lanes } from "../lane/lanes.ts";
import { LanePort } from "../lane/port.ts";
import type { MovedChannel } from "../link/channel.ts";
import type { LogPort } from "../log/log-port.ts";
import type { Replica } from "../replica/replica.ts";
import type { Disk } from "../store/disk.ts";
import { Backlog, newSharedBacklog } from "./backlog.ts";
import { NodeS3Deps } from "./deps.ts";
import { S3Lanes } from "./lanes.ts";
import { answerAuditRequest, isAuditRequest } from "./log-requests.ts";
import type { PresetApplier } from "./presets.ts";
import { REAL_PROVIDER_DEPS } from "./providers.ts";
import { clusterSecretOf, followSecret } from "./secret.ts";
import { siteNamesOf } from "./site-names.ts";
import { openWebhook } from "./webhooks.ts";

const CONNECTIONS_MAX = 4_096;
const SETTLE_MS = 1_000;
/** The grace period for S3 requests in progress when the node stops. */
const STOP_GRACE_MS = 2_000;
/** The grace period for S3 requests when a new leader closes its S3 port. */
const WITHDRAW_GRACE_MS = 30_000;

export type S3Hooks = {
  readonly entrance: AcceptPolicy;
  readonly requests: RequestAccess;
  readonly times: RequestTimes;
  readonly reads: LargeReads;
  readonly dataDisks: DataDisks;
  readonly presets: PresetApplier;
  readonly minio: GatewayOptions["minio"];
  readonly keepsExpired: boolean;
  health(): Health;
  /** Returns access to the log, or null until the log is open. */
  log(): LogPort | null;
  mark: Host["mark"];
  logLine(text: string): void;
  readonly logAccess: LogAccess;
  halt(error: EngineError): void;
};

export class S3Host {
  readonly secret: ClusterSecret;
  private readonly node: NodeConfig;
  private readonly hooks: S3Hooks;
  private readonly gateway: S3Gateway;
  readonly admin: S3Admin;
  readonly signIn: SignIn;
  private readonly backlog: Backlog;
  private readonly webhooks = new Map<string, Webhook>();
  private lanes: S3Lanes | null = null;
  private server: LanePort | null = null;
  private port = 0;
  consoleAt: Endpoint | null = null;
  private console: { readonly port: LanePort; readonly parts: ConsoleParts } | null = null;
  private website: LanePort | null = null;
  private deps: NodeS3Deps | null = null;
  private table: S3Node | null = null;
  private bucketSizes: BucketSizes | null = null;
  private isClosed = false;

  constructor(node: NodeConfig, hooks: S3Hooks) {
    this.node = node;
    this.hooks = hooks;
    const { backlogBytes } = divideTransitBudget(node.s3.transitBytes, node.chunkLanes);
    this.backlog = new Backlog(newSharedBacklog(backlogBytes), hooks.mark);
    this.takeSettings();
    this.secret = clusterSecretOf(node, () => this.table, hooks.logLine);
    this.signIn = new SignIn(REAL_PROVIDER_DEPS);
    this.gateway = new S3Gateway({
      get reads() {
        return node.s3.reads;
      },
      get domain() {
        return node.s3.domain;
      },
      get signatureV2() {
        return node.s3.signatureV2;
      },
      signIn: this.signIn,
      logAccess: hooks.logAccess,
      requests: hooks.requests,
      minio: hooks.minio,
      sites: siteNamesOf(node),
      acls: hooks.presets.acls,
      name: `${node.self.name}-${Date.now().toString(36)}`,
      health: () => hooks.health(),
      table: () => this.table,
      lanes: () => this.openLanes(),
      large: (read, ask) =>
        taskOf(collectRead(hooks.reads(read, ask)).then(({ result }) => result)),
      logRoles: () => node.merge,
      keyring: () => this.secret.keyring(),
      random,
      onBug: (error) => this.failed(error),
    });
    this.admin = new S3Admin({
      url: () => this.url,
      health: () => hooks.health(),
      table: () => this.table,
      secret: this.secret,
      random,
    });
  }

  /** Opens the webhooks of the settings, in place of any earlier ones. Of two with one name, the later one counts. */
  takeSettings(): void {
    this.webhooks.clear();
    for (const each of [...this.node.webhooks, ...variableWebhooksOf(this.node)])
      this.webhooks.set(each.name, openWebhook(each));
  }

  /** Opens the S3 port, before the store is open. */
  async listen(lanes: Lanes): Promise<void> {
    this.lanes = new S3Lanes(lanes, this.backlog, {
      answer: (received) => {
        const request = this.asClientSent(received);
        return request.port === "console" && this.console !== null
          ? this.answerConsole(request, this.console.parts)
          : this.answer(request);
      },
      failed: (error) => this.failed(error),
    });
    this.secret.load();
    const at = this.node.listen.s3;
    if (at === null) return;
    this.port = at.port;
    this.bind();
    await loadChecksums();
  }

  /** The URL of this node's S3 port, or null if it has none. */
  get url(): string | null {
    const at = this.node.listen.s3;
    return at === null || this.port === 0
      ? null
      : advertisedUrl(this.node, { ...at, port: this.port });
  }

  get publicUrl(): string | null {
    return this.node.s3.publicUrl;
  }

  /** Opens the console's port, if the node serves S3. Its clients are served like those of S3. */
  listenConsole(at: Endpoint, entrance: AcceptPolicy, answerAdmin: HttpHandler): void {
    if (this.url === null) return;
    const port = new LanePort({
      at: bindAddressOf(at),
      entrance,
      connectionsMax: CONNECTIONS_MAX,
      serve: (client) => this.openLanes().serve({ ...client, port: "console" }),
    });
    const parts: ConsoleParts = {
      about: () => ({
        timeMs: Date.now(),
        s3: this.publicUrl ?? this.url,
        ...(this.publicUrl !== null && { isS3Public: true }),
        vkey: vkeyOf(this.node.merge.origin, 1, this.node.merge.logPublicKey),
        hasAdminToken: this.node.adminToken !== null,
        hasOwnAuthority: this.node.tls?.auto != null,
        dir: resolve(this.node.dir),
      }),
      s3: (request) => this.answer(request),
      adminToken: () => this.node.adminToken,
      answerAdmin,
    };
    this.console = { port, parts };
    this.consoleAt = { host: at.host, port: port.port };
  }

  /** Opens the port of the buckets' websites. */
  listenWebsite(at: Endpoint, entrance: AcceptPolicy): void {
    this.website = new LanePort({
      at: bindAddressOf(at),
      entrance,
      connectionsMax: CONNECTIONS_MAX,
      serve: (client) => this.openLanes().serve({ ...client, port: "website" }),
    });
  }

  get consoleUrl(): string | null {
    return this.consoleAt && advertisedUrl(this.node, this.consoleAt);
  }

  open(disk: Disk, replica: Replica): void {
    const { hooks } = this;
    const deps = new NodeS3Deps({
      config: this.node,
      disk,
      dataDisks: hooks.dataDisks,
      replica,
      mark: hooks.mark,
      halt: hooks.halt,
      answer: (request) =>
        isAuditRequest(request)
          ? futureOf(answerAuditRequest(hooks.log(), request))
          : spawn(table.answer(request)),
      webhooks: this.webhooks,
      requests: hooks.requests,
      isGateOpen: () => this.server !== null && hooks.health().ready && !this.secret.isWrong(),
      setServing: (isServing) => futureOf(this.setServing(isServing)),
    });
    const fail = (cause: unknown): void => {
      if (this.isClosed) return;
      this.failed(cause);
      hooks.halt(new EngineError("FAILED", `S3 background work failed: ${cause}`));
    };
    // A worker thread's call may arrive after the store is closed, so each looks the service up again.
    const forLanes: MainChunkCalls = {
      sourcesOf: (id) => this.openTable().mover.router.sourcesOf(id),
      failed: (node, isSlow) => this.table?.placement.failed(node, isSlow),
      answerWithoutFiles: (body) => this.openTable().store.answerWithoutFiles(body),
    };
    const ends = this.openLanes().openChunks(forLanes, fail);
    const table: S3Node = new S3Node(deps, ends);
    table.logAccess = hooks.logAccess;
    table.keepsExpired = hooks.keepsExpired;
    table.feed.logLine = (text) => hooks.logLine(text);
    this.deps = deps;
    this.table = table;
    const settling = table.every("disks", SETTLE_MS, () => table.diskMigrator.run());
    const audits = startAudits(this.gateway.servicesOf(table));
    for (const work of [...table.start(), settling, ...audits, ...table.startFeed()])
      toPromise(work).catch(fail);
    replica.onChosen(() => table.feed.wake());
    followSecret(this.secret, () => this.table).catch((error) => this.failed(error));
    hooks.presets.acls.membersAtStart = replica.facts().last === 0 ? 0 : deps.members().length;
    hooks.presets.settleAcls(table).catch(fail);
    hooks.presets.run(this.admin, hooks.health).catch(fail);
  }

  /** Lists what S3 still needs to be ready: the cluster secret, or the preset key and buckets. */
  missing(): PendingStep[] {
    if (this.node.listen.s3 === null || !this.secret.isMissing) return this.hooks.presets.missing();
    return [
      pendingStep(
        "cluster",
        "secret",
        90,
        `S3 waits for the cluster secret: ${this.secret.lacking}`,
      ),
    ];
  }

  /** Reports the S3 access that startup settings have granted, or undefined if the store cannot be read. */
  async accessFromSettings(): Promise<StalePresetReport | undefined> {
    if (this.isClosed) return undefined;
    try {
      return await this.hooks.presets.access(this.admin);
    } catch (error) {
      if (error instanceof EngineError) return undefined;
      throw error;
    }
  }

  /** Lists the issuers whose provider this node cannot use, or undefined if the store cannot be read. */
  async providerProblems(): Promise<ProviderProblem[] | undefined> {
    try {
      return await this.signIn.probe(issuersIn(this.admin));
    } catch (error) {
      if (error instanceof EngineError) return undefined;
      throw error;
    }
  }

  onNodeReady(): void {
    this.gateway.markReady();
  }

  handles({ kind }: WireRequest): boolean {
    return kind.startsWith("chunk.");
  }

  /** Returns a function that moves a peer's connection to a worker, if the peer's own worker thread opened it. */
  moverOf({ purpose }: LinkUse): ((link: MovedChannel) => Promise<void>) | null {
    return purpose === "chunks" && this.table !== null ? this.openLanes().takeLink : null;
  }

  /** The stored bytes of some chunks, for a backup. */
  readSpans(spans: readonly ChunkSpan[]): Promise<Uint8Array> {
    const { mover } = this.openTable();
    const areSmall = spans.every(({ size }) => size <= SMALL_CHUNK_BYTES);
    return toPromise(areSmall ? readRawSpans(mover, spans) : this.openLanes().readWhole(spans));
  }

  /** Handles a request from another member. */
  async request(body: WireRequest): Promise<Answer> {
    if (this.table === null) return refused("NOT_READY", "the chunk store is not open");
    if (isAuditRequest(body)) return answerAuditRequest(this.hooks.log(), body);
    if (body.kind !== "chunk.secret") {
      const answer = await toPromise(this.table.answer(body));
      // The block can be freed: it is on disk, and its frame was decrypted into a buffer of its own.
      if (body.kind === "chunk.write" && answer.kind === "chunk.ack") freeBuffer(body.block);
      return answer;
    }
    return this.secret.answer(body.create);
  }

  metrics(): readonly Metric[] {
    const { table, gateway, server } = this;
    if (table === null) return [];
    return [
      ...s3Metrics(table, gateway, server !== null, this.hooks.health().ready),
      ...gateway.bucketRequests.metrics(this.hooks.health().ready ? table.deps : null),
      ...this.backlog.metrics(),
    ];
  }

  /** The sizes and quotas of the buckets, which are the same on every node. */
  bucketMetrics(): Metric[] {
    const { table } = this;
    if (table === null || !this.hooks.health().ready) return [];
    this.bucketSizes ??= new BucketSizes(table.deps, (error) => this.failed(error));
    return this.bucketSizes.metrics();
  }

  /** What the transfers of this thread and of each worker wait for. */
  waits(): Future<ListedWait[]>[] {
    const own = new Future<ListedWait[]>().resolve(this.table?.mover.waits() ?? []);
    return [own, ...(this.lanes?.waits() ?? [])];
  }

  owedWork(): OwedWork[] {
    return this.table?.backlog() ?? [];
  }

  /** Whether the member's chunk store did not answer its last ping. */
  isDown(member: NodeId): boolean {
    return this.table?.placement.silent.has(member) === true;
  }

  roundTripMs(): Record<string, number> {
    return this.table?.placement.roundTrips.usualMs(this.table.deps.monotonicMs()) ?? {};
  }

  /** Pings the members, and returns those that do not reply. A member with a full disk still replies. */
  async unreached(): Promise<NodeId[]> {
    const { deps, node } = this;
    if (deps === null || this.table === null) return [];
    const members = node.members.map(({ name }) => name);
    // The real clock is used, since the host's timers never fire once it is closed.
    const host = { ...REAL_CLOCK, self: deps.self, call: deps.call.bind(deps) };
    return toPromise(unreachableMembers(host, members));
  }

  /** Sends a request to another member. It is refused while this node starts or stops. */
  async call(to: NodeId, request: WireRequest): Promise<Answer> {
    const { table } = this;
    if (table === null) return refused("NOT_READY", `${this.node.self.name} is stopping`);
    return toPromise(table.deps.call(to, request));
  }

  /** Returns the running S3 service. Throws NOT_READY while the node is starting or stopping. */
  openTable(): S3Node {
    if (this.table === null) throw new EngineError("NOT_READY", "the chunk store is not open");
    return this.table;
  }

  get lastCollect(): S3Node["lastCollect"] {
    return this.table?.lastCollect ?? null;
  }

  cutLinks(members: readonly NodeId[]): void {
    this.deps?.cutLinks(members);
  }

  async close(): Promise<void> {
    if (this.isClosed) return;
    this.console?.port.stop();
    this.website?.stop();
    this.server?.stop();
    this.server = null;
    await this.lanes?.closeClients(STOP_GRACE_MS);
    this.isClosed = true;
    this.hooks.presets.close();
    this.table = null;
    this.deps?.close();
    this.lanes?.closeChunks();
  }

  /** A request with the address and the scheme of its own client, if a proxy has passed it on. */
  private asClientSent(request: S3Request): S3Request {
    const { address, headers } = request;
    const header = (name: string): string | undefined => headers.get(name);
    const client = this.hooks.entrance.forwarded?.(address, header);
    const claimedAddresses = claimedClients(proxyRangesOf(this.node.proxies), header);
    const sent = claimedAddresses.length === 0 ? request : { ...request, claimedAddresses };
    if (client == null) return sent;
    const scheme = client.isSecure === null ? {} : { isSecure: client.isSecure, tlsVersion: null };
    return { ...sent, address: client.address, ...scheme };
  }

  private answer(request: S3Request): Promise<S3Response | null> {
    const own = request.port === "website" ? null : fingerprintAnswer(this.node, request);
    if (own !== null) return Promise.resolve(own);
    return this.hooks.times.timed("s3", () => toPromise(this.gateway.answer(request)));
  }

  private async answerConsole(request: S3Request, parts: ConsoleParts): Promise<S3Response | null> {
    const answer = await answerConsole(request, parts);
    if (answer?.refusal !== undefined)
      this.hooks.logAccess("access refused", {
        client: request.address,
        port: "console",
        operation: `${request.method} ${splitTarget(request.target).path}`,
        reason: answer.refusal,
      });
    return answer;
  }

  /** Ends the clients' connections, each after its request. New ones are still accepted. */
  hangUp(): void {
    void this.lanes?.closeClients(WITHDRAW_GRACE_MS);
  }

  private openLanes(): S3Lanes {
    invariant(this.lanes !== null, "the lanes start before the S3 service");
    return this.lanes;
  }

  private bind(): void {
    const host = this.node.listen.s3?.host ?? "";
    this.server = new LanePort({
      at: bindAddressOf({ host, port: this.port }),
      entrance: this.hooks.entrance,
      connectionsMax: CONNECTIONS_MAX,
      serve: (client) => this.openLanes().serve({ ...client, port: "s3" }),
    });
    this.port = this.server.port;
  }

  private async setServing(isServing: boolean): Promise<void> {
    const { server } = this;
    if (this.node.listen.s3 === null || this.isClosed || isServing === (server !== null)) return;
    if (server === null) return this.bind();
    this.server = null;
    server.stop();
    this.hangUp();
  }

  private failed(error: unknown): void {
    if (error instanceof EngineError) this.hooks.mark("table.request-failed", error.message);
    else this.hooks.logLine(`S3: ${JSON.stringify(error instanceof Error ? error.stack : error)}`);
  }
}
