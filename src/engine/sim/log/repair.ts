/**
 * Log repair in a simulated merge cluster. The tasks of `merge/repair` run on the simulated host, as
 * a process beside the node's daemon, so their messages and commits meet the world's faults.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { prng } from "../../base/prng.ts";
import { sleep } from "../../host/host.ts";
import { type Future, spawn, type Task } from "../../host/task.ts";
import type { RunExclusive } from "../../log/merge/repair/in-place.ts";
import { type KeyedSnapshot, RepairRun } from "../../log/merge/repair/run.ts";
import { treeIterate } from "../../store/tree.ts";
import { SimFiles } from "../host/files.ts";
import { SimHost } from "../host/host.ts";
import { DiskSnapshot } from "../world/disk.ts";
import type { MergeCluster, MergeProcess } from "./world.ts";

/** The time limit is far longer than a repair takes, even if every other member is silent. */
const LIMIT_MS = 600_000;

export const REPAIR_PROCESS = "repair";

export type RepairWork<T> = (run: RepairRun, exclusively: RunExclusive) => Task<T>;

class RepairHost<T> extends SimHost {
  override readonly name = REPAIR_PROCESS;
  result: Future<T> | null = null;
  /** The state of the node's other processes. Exclusive repair work waits until `runRepair` has stopped them. */
  others: "running" | "unwanted" | "stopped" = "running";
  private readonly cluster: MergeCluster;
  private readonly work: RepairWork<T>;
  private readonly isUnthrottled: () => boolean;

  constructor(
    cluster: MergeCluster,
    self: NodeId,
    work: RepairWork<T>,
    isUnthrottled: () => boolean,
  ) {
    const { world, nodeIds } = cluster;
    super("repair", {
      self,
      inner: { name: "none", step: () => [] },
      files: new SimFiles(),
      rng: prng(world.eventCount),
      members: () => nodeIds,
      monotonicMs: () => world.nowMs,
      isDiskPaused: () => false,
    });
    this.cluster = cluster;
    this.work = work;
    this.isUnthrottled = isUnthrottled;
  }

  protected override start(): void {
    const run = new RepairRun(this, {
      config: () => this.cluster.config(this.self),
      read: (work) => work(this.keyedSnapshot()),
      write: (batch) => this.write(batch),
      isUnthrottled: this.isUnthrottled,
    });
    this.result = spawn(this.work(run, (work) => this.exclusively(work)));
    this.result.onDone(() => this.emit({ kind: "done", body: { kind: "storage.noted" } }));
  }

  protected override serve(): boolean {
    return false;
  }

  private keyedSnapshot(): KeyedSnapshot {
    const disk = this.cluster.world.diskOf(this.self);
    return Object.assign(new DiskSnapshot(disk, this.self), {
      *logKeys(from: Uint8Array) {
        for (const [key] of treeIterate(disk.dbs.log, from)) yield key;
      },
    });
  }

  private *write(batch: Parameters<RepairRun["write"]>[0]): Task {
    if (batch.length > 0 && !(yield* this.commit("log", batch)))
      throw new EngineError("STORE_FULL", `the disk of ${this.self} is full`);
  }

  private *exclusively<Result>(work: Task<Result>): Task<Result> {
    this.others = "unwanted";
    yield* sleep(this, 1, "exclusive");
    return yield* work;
  }
}

/** Starts a repair task as a process on the node. The process ends when the task does. */
export function startRepair<T>(
  cluster: MergeCluster,
  id: NodeId,
  work: RepairWork<T>,
  isUnthrottled: () => boolean,
): { readonly host: RepairHost<T>; readonly process: MergeProcess } {
  const host = new RepairHost(cluster, id, work, isUnthrottled);
  const core = host as unknown as MergeProcess["core"];
  return { host, process: cluster.world.startProcess(id, REPAIR_PROCESS, core) };
}

/**
 * Runs the world until the work has ended, and returns its result. Throws what the work throws, or
 * UNAVAILABLE if the node fails first.
 */
export function runRepair<T>(cluster: MergeCluster, id: NodeId, work: RepairWork<T>): T {
  const { world } = cluster;
  const { host, process } = startRepair(cluster, id, work, () => true);
  for (const endMs = world.nowMs + LIMIT_MS; process.end === null; world.step()) {
    if (host.others === "unwanted") {
      for (const each of [...world.live()])
        if (each.node === id && each !== process && each.name !== "register") world.kill(each);
      host.others = "stopped";
    }
    if ((world.nextMs() ?? Number.POSITIVE_INFINITY) > endMs) world.kill(process);
  }
  if (process.end.kind !== "done" || host.result === null)
    throw new EngineError("UNAVAILABLE", `${id} stopped before its repair had ended`);
  if (host.others === "stopped") world.startNode(id);
  return host.result.result();
}
