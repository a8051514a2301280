/**
 * One run of a simulated daemon, as the tasks of `operations` see it. Its replica, its volumes and S3
 * work only within their own steps, so a task reaches them by local requests.
 */

import type { Timings } from "../../admin/answers.ts";
import type { MemberCore } from "../../assembly/member.ts";
import { EngineError } from "../../base/errors.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { LatencyByName, RecentLatency } from "../../base/recent-times.ts";
import { CALL_TIMEOUT_MS, sleep } from "../../host/host.ts";
import { Future, type Task, TaskScope } from "../../host/task.ts";
import type { Damage, Health } from "../../http/health.ts";
import { lacksPolicyText } from "../../log/merge/publish/witness-policy.ts";
import type { ClusterSecret } from "../../operations/cluster-secret.ts";
import type { EventFields, Events, NodeParts } from "../../operations/deps.ts";
import { Finalizer } from "../../operations/finalize.ts";
import { RecentCallers } from "../../operations/join/callers.ts";
import { logSizesIn } from "../../operations/log/catch-up.ts";
import { pendingStepsOf, stalledStoreSteps } from "../../operations/missing.ts";
import { DISK_STALLED_MS, Monitor, StallDetector } from "../../operations/monitor.ts";
import { Readiness } from "../../operations/readiness.ts";
import { type ReplicaView, replicaView } from "../../operations/replica-view.ts";
import { Reservations } from "../../operations/reservations.ts";
import { StopNotice } from "../../operations/stop-notice.ts";
import { attempt, joinTasks } from "../../operations/tasks.ts";
import { Zones } from "../../operations/zones.ts";
import { allMembers } from "../../paxos/cluster/cluster-map.ts";
import type { Reachability } from "../../paxos/cluster/reach.ts";
import { S3Admin } from "../../s3/admin/routes.ts";
import type { S3Node } from "../../s3/service/node.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { listVolumes } from "../../volume/operator/operator.ts";
import { type Answer, refused, type WireRequest } from "../../wire/messages.ts";
import type { MergeCluster } from "../log/world.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import type { S3Cluster } from "../s3/cluster.ts";
import type { SimS3Host } from "../s3/node.ts";
import type { VolumeCluster } from "../volume/cluster.ts";
import { meanDelayMs } from "../world/cpu-share.ts";
import { DAEMON, LOG_PROCESS } from "../world/process.ts";
import { SimMachine } from "./machine.ts";
import { RunningDisks } from "./running-disks.ts";
import { simulatedSecret } from "./secret.ts";

/** The services of a world of whole nodes. */
export type SimServices = {
  readonly paxos: PaxosCluster;
  readonly s3: S3Cluster;
  readonly volumes: VolumeCluster;
  readonly log: MergeCluster;
};

/** The timeout of a probe, as on a real node. */
const PROBE_MS = 4_000;

export class RunningNode extends SimMachine implements NodeParts {
  readonly services: SimServices;
  readonly run: string;
  readonly replica: ReplicaView;
  /** The node's event log, which writes to the trace. */
  readonly events: Events;
  readonly finalizer: Finalizer = new Finalizer(this);
  readonly zones: Zones = new Zones(this);
  readonly s3: SimS3Host;
  readonly secret: ClusterSecret;
  readonly monitor: Monitor;
  readonly disks: RunningDisks;
  /** The damage that the log's scrubber has found and not yet repaired. */
  logDamage: Damage | null = null;
  /** Whether the log waits for a rebuild. A real node then reports no status of it. */
  isLogClosed = (): boolean => false;
  readonly reservations: Reservations;
  readonly stopNotice: StopNotice;
  readonly readiness: Readiness;
  readonly callers: RecentCallers = new RecentCallers(this);
  readonly s3Admin: S3Admin = new S3Admin({
    url: () => "simulated",
    health: () => this.health(),
    table: () => this.s3.table,
    secret: { keyring: () => null, isWrong: () => false },
    random: (length) => new Uint8Array(length),
  });
  private readonly storeStall = new StallDetector(DISK_STALLED_MS);
  private readonly flushes = new LatencyByName();
  private readonly timerDelays = new RecentLatency();
  private readonly startedMs: number;

