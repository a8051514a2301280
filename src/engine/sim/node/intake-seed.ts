/**
 * One seed run of the area `intake`: whole nodes that serve only the log, which merges by itself. In
 * each episode the merge may fall behind, clients send large and single adds to any node, and one
 * operator's action or accident meets any node. The merge's invariants are checked after every event,
 * so an entry that loses a copy before it is signed (I6) is found at once.
 */

import { equalBytes, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import type { Task } from "../../host/task.ts";
import { LogReader } from "../../log/format/reader.ts";
import { mergeRows, readEdge } from "../../log/merge/records.ts";
import type { CommandDeps } from "../../operations/deps.ts";
import { drain } from "../../operations/drain.ts";
import { promoteLog } from "../../operations/log/promote.ts";
import { scrubLogs } from "../../operations/log/scrub.ts";
import { changeRole } from "../../operations/members/log-roles.ts";
import { attempt } from "../../operations/tasks.ts";
import { MergeRun } from "../log/run.ts";
import { adminNodeOf } from "../operations/admin-transport.ts";
import { LogAutomation } from "../operations/log-automation.ts";
import { SimMembership } from "../operations/members.ts";
import { Operations } from "../operations/operations.ts";
import { PaxosCluster } from "../paxos/world.ts";
import { randomS3Settings } from "../s3/seed.ts";
import { S3Sim } from "../s3/simulation.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { randomPaxosOptions, SyncPart } from "../sync/seed.ts";
import { VolumeCluster } from "../volume/cluster.ts";
import { FAST_PAXOS, laneCountsForSeed, randomLimits } from "../volume/seed.ts";
import type { DiskImage } from "../world/disk.ts";
import { DAEMON } from "../world/process.ts";
import { runFor } from "../world/steer.ts";
import { defaultLogRoles, WHOLE_NODE_WIRE } from "./cluster.ts";

const SEED_EVENTS = 6_000;
const LARGE_COUNT = 4;
/** A merge that is behind catches up after at most this long. Some spares are adopted by then. */
const BEHIND_MS_MAX = 5_000;
const ADD_PAUSE_MS_MAX = 400;
const ELECTION_MS = 2_000;
const COMMAND_MS = 30_000;
const HEALED_MS = 120_000;
const CLOCK_ERROR_MS = 86_400_000;
/** The messages that a merge which is behind waits for: before the order, or before the signature. */
const HELD_KINDS = ["storage.list", "storage.list", "backup.verify"];

export function runIntakeSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x5ece);
  const drawnCount = pickRandom(rng, [3, 4, 4]);
  const members = randomPaxosOptions(seed, rng, false);
  const paxos = new PaxosCluster({
    ...members,
    timing: { ...members.timing, ...FAST_PAXOS },
    ...WHOLE_NODE_WIRE,
    nodeCount: how.nodeCount ?? drawnCount,
  });
  const begin = (): SeedPart => new IntakePart(seed, rng, paxos);
  return runSeed(paxos.world, how, { seed, rng, events: SEED_EVENTS, driftMax: 60, begin });
}

class IntakePart implements SeedPart {
  private readonly rng: Prng;
  private readonly paxos: PaxosCluster;
  private readonly log: MergeRun;
  private readonly operations: Operations;
  private readonly members: SimMembership;
  /** Each node's disk after the first adds. */
  private readonly copies = new Map<NodeId, DiskImage>();
  /** The node that the operator is removing. */
  private leaving: NodeId | null = null;
  /** A seed has at most one accident, since two are not promised to be harmless. */
  private hadAccident = false;
  private entryCount = 0;
  /** The nodes that this episode's clients use, and the least size of each of their adds. */
  private senders: readonly NodeId[];
  private addSizes: readonly number[] = [1, LARGE_COUNT];

  constructor(seed: number, rng: Prng, paxos: PaxosCluster) {
    this.rng = rng;
    this.paxos = paxos;
    this.senders = paxos.nodeIds;
    const store = new SyncPart({ seed, rng, cluster: paxos, isAlone: false });
    const s3 = new S3Sim({ paxos, settings: randomS3Settings(rng) });
    const limits = randomLimits(rng);
    const volumes = new VolumeCluster({ paxos, limits, laneCounts: laneCountsForSeed(seed) });
    for (const id of paxos.nodeIds) paxos.world.startNode(id);
    this.pass(ELECTION_MS);
    const shape = { ...defaultLogRoles(paxos.nodeIds), largeCount: LARGE_COUNT };
    const replicas = { paxos, checkers: store.checkers };
    const log = new MergeRun({
      seed,
      shape: { ...shape, failover: "auto" },
      recording: false,
      replicas,
    });
    this.log = log;
    this.operations = new Operations({ paxos, s3: s3.cluster, volumes, log: log.cluster });
    const auto = new LogAutomation(this.operations);
    const retire = (id: NodeId): void => log.checkers.copies.setRetired(id, id === this.leaving);
    const checkers = [store.checkers, store.faults.checkers, log.checkers, s3.checkers];
    this.members = new SimMembership(this.operations, auto, [
      { diskReplaced: retire },
      ...checkers,
    ]);
    auto.turn(true);
    this.addAtRandom();
    this.pass(ADD_PAUSE_MS_MAX);
    for (const id of paxos.nodeIds) this.copies.set(id, paxos.world.diskOf(id));
  }

