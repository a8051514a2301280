/**
 * Formats the progress of refilling a node's disks.
 */
import { roundedDuration } from "../base/text.ts";
import { METRICS, metricSum } from "../http/metrics.ts";

/** The refill's progress as text, which is empty until the node has counted its chunks. */
export function refillText(metrics: Parameters<typeof metricSum>[0]): string {
  const share = metricSum(metrics, METRICS.refillRatio);
  const seconds = metricSum(metrics, METRICS.refillRemaining);
  if (share === null) return "";
  const left = seconds === null ? "" : `, about ${roundedDuration(1_000 * seconds)} left`;
  return ` (${Math.floor(100 * share)}% done${left})`;
}
