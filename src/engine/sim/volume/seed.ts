/**
 * One seed run of a volume with 1 to 5 mirrors. The limits are small, so that windows fill,
 * segments are recycled and checkpoints run. Clients work through the faults of `faults.ts`. Then
 * the faults end and the volume is audited; one mirror is rolled back, wiped or damaged and must be
 * copied again; and the volume is audited once more after every node has lost power.
 */
import type { NodeId } from "../../base/ids.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { LONG_WRITE_BLOCKS_MAX } from "../../volume/disk.ts";
import { VOLUME_LIMITS, type VolumeLimits } from "../../volume/host.ts";
import { ANSWER_MODES } from "../../volume/map.ts";
import { EXTENT_BLOCKS, PAGE_BLOCKS } from "../../volume/mirror/table-page.ts";
import type { BlockRange } from "../../volume/runs.ts";
import { BLOCK_BYTES, DATA_BLOCKS_MAX, type VolumeMap } from "../../wire/volume-messages.ts";
import type { FilesCopy } from "../host/files.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import {
  drawClockRates,
  isAgedSeed,
  isSmallSiteSeed,
  runSeed,
  type SeedPart,
} from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { assignZonesRequest, zonesOfSeed } from "../seeds/zones.ts";
import { DAEMON } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import { FinalVolumeCheck } from "./audit.ts";
import { checkNoFalseDamage, checkOwners } from "./checkers.ts";
import { VolumeCluster } from "./cluster.ts";
import type { IoRequest } from "./connection.ts";
import { VolumeFaults } from "./faults.ts";
import { RemoteAttachments } from "./remotes.ts";
import { FaultSequences } from "./sequences.ts";
import { SnapshotOperator } from "./snapshot-operator.ts";
import { Workload } from "./workload.ts";

const SEED_EVENTS = 5_000;
/** The time until every node has noticed the links that broke. */
const QUIET_MS = 250;
const AUDIT_CHANCE = 0.4;
/** The clients' turns in each stage of an aged seed's history. They overwrite the regions many times. */
const AGEING_TURNS = 40;
const KIB = 1_024;
/** The region of the attached clients, between the two regions of `drawRegions`. */
const VISITED: BlockRange = { first: 100, count: 4 };
const REMOTE: BlockRange = { first: 110, count: 4 };
/** The blocks for maximum-size reads and writes, beyond the workload's two regions. */
const LONGEST: BlockRange = { first: EXTENT_BLOCKS + PAGE_BLOCKS, count: DATA_BLOCKS_MAX };
const ROOM_FOR_LONGEST = { windowBytes: 4_096 * KIB, segmentBytes: 2_048 * KIB };
/** An aged volume has data in a whole region, which a flattening copies with one write. */
const ROOM_FOR_REGION = { windowBytes: 512 * KIB, segmentBytes: 256 * KIB };
const WAITING = { onOutage: "wait", requestMs: 800 } as const;
/** Shortened Paxos timeouts, to match the other timeouts of a seed run. */
export const FAST_PAXOS = {
  leaseMs: 600,
  renewMs: 200,
  electMs: 150,
  collectMs: 500,
  requestMs: 1_500,
};

export const randomLimits = (rng: Prng): VolumeLimits => ({
  ...VOLUME_LIMITS,
  pingMs: 150,
  leaseMs: pickRandom(rng, [600, 600, 2_000]),
  lagMs: pickRandom(rng, [150, 400]),
  resendMs: pickRandom(rng, [50, 200]),
  resendMaxMs: 800,
  requestMs: 3_000,
  onOutage: "error",
  fastReadMs: pickRandom(rng, [0, VOLUME_LIMITS.fastReadMs]),
  windowBytes: pickRandom(rng, [96, 512]) * KIB,
  inFlightBytes: pickRandom(rng, [32, 512]) * KIB,
  directBytesMin: pickRandom(rng, [4, 8, 8, 32]) * KIB,
  uncachedBytesMin: 16 * KIB,
  sparePages: pickRandom(rng, [1, VOLUME_LIMITS.sparePages]),
  segmentBytes: 128 * KIB,
  syncMs: pickRandom(rng, [200, 2_000]),
  syncBytes: pickRandom(rng, [64, 1_024]) * KIB,
  checkpointBytes: pickRandom(rng, [96, 256, 1_024]) * KIB,
  checkpointIdleMs: 1_500,
  reserveBytes: 64 * KIB,
  keptBytes: pickRandom(rng, [64, 2_048]) * KIB,
  replaceMs: pickRandom(rng, [0, 1_000]),
  resyncBytesPerSecond: pickRandom(rng, [0, 0, 256 * KIB]),
  cachedPages: pickRandom(rng, [1, VOLUME_LIMITS.cachedPages]),
  dirtyPages: pickRandom(rng, [3, VOLUME_LIMITS.dirtyPages, VOLUME_LIMITS.dirtyPages]),
});

