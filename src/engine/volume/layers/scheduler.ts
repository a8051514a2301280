/**
 * Takes and deletes a volume's scheduled snapshots, at its owner (docs/design/snapshots.md). A new
 * owner reads the wall clock once, to learn when the next one is due, and then counts time itself.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import type { Snapshot } from "../../wire/volume-layers.ts";
import { isNearlyFull } from "../owner/writes.ts";
import { type LayerOwner, runLayerCommand } from "./commands.ts";
import { isScheduledId, scheduledIdOf } from "./identity.ts";
import { lastSnapshotAgeMs, scheduledName, surplusSnapshots } from "./schedule.ts";
import { clonesOf, treeOf } from "./tree.ts";

const LOOK_MS = 1_000;
/** A snapshot counts as being read for this long after a request. An open export asks more often. */
const READ_HOLD_MS = 30_000;
/** The schedule adds no layer beyond this many, which leaves the other areas to users and backups. */
const LAYERS_MAX = 192;
/** A step that lasts this long is reported as the cause of a delay. */
const STUCK_MS = 30_000;

export class SnapshotScheduler {
  private readonly owner: LayerOwner;
  /** When each snapshot was last read, by its ID. */
  private readonly readMs = new Map<number, number>();
  /** When the running step began, or null if none runs. */
  private busySinceMs: number | null = null;
  private nextLookMs = 0;

  constructor(owner: LayerOwner) {
    this.owner = owner;
  }

  /** Records that somebody reads a snapshot, which the schedule then does not delete. */
  noteRead(id: number): void {
    if (isScheduledId(id)) this.readMs.set(id, this.owner.state.host.monotonicMs());
  }

  tick(nowMs: number): void {
    const { state } = this.owner;
    const { map, host, tasks, scheduling } = state;
    // A volume that is yet to be formatted has nothing worth a snapshot. In a trial, new snapshots
    // would push out the restored ones.
    if (map.schedule === undefined || map.claim?.isNew === true || host.layout().isTrial) {
      scheduling.lastMs = null;
      scheduling.obstacle = null;
      return;
    }
    if (nowMs < this.nextLookMs || state.isStopping) return;
    this.nextLookMs = nowMs + LOOK_MS;
    const { everyMs } = map.schedule;
    scheduling.lastMs ??= nowMs - (lastSnapshotAgeMs(map, host.timeMs()) ?? everyMs);
    if (this.busySinceMs !== null) {
      if (nowMs - this.busySinceMs >= STUCK_MS)
        scheduling.obstacle = `it waits for ${state.proposed === null ? "its mirrors" : "a Paxos quorum"}`;
      return;
    }
    for (const [id, readMs] of this.readMs)
      if (nowMs - readMs >= READ_HOLD_MS) this.readMs.delete(id);
    this.busySinceMs = nowMs;
    tasks.run(this.step(nowMs - scheduling.lastMs >= everyMs), () => {
      this.busySinceMs = null;
    });
  }

  /** Deletes a surplus snapshot, which may make room, and takes the next one if it is due. */
  private *step(isDue: boolean): Task {
    const { owner } = this;
    const { map, scheduling } = owner.state;
    try {
      const surplus = surplusSnapshots(map).find((each) => !this.isInUse(each));
      if (surplus !== undefined) yield* runLayerCommand(owner, { kind: "forget", id: surplus.id });
      const obstacle = isDue ? this.lackOfRoom() : null;
      if (isDue && obstacle === null) yield* this.take();
      scheduling.obstacle = obstacle;
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      scheduling.obstacle = error.message;
    }
  }

  /** Whether a snapshot has a clone or a reader. A new owner first gives readers time to find it. */
  private isInUse({ id }: Snapshot): boolean {
    const { map, node, host, startedMs } = this.owner.state;
    if (host.monotonicMs() - startedMs < READ_HOLD_MS) return true;
    return this.readMs.has(id) || clonesOf(node.maps(), map.id, id).length > 0;
  }

  /** Why the volume can bear no further snapshot now, or null. After one, even overwrites need space. */
  private lackOfRoom(): string | null {
    const { map, peers, host } = this.owner.state;
    const full = peers.find((each) => each.isReadable && isNearlyFull(each.roomBytes, host.limits));
    if (full !== undefined) return `the disk of its mirror on ${full.node} is nearly full`;
    const { layers, freed } = treeOf(map);
    if (layers.length + freed.length < LAYERS_MAX) return null;
    return "the space of its deleted snapshots is still being given back";
  }

  private *take(): Task {
    const { state } = this.owner;
    const { host, scheduling } = state;
    const [id, name] = [scheduledIdOf(host.random()), scheduledName(state.map, host.timeMs())];
    try {
      yield* runLayerCommand(this.owner, { kind: "snapshot", id, name });
    } finally {
      // A snapshot that is in the tree gets completed even if its flush has failed.
      if (treeOf(state.map).snapshots.some((each) => each.name === name))
        scheduling.lastMs = host.monotonicMs();
    }
  }
}
