/**
 * What must hold once the faults of a seed have ended (L1, V8 and V12 of docs/design/simulator.md): the
 * volume becomes whole, every request is answered, every block is readable, and all mirrors hold
 * what the owner reads. The history judges the data of those reads.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { type Prng, pickRandom } from "../../base/prng.ts";
import { until } from "../../host/task.ts";
import { runCommand } from "../../volume/commands.ts";
import { areaStart, needsCleanup, treeOf } from "../../volume/layers/tree.ts";
import type { BlockStore } from "../../volume/mirror/store.ts";
import { hasBit, kindAt, PAGE_BLOCKS, takesSpace } from "../../volume/mirror/table-page.ts";
import { mirrorDisk } from "../../volume/mirror-disk.ts";
import { type BlockRange, rangeText } from "../../volume/runs.ts";
import { compareStamps, NO_STAMP } from "../../volume/stamp.ts";
import { ownerStatus } from "../../volume/status.ts";
import { BLOCK_BYTES, type VolumeMap } from "../../wire/volume-messages.ts";
import { runFor } from "../world/steer.ts";
import type { VolumeCluster } from "./cluster.ts";
import type { IoOutcome, IoRequest } from "./connection.ts";
import type { Workload } from "./workload.ts";

const WHOLE_MS = 60_000;
/** How often the final checks connect, since a takeover begun before the faults ended may still replace the owner. */
const CONNECTIONS_MAX = 3;

/** The content of one mirror, read through any node. Null if a block is unreadable. */
export function readMirror(
  cluster: VolumeCluster,
  map: VolumeMap,
  mirror: NodeId,
  range: BlockRange,
): Uint8Array | null {
  const data = new Uint8Array(range.count * BLOCK_BYTES);
  const error = cluster.finish(cluster.awakeNode(), WHOLE_MS, (node) => {
    const newest = cluster.activeOwner(map.id)?.state.map;
    const disk = mirrorDisk(node, () => newest ?? node.mapOf(map.id) ?? map, mirror);
    return until<string | null>((done) => disk.read(range, data, 0, done));
  });
  return error === null ? data : null;
}

/** Checks a mirror's space accounting, and throws BrokenInvariant. The node must have no other mirror. */
function checkAccounts({ table, budget, host }: BlockStore): void {
  let [pendingBlocks, freedBlocks] = [0, 0];
  for (const { words, backed } of table.dirty.values())
    for (let index = 0; index < PAGE_BLOCKS; index++) {
      const needsSpace = takesSpace(kindAt(words, index));
      if (needsSpace === hasBit(backed, index)) continue;
      if (needsSpace) pendingBlocks++;
      else freedBlocks++;
    }
  const found = [pendingBlocks, freedBlocks, table.dirty.size, table.cachedCount].join();
  const counted = [budget.pendingBlocks, table.freedBlocks, budget.dirtyPages, budget.cachedPages];
  if (found !== counted.join() || budget.cachedPages > host.limits.cachedPages)
    throw new BrokenInvariant(
      `V12 ${host.self} counts ${counted} owed and freed blocks and dirty and cached pages, and has ${found}`,
    );
}

/** The final checks of a volume's seed run. The methods throw BrokenInvariant. */
export class FinalVolumeCheck {
  private readonly cluster: VolumeCluster;
  private readonly map: VolumeMap;
  private readonly workload: Workload;
  private readonly rotted: ReadonlySet<number>;

  constructor(
    cluster: VolumeCluster,
    map: VolumeMap,
    workload: Workload,
    rotted: ReadonlySet<number>,
  ) {
    this.cluster = cluster;
    this.map = map;
    this.workload = workload;
    this.rotted = rotted;
  }

  awaitWhole(): void {
    const { cluster, map, workload } = this;
    // A client asks for an owner again and again. This asks once, so the nodes must know the volume by then.
    const isKnown = (): boolean => cluster.nodeOf(cluster.awakeNode())?.mapOf(map.id) !== undefined;
    if (!cluster.world.trace.marks.has("volume.claimed")) this.wait(isKnown);
    cluster.wake(cluster.awakeNode(), map);
    const isTidy = (): boolean =>
      !needsCleanup(treeOf(cluster.activeOwner(map.id)?.state.map ?? map));
    if (this.wait(() => cluster.isWhole(map.id) && workload.openCount === 0 && isTidy())) return;
    const owners = cluster.ownersOf(map.id).map(({ state }) => {
      const { owner, reason, mirrors, window } = ownerStatus(state);
      const states = mirrors.map((each) => `${each.node} ${each.state} (${each.reason ?? "ok"})`);
      return `owner ${owner}, ${reason ?? "serving"}, ${window.count} in the window, ${states.join(", ")}`;
    });
    throw new BrokenInvariant(
      `L1 not whole ${WHOLE_MS / 1_000} s after the last fault: ${workload.openCount} requests wait; ${owners.join("; ") || "no owner"}`,
    );
  }

