/**
 * The clock and the timers of a simulated node through a suspend. As on Linux, the timers and
 * CLOCK_MONOTONIC stand still, while CLOCK_BOOTTIME and the wall clock go on.
 */
import { leaseClock } from "../../base/clock.ts";
import type { Agenda } from "./agenda.ts";
import type { AgendaItem, Process, SimNode } from "./process.ts";

export type NodeClock = Pick<
  SimNode<never, never, never, never>,
  "clockRate" | "suspendedAtMs" | "sleptMs"
>;

/** Returns what the node reads as `monotonicMs` at this virtual time. */
export function monotonicMsOf(node: NodeClock, nowMs: number): number {
  const readMs =
    leaseClock() === "CLOCK_BOOTTIME" ? nowMs : (node.suspendedAtMs ?? nowMs) - node.sleptMs;
  return readMs * node.clockRate;
}

/** Postpones a process's timers: those on the agenda, and those that are `parked` because they came due. */
export function postponeTimers<In, Ans>(
  { id, timers }: Pick<Process<In, Ans, never, never>, "id" | "timers">,
  byMs: number,
  agenda: Agenda<AgendaItem<In, Ans>>,
  parked: readonly { atMs: number; readonly item: AgendaItem<In, Ans> }[],
): void {
  const isTimer = (item: AgendaItem<In, Ans>): boolean =>
    (item.kind === "timer" || item.kind === "task") && item.process === id;
  for (const each of parked) if (isTimer(each.item)) each.atMs += byMs;
  agenda.postpone(isTimer, byMs);
  for (const [name, { armed, atMs }] of timers) timers.set(name, { armed, atMs: atMs + byMs });
}
