/**
 * The clients of a rehearsal, one for each service and volume, and the verdict on their acknowledged
 * writes. They run from a timer on the operator's machine, so they go on during any verb that lets time
 * pass.
 */
import { nextBelow } from "../../base/prng.ts";
import { pluralized } from "../../base/text.ts";
import { assessWorld } from "../../sim/operations/assessment.ts";
import type { Operations } from "../../sim/operations/operations.ts";
import { CLIENT_POLL_MS, RehearsalClient, type ServiceProbe } from "../../sim/probes/client.ts";
import { KvProbe } from "../../sim/probes/kv.ts";
import { ReceiptProbe, SigningProbe } from "../../sim/probes/log.ts";
import { S3Probe } from "../../sim/probes/s3.ts";
import { VolumeProbe } from "../../sim/probes/volume.ts";
import type { S3Sim } from "../../sim/s3/simulation.ts";
import type { ScenarioVolume, VolumeSim } from "../../sim/volume/scripted.ts";
import { runFor } from "../../sim/world/steer.ts";
import type { MergeSim } from "../log/verbs.ts";
import type { PaxosSim } from "../paxos/verbs.ts";
import type { Assumption, RunVerdict } from "../subjects/verdict.ts";

export type WorkloadServices = {
  readonly store: PaxosSim;
  readonly log: MergeSim;
  readonly volumes: VolumeSim;
  readonly s3: S3Sim;
  readonly operations: Operations;
};

/** The nodes of a capture elect a leader and open their volumes within this time. */
const WARM_UP_MS = 10_000;
/** A fault caused by the plan's last step shows within this time, since leases are shorter. */
const AFTERMATH_MS = 2_000;
/** A service that takes longer to return counts as staying down. A takeover or a failover takes less. */
export const OUTAGE_WAIT_MS = 30_000;
const VOLUME_CLIENTS_MAX = 8;

export class Workload {
  private readonly services: WorkloadServices;
  private readonly kv: KvProbe;
  private readonly signing: SigningProbe;
  private readonly firstViolation: number;
  private clients: RehearsalClient[] = [];
  /** The probes by volume ID. */
  private readonly volumes = new Map<number, VolumeProbe>();
  private cancel: (() => void) | null = null;

  constructor(services: WorkloadServices) {
    const { store, log, s3 } = services;
    this.services = services;
    this.firstViolation = store.world.violations.length;
    this.kv = new KvProbe(store.scenario);
    this.signing = new SigningProbe(log.scenario);
    const logProbes = this.hasLog ? [new ReceiptProbe(log.scenario), this.signing] : [];
    for (const probe of [this.kv, ...logProbes, new S3Probe(s3, store.scenario)]) this.add(probe);
  }

  /** Starts the clients, and waits until each has been served once. Returns their services. */
  begin(): string[] {
    const { world } = this.services.store;
    const isAnyUp = world.nodeIds().some((id) => world.runningOn(id).length > 0);
    this.tick();
    if (isAnyUp) this.awaitService(world.nowMs, WARM_UP_MS);
    for (const client of this.clients) client.beginMeasuring(world.nowMs);
    return this.clients.map(({ probe }) => probe.service);
  }

  stop(): void {
    this.cancel?.();
    for (const probe of this.volumes.values()) probe.close();
  }

  /** Waits for the services, stops the clients, and looks for every acknowledged write. `assumed` may grow meanwhile. */
  end(assumed: readonly Assumption[]): RunVerdict {
    const { world } = this.services.store;
    const sinceMs = world.nowMs + AFTERMATH_MS;
    this.awaitService(sinceMs, AFTERMATH_MS + OUTAGE_WAIT_MS);
    const outages = this.clients.map((client) => ({
      service: client.probe.service,
      longestMs: client.longestWaitMs(world.nowMs),
      staysDown: !isServed(client, sinceMs, true),
    }));
    const assumptions = [
      ...assumed,
      ...this.unobserved().map((text) => ({ text, isOptimistic: true })),
    ];
    this.stop();
    this.reviveForVolumes();
    const findings = this.clients.map(({ probe }) => probe.check());
    this.stop();
    const idleCount = this.services.volumes.scenario.volumes.size - this.volumes.size;
    return {
      outages,
      assumptions,
      losses: findings.flatMap(({ losses }) => losses).filter(({ count }) => count > 0),
      violations: world.violations.slice(this.firstViolation).map(({ invariant }) => invariant),
      unchecked: [
        ...findings.flatMap(({ unchecked }) => unchecked),
        ...(idleCount > 0 ? [`${pluralized(idleCount, "further volume")}, without a client`] : []),
        ...(this.clients.some(({ probe }) => probe === this.signing)
          ? []
          : ["the log, which had not been initialised"]),
      ],
    };
  }

