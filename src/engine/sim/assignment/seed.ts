/**
 * One seed run of a claimed volume. Three machines stage it, take it from each other whether or not the
 * other is dead, and come back, while nodes fail and clients without an assignment try to write.
 * A machine of a second Kubernetes tries to stage it too, and an operator attaches it by hand.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, pickRandom, prng } from "../../base/prng.ts";
import { newOrigin, type Site } from "../../csi/ownership.ts";
import { ANSWER_MODES } from "../../volume/map.ts";
import { BLOCK_BYTES, DATA } from "../../wire/volume-messages.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import {
  drawClockRates,
  healLinks,
  healNode,
  replayOldMessage,
  runSeed,
  type SeedPart,
} from "../seeds/seed-run.ts";
import { AttachedClient, connectionIdOf } from "../volume/attached.ts";
import { checkOwners } from "../volume/checkers.ts";
import { ClientHistory } from "../volume/client-history.ts";
import { VolumeCluster } from "../volume/cluster.ts";
import { sectorsOf } from "../volume/connection.ts";
import { FAST_PAXOS, laneCountsForSeed, randomLimits } from "../volume/seed.ts";
import { runFor } from "../world/steer.ts";
import { AssignmentLedger, OWN_SITE, USED } from "./ledger.ts";
import { type MachineOptions, StagingMachine } from "./machine.ts";

const SEED_EVENTS = 2_500;
const ANY = { kind: "*", from: "*", to: "*" };
const DELAYED = ["volume.command", "volume.client-write", "volume.write", "paxos.begin"];
const STRANGER = "stranger";
/** How often a machine may try to stage the volume once the faults have ended. */
const TRIES_MAX = 8;
const STAGING_MS = 60_000;
const PRODUCTION: Site = { name: OWN_SITE, authority: "" };
const DRILL: Site = { name: "west", authority: "" };

export function runAssignSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0xa551);
  const cluster = new VolumeCluster({
    seed,
    nodeCount: how.nodeCount ?? 3,
    recording: false,
    limits: { ...randomLimits(rng), leaseMs: 600, onOutage: "wait" },
    laneCounts: laneCountsForSeed(seed),
    timing: FAST_PAXOS,
    flushMs: [0, pickRandom(rng, [2, 20])],
    keep: "random",
  });
  const { world } = cluster;
  drawClockRates(world, rng);
  const begin = (): SeedPart => {
    cluster.boot();
    const sizeBytes = USED.count * BLOCK_BYTES;
    const answer = pickRandom(rng, ["window", ...ANSWER_MODES]);
    const claim = { claim: "shop/db", claimOrigin: newOrigin("request", PRODUCTION), isNew: true };
    const map = cluster.create({ name: "v", sizeBytes, answer, ...claim });
    const ledger = new AssignmentLedger(
      (invariant) => void world.violations.push({ invariant, at: world.eventCount }),
    );
    return new AssignmentPart({ cluster, rng, map, ledger });
  };
  return runSeed(world, how, { seed, rng, events: SEED_EVENTS, driftMax: 24, begin });
}

const isInProduction = ({ role }: StagingMachine): boolean => role.site === PRODUCTION;

class AssignmentPart implements SeedPart {
  private readonly options: MachineOptions;
  private readonly machines: StagingMachine[];
  private readonly namesake: StagingMachine;
  private readonly operator: StagingMachine;
  /** The percentage of actions that are faults of the cluster. */
  private readonly faultShare: number;

  constructor(options: MachineOptions) {
    const { cluster, rng, map, ledger } = options;
    this.options = options;
    const machineOf = (name: string, site: Site | null): StagingMachine =>
      new StagingMachine({ name, site, hasDevice: nextChance(rng, 0.5) }, options);
    this.machines = ["m1", "m2", "m3"].map((name) => machineOf(name, PRODUCTION));
    for (const machine of this.machines) machine.crashChance = pickRandom(rng, [0, 0.05, 0.2]);
    this.namesake = machineOf("m1", DRILL);
    this.operator = machineOf(pickRandom(rng, ["m1", "laptop"]), null);
    this.machines.push(this.namesake, this.operator);
    this.faultShare = pickRandom(rng, [1, 3, 6]);
    ledger.bar(STRANGER, 0);
    cluster.world.addCheck(() => {
      for (const { writes, state } of cluster.ownersOf(map.id)) {
        writes.watcher ??= (run) => ledger.admitted(run);
        ledger.sees(state.map.claim?.assignment?.attachment);
      }
      for (const machine of this.machines) machine.step();
      return checkOwners(cluster, map.id);
    });
  }

