/**
 * What one run of a rehearsal found, as data and as lines (docs/design/simulator.md).
 */

import { pluralized } from "../../base/text.ts";
import type { DataLoss } from "../../sim/probes/client.ts";

export type Outage = {
  readonly service: string;
  /** The longest time that the service's client waited for an acknowledged write. */
  readonly longestMs: number;
  readonly staysDown: boolean;
};

/** A fact of the real cluster that its world lacks, and on which a run depends. */
export type Assumption = {
  readonly text: string;
  /** Whether the simulation assumed the better case, so that its failures would also happen in reality. */
  readonly isOptimistic: boolean;
};

export type RunVerdict = {
  readonly outages: readonly Outage[];
  /** Whether the real cluster has a slow part, which its world lacks. */
  readonly hasSlowPart?: boolean;
  readonly losses: readonly DataLoss[];
  /** The invariants that the cores or the checkers found broken. */
  readonly violations: readonly string[];
  /** The run's assumptions. A run that has any is not `ok`. */
  readonly assumptions: readonly Assumption[];
  /** What the run did not check: steps left to the operator, and gaps on which no step depends. */
  readonly unchecked: readonly string[];
};

export const secondsText = (ms: number): string =>
  ms === 0 ? "none" : `${(ms / 1_000).toFixed(1)} s`;

export const outageText = ({ longestMs, staysDown }: Outage): string =>
  staysDown ? "stays down" : secondsText(longestMs);

export const lossText = ({ service, noun, count, why }: DataLoss): string =>
  `${service} lost ${pluralized(count, noun)}: ${why}`;

export function verdictLines(verdict: RunVerdict): string[] {
  const { outages, losses, violations, assumptions, unchecked } = verdict;
  return [
    `longest outages: ${outages.map((each) => `${each.service} ${outageText(each)}`).join(", ")}`,
    ...losses.map(lossText),
    ...assumptions.map(({ text }) => `not known: ${text}`),
    ...unchecked.map((text) => `not checked: ${text}`),
    ...(losses.length + violations.length === 0 ? ["no loss in this run"] : []),
  ];
}
