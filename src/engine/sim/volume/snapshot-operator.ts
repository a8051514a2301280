/**
 * The operator of a snapshot seed. Through all faults it takes, reads and deletes snapshots, makes
 * clones with clients of their own and flattens them, grows volumes and rolls them back. In the end
 * every snapshot must be whole, name every block that differs from another, and leave no space behind.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { nextBelow, nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import { type Task, TaskScope } from "../../host/task.ts";
import {
  ANCESTORS_MAX,
  cloneSnapshot,
  deleteSnapshot,
  flattenVolume,
  rollBack,
  type SnapshotRequest,
  takeSnapshot,
} from "../../volume/layers/operator.ts";
import { type DiffBase, readSnapshot, requestExtents } from "../../volume/layers/snapshot-disk.ts";
import { readySnapshots, treeOf } from "../../volume/layers/tree.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { deleteVolume, editVolume } from "../../volume/operator/operator.ts";
import { takeoverQuorum } from "../../volume/quorums.ts";
import { type BlockRange, blocksIn, rangeText } from "../../volume/runs.ts";
import { BLOCK_BYTES, DATA, type VolumeMap } from "../../wire/volume-messages.ts";
import { runFor } from "../world/steer.ts";
import { FinalVolumeCheck } from "./audit.ts";
import type { VolumeCluster } from "./cluster.ts";
import { BLOCK_SECTORS, sectorsOf } from "./connection.ts";
import type { VolumeFaults } from "./faults.ts";
import { SnapshotModel } from "./snapshot-model.ts";
import { Workload } from "./workload.ts";

type Subject = {
  readonly map: VolumeMap;
  readonly workload: Workload;
  readonly audit: FinalVolumeCheck;
  readonly taken: SnapshotModel[];
};
export type SnapshotOperatorOptions = Omit<Subject, "taken"> & {
  readonly cluster: VolumeCluster;
  readonly rng: Prng;
  readonly faults: VolumeFaults;
};

/** The limits on a volume's snapshots: those that exist, and those that exist or were requested. */
const [KEPT_MAX, WANTED_MAX] = [4, 10];
const CLONES_MAX = 2;
/** The lengths of an aged seed's chain of clones. The last is the longest that a cluster allows. */
const CHAIN_LENGTHS = [4, 8, ANCESTORS_MAX];
const COMMAND_MS = 3_000;
const SURE_MS = 30_000;
/** The region of a clone's attached clients, next to that of the first volume's. */
const visitedOf = (clone: number): BlockRange => ({ first: 100 + 4 * clone, count: 4 });

export class SnapshotOperator {
  private readonly options: SnapshotOperatorOptions;
  /** The first volume, and then its clones. */
  private readonly subjects: Subject[];
  /** The content of the clones that may be about to appear, by name. */
  private readonly wanted = new Map<string, Map<number, number>>();
  private nameCount = 0;
  /** True during a rollback, when the history does not yet know what the volume holds. */
  private isRollingBack = false;

  constructor(options: SnapshotOperatorOptions) {
    this.options = options;
    this.subjects = [{ ...options, taken: [] }];
  }

  act(): void {
    const { rng } = this.options;
    this.observe();
    const subject = pickRandom(rng, this.subjects);
    const kept = subject.taken.filter(({ row, fate }) => row !== null && fate !== "deleted");
    const one = kept.length === 0 ? null : pickRandom(rng, kept);
    const roll = nextBelow(rng, 100);
    if (subject !== this.subjects[0] && nextChance(rng, 0.7)) subject.workload.act();
    else if (subject !== this.subjects[0] && roll >= 90)
      this.start((node) => flattening(askingOf(node, subject, "")));
    else if (one === null || (roll < 20 && kept.length < KEPT_MAX)) this.take(subject);
    else if (roll < 38) this.start((node) => this.deleting(node, subject, one));
    else if (roll < 44) this.clone(subject, one);
    else if (roll < 46) this.start((node) => this.growing(node, subject));
    else if (roll < 50) this.rollBack(subject, one);
    else
      for (const range of subject.workload.regions)
        this.start((node) => this.reading(node, subject, one, range));
  }

