/**
 * Counts the bytes of request bodies that a node has received and not yet admitted, over all its
 * threads (docs/design/s3.md). The first bytes of a body arrive with its head, so they cannot be left
 * in the kernel. It also sums up the threads' waiting and refused transfers.
 */

import type { Host } from "../../host/host.ts";
import { gauge, type Metric, metric } from "../../http/metrics.ts";
import { leaf, xmlResponse } from "../../s3/api/body/xml.ts";
import type { TransitObserver } from "../../s3/api/data/transit.ts";
import { slowDown } from "../../s3/protocol/errors.ts";
import type { S3Response } from "../../s3/protocol/request.ts";

/** Large bodies may fill only this part of the backlog, so that small ones do not wait behind them. */
const LARGE_SHARE = 0.75;
const [BYTES, WAITING_COUNT, REFUSED_COUNT] = [0, 1, 2];

/** A backlog as it is passed between threads. */
export type SharedBacklog = { readonly cells: BigInt64Array; readonly bytesMax: number };

export const newSharedBacklog = (bytesMax: number): SharedBacklog => ({
  cells: new BigInt64Array(new SharedArrayBuffer(3 * BigInt64Array.BYTES_PER_ELEMENT)),
  bytesMax,
});

export class Backlog implements TransitObserver {
  readonly shared: SharedBacklog;
  private readonly mark: Host["mark"];

  constructor(shared: SharedBacklog, mark: Host["mark"]) {
    this.mark = mark;
    this.shared = shared;
  }

  get bytes(): number {
    return this.read(BYTES);
  }

  metrics(): Metric[] {
    return [
      gauge("cairn_s3_backlog_bytes", "Bytes of requests that wait for their turn.", this.bytes),
      gauge(
        "cairn_s3_transfers_waiting",
        "Uploads and downloads that wait for memory.",
        this.read(WAITING_COUNT),
      ),
      metric(
        "counter",
        "cairn_s3_transfers_refused_total",
        "Requests that got SlowDown because the memory for transfers was in use.",
        [{ value: this.read(REFUSED_COUNT) }],
      ),
    ];
  }

  /**
   * Adds a request's bytes if they fit, and returns whether they did. Its `earlierBytes` do not count
   * against it, so that a long list of keys passes however small the backlog is.
   */
  admit(bytes: number, isSmall: boolean, earlierBytes = 0): boolean {
    const bytesMax = (isSmall ? 1 : LARGE_SHARE) * this.shared.bytesMax;
    const hasRoom = this.bytes - earlierBytes + bytes <= bytesMax;
    if (hasRoom) this.add(bytes);
    else this.refused();
    return hasRoom;
  }

  addWaiting(count: number): void {
    Atomics.add(this.shared.cells, WAITING_COUNT, BigInt(count));
  }

  refused(): void {
    Atomics.add(this.shared.cells, REFUSED_COUNT, 1n);
    this.mark(
      "table.slow-down",
      "the memory for transfers is in use; it follows the node's memory limit, or [s3] transitBytes",
    );
  }

  /** Adds bytes that have arrived already, or with a negative number removes some. */
  add(bytes: number): void {
    Atomics.add(this.shared.cells, BYTES, BigInt(bytes));
  }

  private read(cell: number): number {
    return Number(Atomics.load(this.shared.cells, cell));
  }
}

export function backlogFullResponse(): S3Response {
  const { code, message, status, extras } = slowDown();
  const response = xmlResponse("Error", leaf("Code", code), leaf("Message", message));
  return { ...response, status, headers: { ...response.headers, ...extras.headers } };
}
