/**
 * Adds the mirrors that a volume wants and lacks, as when nodes have joined the cluster. It also gives a
 * plan to the map of an earlier release.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import type { MapEdit } from "../edits.ts";
import { DEFAULT_MIRRORS } from "../map.ts";
import { isDueToGrow, nodesToGrowOn } from "../placement.ts";
import { commitEdit, type MapEditDeps } from "./editing.ts";

export class MirrorGrower {
  private readonly owner: MapEditDeps;
  private isBusy = false;
  private nextLookMs = 0;

  constructor(owner: MapEditDeps) {
    this.owner = owner;
  }

  tick(nowMs: number): void {
    const { host, map, phase, isStopping, tasks } = this.owner.state;
    if (this.isBusy || nowMs < this.nextLookMs || phase !== "active" || isStopping) return;
    this.nextLookMs = nowMs + host.limits.leaseMs;
    if (map.plan !== undefined && !isDueToGrow(map, host)) return;
    this.isBusy = true;
    tasks.run(this.step(), () => {
      this.isBusy = false;
    });
  }

  private *step(): Task {
    const edit =
      this.owner.state.map.plan === undefined ? this.firstPlan() : yield* this.addition();
    try {
      if (edit !== null) yield* commitEdit(this.owner, edit);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error; // a later tick tries again
    }
  }

  private firstPlan(): MapEdit {
    const { state } = this.owner;
    // Fewer mirrors may have been a choice or the size of the cluster, so the operator must say.
    const count = state.map.mirrors.length;
    return { kind: "plan", mirrors: count < DEFAULT_MIRRORS ? 0 : count };
  }

  private *addition(): Task<MapEdit | null> {
    const { state } = this.owner;
    const { host, node } = state;
    const presences = yield* node.presence.survey();
    const spare = nodesToGrowOn(state.map, host, { maps: node.maps(), presences }).find((each) =>
      node.presence.hasSpace(each, state.allocatedBytes() ?? 0),
    );
    return spare === undefined ? null : { kind: "grow", node: spare };
  }
}