  /** Makes a chain in which each volume is a clone of the one before, and has writes of its own. */
  makeChain(): void {
    const { cluster, rng } = this.options;
    const mirrors = cluster.nodeIds.length;
    for (let left = pickRandom(rng, CHAIN_LENGTHS); left > 0; left--) {
      const parent = this.subjects.at(-1) as Subject;
      const { workload, audit } = parent;
      audit.succeed({ ...workload.writeOf(workload.drawRange(4)), isFua: true });
      const taken = this.expectSnapshot(parent);
      this.sure((node) => takeSnapshot(askingOf(node, parent, taken.name, SURE_MS)));
      this.observe();
      for (const range of workload.regions)
        this.sure((node) => this.reading(node, parent, taken, range));
      if (taken.content === null)
        throw new BrokenInvariant(`L1 the snapshot ${taken.name} cannot be read`);
      const draft = { name: `c${++this.nameCount}`, mirrors, exclusive: false };
      this.wanted.set(draft.name, taken.content);
      this.sure((node) => cloneSnapshot(askingOf(node, parent, taken.name, SURE_MS), draft));
      this.observe();
    }
    this.subjects.at(-1)?.audit.checkContent();
  }

  /** Checks the clones, also after a node has lost its disk, and deletes them. */
  endClones(): void {
    const { cluster, rng, map } = this.options;
    runFor(cluster.world, 2 * COMMAND_MS);
    this.observe();
    for (const { audit } of this.subjects) audit.awaitWhole();
    // A takeover may need every disk, as with one mirror.
    const owner = cluster.activeOwner(map.id)?.state;
    const isSpared = (id: NodeId): boolean =>
      owner?.peerOf(id) !== undefined && takeoverQuorum(owner.map) === owner.peers.length;
    const others = cluster.nodeIds.filter((id) => !isSpared(id));
    if (this.subjects.length > 1 && cluster.nodeIds.length > 2 && others.length > 0) {
      const id = pickRandom(rng, others);
      cluster.world.trace.say(`fault: wipe ${id}`);
      cluster.kill(id);
      cluster.world.filesOf(id).restore(new Map());
      cluster.world.startNode(id);
    }
    this.options.audit.awaitWhole();
    for (const clone of this.subjects.slice(1)) {
      if (this.options.faults.rotted.size === 0 && nextChance(rng, 0.75)) this.flatten(clone);
      clone.audit.checkContent();
      this.check(clone);
    }
    for (const clone of this.subjects.splice(1).reverse()) {
      clone.workload.visitors.end();
      this.sure((node) => deleteVolume(node, clone.map.name, SURE_MS, true));
    }
  }

  end(): void {
    const { cluster, map, audit, workload } = this.options;
    const [subject] = this.subjects as [Subject];
    this.check(subject);
    for (const { name } of readySnapshots(this.mapOf(subject)))
      this.sure((node) => deleteSnapshot(askingOf(node, subject, name, SURE_MS)));
    audit.checkContent();
    const { layers } = treeOf(this.mapOf(subject));
    const usedBytes = cluster.activeOwner(map.id)?.state.allocatedBytes() ?? 0;
    const dataBlocks = [...workload.regions, workload.visitors.region]
      .flatMap((range) => audit.succeed({ kind: "extents", range }).extents ?? [])
      .reduce((sum, { kind, count }) => sum + (kind === DATA ? count : 0), 0);
    // One extra block is allowed for the mirror's copy of the layer tree.
    if (layers.length > 1 || usedBytes > (dataBlocks + 1) * BLOCK_BYTES)
      throw new BrokenInvariant(
        `V14 without snapshots, ${dataBlocks} blocks take ${usedBytes} bytes in ${layers.length} layers`,
      );
  }

  private mapOf({ map }: Subject): VolumeMap {
    return this.options.cluster.activeOwner(map.id)?.state.map ?? map;
  }

  /** Records the snapshots and clones that have appeared, even if their commands failed. */
  private observe(): void {
    const { cluster, rng, faults, workload: first } = this.options;
    for (const subject of this.subjects) {
      const map = this.mapOf(subject);
      for (const row of readySnapshots(map))
        subject.taken.find((each) => each.name === row.name && !each.row)?.appeared(row, map.epoch);
    }
    for (const map of cluster.nodeIds.flatMap((id) => cluster.nodeOf(id)?.maps() ?? [])) {
      const content = this.wanted.get(map.name);
      if (content === undefined) continue;
      this.wanted.delete(map.name);
      const how = { regions: first.regions, visited: visitedOf(this.subjects.length) };
      const workload = new Workload({ cluster, rng, map, ...how, keepsAnswered: false });
      fill(workload, 0, content);
      const audit = new FinalVolumeCheck(cluster, map, workload, faults.rotted);
      this.subjects.push({ map, workload, audit, taken: [] });
    }
  }

