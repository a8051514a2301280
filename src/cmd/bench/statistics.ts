/**
 * Statistics for benchmarks: the number of rounds, medians, percentiles and rounding for display.
 * Comparison with targets happens elsewhere.
 */

export const roundToHundredths = (value: number): number => Math.round(value * 100) / 100;

/** The median is 0 for no values, and the mean of the middle two for an even count. */
export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  return ((sorted[(sorted.length - 1) >> 1] ?? 0) + (sorted[sorted.length >> 1] ?? 0)) / 2;
}

export type LatencyPercentiles = { readonly p50Ms: number; readonly p99Ms: number };

/** Nearest-rank percentiles of durations in milliseconds, rounded to three decimals. */
export function latencyPercentiles(valuesMs: readonly number[]): LatencyPercentiles {
  const sorted = valuesMs.toSorted((a, b) => a - b);
  const at = (share: number): number =>
    Math.round((sorted[Math.max(0, Math.ceil(sorted.length * share) - 1)] ?? 0) * 1_000) / 1_000;
  return { p50Ms: at(0.5), p99Ms: at(0.99) };
}

export const fromOption = {
  name: "from",
  type: "string",
  value: "DIR",
  description: "measure a copy of this stopped cluster of `up`, instead of an empty one",
} as const;

export const roundsOption = {
  name: "rounds",
  type: "count",
  value: "N",
  description: "rounds, each on a fresh cluster",
} as const;
