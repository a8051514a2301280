/**
 * The process of a simulated node that has the log's chores: the merge loop on the primary, and
 * following a new term. It is the simulated driver of `operations/log`.
 */
import type { StepName } from "../../assembly/assemble.ts";
import type { NodeId } from "../../base/ids.ts";
import { MergeLoop, stepKey } from "../../operations/log/merge-loop.ts";
import { SimFiles } from "../host/files.ts";
import { SimHost } from "../host/host.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import { type MergeCluster, resultOf } from "./world.ts";

export const CHORES = "chores";
const LOOK_MS = 200;

export class LogChores extends SimHost {
  override readonly name = CHORES;
  private readonly cluster: MergeCluster;
  private loop: MergeLoop | null = null;
  private loopEpoch = 0;

  constructor(cluster: MergeCluster, paxos: PaxosCluster, self: NodeId) {
    super("log", {
      self,
      inner: { name: "none", step: () => [] },
      files: new SimFiles(),
      dice: cluster.world.dice,
      members: () => cluster.nodeIds,
      upMs: () => paxos.upMs(self),
      isDiskPaused: () => false,
    });
    this.cluster = cluster;
  }

  get isAtRest(): boolean {
    return this.isIdleBut(/./);
  }

  /** A storage node has told this node that it has new entries. */
  hint(storage: NodeId): void {
    this.enter("hint", `a hint from ${storage}`, () => this.loop?.hint(storage));
  }

  protected override start(): void {
    this.look();
  }

  protected override serve(): boolean {
    return false;
  }

  private look(): void {
    const { cluster, self } = this;
    this.timer(LOOK_MS, "look", () => this.look());
    cluster.follow(self);
    if (this.loopEpoch === cluster.epochOf(self)) return;
    const config = cluster.config(self);
    this.loopEpoch = config.epoch;
    this.loop?.stop();
    this.loop = config.primary !== self ? null : this.openLoop();
    this.loop?.start();
  }

  private openLoop(): MergeLoop {
    const loop: MergeLoop = new MergeLoop(this.cluster.config(this.self), {
      upMs: () => this.upMs(),
      timer: (ms, name, work) => this.timer(ms, name, work),
      start: (name) => this.startStep(loop, name),
    });
    return loop;
  }

  private startStep(loop: MergeLoop, name: StepName): void {
    const { cluster, self } = this;
    const key = stepKey(name);
    // A verb may run the same step, or may have made the node follow a new term.
    if (cluster.world.running(self, key) !== null || this.loopEpoch !== cluster.epochOf(self)) {
      this.timer(0, "busy", () => loop.ended(name, null));
      return;
    }
    const process = cluster.startStep(name, self);
    cluster.loopSteps.set(process.id, () =>
      this.enter("ended", `the end of ${key}`, () => loop.ended(name, resultOf(process))),
    );
  }

  /** Runs work in a step of this process, unless the process has ended. `why` shows it as `what`. */
  private enter(name: string, what: string, work: () => void): void {
    const { world } = this.cluster;
    const process = world.running(this.self, CHORES);
    if (process !== null && Object.is(process.core, this))
      world.inject(process, { kind: "timer", timer: this.plan(name, work) }, what);
  }
}