  private take(subject: Subject): void {
    if (subject.taken.filter(({ fate }) => fate === "kept").length >= WANTED_MAX) return;
    const { name } = this.expectSnapshot(subject);
    const observe = (): void => void (this.isRollingBack || this.observe());
    this.start(function* (node) {
      yield* takeSnapshot(askingOf(node, subject, name));
      observe();
    });
  }

  private expectSnapshot(subject: Subject): SnapshotModel {
    const { history, regions } = subject.workload;
    const name = `s${++this.nameCount}`;
    const taken = new SnapshotModel(name, history, this.mapOf(subject).epoch, regions);
    subject.taken.push(taken);
    return taken;
  }

  private *deleting(node: VolumeNode, subject: Subject, taken: SnapshotModel): Task {
    if (taken.fate === "kept") taken.fate = "doomed";
    yield* deleteSnapshot(askingOf(node, subject, taken.name));
    taken.fate = "deleted";
  }

  private *growing(node: VolumeNode, subject: Subject): Task {
    const sizeBytes = this.mapOf(subject).sizeBytes + 20_000 * BLOCK_BYTES;
    yield* editVolume(node, subject.map.name, { kind: "resize", sizeBytes }, COMMAND_MS);
  }

  private *reading(
    node: VolumeNode,
    { map }: Subject,
    taken: SnapshotModel,
    range: BlockRange,
  ): Task<boolean> {
    const { world } = this.options.cluster;
    const data = new Uint8Array(blocksIn([range]) * BLOCK_BYTES).fill(0xee);
    const part = { volume: map.id, snapshot: taken.row?.id ?? 0, range };
    if (!(yield* readSnapshot(node, part, data, 0))) return false;
    const invariant = taken.judge(range, data);
    if (invariant !== null) world.violations.push({ invariant, at: world.eventCount });
    return true;
  }

  private clone(subject: Subject, { name: snapshot, content }: SnapshotModel): void {
    const mirrors = this.options.cluster.nodeIds.length;
    if (content === null || this.subjects.length + this.wanted.size > CLONES_MAX) return;
    const name = `c${++this.nameCount}`;
    this.wanted.set(name, content);
    this.start((node) =>
      cloneSnapshot(askingOf(node, subject, snapshot), { name, mirrors, exclusive: false }),
    );
  }

  /** Flattens a clone while its clients work. Half the time its owner loses power. */
  private flatten(clone: Subject): void {
    const { cluster, rng } = this.options;
    const { world } = cluster;
    const work = (): void => {
      for (let count = 0; count < 10; count++) {
        clone.workload.act();
        runFor(world, nextBelow(rng, 20));
      }
    };
    clone.audit.awaitWhole();
    work();
    this.start((node) => flattening(askingOf(node, clone, "")));
    work();
    const owner = cluster.activeOwner(clone.map.id)?.state.host.self;
    if (owner !== undefined && nextChance(rng, 0.5)) {
      world.crashNode(owner);
      world.startNode(owner);
      for (const { audit } of this.subjects) audit.awaitWhole();
    }
    this.sure((node) => flattening(askingOf(node, clone, "", SURE_MS)));
  }

  /**
   * Rolls a volume back. Faults end first, since clients must know when it took effect. Half the time
   * the owner dies.
   */
  private rollBack(subject: Subject, taken: SnapshotModel): void {
    const { cluster, rng, faults } = this.options;
    const { workload, audit, map } = subject;
    if (taken.fate !== "kept" || workload.visitorShare > 0) return;
    faults.endAll();
    audit.awaitWhole();
    for (const range of workload.regions)
      this.sure((node) => this.reading(node, subject, taken, range));
    const { name, content } = taken;
    if (content === null) return;
    workload.disconnect();
    this.isRollingBack = true;
    const { branch } = treeOf(this.mapOf(subject));
    const owner = cluster.activeOwner(map.id)?.state.host.self;
    const asker = cluster.nodeIds.find((id) => id !== owner);
    if (owner !== undefined && asker !== undefined && nextChance(rng, 0.5)) {
      cluster.act(asker, (node) => run(rollBack(askingOf(node, subject, name))));
      runFor(cluster.world, nextBelow(rng, 60));
      cluster.kill(owner);
      cluster.world.startNode(owner);
      runFor(cluster.world, 2 * COMMAND_MS);
      audit.awaitWhole();
    } else this.sure((node) => rollBack(askingOf(node, subject, name, SURE_MS)));
    const after = this.mapOf(subject);
    if (treeOf(after).branch !== branch) fill(workload, after.epoch, content);
    this.isRollingBack = false;
  }