  checkContent(): void {
    const { cluster, map, workload } = this;
    if (this.rotted.size > 0) this.repair();
    this.succeed({ kind: "flush" });
    for (const range of workload.regions) {
      const { data = new Uint8Array(0) } = this.succeed({ kind: "read", range });
      for (const { node } of (cluster.activeOwner(map.id)?.state.map ?? map).mirrors) {
        const held = readMirror(cluster, map, node as NodeId, range);
        if (held === null || !equalBytes(held, data))
          throw new BrokenInvariant(
            `V8 mirror ${node} ${held === null ? "cannot read" : "differs from the volume in"} ${rangeText(range)}`,
          );
      }
    }
    this.visit();
    for (const id of cluster.nodeIds) {
      const node = cluster.nodeOf(id, map.name);
      const store = node?.localMirror(map.name)?.open?.store;
      if (store !== undefined && node?.mirrors.count === 1) checkAccounts(store);
    }
  }

  /**
   * Stops every node, and rolls all mirrors but one back to before the last flush. The rolled-back
   * mirrors start first, and must wait for the intact mirror.
   */
  rollBackOthers(rng: Prng): void {
    const { cluster, map, workload } = this;
    const { world, nodeIds, limits } = cluster;
    const copies = nodeIds.map((id) => world.filesOf(id).copy());
    this.succeed({ ...workload.writeOf(workload.drawRange(4)), isFua: true });
    const owner = cluster.activeOwner(map.id)?.state;
    if (owner === undefined || owner.peers.length === 1) return;
    const flushed = owner.stampOf(owner.flushed);
    const isRecorded = (): boolean =>
      compareStamps(cluster.activeOwner(map.id)?.state.map.flushed ?? NO_STAMP, flushed) >= 0;
    if (!this.wait(isRecorded)) throw new BrokenInvariant("L1 the map never learns of a flush");
    this.awaitWhole();
    const spared = pickRandom(rng, cluster.activeOwner(map.id)?.state.peers ?? owner.peers).node;
    world.trace.say(`fault: every mirror but ${spared} is rolled back`);
    for (const id of nodeIds) cluster.kill(id);
    for (const [at, id] of nodeIds.entries()) {
      if (id === spared) continue;
      world.filesOf(id).restore(copies[at] ?? new Map());
      world.startNode(id);
    }
    runFor(world, 3 * limits.leaseMs + 1_000, () => cluster.activeOwner(map.id) !== undefined);
    world.startNode(spared);
  }

  succeed(request: IoRequest): IoOutcome {
    const outcome = this.ask(request);
    if (outcome.error === null) return outcome;
    throw new BrokenInvariant(`L1 a ${request.kind} fails on a whole volume: ${outcome.error}`);
  }

  /** Reads the region of the attached clients through a gateway. */
  private visit(): void {
    const { visitors } = this.workload;
    const client = visitors.connect(this.cluster.awakeNode());
    const io = client.submit({ kind: "read", range: visitors.region });
    this.wait(() => io.outcome !== null);
    const error = io.outcome === null ? "no answer" : io.outcome.error;
    if (error !== null) throw new BrokenInvariant(`L1 an attached client's read fails: ${error}`);
    client.giveUp("closed");
  }

  /** Rewrites the rotted blocks that have no good copy, and lets `verify` repair the others. */
  private repair(): void {
    const { cluster, map, workload } = this;
    for (const first of this.rotted) {
      const range = { first, count: 1 };
      if (this.ask({ kind: "read", range }).error !== null) this.succeed(workload.writeOf(range));
    }
    const { layers } = treeOf(cluster.activeOwner(map.id)?.state.map ?? map);
    const starts = layers.flatMap((layer) =>
      workload.regions.map(({ first }) => areaStart(layer) + first),
    );
    for (const first of starts) {
      this.awaitWhole();
      const owner = cluster.activeOwner(map.id);
      const command = {
        kind: "compare",
        mirrors: null,
        first,
        isDeep: true,
        repairs: true,
      } as const;
      if (owner !== undefined)
        cluster.finish(owner.state.host.self, WHOLE_MS, () => runCommand(owner, command));
    }
  }

  private ask(request: IoRequest): IoOutcome {
    for (let tries = 0; tries < CONNECTIONS_MAX; tries++) {
      this.awaitWhole();
      const owner = this.cluster.activeOwner(this.map.id);
      const io = owner === undefined ? null : this.workload.connect(owner).submit(request);
      if (!this.wait(() => io?.outcome !== null)) break;
      if (io?.outcome != null && io.outcome.error !== "closed") return io.outcome;
    }
    throw new BrokenInvariant(`L1 a ${request.kind} gets no answer from a whole volume`);
  }

  /** Runs until the condition holds, or until another invariant breaks, which is then the one reported. */
  private wait(isMet: () => boolean): boolean {
    const { world } = this.cluster;
    runFor(world, WHOLE_MS, () => world.violations.length > 0 || isMet());
    return world.violations.length === 0 && isMet();
  }
}
