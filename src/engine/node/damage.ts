/**
 * The damage that a node has found on its own disk and not yet repaired. Whoever finds damage
 * reports it here, and clears it after the repair. The node's output, `/health`, `/status` and
 * `/metrics` all show this one list (docs/operations.md). It repairs nothing itself.
 */

import type { Damage } from "../http/health.ts";
import type { Metric } from "../http/metrics.ts";
import { DAMAGE_PARTS, damagedMetric } from "../operations/report.ts";
import type { LineLogger } from "./events/event-log.ts";

export type DamagePart = Damage["part"];
export type DamageReport = Omit<Damage, "foundAt">;

export class DamageRegistry {
  private readonly logLine: LineLogger;
  /** The current report for each component, so the list is bounded however many rows are damaged. */
  private readonly current = new Map<DamagePart, Damage>();
  private readonly foundCounts = new Map<DamagePart, number>();

  constructor(logLine: LineLogger) {
    this.logLine = logLine;
  }

  /**
   * Records damage in the store, journal or log. Logs only new damage or changed repair advice, so it
   * may be called for every failed read.
   */
  report(report: DamageReport): void {
    const { part, detail, repair, isRepairing } = report;
    const before = this.current.get(part);
    this.current.set(part, { ...report, foundAt: before?.foundAt ?? new Date().toISOString() });
    if (before === undefined) this.foundCounts.set(part, (this.foundCounts.get(part) ?? 0) + 1);
    if (before?.isRepairing === isRepairing && before.repair === repair) return;
    const source = part === "journal" ? "memory" : "the other nodes";
    const next = isRepairing ? `repairing it from ${source}` : `run \`${repair}\``;
    this.logLine(`the ${part} is damaged: ${detail}; ${next}`, "error");
  }

  /** Records that the store, journal or log is repaired. Does nothing if it was not damaged. */
  clear(part: DamagePart): void {
    if (this.current.delete(part)) this.logLine(`the ${part} is repaired`, "info");
  }

  has(part: DamagePart): boolean {
    return this.current.has(part);
  }

  list(): readonly Damage[] {
    return [...this.current.values()];
  }

  metrics(): readonly Metric[] {
    return [
      damagedMetric(this.list()),
      {
        name: "cairn_damage_found_total",
        type: "counter",
        help: "How often damage was found in this part of the node's disk.",
        samples: DAMAGE_PARTS.map((part) => ({
          labels: { part },
          value: this.foundCounts.get(part) ?? 0,
        })),
      },
    ];
  }
}
