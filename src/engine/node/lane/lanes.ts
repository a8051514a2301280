/**
 * Manages a node's lanes (worker threads) of one kind from the main thread (docs/design/lanes.md). Each
 * starts on first use. A failure in any of them stops the node.
 */

import type { Worker } from "node:worker_threads";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { NodeConfig } from "../../config/config.ts";
import type { Pipe } from "../../host/pipe.ts";
import { toPromise } from "../../host/task.ts";
import { startThread } from "../../os/self.ts";
import type { DataDisks } from "../data-disks/data-disks.ts";
import { describeFailure } from "../driver.ts";
import type { AssignedDisk } from "../host/lane-disks.ts";
import { clientMemoryTotals } from "../http/client-memory.ts";
import type { ClientTrust } from "../http/tls-sessions.ts";
import type { MovedChannel } from "../link/channel.ts";
import type { LaneCalls, LaneKind, LaneStart, MainThreadCalls } from "./protocol.ts";
import { ThreadChannel } from "./thread-channel.ts";

export type LaneHooks = Pick<MainThreadCalls, "ask" | "mark" | "logAccess"> & {
  halt(error: EngineError): void;
  readonly dataDisks: DataDisks;
};

export class Lane {
  readonly number: number;
  readonly channel: ThreadChannel;
  readonly pipe: Pipe<LaneCalls>;
  private readonly worker: Worker;
  private readonly ended = Promise.withResolvers<void>();
  private isClosing = false;

  constructor(start: LaneStart, hooks: LaneHooks) {
    const fail = (error: EngineError): void => {
      this.channel.close(error);
      if (!this.isClosing) hooks.halt(error);
    };
    const name = `${start.duty} lane ${start.number}`;
    this.number = start.number;
    this.worker = startThread("lane/thread", name, { ...start, memory: clientMemoryTotals() });
    this.worker.on("error", (error) => {
      const { code, detail } = describeFailure(error);
      fail(new EngineError(code, detail));
    });
    this.worker.on("exit", () => {
      const code = this.isClosing ? "NOT_READY" : "FAILED";
      fail(new EngineError(code, `${name} has ended`));
      this.ended.resolve();
    });
    this.channel = new ThreadChannel(this.worker);
    this.pipe = this.channel.pipe("lane");
    this.pipe.serve<MainThreadCalls>({
      ask: hooks.ask,
      mark: hooks.mark,
      logAccess: hooks.logAccess,
      diskFailed: (key, reason) => hooks.dataDisks.failed(key, reason),
      halt: (code, detail) => hooks.halt(new EngineError(code, detail)),
    });
  }

  /** Hands a peer connection to the worker. Resolves when the connection or the worker ends. */
  takeLink(link: MovedChannel): Promise<void> {
    return toPromise(this.pipe.call("takeLink", link)).catch(() => {});
  }

  /** Stops the worker. Resolves when its thread has ended, so that nothing uses the node's files any more. */
  close(): Promise<void> {
    this.isClosing = true;
    this.pipe.notify("close");
    return this.ended.promise;
  }
}

export class Lanes {
  private readonly duty: LaneKind;
  private readonly node: NodeConfig;
  private readonly hooks: LaneHooks;
  private readonly running = new Map<number, Lane>();
  private isClosing = false;

  constructor(duty: LaneKind, node: NodeConfig, hooks: LaneHooks) {
    this.duty = duty;
    this.node = node;
    this.hooks = hooks;
    hooks.dataDisks.listen(() => {
      for (const { pipe, number } of this.running.values())
        pipe.notify("setDisks", this.disksOf(number));
    });
  }

  /** Returns the first worker. Throws NOT_READY if the node began to stop before that worker started. */
  get first(): Lane {
    const lane = this.laneAt(0);
    if (lane === null) throw new EngineError("NOT_READY", "this node is stopping");
    return lane;
  }

  /** Returns a worker, starting it if needed, or null if it is over the limit or may no longer start. */
  laneAt(number: number): Lane | null {
    const countMax = this.duty === "chunks" ? this.node.chunkLanes : this.node.lanes;
    const mayStart = !this.isClosing && number < countMax;
    return this.running.get(number) ?? (mayStart ? this.start(number) : null);
  }

  /** Notifies all workers that members have changed in the config. */
  relink(changed: readonly NodeId[]): void {
    for (const { pipe } of this.running.values())
      pipe.notify("setMembers", this.node.members, changed);
  }

  passSettings(): void {
    for (const { pipe } of this.running.values())
      pipe.notify("setSettings", this.node.s3, this.node.volumes);
  }

  trustClients(trust: ClientTrust): void {
    for (const { pipe } of this.running.values()) pipe.notify("trustClients", trust);
  }

  async close(): Promise<void> {
    this.isClosing = true;
    await Promise.all(this.running.values().map((lane) => lane.close()));
  }

  private disksOf(lane: number): AssignedDisk[] {
    return this.duty === "reads" ? [] : this.hooks.dataDisks.usesOf(this.duty, lane);
  }

  private start(number: number): Lane {
    const { dir, clusterId, self, members, seed, s3, volumes, nbdAllowPlain } = this.node;
    const counts = { lanes: this.node.lanes, chunkLanes: this.node.chunkLanes };
    const config = { dir, clusterId, self, members, seed, s3, volumes, nbdAllowPlain, ...counts };
    const { duty, hooks } = this;
    const lane = new Lane({ duty, number, config, disks: this.disksOf(number) }, hooks);
    this.running.set(number, lane);
    return lane;
  }
}
