/**
 * Follows a replay. It notes which events are messages between nodes or disk syncs, whose work they are, and
 * at which event each command is answered.
 */

import type { OpenRequest } from "../../sim/world/requests.ts";
import type { ReplayWatcher } from "../../sim/world/trace.ts";
import type { ScenarioSim } from "../verbs/verbs.ts";
import { SYNC_TIMER } from "../waiting/whereabouts.ts";
import { isCommand } from "./chain.ts";
import { Origins } from "./origins.ts";
import { RecentMap } from "./recent-map.ts";

/** `name` is the kind of a message, or the node of a sync. */
export type Expense = {
  readonly kind: "message" | "sync";
  readonly name: string;
  readonly bytes: number;
};

export class ExpenseWatcher implements ReplayWatcher {
  readonly isDone = false;
  readonly expenses = new RecentMap<number, Expense>();
  readonly origins: Origins;
  /** The last event of each command, or the one that answers what it has only started. */
  readonly answeredAt = new RecentMap<number, number>();
  private readonly world: ScenarioSim["world"];
  private readonly open: ScenarioSim["open"];
  /** The requests that each command has left open. */
  private readonly started = new Map<number, readonly OpenRequest[]>();
  private command = 0;
  private lastBefore: number;
  private pending: Expense | null = null;

  constructor({ world, open }: ScenarioSim) {
    this.open = open;
    this.world = world;
    this.origins = new Origins(world);
    this.lastBefore = world.trace.causes.last;
  }

  take(item: Parameters<ReplayWatcher["take"]>[0]): void {
    const { kind, frame, process, timer = "" } = item;
    this.origins.take(item);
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
    if (first !== null && isCommand(first)) this.command = first.number;
    const own = this.open.requests().filter(({ event }) => event >= this.command);
    this.started.set(this.command, own);
    this.answeredAt.delete(this.command);
    for (const [command, requests] of this.started) {
      if (requests.some((each) => each.isOpen())) continue;
      this.answeredAt.set(command, causes.last);
      this.started.delete(command);
    }
    this.origins.cut();
    this.lastBefore = causes.last;
    this.pending = null;
  }

  carry(): void {}

  defer(): void {}
}