/** One region starts the volume. The other crosses the border of a table page, or of an extent. */
function drawRegions(rng: Prng): BlockRange[] {
  const count = pickRandom(rng, [6, 20, 40]);
  const border = pickRandom(rng, [PAGE_BLOCKS, EXTENT_BLOCKS]);
  return [
    { first: 0, count },
    { first: border - count / 2, count },
  ];
}

export const runSnapshotSeed = (seed: number, how: SeedOptions = {}): SeedReport =>
  runVolumeSeed(seed, how, { hasSnapshots: true });

/** A volume seed run with extra clients that use `cairn volume attach`. Requests wait through outages. */
export const runAttachSeed = (seed: number, how: SeedOptions = {}): SeedReport =>
  runVolumeSeed(seed, how, { hasRemote: true });

type Extras = {
  readonly hasSnapshots?: boolean;
  readonly hasRemote?: boolean;
  /** Attached clients also make the longest reads and writes that an NBD session makes. */
  readonly hasLongest?: boolean;
  /** The volume is also audited right after some faults, before later writes hide the damage. */
  readonly auditsOften?: boolean;
};

/** Each node's number of lanes (worker threads): one to three in every third seed, and otherwise the default. */
export const laneCountsForSeed = (seed: number): number[] =>
  seed % 3 === 0 ? [0, 1, 2, 3, 4].map((at) => 1 + ((seed / 3 + at) % 3)) : [];

export function runVolumeSeed(
  seed: number,
  how: SeedOptions = {},
  extras: Extras = {
    hasLongest: seed % 10 === 7,
    // An audit cannot heal a forgotten connection.
    auditsOften: !isSmallSiteSeed(seed) && new Swarm(seed).isOneIn("frequent audits", 2),
  },
): SeedReport {
  const rng = prng(seed ^ 0x701);
  const drawnCount = nextChance(rng, 0.8) ? 3 : 5;
  const cluster = new VolumeCluster({
    seed,
    nodeCount: how.nodeCount ?? drawnCount,
    recording: false,
    limits: {
      ...randomLimits(rng),
      ...(extras.hasRemote && WAITING),
      ...(extras.hasSnapshots && isAgedSeed(seed) && ROOM_FOR_REGION),
      ...(extras.hasLongest && ROOM_FOR_LONGEST),
    },
    laneCounts: laneCountsForSeed(seed),
    timing: FAST_PAXOS,
    flushMs: [0, pickRandom(rng, [2, 20])],
    keep: "random",
  });
  // The volume of these seeds has no plan at first, as if an early release had made it.
  cluster.makesOldMaps = seed % 7 === 3;
  drawClockRates(cluster.world, rng);
  const begin = (): SeedPart => {
    const part = volumeSeedPart(cluster, rng, { isAlone: true, swarm: new Swarm(seed), ...extras });
    const zones = zonesOfSeed(seed);
    if (zones !== null)
      cluster.act(cluster.awakeNode(), ({ host }) =>
        host.ask(assignZonesRequest(cluster.nodeIds, zones)),
      );
    return part;
  };
  return runSeed(cluster.world, how, {
    seed,
    rng,
    events: SEED_EVENTS,
    driftMax: 30,
    begin,
  });
}

/**
 * Starts the nodes, creates a volume, and returns its clients and faults. Unless `isAlone`, these
 * include power cuts.
 */
