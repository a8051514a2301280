/**
 * Counts client requests and how long each took until its response began, for `/metrics`.
 */

import { EngineError } from "../../base/errors.ts";
import { REQUEST_SERVICES, type RequestService } from "../../health/overview.ts";
import { METRICS, type Metric } from "../../http/metrics.ts";

/** Upper bounds of the histogram's buckets. */
const BOUNDS_SECONDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];

type Answered = { readonly status: number };

class Times {
  /** The count of each histogram bucket, plus one for overflow. The counts are not cumulative. */
  readonly counts = new Float64Array(BOUNDS_SECONDS.length + 1);
  seconds = 0;
  failed = 0;

  add(startMs: number, status: number): void {
    const seconds = (performance.now() - startMs) / 1_000;
    let at = 0;
    while (seconds > (BOUNDS_SECONDS[at] ?? Number.POSITIVE_INFINITY)) at++;
    this.counts[at] = (this.counts[at] ?? 0) + 1;
    this.seconds += seconds;
    if (status >= 500) this.failed++;
  }
}

export class RequestTimes {
  private readonly times = { kv: new Times(), log: new Times(), s3: new Times() };

  /** Runs a handler and records its latency, unless it returns no response. */
  async timed<Answer extends Answered | null>(
    service: RequestService,
    answer: () => Answer | Promise<Answer>,
  ): Promise<Answer> {
    const startMs = performance.now();
    try {
      const answered = await answer();
      if (answered !== null) this.times[service].add(startMs, answered.status);
      return answered;
    } catch (error) {
      this.times[service].add(startMs, error instanceof EngineError ? error.row.http : 500);
      throw error;
    }
  }

  metrics(): Metric[] {
    const histogramOf = (service: RequestService): Metric["samples"] => {
      const { counts, seconds } = this.times[service];
      let total = 0;
      const buckets = Array.from(counts, (count, at) => {
        total += count;
        const le = String(BOUNDS_SECONDS[at] ?? "+Inf");
        return { suffix: "_bucket", labels: { service, le }, value: total };
      });
      return [
        ...buckets,
        { suffix: "_sum", labels: { service }, value: seconds },
        { suffix: "_count", labels: { service }, value: total },
      ];
    };
    return [
      {
        name: METRICS.requestSeconds,
        type: "histogram",
        help: "Time from a client's request to the start of its response.",
        samples: REQUEST_SERVICES.flatMap(histogramOf),
      },
      {
        name: METRICS.requestErrors,
        type: "counter",
        help: "Client requests that were answered with a 5xx status.",
        samples: REQUEST_SERVICES.map((service) => ({
          labels: { service },
          value: this.times[service].failed,
        })),
      },
    ];
  }
}