  act(): void {
    const { rng, paxos } = this;
    const { world } = paxos;
    const id = pickRandom(rng, paxos.nodeIds);
    const first = pickRandom(rng, paxos.nodeIds);
    this.senders = paxos.nodeIds.filter((each) => each === first || nextChance(rng, 0.3));
    // Alone, large adds leave a node with spares and no unsigned entry of its own.
    this.addSizes = pickRandom(rng, [[1], [LARGE_COUNT], [LARGE_COUNT], [1, LARGE_COUNT]]);
    if (nextChance(rng, 0.7)) this.fallBehind();
    this.addAtRandom();
    this.pass(nextBelow(rng, ADD_PAUSE_MS_MAX));
    const events = [
      () => this.takeAway(id, () => this.remove(id)),
      () => this.takeAway(id, () => this.toggleStorage(id)),
      () => this.takeAway(id, () => this.toggleStorage(id)),
      () => this.command((deps) => this.members.add(deps, "new" as NodeId, true)),
      () => this.command((deps) => drain(deps, adminNodeOf(id))) && this.restart([id]),
      () =>
        this.command((deps) =>
          promoteLog(deps, { node: adminNodeOf(id), backupquorum: undefined, key: null }),
        ),
      () => this.rebuild(id),
      () => this.restart([id]),
      // To the nodes, putting all machines back to one copy is a power cut at the time of that copy.
      () => this.restart(paxos.nodeIds),
      () => this.accident(() => this.replace(id)),
      () => this.accident(() => this.putBack(id)),
      () => this.accident(() => this.putBack(id)),
      () =>
        this.accident(() => {
          world.node(id).clockSkewMs = pickRandom(rng, [-CLOCK_ERROR_MS, CLOCK_ERROR_MS]);
        }),
    ];
    pickRandom(rng, events)();
    this.addAtRandom();
    this.pass(nextBelow(rng, BEHIND_MS_MAX));
  }

  recover(): string | null {
    const { log, paxos } = this;
    log.endFaults();
    const endMs = paxos.world.nowMs + HEALED_MS;
    do this.pass(ADD_PAUSE_MS_MAX);
    while (log.unfinished() !== null && paxos.world.nowMs < endMs && !this.isBroken());
    const missing = log.unfinished();
    return missing === null ? null : `I9 ${missing}`;
  }

  private readonly isBroken = (): boolean => this.paxos.world.violations.length > 0;

  private pass(ms: number): void {
    runFor(this.paxos.world, ms, this.isBroken);
  }

  /** Sends this episode's kinds of add to each of the nodes. A few of the entries were added before. */
  private addAtRandom(nodes = this.senders): void {
    const { rng } = this;
    const entry = (): Uint8Array =>
      utf8(`entry ${nextChance(rng, 0.1) ? nextBelow(rng, ++this.entryCount) : ++this.entryCount}`);
    for (const id of nodes.filter((each) => this.log.cluster.config(each).storages.includes(each)))
      for (const least of this.addSizes)
        this.log.add(id, Array.from({ length: least + nextBelow(rng, least) }, entry));
  }

  /** Delays one kind of the merge's messages for a while. */
  private fallBehind(): void {
    const { network, courier } = this.paxos.world;
    const pattern = { kind: pickRandom(this.rng, HELD_KINDS), from: "*", to: "*" };
    network.hold(pattern);
    this.operations.operator.after(
      nextBelow(this.rng, BEHIND_MS_MAX),
      "the merge catches up",
      () => {
        for (const frame of network.release(pattern)) courier.launch(frame, 0);
      },
    );
  }

