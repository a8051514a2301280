/**
 * What a daemon has from its first moment, and what the stages of its start have added since. The admin
 * port reads it at any stage.
 */

import { toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { NodeConfig } from "../../config/config.ts";
import { urlOf } from "../../config/security-config.ts";
import type { MarkText } from "../../host/mark.ts";
import { taskOf, toPromise } from "../../host/task.ts";
import type { Health, PendingStep } from "../../http/health.ts";
import { handOverDuties } from "../../operations/drain.ts";
import type { RecentCallers } from "../../operations/join/callers.ts";
import type { WaitReport } from "../../operations/join/wait-report.ts";
import { pendingStep, pendingStepsOf } from "../../operations/missing.ts";
import type { NodeView } from "../../operations/report.ts";
import { endRest } from "../../os/beat.ts";
import { endpointText } from "../../os/endpoint.ts";
import { random } from "../../os/random.ts";
import { isLeaving } from "../../paxos/cluster/cluster-map.ts";
import type { LargeReads } from "../../paxos/services/large-read.ts";
import type { RequestService } from "../../requests/service.ts";
import { DamageRegistry } from "../damage.ts";
import { DataDisks } from "../data-disks/data-disks.ts";
import { describeFailure } from "../driver.ts";
import { EventLog } from "../events/event-log.ts";
import { MarkRecorder } from "../events/marks.ts";
import { ClientPorts } from "../http/client-ports.ts";
import { etcdUrlOf } from "../kv/host.ts";
import { LiveConfig } from "../live-config.ts";
import { requestServiceOf, takeRequestSettings } from "../requests/service.ts";
import { S3Host } from "../s3/host.ts";
import { PresetApplier } from "../s3/presets.ts";
import { Lifecycle } from "./lifecycle.ts";
import { MemberWatch } from "./member-watch.ts";
import type { OpenMember, OpenServices } from "./opened.ts";
import type { StateSampler } from "./sampler.ts";
import { StallWatch } from "./stall-watch.ts";
import type { DaemonOptions, ReadyLine } from "./start.ts";

export class DaemonState {
  readonly ended: Promise<void>;
  readonly config: LiveConfig;
  readonly node: NodeConfig;
  readonly options: DaemonOptions;
  readonly lifecycle: Lifecycle;
  readonly s3: S3Host;
  readonly clients: ClientPorts;
  readonly requests: RequestService;
  private readonly startedMs = performance.now();
  readonly boot = toHex(random(16));
  readonly events: EventLog;
  readonly marks: MarkRecorder;
  readonly members: MemberWatch;
  readonly stalls: StallWatch;
  readonly dataDisks: DataDisks;
  readonly damage = new DamageRegistry((text, level) => this.events.logLine(text, level));
  /** The steps of the start or the stop that keep the node from being ready. */
  missing: readonly PendingStep[] = [
    pendingStep("store", "open", 0, "the store is being opened"),
    pendingStep("cluster", "listen", 50, "the peer port is not open yet"),
  ];
  /** The reason why a first start is waiting for other nodes, or null if it is not waiting. */
  firstStart: WaitReport | null = null;
  /** The record of incoming peer calls, or null until the node listens for them. */
  callers: RecentCallers | null = null;
  member: OpenMember | null = null;
  services: OpenServices | null = null;
  sampler: StateSampler | null = null;
  private wasReady = false;

  constructor(node: NodeConfig, options: DaemonOptions) {
    this.config = new LiveConfig(node);
    this.node = this.config.node;
    this.options = options;
    this.events = options.events ?? new EventLog({ write: options.logLine });
    this.marks = new MarkRecorder(this.events);
    this.members = new MemberWatch({
      config: this.config,
      listed: options.listed,
      hasPeersFile: options.hasPeersFile === true,
      events: this.events,
      logLine: options.logLine,
      cutLinks: (members) => this.cutLinks(members),
      stop: () => void this.close(),
    });
    this.stalls = new StallWatch(this.events);
    this.lifecycle = new Lifecycle(this.node, this.stalls, () => {
      this.missing = [pendingStep("store", "stop", 0, "the node is stopping")];
      // S3 refuses requests during the handover, so a client that keeps its connection must open another.
      if (this.lifecycle.isGraceful) this.s3.hangUp();
    });
    this.ended = this.lifecycle.ended;
    this.dataDisks = new DataDisks(node, this.events, this.stalls);
    this.clients = new ClientPorts(this.node, this.events, this.mark);
    this.requests = requestServiceOf(this.node, this.events, {
      members: () => this.s3.openTable().deps.members(),
      call: (to, request) => this.s3.call(to, request),
    });
    this.s3 = new S3Host(this.node, {
      requests: this.requests,
      entrance: this.clients.entrance("s3"),
      times: this.clients.times,
      reads: this.reads,
      dataDisks: this.dataDisks,
      minio: options.minio,
      keepsExpired: options.keepsLeases === true,
      presets: new PresetApplier(options, this.events),
      health: () => this.health(),
      log: () => this.services?.logPort ?? null,
      mark: this.mark,
      logLine: options.logLine,
      logAccess: this.events.access.log,
      halt: (error) => this.lifecycle.stopWith(error),
    });
    this.config.settings.onChange(() => {
      this.s3.takeSettings();
      takeRequestSettings(this.requests, this.node, this.events);
      this.services?.etcd.takeSettings();
      for (const lanes of Object.values(this.member?.lanes ?? {})) lanes.passSettings();
    });
  }

  get isClosing(): boolean {
    return this.lifecycle.isClosing;
  }

  get ready(): ReadyLine {
    const { self, dir, listen } = this.node;
    // The advertised addresses, with the ports that were actually bound.
    const at = (port: "admin" | "peer" | "log") => ({
      host: self[port].host,
      port: this.services?.ports[port] ?? listen[port].port,
    });
    return {
      event: "ready",
      id: self.name,
      pid: process.pid,
      dir,
      admin: urlOf(this.node, at("admin")),
      peer: endpointText(at("peer")),
      log: `${urlOf(this.node, at("log"))}/log`,
      nbd: this.services?.volumes.uri ?? null,
      s3: this.s3.url,
      etcd: etcdUrlOf(this.node),
      console: this.s3.consoleUrl,
    };
  }

  /** The store and the log, for a request that arrives now. Throws NOT_READY while the node starts or stops. */
  requireMember(name = "store"): OpenMember {
    return this.requireOpen(this.member, name);
  }

  /** Like `requireMember`, for the services. */
  requireServices(name = "store"): OpenServices {
    return this.requireOpen(this.services, name);
  }

  private requireOpen<Stage>(stage: Stage | null, name: string): Stage {
    if (stage === null || this.isClosing) throw notOpenError(name);
    return stage;
  }

  /** Reads on a lane. The services need this while they stop, too. */
  readonly reads: LargeReads = (read, ask) => {
    if (this.member === null) throw notOpenError("store");
    return this.member.laneReads.run(read, ask);
  };

  readonly mark = (name: string, text?: MarkText): void => {
    endRest();
    this.marks.mark(name, text);
    this.sampler?.marked(name);
  };

  readonly halt = (error: EngineError): void => this.lifecycle.halt(error);

  /** Halts the node for any failure of a background job. */
  readonly fail = (error: unknown): void => {
    const { code, detail } = describeFailure(error);
    this.halt(new EngineError(code, detail));
  };

  /** Notes that a step of the start is done. */
  finishStep(task: PendingStep["task"]): void {
    this.missing = this.missing.filter((step) => step.task !== task);
  }

  close(): Promise<void> {
    return this.lifecycle.close();
  }

  private cutLinks(changed: readonly NodeId[]): void {
    this.member?.log.cutLinks(changed);
    this.member?.replica.cutLinks(changed);
    for (const lanes of Object.values(this.member?.lanes ?? {})) lanes.relink(changed);
    this.s3.cutLinks(changed);
    for (const id of changed)
      if (!this.node.members.some(({ name }) => name === id)) this.requests.noteRemoval(id);
  }

  /** Moves volume ownership, the log's primary role and the leadership to other nodes. This node keeps serving. */
  async drain(): Promise<void> {
    const { member, services } = this;
    if (!this.lifecycle.isGraceful || this.isClosing || member === null || services === null)
      throw new EngineError("NOT_READY", "the node is starting or stopping");
    // A balancer no longer sends new connections to a member that leaves, but cannot move the open ones.
    if (isLeaving(member.replica.map(), this.node.self.name)) this.s3.hangUp();
    const duties = this.options.merge ? [services.volumes, services.terms] : [services.volumes];
    const handovers = duties.map((each) => taskOf(each.handOver()));
    await toPromise(handOverDuties(member.nodeParts, handovers));
  }

  health(): Health {
    const { member } = this;
    const steps =
      member === null
        ? this.missing
        : [...this.missing, ...this.stalls.missing(), ...pendingStepsOf(member.replica)];
    const missing = steps.length > 0 ? steps : [...this.s3.missing(), ...this.clients.missing()];
    if (missing.length === 0) this.s3.onNodeReady();
    // A node that was away must not serve by settings that have changed meanwhile, such as the proxies.
    if (missing.length === 0 && !this.wasReady) this.services?.settings.keeper.adoptStored();
    this.wasReady = missing.length === 0;
    const damage = this.damage.list();
    return { ready: missing.length === 0, missing, ...(damage.length > 0 ? { damage } : {}) };
  }

  view(): NodeView {
    const { node, options, member } = this;
    return {
      id: node.self.name,
      cluster: toHex(node.clusterId),
      version: options.version,
      uptimeMs: Math.round(performance.now() - this.startedMs),
      timeMs: Date.now(),
      roles: node.self.roles,
      members: node.members.map(({ name, roles, admin }) => ({
        id: name,
        roles,
        admin: urlOf(node, admin),
      })),
      health: this.health(),
      log: this.isClosing ? null : (member?.log.status() ?? null),
      replica: member?.replica ?? null,
      isSpaceLow: member?.diskWatch.isSpaceLow === true,
      space: member?.diskWatch.space ?? null,
    };
  }
}

export const notOpenError = (name: string): EngineError =>
  new EngineError("NOT_READY", `the node's ${name} is not open`);