  /** What may have gone wrong without any client noticing. */
  private unobserved(): string[] {
    const { store, volumes, operations } = this.services;
    const idle = [...volumes.scenario.volumes.values()].filter(
      ({ map }) => !this.volumes.has(map.id),
    );
    const quorums = idle.length === 0 ? [] : assessWorld(operations).quorums;
    return [
      ...(store.world.trace.started.length > 0 ? ["the end of a step that was only started"] : []),
      ...(quorums.some(({ margin }) => margin < 0)
        ? [`${pluralized(idle.length, "volume")} without a client, since a quorum is lost`]
        : []),
    ];
  }

  private get hasLog(): boolean {
    return (this.services.log.scenario.register()?.head ?? null) !== null;
  }

  private add(probe: ServiceProbe): void {
    const { world, nodeIds } = this.services.store.scenario;
    this.clients.push(
      new RehearsalClient(probe, world.trace, nextBelow(world.rng, nodeIds.length)),
    );
  }

  private tick(): void {
    const { operator } = this.services.operations;
    this.kv.watchVersions();
    this.signing.watchHead();
    this.followVolumes();
    for (const probe of this.volumes.values()) probe.followMap();
    for (const client of this.clients) client.tick(operator.world.nowMs);
    this.cancel = operator.after(CLIENT_POLL_MS, "workload: timer tick", () => this.tick());
  }

  /** A volume that the plan deletes loses its client, and one that it creates gets one. */
  private followVolumes(): void {
    const volumes = [...this.services.volumes.scenario.volumes.values()];
    for (const [id, probe] of this.volumes) {
      if (volumes.some(({ map }) => map.id === id)) continue;
      probe.close();
      this.volumes.delete(id);
      this.clients = this.clients.filter((client) => client.probe !== probe);
    }
    if (this.volumes.size === Math.min(volumes.length, VOLUME_CLIENTS_MAX)) return;
    for (const volume of mostExposedFirst(volumes)) {
      if (this.volumes.has(volume.map.id) || this.volumes.size === VOLUME_CLIENTS_MAX) continue;
      const probe = new VolumeProbe(
        this.services.volumes.scenario,
        this.services.store.scenario,
        volume,
      );
      this.volumes.set(volume.map.id, probe);
      this.add(probe);
    }
  }

  private awaitService(sinceMs: number, limitMs: number): void {
    const { world } = this.services.store;
    const isEachServed = (): boolean =>
      world.trace.started.length === 0 && this.clients.every((each) => isServed(each, sinceMs));
    for (const endMs = world.nowMs + limitMs; world.nowMs < endMs && !isEachServed();)
      runFor(world, CLIENT_POLL_MS);
  }

  /** Starts every node if a volume has no owner to read it, to tell unavailable data from lost data. */
  private reviveForVolumes(): void {
    const { store } = this.services;
    const hasOwners = (): boolean => this.volumes.values().every(({ isServed }) => isServed);
    if (hasOwners()) return;
    store.world.network.heal();
    store.scenario.reviveNodes();
    runFor(store.world, WARM_UP_MS, hasOwners);
  }
}

const isServed = (
  { servedMs, probe }: RehearsalClient,
  sinceMs: number,
  checksAll = false,
): boolean => servedMs >= sinceMs && probe.isReadable?.(checksAll) !== false;

/** Sorts volumes by fewest clean mirrors, with one volume of each placement before any duplicates. */
function mostExposedFirst(volumes: readonly ScenarioVolume[]): ScenarioVolume[] {
  const cleanOf = ({ map }: ScenarioVolume): string[] =>
    map.mirrors.filter(({ isClean }) => isClean).map(({ node }) => node);
  const sorted = volumes.toSorted((a, b) => cleanOf(a).length - cleanOf(b).length);
  const alike = [...Map.groupBy(sorted, (each) => `${cleanOf(each)}/${each.map.writeQuorum}`)];
  return [
    ...alike.flatMap(([, same]) => same.slice(0, 1)),
    ...alike.flatMap(([, same]) => same.slice(1)),
  ];
}
