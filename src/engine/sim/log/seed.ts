/**
 * One seed run of the merge. The seed determines the cluster and the order of steps, client
 * requests and faults. In the safety phase, every invariant is checked after every event. In the
 * liveness phase the faults stop, and all promises must be fulfilled within a bounded number of
 * rounds (I9). The same seed gives the same run and trace hash.
 */

import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { mergeRoundSteps, stepKey } from "../../operations/log/merge-loop.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import {
  delayMessages,
  endOneFault,
  replayOldMessage,
  runSeed,
  type SeedPart,
} from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { logFormatForSeed, MergeRun } from "./run.ts";
import type { LogTopology, MergeCluster } from "./world.ts";

/** Default length of the safety phase: enough events for a dozen rounds with faults. */
export const SEED_EVENTS = 3_000;
const FAULTS = [
  "crash",
  "kill",
  "cut",
  "pause",
  "full",
  "fsync",
  "wipe",
  "restore",
  "restore",
  "late-swap",
  "replay",
  "late",
] as const;
/** Messages that may arrive again or late from a dead process, having been in a socket buffer. */
const REPLAYED = [
  "dist.publish",
  "backup.verify",
  "backup.head",
  "copy.order",
  "copy.entries",
  "storage.put",
  "storage.spare",
  "storage.release",
  "register.swap",
];
/** The requests that decide what is signed and served. */
const DECISIVE = ["register.swap", "register.swap", "dist.publish", "backup.verify"];
const SWAPS = { kind: "register.swap", from: "*", to: "*" };
/**
 * Time advances at most this much between two actions, so that hour-long timers do not dominate a
 * merge seed.
 */
const DRIFT_MS_MAX = 15_000;
/** A late message may outlast a merge round. */
const LATE_MS = 5_000;
/** Distinct entries per seed. Few enough that duplicates occur. */
const ENTRY_COUNT = 400;

export function runMergeSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const part = new MergePart(seed, how.eventsMax ?? SEED_EVENTS);
  const plan = { seed, rng: part.rng, events: SEED_EVENTS, driftMax: 40, driftMs: DRIFT_MS_MAX };
  return runSeed(part.cluster.world, how, { ...plan, begin: () => part });
}

/** 1 to 3 storage nodes and secondaries, 1 or 2 frontends; often one node has several roles, as `cairn up` gives them. */
function drawShape(rng: Prng): LogTopology {
  const name = (text: string) => text as NodeId;
  const storageCount = 1 + nextBelow(rng, 3);
  const secondaryCount = nextBelow(rng, 4);
  const shared = nextChance(rng, 0.5);
  const secondaries = ["s1", "s2", "s3"].slice(0, secondaryCount).map(name);
  const storages = (
    shared ? ["p", ...secondaries].slice(0, storageCount) : ["a", "b", "c"].slice(0, storageCount)
  ).map(name);
  const frontends = (
    shared ? ["p", ...secondaries].slice(0, 2) : ["f", "g"].slice(0, 1 + nextBelow(rng, 2))
  ).map(name);
  return {
    storages: storages.toSorted(),
    primary: name("p"),
    secondaries,
    frontends: frontends.toSorted(),
    // The quorum is usually above 0, as on real nodes.
    backupquorum:
      secondaryCount > 0 && nextChance(rng, 0.75)
        ? 1 + nextBelow(rng, secondaryCount)
        : nextBelow(rng, secondaryCount + 1),
    storagequorum: Math.min(storages.length, 1 + nextBelow(rng, 2)),
    cosign: "prefer",
  };
}

class MergePart implements SeedPart {
  readonly lateKinds = DECISIVE;
  private readonly seed: number;
  private readonly eventsMax: number;
  readonly rng: Prng;
  private readonly merge: MergeRun;
  readonly cluster: MergeCluster;
  private readonly kinds: readonly (typeof FAULTS)[number][];
  private restored = false;
  private wiped = false;
  /** The node whose directory may be put back: the primary, a storage node or any. */
  private readonly restorable: NodeId;
  /**
   * The storage node that will lose its disk, and the earliest event for that; null if none does.
   */
  private loss: { readonly id: NodeId; readonly at: number } | null;
  /**
   * A secondary that is not backed up in the first half, so that a restored primary can meet one
   * that knows nothing.
   */
  private readonly cold: NodeId | null;

  constructor(seed: number, eventsMax: number) {
    this.seed = seed;
    this.eventsMax = eventsMax;
    this.rng = prng(seed ^ 0x5eed);
    const shape = { ...drawShape(this.rng), ...logFormatForSeed(seed) };
    const slow = nextChance(this.rng, 0.4);
    const lossy = nextChance(this.rng, 0.5);
    const link = {
      delayMs: [1, slow ? 400 : 20] as const,
      loss: lossy ? 0.03 : 0,
      repeat: lossy ? 0.05 : 0,
      corrupt: lossy ? 0.005 : 0,
    };
    this.merge = new MergeRun({
      seed,
      shape,
      recording: false,
      flushMs: [0, slow ? 30 : 4],
      keep: "random",
    });
    this.cluster = this.merge.cluster;
    const swarm = new Swarm(seed);
    this.kinds = swarm.mix("faults of the merge", FAULTS);
    this.cold =
      shape.secondaries.length > 1 && nextChance(this.rng, 0.3)
        ? pickRandom(this.rng, shape.secondaries)
        : null;
    this.loss = this.drawLoss();
    const roles = [[shape.primary], shape.storages, shape.storages, this.cluster.nodeIds];
    this.restorable = pickRandom(this.rng, swarm.deal("restored role", roles));
    this.cluster.world.network.faults = link;
  }

