/**
 * Follows a replay from one command on. It notes which events are messages between nodes or disk syncs, and
 * at which event that command is answered.
 */

import type { OpenRequest } from "../../sim/world/requests.ts";
import type { ReplayWatcher } from "../../sim/world/trace.ts";
import type { ScenarioSim } from "../verbs/verbs.ts";
import { SYNC_TIMER } from "../waiting/whereabouts.ts";
import { COMMAND_PREFIX } from "./why.ts";

/** `name` is the kind of a message, or the node of a sync. */
export type Expense = {
  readonly kind: "message" | "sync";
  readonly name: string;
  readonly bytes: number;
};

export class ExpenseWatcher implements ReplayWatcher {
  readonly isDone = false;
  readonly expenses = new Map<number, Expense>();
  /** The last event of the command, or the one that answers what it has only started. Null until then. */
  answeredAt: number | null = null;
  private readonly world: ScenarioSim["world"];
  private readonly command: number;
  private readonly open: ScenarioSim["open"];
  /** The requests that the command has left open. */
  private started: readonly OpenRequest[] = [];
  private isInCommand = false;
  private lastBefore = 0;
  private pending: Expense | null = null;

  constructor({ world, open }: ScenarioSim, command: number) {
    this.open = open;
    this.world = world;
    this.command = command;
  }

  take({ kind, frame, process, timer = "" }: Parameters<ReplayWatcher["take"]>[0]): void {
    const isSync = kind === "flush" || SYNC_TIMER.test(timer);
    const node = isSync ? [...this.world.live()].find(({ id }) => id === process)?.node : undefined;
    if (node !== undefined) this.pending = { kind: "sync", name: node, bytes: 0 };
    if (frame !== undefined && frame.from !== frame.to)
      this.pending = { kind: "message", name: frame.kind, bytes: frame.bytes.length };
  }

  cut(): void {
    const { causes } = this.world.trace;
    const first = causes.at(this.lastBefore + 1);
    if (first !== null && this.pending !== null) this.expenses.set(first.number, this.pending);
    if (first?.text.startsWith(COMMAND_PREFIX) === true)
      this.isInCommand = first.number === this.command;
    if (this.isInCommand)
      this.started = this.open.requests().filter(({ event }) => event >= this.command);
    const isOpen = this.started.some((each) => each.isOpen());
    if (this.isInCommand) this.answeredAt = isOpen ? null : causes.last;
    else if (!isOpen && causes.last > this.command) this.answeredAt ??= causes.last;
    this.lastBefore = causes.last;
    this.pending = null;
  }

  carry(): void {}

  defer(): void {}
}
