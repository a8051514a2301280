/**
 * Where the simulator runs the tasks of `operations`: one run of a node's daemon, or the operator's
 * machine. Its timers are items of the world's agenda, so it adds no event to a world that does not
 * use it. They wait while the node is paused, and never fire once the daemon has ended.
 */

import type { NodeId } from "../../base/ids.ts";
import { Future, spawn, type Task } from "../../host/task.ts";
import type { Clock } from "../../operations/deps.ts";
import type { PaxosWorld } from "../paxos/world.ts";
import { monotonicMsOf } from "../world/clocks.ts";
import { withMark } from "../world/trace.ts";

export const OPERATOR = "operator" as NodeId;

export class SimMachine implements Clock {
  readonly self: NodeId;
  readonly world: PaxosWorld;
  /** The number of the daemon's process. Null for the operator's machine, which never fails. */
  readonly process: number | null;
  /** The number of tasks that have started and not ended. A world takes no checkpoint while there is one. */
  taskCount = 0;

  constructor(world: PaxosWorld, daemon: { readonly id: number; readonly node: NodeId } | null) {
    this.world = world;
    this.self = daemon?.node ?? OPERATOR;
    this.process = daemon?.id ?? null;
  }

  get isAlive(): boolean {
    return this.process === null || this.world.alive(this.process) !== null;
  }

  readonly monotonicMs = (): number =>
    this.process === null
      ? this.world.nowMs
      : monotonicMsOf(this.world.node(this.self), this.world.nowMs);

  readonly timeMs = (): number => {
    const { world } = this;
    const skewMs = this.process === null ? 0 : world.node(this.self).clockSkewMs;
    return world.epochMs + world.nowMs + skewMs;
  };

  readonly timer = (ms: number, name: string, work: () => void): (() => void) =>
    this.after(Math.ceil(ms / this.clockRate), `${this.self}: timer ${name}`, work);

  /** Runs the work in an event of its own, after `ms` of virtual time. `line` is for the trace. */
  after(ms: number, line: string, work: () => void): () => void {
    const { agenda, trace } = this.world;
    const { process } = this;
    const task = { kind: "task" as const, process, line, work, cause: trace.causes.current };
    const entry = agenda.push(ms, task);
    return () => {
      agenda.cancel(entry);
      // Disable the task too, since a paused or slow node may have rescheduled it under another entry.
      task.work = () => {};
    };
  }

  /** Starts a task in an event of its own. The future never completes if the daemon ends first. */
  start<T>(name: string, task: Task<T>): Future<T> {
    const ended = new Future<T>();
    this.taskCount++;
    this.after(0, `${this.self}: ${name}`, () => {
      const running = spawn(task);
      running.onDone(() => {
        this.taskCount--;
        try {
          ended.resolve(running.result());
        } catch (error) {
          ended.reject(error);
        }
      });
    });
    return ended;
  }

  readonly mark = (name: string, text: string): void => {
    const { trace } = this.world;
    trace.mark(name);
    if (trace.recording) trace.say(withMark(`${this.self}: ${text}`, name));
  };

  private get clockRate(): number {
    return this.process === null ? 1 : this.world.node(this.self).clockRate;
  }
}