  act(): void {
    const { rng } = this.options;
    const roll = nextBelow(rng, 100);
    if (roll < this.faultShare) this.strike();
    else if (roll < 3 * this.faultShare) this.endFaults();
    else if (roll < 94) this.actOn(pickRandom(rng, this.machines.filter(isInProduction)));
    else if (roll < 95) this.namesake.stage();
    else if (roll < 98) this.actByHand();
    else this.writeAsStranger();
    for (const machine of this.machines) if (nextChance(rng, 0.4)) machine.use();
  }

  strike(at?: NodeId): void {
    const { cluster, rng, map } = this.options;
    const { world, nodeIds } = cluster;
    const { network } = world;
    const owner = cluster.ownersOf(map.id)[0]?.state.host.self;
    const id = at ?? pickRandom(rng, [...nodeIds, ...(owner === undefined ? [] : [owner, owner])]);
    const faults: Record<string, () => unknown> = {
      power: () => world.crashNode(id),
      kill: () => cluster.isUp(id) && cluster.kill(id),
      pause: () => cluster.isUp(id) && world.pauseNode(id),
      isolate: () => network.isolate(id, nodeIds),
      claim: () => cluster.claim(id, map.id),
      lag: () => network.hold({ ...ANY, kind: pickRandom(rng, DELAYED) }),
      replay: () => replayOldMessage(world, rng, { kinds: DELAYED, withinMs: 500 }),
      // The paused node keeps its clients' unflushed writes, which the other nodes lose.
      strand: () => {
        for (const other of nodeIds.filter((each) => each !== id)) {
          world.crashNode(other);
          world.startNode(other);
        }
        if (cluster.isUp(id)) world.pauseNode(id);
      },
    };
    const fault = pickRandom(rng, Object.keys(faults));
    world.trace.say(`fault: ${fault} ${id}`);
    faults[fault]?.();
  }

  /** A last machine takes the volume while a node may still be away, and the others then come back. */
  recover(): string | null {
    const { cluster, rng } = this.options;
    const { world, limits } = cluster;
    // It is an operator's, so that it can take the volume from anybody.
    const last = new StagingMachine({ name: "last", site: null, hasDevice: false }, this.options);
    this.machines.push(last);
    const stages = (triesMax: number): boolean => {
      for (let left = triesMax; left > 0 && !last.isMounted; left--) {
        last.stage();
        runFor(world, STAGING_MS, () => !last.isBusy);
        // The node that it has asked may not know the present assignment yet.
        if (!last.hasRecord) runFor(world, limits.leaseMs);
      }
      return last.isMounted;
    };
    this.endFaults();
    runFor(world, STAGING_MS, () => this.machines.every(({ isBusy }) => !isBusy));
    for (const machine of this.machines) machine.use();
    runFor(world, nextBelow(rng, 50));
    this.strike();
    stages(2);
    this.endFaults();
    if (!stages(TRIES_MAX)) return "L1 a machine cannot stage the volume";
    for (let round = 0; round < 3; round++) {
      runFor(world, limits.leaseMs);
      for (const machine of this.machines) machine.use();
    }
    runFor(world, limits.leaseMs);
    return null;
  }

  private actOn(machine: StagingMachine): void {
    const { rng } = this.options;
    const roll = nextBelow(rng, 100);
    const isWanted = !this.machines.some((each) => each.hasRecord);
    if (machine.isBusy && roll > 2) return;
    if (roll < 2) machine.reboot();
    else if (roll < 6) machine.disconnect(pickRandom(rng, ["closed", "silent"] as const));
    else if (machine.hasRecord && roll < 12) machine.unstage();
    else if (isWanted || roll < 18 || (machine.hasRecord && !machine.isMounted)) machine.stage();
  }

  /** The operator seldom takes the volume, and soon gives it back. */
  private actByHand(): void {
    const { operator } = this;
    if (operator.isBusy) return;
    if (operator.hasRecord) operator.unstage();
    else if (nextChance(this.options.rng, 0.3)) operator.stage();
  }

  /** A plain client, or an attachment that nobody has assigned, tries to write. */
  private writeAsStranger(): void {
    const { cluster, rng, map, ledger } = this.options;
    const client = new AttachedClient({
      id: pickRandom(rng, [STRANGER, connectionIdOf(STRANGER, 1)]),
      host: pickRandom(rng, [STRANGER, "proxy"]),
      cluster,
      history: new ClientHistory(() => {}),
      map,
      node: pickRandom(rng, cluster.nodeIds),
      keepsAnswered: () => false,
    });
    const sectors = sectorsOf({ first: USED.count - 1, count: 1 });
    const value = ledger.newValue(STRANGER);
    client.submit({ kind: "write", content: DATA, sectors, value, isFua: false });
  }

  private endFaults(): void {
    const { world, nodeIds } = this.options.cluster;
    world.trace.say("the faults end");
    healLinks(world);
    for (const frame of world.network.release(ANY)) world.courier.launch(frame, 0);
    for (const id of nodeIds) {
      healNode(world, id);
      world.startNode(id);
    }
  }
}
