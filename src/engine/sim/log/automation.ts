/**
 * What the log of whole simulated nodes does by itself once it is turned on
 * (docs/design/simulator.md). Each node then runs one more process, which has the log's chores.
 */
import type { NodeId } from "../../base/ids.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import { DAEMON } from "../world/process.ts";
import { CHORES, LogChores } from "./chores.ts";
import type { MergeCluster, MergeProcess } from "./world.ts";

export class LogAutomation {
  isOn = false;
  private readonly cluster: MergeCluster;
  private readonly paxos: PaxosCluster;

  constructor(cluster: MergeCluster, paxos: PaxosCluster) {
    this.cluster = cluster;
    this.paxos = paxos;
    cluster.onRequest = (id, from, body) => {
      if (body.kind === "storage.ready") this.choresOf(id)?.hint(from);
    };
    cluster.world.onEnd.push((process) => {
      const tellLoop = cluster.loopSteps.get(process.id);
      if (tellLoop === undefined) return;
      cluster.loopSteps.delete(process.id);
      // A world would otherwise keep, and copy into each checkpoint, every run of an idle loop.
      cluster.world.processes.delete(process.id);
      tellLoop();
    });
  }

  /** Whether a checkpoint can hold the state of the chores now. */
  get isAtRest(): boolean {
    return this.cluster.nodeIds.every((id) => this.choresOf(id)?.isAtRest ?? true);
  }

  /** A step that runs when the chores are turned off still finishes. */
  turn(isOn: boolean): void {
    if (isOn === this.isOn) return;
    this.isOn = isOn;
    const { world, nodeIds } = this.cluster;
    for (const id of nodeIds) {
      const make = (): MergeProcess["core"] =>
        new LogChores(this.cluster, this.paxos, id) as unknown as MergeProcess["core"];
      if (isOn) world.setService(id, CHORES, make);
      else world.node(id).services.delete(CHORES);
      if (world.running(id, DAEMON) === null) continue;
      if (isOn) world.startProcess(id, CHORES, make());
      else if (this.choresOf(id) !== null) world.killByName(id, CHORES);
    }
  }

  private choresOf(id: NodeId): LogChores | null {
    const core: unknown = this.cluster.world.running(id, CHORES)?.core;
    return core instanceof LogChores ? core : null;
  }
}