  constructor(
    services: SimServices,
    daemon: { id: number; node: NodeId; startedMs: number },
    run = daemon.id.toString(16),
  ) {
    const { paxos } = services;
    super(paxos.world, daemon);
    const core = paxos.coreOf(this.self);
    invariant("sync" in core, "a whole node has store sync");
    this.services = services;
    this.startedMs = daemon.startedMs;
    this.run = run;
    this.replica = replicaView({
      core: core as MemberCore,
      monotonicMs: this.monotonicMs,
      read: (work) => work(paxos.snapOf(this.self)),
      refusalOf: () => undefined,
    });
    const s3 = services.s3.nodeAt(this.self);
    const volumes = services.volumes.daemons.get(this.self);
    invariant(s3 !== null && volumes !== undefined, "a whole node has S3 and volumes");
    this.s3 = s3;
    this.secret = simulatedSecret(s3, services.s3.secretFiles, run);
    this.monitor = new Monitor({
      replica: this.replica,
      merge: () => services.log.config(this.self),
      configured: () => this.configured(),
      read: (work) => work(paxos.snapOf(this.self)),
      isDown: (id) => s3.table.placement.silent.has(id),
      isStoreStalled: () => this.isStoreStalled,
    });
    const log = (message: string, fields: EventFields = {}): void => {
      const texts = Object.entries(fields).map(([name, value]) => `${name}=${value}`);
      this.world.trace.say(`${this.self}: ${[message, ...texts].join(" ")}`);
    };
    this.events = { info: log, warn: log, error: log };
    this.disks = new RunningDisks(this, paxos.log.toHex(), { chunks: s3, volumes });
    s3.diskChanges = () => this.disks.chunkChanges;
    const { self, replica, events, ask, monotonicMs } = this;
    const isReady = (): boolean => this.health().ready;
    this.reservations = new Reservations({ self, run, replica, events, ask, isReady });
    this.stopNotice = new StopNotice({ monotonicMs, events });
    this.readiness = new Readiness({
      self,
      monotonicMs,
      replica: () => replica,
      isDown: (id) => s3.table.placement.silent.has(id),
      hasRefilled: () => s3.table.hasRefilled,
      logSizes: () => logSizesIn(paxos.snapOf(self), services.log.config(self)),
      health: () => this.health(),
      firstStart: () => null,
      reach: () => this.probeMembers(),
      callers: () => this.callers,
      volumes: () => this.inVolumes(listVolumes),
    });
  }

  get uptimeMs(): number {
    return this.world.nowMs - this.startedMs;
  }

  /** The members that the node's config would list: those in its cluster map, and those with a role in the log. */
  configured(): NodeId[] {
    const { primary, secondaries, storages, frontends } = this.services.log.config(this.self);
    const mapped = allMembers(this.replica.map()).map(({ id }) => id);
    return [...new Set([...mapped, primary, ...secondaries, ...storages, ...frontends])].sort();
  }

  health(): Health {
    const missing = [...stalledStoreSteps(this.isStoreStalled), ...pendingStepsOf(this.replica)];
    const damage = this.logDamage === null ? {} : { damage: [this.logDamage] };
    return { ready: missing.length === 0, missing, ...damage };
  }

  /** Why the files of the real machine would prevent a promotion, or null. */
  takeoverRefusal(): EngineError | null {
    const { self } = this;
    const { takeoverRefusal: code, hasWitnessPolicy } = this.world.setupOf(self);
    if (code) return new EngineError(code, `the real node ${self} could not take over the log`);
    if (hasWitnessPolicy !== false || !this.services.log.needsWitnesses) return null;
    return new EngineError("BAD_CONFIG", lacksPolicyText(self));
  }

  sample(): void {
    this.storeStall.sample(this.waitingWrite, this.monotonicMs());
    this.monitor.sample(this.monotonicMs());
    // A real node measures these timings. Here they are derived from the machine's faults.
    const { faults, cpuPercent } = this.world.node(this.self);
    for (const disk of ["store", ...this.disks.drives.config.dirs])
      this.flushes.of(disk).record(faults.flushMs, this.monotonicMs());
    this.timerDelays.record(meanDelayMs(cpuPercent), this.monotonicMs());
  }

