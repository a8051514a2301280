/**
 * A checked run of a merge cluster. It tracks clients' adds to their receipts and checks every
 * invariant after every event. At the end the faults stop, and all promises must be fulfilled
 * within a bounded number of rounds (I9). Seed runs, the crash grid and campaigns differ only in
 * what they do in between.
 */

import type { NodeId } from "../../base/ids.ts";
import { encodeBundle } from "../../log/format/entry.ts";
import { mergeRows, readEdge } from "../../log/merge/records.ts";
import { healLinks, healNode } from "../seeds/seed-run.ts";
import { DiskSnapshot } from "../world/disk.ts";
import { runFor } from "../world/steer.ts";
import { AddTracker } from "./adds.ts";
import { MergeCheckers } from "./checkers.ts";
import { type LogTopology, MergeCluster, type MergeWorldOptions, stepResultOf } from "./world.ts";

/** A healed cluster must sign and publish everything it promised within this many rounds. */
const HEALED_ROUNDS_MAX = 12;
/** The longest delay of any message. */
const LATE_MS = 6_000;

/** Two seeds in three use log format 2, set up so that an add of a few entries counts as large. */
export const logFormatForSeed = (seed: number): Pick<LogTopology, "largeCount"> =>
  seed % 3 === 0 ? {} : { largeCount: 2 * (seed % 3) };

export class MergeRun {
  readonly cluster: MergeCluster;
  readonly checkers: MergeCheckers;
  private readonly adds: AddTracker;
  /** Whether the primary's directory was put back, after which it may rightly refuse to sign. */
  private restored = false;

  /** Starts a cluster and makes its first head. */
  constructor(options: MergeWorldOptions) {
    this.cluster = new MergeCluster(options);
    this.checkers = new MergeCheckers(this.cluster);
    this.adds = new AddTracker(this.checkers);
    this.cluster.startNodes();
    this.cluster.init();
    const { adds, checkers } = this;
    this.cluster.world.addCheck(
      () => checkers.check() ?? adds.check() ?? checkers.copies.check() ?? checkers.checkCursors(),
    );
  }

  add(storage: NodeId, entries: readonly Uint8Array[]): void {
    this.adds.follow(
      this.cluster.world.request(
        storage,
        { kind: "add", bundle: encodeBundle(entries) },
        this.cluster.service,
      ),
    );
  }

  /** Wipes the disk of a node other than the primary. */
  wipe(id: NodeId): void {
    const { world } = this.cluster;
    world.crashNode(id);
    this.checkers.diskReplaced(id);
    world.restoreFolder(id, null);
    world.startNode(id);
  }

  /** Restores a saved copy of a node's directory. */
  restore(id: NodeId, name: string): void {
    const { world } = this.cluster;
    this.restored ||= this.cluster.isPrimary(id);
    this.checkers.doubtful = true;
    world.crashNode(id);
    this.checkers.diskReplaced(id);
    world.restoreFolder(id, name);
    world.startNode(id);
  }

  /** Heals the links and then each node, for which it calls `healed`. It starts no node. */
  endFaults(healed: (id: NodeId) => void = () => {}): void {
    const { world, nodeIds } = this.cluster;
    healLinks(world);
    for (const frame of world.network.release({ kind: "*", from: "*", to: "*" }))
      world.courier.launch(frame, 0);
    for (const id of nodeIds) {
      healNode(world, id);
      healed(id);
    }
  }

  /** Ends every fault, restarts every node, and runs merge rounds. Returns what stays unfinished, or null. */
  heal(): string | null {
    const { world, nodeIds } = this.cluster;
    this.endFaults((id) => world.crashNode(id, "none"));
    this.cluster.startNodes();
    // A promotion may still be on its way to the register.
    if (this.cluster.shape.isPromotable === true) {
      runFor(world, LATE_MS);
      for (const id of nodeIds) this.cluster.follow(id);
    }
    let shut = false;
    for (let round = 0; round < HEALED_ROUNDS_MAX && world.violations.length === 0; round++) {
      for (const group of this.cluster.roundSteps) {
        const results = this.cluster.runSteps(group).map(stepResultOf);
        shut ||= results.some(
          (result) =>
            result?.error !== undefined && (this.restored || result.error.code === "MERGE_LATCHED"),
        );
      }
      if (this.unfinished() === null) return null;
    }
    const missing = this.unfinished();
    // A restored directory is rightly kept from signing. The seed only requires that nothing wrong was
    // signed.
    return missing === null || (this.restored && shut) ? null : `I9 ${missing}`;
  }

  /** What a healed cluster has yet to do, or null. */
  unfinished(): string | null {
    const { shape, world } = this.cluster;
    const { log } = this.cluster.config(shape.primary);
    const snapOf = (id: NodeId): DiskSnapshot => new DiskSnapshot(world.node(id).disk, id);
    const order = readEdge(snapOf(shape.primary), log).size;
    const signed = this.cluster.register()?.head?.size ?? 0;
    if (signed !== order) return `signed ${signed}, order ${order}`;
    const behind = shape.frontends.filter(
      (id) => (mergeRows.published(snapOf(id), log)?.size ?? 0) !== signed,
    );
    if (behind.length > 0) return `${behind.join(", ")} does not serve ${signed}`;
    const lost = this.restored ? null : this.checkers.receiptMissing();
    return lost === null ? null : `receipt of ${lost.slice(0, 12)} is not in the order`;
  }
}