export function volumeSeedPart(
  cluster: VolumeCluster,
  rng: Prng,
  { isAlone, swarm, ...extras }: Extras & { readonly isAlone: boolean; readonly swarm: Swarm },
): VolumePart {
  const { nodeIds } = cluster;
  const regions = drawRegions(rng);
  const mirrors = nextChance(rng, 0.7) ? nodeIds.length : 1 + nextBelow(rng, nodeIds.length);
  const used = extras.hasLongest ? [...regions, LONGEST] : regions;
  cluster.boot();
  const map = cluster.create({
    name: "v",
    sizeBytes: Math.max(...used.map(({ first, count }) => first + count)) * BLOCK_BYTES,
    mirrors,
    writeQuorum: nextChance(rng, 0.75) ? undefined : 1 + nextBelow(rng, mirrors),
    answer: pickRandom(rng, ["window", ...ANSWER_MODES]),
    exclusive: false,
  });
  const losesPower = !isAlone || nextChance(rng, 0.8);
  return new VolumePart({ cluster, rng, swarm, map, regions, losesPower, ...extras });
}

type Setting = Extras & {
  readonly cluster: VolumeCluster;
  readonly rng: Prng;
  readonly map: VolumeMap;
  readonly regions: readonly BlockRange[];
  readonly losesPower: boolean;
  readonly swarm: Swarm;
};

class VolumePart implements SeedPart {
  private readonly setting: Setting;
  private readonly workload: Workload;
  readonly faults: VolumeFaults;
  private readonly audit: FinalVolumeCheck;
  private readonly keeper: SnapshotOperator | null;
  private readonly remote: RemoteAttachments | null;
  /** The percentage of actions that are faults. */
  private readonly faultShare: number;
  private readonly repairShare: number;
  /** Older copies of the mirrors' folders. */
  private readonly copies = new Map<NodeId, FilesCopy>();
  private isJournalDamaged = false;

  constructor(setting: Setting) {
    const { cluster, rng, map, losesPower } = setting;
    this.setting = setting;
    // An applied write is in the page caches of a write quorum, which only a power cut can undo.
    const keepsAnswered = map.answer === "durable" || (map.answer === "applied" && !losesPower);
    this.workload = new Workload({ ...setting, visited: VISITED, keepsAnswered });
    this.faults = new VolumeFaults({ ...setting, workload: this.workload });
    this.audit = new FinalVolumeCheck(cluster, map, this.workload, this.faults.rotted);
    const { workload, audit, faults } = this;
    this.keeper = setting.hasSnapshots
      ? new SnapshotOperator({ ...setting, workload, audit, faults })
      : null;
    const draw = (regions: readonly BlockRange[]): IoRequest => workload.draw(regions);
    this.remote = setting.hasRemote
      ? new RemoteAttachments({ ...setting, region: REMOTE, draw })
      : null;
    this.faultShare = pickRandom(rng, [3, 6, 12]);
    this.repairShare = this.faultShare * pickRandom(rng, [1.5, 3]);
    cluster.world.addCheck(() => this.check());
    const isLossy = nextChance(rng, 0.4);
    cluster.world.network.faults = {
      delayMs: [1, pickRandom(rng, [2, 8, 40])],
      loss: isLossy ? 0.02 : 0,
      repeat: isLossy ? 0.04 : 0,
      corrupt: isLossy ? 0.002 : 0,
    };
  }

  /** Overwrites the volume while each node in turn has a full disk and restarts, and then makes a chain of clones. */
  age(): void {
    const { cluster, rng } = this.setting;
    const { world } = cluster;
    for (const id of cluster.nodeIds) {
      world.filesOf(id).leaveFree(0);
      for (let left = AGEING_TURNS; left > 0; left--) {
        this.workload.act();
        runFor(world, nextBelow(rng, 20));
      }
      world.filesOf(id).leaveFree(null);
      cluster.kill(id);
      world.startNode(id);
      this.audit.awaitWhole();
    }
    this.keeper?.makeChain();
  }