  /**
   * Picks a storage node other than the primary to lose its disk. Not in seeds that restore a
   * directory, where data on only one disk could legitimately be lost. Uses its own generator, so
   * that other seeds are unaffected.
   */
  private drawLoss(): MergePart["loss"] {
    const rng = prng(this.seed ^ 0xd15c);
    const { storages, primary } = this.cluster.shape;
    const able = storages.filter((id) => id !== primary);
    if (able.length === 0 || this.kinds.includes("restore") || nextChance(rng, 0.4)) return null;
    return { id: pickRandom(rng, able), at: nextBelow(rng, Math.ceil(this.eventsMax * 0.7)) };
  }

  recover(): string | null {
    return this.merge.heal();
  }

  act(): void {
    if (this.loss !== null && this.cluster.world.eventCount >= this.loss.at)
      this.lose(this.loss.id);
    const roll = nextBelow(this.rng, 100);
    if (roll < 25) this.add();
    else if (roll < 75) this.step();
    else if (roll < 82) this.revive();
    else if (roll < 91) this.strike(pickRandom(this.rng, this.cluster.nodeIds));
  }

  private add(storage = pickRandom(this.rng, this.cluster.shape.storages)): void {
    const entries = Array.from({ length: 1 + nextBelow(this.rng, 8) }, () =>
      utf8(`entry ${nextBelow(this.rng, ENTRY_COUNT)}`),
    );
    this.merge.add(storage, entries);
  }

  private step(): void {
    const { primary } = this.cluster.shape;
    const step = pickRandom(this.rng, mergeRoundSteps(this.cluster.shape).flat());
    if (
      step.step === "backup" &&
      step.secondary === this.cold &&
      this.cluster.world.eventCount < this.eventsMax / 2
    )
      return;

    if (
      this.cluster.world.running(primary, "daemon") === null ||
      this.cluster.world.running(primary, stepKey(step)) !== null
    )
      return;
    this.cluster.startStep(step);
  }

  /** Ends one standing fault, most often by starting a node that is down. */
  private revive(): void {
    const { world } = this.cluster;
    const id = pickRandom(this.rng, this.cluster.nodeIds);
    const node = world.node(id);
    if (
      !node.running.has("daemon") ||
      (node.services.has("register") && !node.running.has("register"))
    ) {
      if (node.running.size > 0) world.crashNode(id);
      world.startNode(id);
    } else if (world.network.holdList().length > 0) {
      for (const frame of world.network.release(SWAPS))
        world.courier.launch(frame, nextBelow(this.rng, 50));
    } else endOneFault(world, id);
  }

  strike(id: NodeId): void {
    const { world, nodeIds } = this.cluster;
    switch (pickRandom(this.rng, this.kinds)) {
      case "late":
        delayMessages(world, this.rng, { from: id, withinMs: LATE_MS });
        return;
      case "crash":
        world.crashNode(id);
        return;
      case "kill": {
        const steps = this.cluster.steps();
        if (steps.length > 0) world.kill(pickRandom(this.rng, steps));
        return;
      }
      case "cut":
        world.network.cut(id, pickRandom(this.rng, nodeIds));
        return;
      case "pause":
        world.pauseNode(id);
        return;
      case "full":
        world.node(id).faults.full = true;
        return;
      case "fsync":
        if (nextChance(this.rng, 0.3)) world.node(id).faults.failNext = 1;
        return;
      case "wipe":
        this.wipe();
        return;
      case "late-swap":
        world.network.hold(SWAPS);
        return;
      case "replay":
        replayOldMessage(world, this.rng, { kinds: REPLAYED, withinMs: LATE_MS });
        return;
      default:
        this.restore(this.restorable);
    }
  }

  /**
   * Wipes one secondary, at most once per seed. Storage nodes are excluded, since they have their
   * own draw. Never combined with a restored primary: then no copy of a signed entry might remain,
   * and no protocol could help.
   */
  private wipe(): void {
    const { shape } = this.cluster;
    const able = shape.secondaries.filter((id) => !shape.storages.includes(id));
    if (this.wiped || this.restored || able.length === 0 || !nextChance(this.rng, 0.2)) return;
    this.wiped = true;
    this.merge.wipe(pickRandom(this.rng, able));
  }

  private lose(id: NodeId): void {
    this.loss = null;
    this.merge.wipe(id);
  }

  /** A node's directory is saved and later restored. In a cluster of one, nothing detects that. */
  private restore(id: NodeId): void {
    const { world, shape } = this.cluster;
    if (id === shape.primary && shape.secondaries.length === 0) return;
    if (!world.node(id).saved.has("old")) {
      world.saveFolder(id, "old");
      return;
    }
    if (this.restored || this.wiped || !nextChance(this.rng, 0.3)) return;
    this.restored = true;
    this.merge.restore(id, "old");
    // Clients may fill the node's forgotten sequence numbers before the primary asks it again.
    for (let left = shape.storages.includes(id) ? nextBelow(this.rng, 12) : 0; left > 0; left--)
      this.add(id);
  }
}