  timings(): Timings {
    const monotonicMs = this.monotonicMs();
    return {
      flushMs: this.flushes.usualMs(monotonicMs),
      openFlushMs: { store: this.storeStall.stoodMs(this.waitingWrite, monotonicMs) },
      roundTripMs: this.s3.table.placement.roundTrips.usualMs(this.s3.monotonicMs()),
      timerDelayMs: this.timerDelays.usualMs(monotonicMs),
    };
  }

  private get isStoreStalled(): boolean {
    return this.storeStall.isStalledAt(this.waitingWrite, this.monotonicMs());
  }

  /** Names the oldest write of the daemon that is not durable yet. */
  private get waitingWrite(): string | null {
    return this.world.running(this.self, DAEMON)?.writes[0]?.ticket.toString() ?? null;
  }

  readonly ask = (request: WireRequest, timeoutMs = CALL_TIMEOUT_MS): Task<Answer> =>
    this.awaited<Answer>(request.kind, (done) => {
      const call = this.world.request(this.self, request, DAEMON, CLIENT, timeoutMs);
      call.onAnswer = done;
    });

  /** Sends a request to a member's log. The request crosses no link, but is answered only if a probe would be. */
  readonly callLog = (to: NodeId, request: WireRequest): Future<Answer> => {
    const answer = new Future<Answer>();
    const silence = refused("UNAVAILABLE", `${to} did not answer`);
    if (this.reachOf(to) !== "answers") return answer.resolve(silence);
    this.world.request(to, request, LOG_PROCESS, this.self).onAnswer = (body) =>
      answer.resolve(body);
    this.timer(PROBE_MS, "call", () => answer.resolve(silence));
    return answer;
  };

  readonly inS3 = <T>(work: (table: S3Node) => Task<T>): Task<T> =>
    this.awaited<T>("S3", (done) =>
      this.services.s3.run(this.self, function* (table) {
        done(yield* attempt(work(table)));
      }),
    );

  /** Runs a task in one of the volume service's lanes (worker threads). */
  inVolumes<T>(work: (lane: VolumeNode) => Task<T>, laneNumber = 0): Task<T> {
    return this.awaited<T>("volumes", (done) =>
      this.services.volumes.actInLane(
        this.self,
        (lane) => new TaskScope().run(attempt(work(lane)), done),
        laneNumber,
      ),
    );
  }

  readonly probe = (member: NodeId): Task<Reachability> => this.probing(member);

  /** Whether this node could reach `member` right now, as a probe would report it. */
  reachOf(member: NodeId): Reachability {
    const { world, self } = this;
    if (!world.nodes.has(member)) return "unresolved";
    if (world.network.isCut(self, member) || world.network.isCut(member, self)) return "silent";
    if (world.network.areCallsBlocked(self, member)) return "silent";
    if (world.running(member, DAEMON) === null) return "absent";
    return world.node(member).paused ? "silent" : "answers";
  }

  private *probeMembers(): Task<Map<NodeId, Reachability>> {
    const members = this.configured();
    const results = yield* joinTasks(members.map(this.probe));
    return new Map(results.map((reach, at) => [members[at] as NodeId, reach]));
  }

  private *probing(member: NodeId): Task<Reachability> {
    const reach = this.reachOf(member);
    yield* sleep(this, reach === "silent" ? PROBE_MS : 1, "probe");
    return reach;
  }

  /** Waits for a service's reply, and resumes the task in a new event, outside that service's step. */
  private *awaited<T>(
    name: string,
    begin: (done: (end: T | EngineError) => void) => void,
  ): Task<T> {
    const ended = new Future<T | EngineError>();
    begin((end) => this.after(0, `${this.self}: goes on after ${name}`, () => ended.resolve(end)));
    const end = yield* ended;
    if (end instanceof EngineError) throw end;
    return end;
  }
}
