/**
 * A node's lanes, as its main thread sees them (docs/design/lanes.md). The first one starts with the
 * node, and each further one when there is work for it. A failure in any of them stops the node.
 */

import type { Worker } from "node:worker_threads";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Pipe } from "../../host/pipe.ts";
import { promised } from "../../host/task.ts";
import type { NodeConfig } from "../config/config.ts";
import type { Counts } from "../disk/activity.ts";
import { describeFailure } from "../driver.ts";
import type { MovedChannel } from "../link/channel.ts";
import { startThread } from "../os/self.ts";
import { Mail } from "./mail.ts";
import type { LaneStart, OfLane, OfMain } from "./protocol.ts";

export type LaneHooks = Omit<OfMain, "halt"> & {
  halt(error: EngineError): void;
  countsFor(folder: keyof LaneStart["counts"]): Counts;
};

export class Lane {
  readonly number: number;
  readonly mail: Mail;
  readonly pipe: Pipe<OfLane>;
  private readonly worker: Worker;
  private readonly ended = Promise.withResolvers<void>();
  private isClosing = false;

  constructor(start: LaneStart, hooks: LaneHooks) {
    const fail = (error: EngineError): void => {
      this.mail.close(error);
      if (!this.isClosing) hooks.halt(error);
    };
    this.number = start.number;
    this.worker = startThread("lane/thread", `lane ${start.number}`, start);
    this.worker.on("error", (error) => {
      const { code, detail } = describeFailure(error);
      fail(new EngineError(code, detail));
    });
    this.worker.on("exit", () => {
      const code = this.isClosing ? "NOT_READY" : "FAILED";
      fail(new EngineError(code, `lane ${start.number} has ended`));
      this.ended.resolve();
    });
    this.mail = new Mail(this.worker);
    this.pipe = this.mail.pipe("lane");
    this.pipe.serve<OfMain>({
      ask: hooks.ask,
      mark: hooks.mark,
      halt: (code, detail) => hooks.halt(new EngineError(code, detail)),
    });
  }

  /** Ends when the link does, or the lane. */
  takeLink(link: MovedChannel): Promise<void> {
    return promised(this.pipe.call("takeLink", link)).catch(() => {});
  }

  /** Resolves when its thread has ended, so that nothing uses the node's files any more. */
  close(): Promise<void> {
    this.isClosing = true;
    this.pipe.tell("close");
    return this.ended.promise;
  }
}

export class Lanes {
  readonly first: Lane;
  private readonly node: NodeConfig;
  private readonly hooks: LaneHooks;
  private readonly running = new Map<number, Lane>();
  private isClosing = false;

  constructor(node: NodeConfig, hooks: LaneHooks) {
    this.node = node;
    this.hooks = hooks;
    this.first = this.start(0);
  }

  /** Starts the lane if need be. Null if the node may have no such lane. */
  laneAt(number: number): Lane | null {
    const mayStart = !this.isClosing && number < this.node.lanes;
    return this.running.get(number) ?? (mayStart ? this.start(number) : null);
  }

  /** The members have changed in the config. */
  relink(changed: readonly NodeId[]): void {
    for (const { pipe } of this.running.values())
      pipe.tell("setMembers", this.node.members, changed);
  }

  async close(): Promise<void> {
    this.isClosing = true;
    await Promise.all(this.running.values().map((lane) => lane.close()));
  }

  private start(number: number): Lane {
    const { dir, clusterId, self, members, seed, s3, volumes, nbdAllowPlain, lanes } = this.node;
    const config = { dir, clusterId, self, members, seed, s3, volumes, nbdAllowPlain, lanes };
    const counts = {
      volumes: this.hooks.countsFor("volumes"),
      chunks: this.hooks.countsFor("chunks"),
    };
    const lane = new Lane({ number, config, counts }, this.hooks);
    this.running.set(number, lane);
    return lane;
  }
}