  /** Runs an operator's command to its end while clients go on adding. Returns whether it succeeded. */
  private command(task: (deps: CommandDeps) => Task<unknown>): boolean {
    const { ended } = this.operations.start("command", (deps) => attempt(task(deps)), COMMAND_MS);
    const isOver = (): boolean => ended.isDone || this.isBroken();
    for (let pauseMs = 10; !isOver(); pauseMs *= 2) {
      this.addAtRandom();
      runFor(this.paxos.world, nextBelow(this.rng, pauseMs), isOver);
      if (pauseMs > 4 * HEALED_MS) throw new EngineError("TIMEOUT", "a command does not end");
    }
    return ended.isDone && !(ended.result() instanceof EngineError);
  }

  /** Runs a command that may take a node's copies away. Sometimes the operator stops the node first. */
  private takeAway(id: NodeId, command: () => void): void {
    const { world, nodeIds } = this.paxos;
    if (!nodeIds.every((each) => this.isReady(each))) return;
    if (nextChance(this.rng, 0.3)) world.crashNode(id);
    command();
    if (nodeIds.includes(id)) world.startNode(id);
  }

  private remove(id: NodeId): void {
    if (this.paxos.nodeIds.length <= 3) return;
    const { cluster, checkers } = this.log;
    // Any other node may inherit the storage role.
    for (const each of this.paxos.nodeIds) checkers.copies.setRetired(each, false);
    this.leaving = id;
    const request = { id, acceptsLoss: false, lowerQuorums: false };
    this.command((deps) => this.members.remove(deps, request));
    this.leaving = null;
    for (const each of this.paxos.nodeIds)
      checkers.copies.setRetired(each, !cluster.shape.storages.includes(each));
  }

  private toggleStorage(id: NodeId): void {
    const { cluster, checkers } = this.log;
    const action = cluster.shape.storages.includes(id) ? "remove" : "add";
    checkers.copies.setRetired(id, false);
    const isDone = this.command((deps) => changeRole(deps, id, { action, role: "storage" }, false));
    checkers.copies.setRetired(id, isDone && action === "remove");
  }

  private isReady(id: NodeId): boolean {
    return this.operations.nodeAt(id) !== null && this.paxos.isWhole(id);
  }

  private rebuild(id: NodeId): void {
    this.command((deps) => scrubLogs(deps, adminNodeOf(id), "rebuild"));
  }

  private restart(ids: readonly NodeId[]): void {
    const { world } = this.paxos;
    for (const id of ids) world.crashNode(id);
    for (const id of ids) world.startNode(id);
  }

  private accident(work: () => void): void {
    if (this.hadAccident || !this.paxos.nodeIds.every((id) => this.isReady(id))) return;
    this.hadAccident = true;
    work();
  }

  private replace(id: NodeId): void {
    this.members.deleteDirectory(id);
    this.pass(ELECTION_MS);
    if (!this.command((deps) => this.members.replace(deps, id)) && !this.isBroken())
      throw new EngineError("FAILED", `${id} is not replaced`);
    this.log.cluster.keyHolders.add(id);
  }

  /** Puts a node's log back to an older copy. Clients reach it before the primary does. */
  private putBack(id: NodeId): void {
    const { world } = this.paxos;
    const old = this.copies.get(id);
    if (old === undefined) return;
    const { cluster, checkers } = this.log;
    checkers.doubtful = true;
    world.crashNode(id);
    checkers.diskReplaced(id);
    world.changeDisk(id, ({ dbs }) => ({ dbs: { ...dbs, log: old.dbs.log }, files: old.files }));
    world.startNode(id);
    if (nextChance(this.rng, 0.5)) this.fallBehind();
    // Often there are more new entries than the node has forgotten.
    for (let left = nextBelow(this.rng, Math.ceil(this.entryCount / LARGE_COUNT)); left > 0; left--)
      this.addAtRandom([id]);
    this.pass(BEHIND_MS_MAX);
    // A primary that is older than its secondaries does not sign, and its status says what to run.
    if (!cluster.isPrimary(id) || world.running(id, DAEMON) === null) return;
    this.rebuild(id);
    // Meanwhile it may have signed another order than a secondary had verified beyond the signed size.
    for (const each of cluster.shape.secondaries)
      if (this.differsFrom(id, each)) this.rebuild(each);
  }

  /** Whether a secondary has verified another order than the primary has. */
  private differsFrom(primary: NodeId, secondary: NodeId): boolean {
    const { log } = this.log.cluster.config(primary);
    const snap = this.paxos.snapOf(primary);
    const { verifiedSize, verifiedRoot } = mergeRows.copy(this.paxos.snapOf(secondary), log);
    if (verifiedSize === 0 || verifiedSize > readEdge(snap, log).size) return false;
    return !equalBytes(new LogReader(snap, log).rootAt(verifiedSize), verifiedRoot);
  }
}
