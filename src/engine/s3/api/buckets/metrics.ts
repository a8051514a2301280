/**
 * The metrics of each bucket (docs/reference/metrics.md). Only buckets that exist get series, and only so
 * many of them, so that no client can fill a Prometheus.
 */
import { EngineError, unlessFailed } from "../../../base/errors.ts";
import { sleep } from "../../../host/host.ts";
import { spawn, type Task } from "../../../host/task.ts";
import { gauge, type Metric, metric } from "../../../http/metrics.ts";
import type { S3Deps } from "../../chunks/deps.ts";
import { bucketRow, keyParts, prefixes, type Usage } from "../../metadata/schema.ts";
import { countNextRows, INITIAL_USAGE, usageOf, usedBytesOf } from "../../metadata/usage.ts";
import { findBucket } from "../call.ts";

const METERED_BUCKETS_MAX = 500;
/** The label of the requests for all further buckets. No bucket can have this name. */
const OTHERS = "(others)";
const STEP_PAUSE_MS = 5;
/** The pause between two counts is this many times as long as the last one took. */
const REST_FACTOR = 20;

type Counts = Record<"read" | "write" | "4xx" | "5xx", number>;

/** This node's requests and errors by bucket. */
export class BucketRequests {
  private readonly counts = new Map<string, Counts>();

  count(bucket: string, method: string, status: number): void {
    const hasRoom = this.counts.size < METERED_BUCKETS_MAX || this.counts.has(bucket);
    const counts = this.counts.getOrInsertComputed(hasRoom ? bucket : OTHERS, noCounts);
    counts[method === "GET" || method === "HEAD" ? "read" : "write"]++;
    if (status >= 400) counts[status < 500 ? "4xx" : "5xx"]++;
  }

  /** With `deps`, it first forgets the buckets that were deleted. */
  metrics(deps: Pick<S3Deps, "read"> | null): Metric[] {
    for (const name of this.counts.keys())
      if (name !== OTHERS && deps?.read((rows) => findBucket(rows, name)) === null)
        this.counts.delete(name);
    const samples = (label: string, ...names: (keyof Counts)[]): Metric["samples"] =>
      [...this.counts].flatMap(([bucket, counts]) =>
        names.map((name) => ({ labels: { bucket, [label]: name }, value: counts[name] })),
      );
    return [
      metric(
        "counter",
        "cairn_s3_bucket_requests_total",
        "Requests for each bucket.",
        samples("kind", "read", "write"),
      ),
      metric(
        "counter",
        "cairn_s3_bucket_errors_total",
        "Those of them that got an error.",
        samples("status", "4xx", "5xx"),
      ),
    ];
  }
}

const noCounts = (): Counts => ({ read: 0, write: 0, "4xx": 0, "5xx": 0 });

/**
 * The sizes of the buckets. One with a quota keeps its own. The others are counted in the background, and
 * only while somebody asks for these metrics.
 */
export class BucketSizes {
  private readonly deps: S3Deps;
  private readonly onBug: (error: unknown) => void;
  private readonly counted = new Map<number, Usage>();
  /** When the next count may begin, which is never while one runs. */
  private nextCountMs = 0;
  /** The store's version when the last whole count began. */
  private countedVersion = -1;

  constructor(deps: S3Deps, onBug: (error: unknown) => void) {
    this.deps = deps;
    this.onBug = onBug;
  }

  metrics(): Metric[] {
    const { deps, counted } = this;
    const found = unlessFailed(() =>
      deps.read((rows) => ({
        version: rows.version,
        page: rows
          .page(prefixes.bucket, prefixes.bucket, METERED_BUCKETS_MAX + 1)
          .map(({ key, value }) => {
            const { id } = bucketRow.decode(value);
            return { bucket: keyParts.name(key), id, kept: usageOf(rows, id) };
          }),
      })),
    );
    if (found == null) return [];
    const buckets = found.page.slice(0, METERED_BUCKETS_MAX);
    const uncounted = buckets.flatMap(({ id, kept }) => (kept?.countedTo === null ? [] : id));
    if (deps.monotonicMs() >= this.nextCountMs && found.version !== this.countedVersion)
      spawn(this.count(uncounted, found.version));
    const samples = (figureOf: (usage: Usage) => number | null): Metric["samples"] =>
      buckets.flatMap(({ bucket, id, kept }) => {
        const usage = kept?.countedTo === null ? kept : counted.get(id);
        const value = usage === undefined ? null : figureOf(usage);
        return value === null ? [] : { labels: { bucket }, value };
      });
    return [
      metric(
        "gauge",
        "cairn_s3_bucket_bytes",
        "The size of each bucket, with old versions and parts.",
        samples(usedBytesOf),
      ),
      metric(
        "gauge",
        "cairn_s3_bucket_objects",
        "The current objects of each bucket.",
        samples(({ current }) => current.count),
      ),
      metric(
        "gauge",
        "cairn_s3_bucket_quota_bytes",
        "The quota of each bucket that has one.",
        samples(({ quotaBytes }) => quotaBytes),
      ),
      gauge(
        "cairn_s3_buckets_left_out",
        `1 while there are more than ${METERED_BUCKETS_MAX} buckets, of which only the first have sizes.`,
        found.page.length > buckets.length,
      ),
    ];
  }

  private *count(ids: readonly number[], version: number): Task {
    const { deps, counted } = this;
    const beganMs = deps.monotonicMs();
    this.nextCountMs = Number.POSITIVE_INFINITY;
    for (const id of counted.keys()) if (!ids.includes(id)) counted.delete(id);
    try {
      for (const id of ids) {
        let usage = INITIAL_USAGE;
        while (usage.countedTo !== null) {
          yield* sleep(deps, usage === INITIAL_USAGE ? 0 : STEP_PAUSE_MS, "count");
          usage = deps.read((rows) => countNextRows(rows, id, "", usage));
        }
        counted.set(id, usage);
      }
      this.countedVersion = version;
    } catch (error) {
      // The next request for the metrics tries again.
      if (!(error instanceof EngineError)) this.onBug(error);
    }
    this.nextCountMs = deps.monotonicMs() + REST_FACTOR * (deps.monotonicMs() - beganMs);
  }
}
