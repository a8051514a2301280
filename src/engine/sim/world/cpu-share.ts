/**
 * Models a node that gets only a share of a core. As under a CPU quota, the node runs at the start of
 * each period and stands still for the rest. The periods of different nodes are out of step.
 */
import type { NodeId } from "../../base/ids.ts";

const PERIOD_MS = 300;
const STAGGER_MS = 110;

/** Returns the first time from `atMs` on at which the node runs. */
export function nextRunMs(node: NodeId, cpuPercent: number, atMs: number): number {
  const intoPeriodMs = (atMs + node.charCodeAt(node.length - 1) * STAGGER_MS) % PERIOD_MS;
  return intoPeriodMs < (PERIOD_MS * cpuPercent) / 100 ? atMs : atMs - intoPeriodMs + PERIOD_MS;
}

/** Returns how late a timer is on average. */
export const meanDelayMs = (cpuPercent: number): number =>
  (PERIOD_MS * (1 - cpuPercent / 100) ** 2) / 2;