  recover(): string | null {
    const { cluster, rng } = this.setting;
    const { world } = cluster;
    this.endFaults();
    this.remote?.drill();
    this.remote?.endClone();
    this.audit.checkContent();
    this.workload.visitors.end();
    this.keeper?.endClones();
    if (this.spoilOneMirror()) this.audit.checkContent();
    if (nextChance(rng, 0.3)) {
      this.audit.rollBackOthers(rng);
      this.audit.checkContent();
    }
    this.faults.cutAllPower();
    this.faults.endAll();
    this.audit.checkContent();
    new FaultSequences({ ...this.setting, workload: this.workload }).loseDiskWhenHealthy();
    this.audit.checkContent();
    this.remote?.check();
    this.keeper?.end();
    for (const { node, name, end } of world.processes.values())
      if (name === DAEMON && end?.kind === "halted" && end.code !== "STORE_SYNC_FAILED")
        return `L1 ${node} halted: ${end.detail}`;
    return null;
  }

  private endFaults(): void {
    const { world } = this.setting.cluster;
    this.faults.endAll();
    runFor(world, QUIET_MS, () => world.violations.length > 0);
  }

  strike(id?: NodeId): void {
    const { cluster, rng, auditsOften } = this.setting;
    this.faults.make(id);
    if (!auditsOften || cluster.world.violations.length > 0 || !nextChance(rng, AUDIT_CHANCE))
      return;
    this.endFaults();
    this.audit.checkContent();
  }

  private check(): string | null {
    const { cluster, map } = this.setting;
    const damaged = { blocks: this.faults.rotted.size > 0, journal: this.isJournalDamaged };
    return checkOwners(cluster, map.id) ?? checkNoFalseDamage(cluster.world.trace.marks, damaged);
  }

  act(): void {
    const { cluster, rng } = this.setting;
    const roll = nextBelow(rng, 100);
    if (roll < this.faultShare) this.strike();
    else if (roll < this.faultShare + this.repairShare) this.faults.endOne();
    else if (this.keeper !== null && nextChance(rng, 0.35)) this.keeper.act();
    else if (this.remote !== null && nextChance(rng, 0.6)) this.remote.act();
    else if (this.setting.hasLongest && nextChance(rng, 0.05)) this.requestLongest();
    else if (roll < 99) this.workload.act();
    else for (const id of cluster.nodeIds) this.copies.set(id, cluster.world.filesOf(id).copy());
  }

  private requestLongest(): void {
    const { workload } = this;
    workload.visitors.submit(
      nextChance(this.setting.rng, 0.5)
        ? { kind: "read", range: LONGEST }
        : workload.writeOf({ ...LONGEST, count: LONG_WRITE_BLOCKS_MAX }),
    );
  }

  /**
   * Rolls back, wipes or damages a mirror other than the owner's. No other fault accompanies it, since
   * a rolled-back mirror looks complete to a new owner. Returns false without an owner or a second
   * mirror.
   */
  private spoilOneMirror(): boolean {
    const { cluster, rng, map } = this.setting;
    const { world } = cluster;
    const owner = cluster.activeOwner(map.id)?.state;
    const others = owner?.peers.filter(({ node }) => node !== owner.host.self) ?? [];
    if (owner === undefined || owner.peers.length === 1) return false;
    const { node } = pickRandom(rng, others);
    const files = world.filesOf(node);
    const store = cluster.nodeOf(node, map.name)?.localMirror(map.name)?.open?.store;
    const how = pickRandom(rng, ["restore", "wipe", "header", "state"] as const);
    world.trace.say(`fault: ${how} ${node}`);
    cluster.kill(node);
    const tornCount = (): number => world.trace.marks.get("volume.torn-tail") ?? 0;
    let tornMax = Number.POSITIVE_INFINITY;
    if (how === "state") files.flip(`${map.name}/state.${nextBelow(rng, 2)}`, nextBelow(rng, 64));
    else if (how !== "header")
      files.restore((how === "restore" && this.copies.get(node)) || new Map());
    else if (store !== undefined) {
      const { journal } = store;
      this.isJournalDamaged = true;
      if (journal.start < journal.confirmedSynced) tornMax = tornCount();
      files.flip(journal.fileOf(journal.start), (journal.start % journal.segmentBytes) + 12);
    }
    world.startNode(node);
    runFor(world, 2);
    for (let count = 0; count < 10; count++) {
      this.workload.act();
      runFor(world, nextBelow(rng, 40));
    }
    if (tornCount() > tornMax)
      throw new BrokenInvariant(`V9 ${node} took a damaged durable record for a torn tail`);
    return true;
  }
}
