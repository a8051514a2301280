/**
 * Defines metrics, and renders and parses Prometheus's text format.
 */
import { type HttpAnswer, textAnswer } from "./types.ts";

export type Metric = {
  readonly name: string;
  readonly type: "counter" | "gauge" | "histogram";
  readonly help: string;
  readonly samples: readonly {
    /** In a histogram: `_bucket`, `_sum` or `_count`. */
    readonly suffix?: string;
    readonly labels?: Readonly<Record<string, string>>;
    readonly value: number;
  }[];
};

/** The metrics that Cairn itself reads, also from nodes of the previous release. */
export const METRICS = {
  memoryBytes: "cairn_memory_bytes",
  damaged: "cairn_damaged",
  diskLow: "cairn_disk_low",
  diskFull: "cairn_disk_full",
  diskStalled: "cairn_disk_stalled",
  dataDiskStalled: "cairn_data_disk_stalled",
  diskFreeBytes: "cairn_disk_free_bytes",
  diskSizeBytes: "cairn_disk_size_bytes",
  diskFreeInodes: "cairn_disk_free_inodes",
  diskInodes: "cairn_disk_inodes",
  logStalled: "cairn_log_stalled",
  requestSeconds: "cairn_request_duration_seconds",
  requestErrors: "cairn_request_errors_total",
  s3Listening: "cairn_s3_listening",
  s3Requests: "cairn_s3_requests_total",
  chunkIoBytes: "cairn_chunk_io_bytes_total",
  chunkBytes: "cairn_chunk_bytes",
  chunkStoredBytes: "cairn_chunk_stored_bytes",
  chunkStoreFull: "cairn_chunk_store_full",
  chunksLost: "cairn_chunks_lost",
  chunkCopiesMissing: "cairn_chunk_copies_missing",
  chunkCopiesNotAdded: "cairn_chunk_copies_not_added",
  chunksUnchecked: "cairn_chunks_unchecked",
  chunksRefilling: "cairn_chunks_refilling",
  refillRatio: "cairn_refill_progress_ratio",
  refillRemaining: "cairn_refill_remaining_seconds",
} as const;
export type MetricName = (typeof METRICS)[keyof typeof METRICS];

export const metric = (
  type: Metric["type"],
  name: string,
  help: string,
  samples: Metric["samples"],
): Metric => ({ name, type, help, samples });

export const gauge = (name: string, help: string, value: number | boolean): Metric =>
  metric("gauge", name, help, [{ value: Number(value) }]);

export const metricsAnswer = (metrics: readonly Metric[]): HttpAnswer =>
  textAnswer(200, "text/plain; version=0.0.4; charset=utf-8", metricsText(metrics));

/** Renders metrics in Prometheus's text format. */
export function metricsText(metrics: readonly Metric[]): string {
  const lines = metrics.flatMap(({ name, type, help, samples }) => [
    `# HELP ${name} ${help}`,
    `# TYPE ${name} ${type}`,
    ...samples.map(
      ({ suffix = "", labels = {}, value }) => `${name}${suffix}${labelText(labels)} ${value}`,
    ),
  ]);
  return `${lines.join("\n")}\n`;
}

function labelText(labels: Readonly<Record<string, string>>): string {
  const pairs = Object.entries(labels).map(
    ([name, value]) =>
      `${name}="${value.replace(/[\\"\n]/g, (char) => (char === "\n" ? "\\n" : `\\${char}`))}"`,
  );
  return pairs.length === 0 ? "" : `{${pairs.join(",")}}`;
}

/**
 * The sum of a metric's samples in Prometheus text, or null if none is a number. With `label`, only
 * samples with a label value of that prefix count.
 */
export function metricSum(
  text: string,
  name: MetricName | `${MetricName}_${"sum" | "count"}`,
  label?: string,
): number | null {
  const values = (text.match(new RegExp(`^${name}[ {].*`, "gm")) ?? [])
    .filter((line) => label === undefined || line.includes(`="${label}`))
    .map((line) => Number.parseFloat(line.slice(line.lastIndexOf(" "))))
    .filter(Number.isFinite);
  return values.length === 0 ? null : values.reduce((sum, value) => sum + value);
}