  /** Checks a volume and its snapshots. All its mirrors must be clean. */
  private check(subject: Subject): void {
    const { rotted } = this.options.faults;
    this.observe();
    const { snapshots } = treeOf(this.mapOf(subject));
    const seen = subject.taken.filter(({ row }) => row !== null);
    const isThere = ({ name }: SnapshotModel): boolean =>
      snapshots.some((each) => each.name === name);
    for (const taken of seen) {
      if (taken.fate === (isThere(taken) ? "deleted" : "kept"))
        throw new BrokenInvariant(`V13 the snapshot ${taken.name} was ${taken.fate}, and is not`);
      for (const range of isThere(taken) ? subject.workload.regions : []) {
        const mayFail = [...rotted].some(
          (block) => block >= range.first && block < range.first + range.count,
        );
        if (!this.sure((node) => this.reading(node, subject, taken, range)) && !mayFail)
          throw new BrokenInvariant(`L1 the snapshot ${taken.name} cannot be read`);
      }
    }
    for (const newer of seen.filter(isThere))
      for (const older of seen.slice(-2 * KEPT_MAX)) {
        if (older.row === null) continue;
        this.checkChanges(subject, newer, older, {
          branch: older.row.branch,
          stamp: older.row.stamp,
        });
        if (isThere(older)) this.checkChanges(subject, newer, older, older.row.id);
      }
  }

  private checkChanges(
    { map, workload }: Subject,
    newer: SnapshotModel,
    older: SnapshotModel,
    since: DiffBase,
  ): void {
    const [one, other] = [newer.content, older.content];
    if (one === null || other === null) return;
    for (const range of workload.regions) {
      const part = { volume: map.id, snapshot: newer.row?.id ?? 0, range };
      const extents = this.sure((node) => requestExtents(node, part, since)) ?? [];
      const flags = extents.flatMap(({ kind, count }) => new Array<number>(count).fill(kind));
      const { from, to } = sectorsOf(range);
      for (let sector = from; sector < to; sector++)
        if (
          one.get(sector) !== other.get(sector) &&
          flags[Math.floor((sector - from) / BLOCK_SECTORS)] !== 1
        )
          throw new BrokenInvariant(
            `V15 ${newer.name} and ${older.name} differ in ${rangeText(range)}, and sector ${sector} is not reported`,
          );
    }
  }

  /** Starts a command on any node, and ignores how it ends. */
  private start(task: (node: VolumeNode) => Task<unknown>): void {
    const { cluster, rng } = this.options;
    cluster.act(pickRandom(rng, cluster.nodeIds), (node) => run(task(node)));
  }

  private sure<T>(task: (node: VolumeNode) => Task<T>): T {
    const { cluster } = this.options;
    return cluster.finish(cluster.awakeNode(), 2 * SURE_MS, task);
  }
}

const askingOf = (
  node: VolumeNode,
  { map }: Subject,
  snapshot: string,
  timeoutMs = COMMAND_MS,
): SnapshotRequest => ({ node, name: map.name, snapshot, timeoutMs });

function* flattening(options: SnapshotRequest): Task {
  while (!(yield* flattenVolume(options)).isFlat);
}

function run(task: Task<unknown>): void {
  function* attempt(): Task {
    try {
      yield* task;
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
    }
  }
  new TaskScope().run(attempt());
}

/** Records in the history that the volume now has this content, durably. */
function fill({ history }: Workload, epoch: number, content: ReadonlyMap<number, number>): void {
  for (const [sector, value] of content)
    history.wrote(history.admitted(epoch, { from: sector, to: sector + 1 }, value), true);
}
