/**
 * Counts the bytes of request bodies that a node has received and not yet admitted, over all its
 * threads (docs/design/s3.md). The first bytes of a body arrive with its head, so they cannot be left
 * in the kernel.
 */
import { gauge, type Metric, metric } from "../../http/metrics.ts";
import { leaf, xmlResponse } from "../../s3/api/body/xml.ts";
import { slowDown } from "../../s3/api/errors.ts";
import type { S3Response } from "../../s3/api/request.ts";

/** Large bodies may fill only this part of the backlog, so that small ones do not wait behind them. */
const LARGE_SHARE = 0.75;
const [BYTES, REFUSED_COUNT] = [0, 1];

/** A backlog as it is passed between threads. */
export type SharedBacklog = { readonly cells: BigInt64Array; readonly bytesMax: number };

export const newSharedBacklog = (bytesMax: number): SharedBacklog => ({
  cells: new BigInt64Array(new SharedArrayBuffer(2 * BigInt64Array.BYTES_PER_ELEMENT)),
  bytesMax,
});

export class Backlog {
  readonly shared: SharedBacklog;

  constructor(shared: SharedBacklog) {
    this.shared = shared;
  }

  get bytes(): number {
    return Number(Atomics.load(this.shared.cells, BYTES));
  }

  metrics(): Metric[] {
    const refusedCount = Number(Atomics.load(this.shared.cells, REFUSED_COUNT));
    return [
      gauge("cairn_s3_backlog_bytes", "Bytes of requests that wait for their turn.", this.bytes),
      metric(
        "counter",
        "cairn_s3_backlog_refusals_total",
        "Requests that got SlowDown because the backlog was full.",
        [{ value: refusedCount }],
      ),
    ];
  }

  /** Adds a new request's bytes if they fit, and returns whether they did. */
  admit(bytes: number, isSmall: boolean): boolean {
    const { cells, bytesMax } = this.shared;
    const hasRoom = this.bytes + bytes <= (isSmall ? 1 : LARGE_SHARE) * bytesMax;
    if (hasRoom) this.add(bytes);
    else Atomics.add(cells, REFUSED_COUNT, 1n);
    return hasRoom;
  }

  /** Adds bytes that have arrived already, or with a negative number removes some. */
  add(bytes: number): void {
    Atomics.add(this.shared.cells, BYTES, BigInt(bytes));
  }
}

export function backlogFullResponse(): S3Response {
  const { code, message, status, extras } = slowDown();
  const response = xmlResponse("Error", leaf("Code", code), leaf("Message", message));
  return { ...response, status, headers: { ...response.headers, ...extras.headers } };
}
