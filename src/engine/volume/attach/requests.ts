/**
 * What a gateway holds for its clients: the requests that wait for an answer, and the answered
 * writes that no flush has covered yet. A new owner gets both again. Hot path.
 */
import { BLOCK_BYTES, NO_BODY, type VolumeMap } from "../../wire/volume-messages.ts";
import type { BufferPool } from "../buffer-pool.ts";
import { survivingStamp } from "../map.ts";
import { txnCost } from "../owner/window.ts";
import { compareStamps, laterStamp, NO_STAMP, type Stamp } from "../stamp.ts";
import type { FromGateway } from "../stream.ts";
import type { Connection, IoOperation, WriteOperation } from "./connection.ts";

export type TrackedRequest<Of extends IoOperation = IoOperation> = {
  readonly id: number;
  /** The connection that sent the request, or null for the gateway's own flush. */
  readonly connection: Connection | null;
  readonly operation: Of;
  /** The request's size on the link, in either direction. */
  readonly bytes: number;
  readonly sinceMs: number;
  /** The stream in which the request was last sent, or 0. */
  stream: number;
};
type Answered = TrackedRequest<WriteOperation>;

const SMALL_BYTES = 256;
const stampOf = ({ operation }: Answered): Stamp => operation.stamp ?? NO_STAMP;

/** Whether this is an acknowledged write that a takeover lost, and that is being resent. */
export const isReplay = (request: TrackedRequest): request is Answered =>
  request.operation.kind === "write" && request.operation.stamp !== null;

export class RequestTracker {
  /** The requests that wait for the owner's answer, by ID, oldest first. */
  open = new Map<number, TrackedRequest>();
  /** The bytes of all writes that the gateway retains: unanswered ones, and those answered but not flushed. */
  heldBytes = 0;
  /** The bytes of the writes that are answered but not flushed. */
  keptBytes = 0;
  private kept: Answered[] = [];
  /** The newest transaction up to which this gateway's writes are flushed. */
  private flushed = NO_STAMP;
  private lastId = 0;
  /** The total of held bytes, shared by the gateways of all volumes on this node. */
  private readonly node: { bytes: number };
  private readonly bufferPool: BufferPool;

  constructor(node: { bytes: number }, bufferPool: BufferPool) {
    this.bufferPool = bufferPool;
    this.node = node;
  }

  /** When the oldest acknowledged but unflushed write arrived. */
  get keptSinceMs(): number {
    return this.kept[0]?.sinceMs ?? Number.POSITIVE_INFINITY;
  }

  add(connection: Connection | null, operation: IoOperation, sinceMs: number): TrackedRequest {
    const bytes =
      operation.kind === "write"
        ? txnCost(operation.write.count, operation.write.body)
        : SMALL_BYTES + (operation.kind === "read" ? operation.range.count * BLOCK_BYTES : 0);
    const request = { id: ++this.lastId, connection, operation, bytes, sinceMs, stream: 0 };
    this.open.set(request.id, request);
    if (operation.kind === "write") this.hold(bytes);
    if (operation.kind === "write" && connection !== null) connection.unansweredBytes += bytes;
    return request;
  }

  /** Marks a request as answered. A write that succeeded, with a `stamp`, is retained until it is flushed. */
  end(request: TrackedRequest, stamp: Stamp | null): void {
    const { operation, connection, bytes } = request;
    this.open.delete(request.id);
    if (operation.kind === "flush" && stamp !== null) this.release(stamp);
    if (operation.kind !== "write") return;
    if (connection !== null && operation.stamp === null) connection.unansweredBytes -= bytes;
    if (stamp === null) {
      this.hold(-bytes);
      return;
    }
    operation.stamp = stamp;
    this.kept.push(request as Answered);
    this.keptBytes += bytes;
  }

  /**
   * Moves the retained writes that the takeovers in `history` lost to the front of `open`. Returns
   * false if flushed writes are gone too, which only `volume recover` can cause.
   */
  reopenLost(history: VolumeMap["history"]): boolean {
    const isLost = (stamp: Stamp): boolean =>
      compareStamps(survivingStamp({ history }, stamp), stamp) < 0;
    const lost = this.kept.filter((request) => isLost(stampOf(request)));
    this.keep(this.kept.filter((request) => !isLost(stampOf(request))));
    this.open = new Map([...lost, ...this.open.values()].map((request) => [request.id, request]));
    const isWhole = !isLost(this.flushed);
    // The history drops its oldest epochs, so `flushed` advances with it.
    if (this.flushed.epoch > 0) this.flushed = history.at(-1)?.from ?? NO_STAMP;
    return isWhole;
  }

  /** Queues all unflushed writes for sending again, in their original order. */
  reopenAll(): void {
    const all = [...this.kept, ...this.open.values()].sort((a, b) => a.id - b.id);
    this.keep([]);
    this.open = new Map(all.map((request) => [request.id, request]));
  }

  /** Returns all unflushed writes: first the acknowledged ones, then the unanswered ones. */
  writes(): TrackedRequest<WriteOperation>[] {
    const isWrite = (request: TrackedRequest): request is Answered =>
      request.operation.kind === "write";
    return [...this.kept, ...this.open.values().filter(isWrite)];
  }

  forgetKept(): void {
    this.hold(-this.keptBytes);
    this.keep([]);
    this.flushed = NO_STAMP;
  }

  private release(upTo: Stamp): void {
    const before = this.keptBytes;
    const isNewer = (request: Answered): boolean => compareStamps(stampOf(request), upTo) > 0;
    for (const request of this.kept)
      if (!isNewer(request)) this.bufferPool.release(request.operation.write.body);
    this.keep(this.kept.filter(isNewer));
    this.hold(this.keptBytes - before);
    if (this.keptBytes < before) this.flushed = laterStamp(this.flushed, upTo);
  }

  private keep(writes: Answered[]): void {
    this.kept = writes;
    this.keptBytes = writes.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  private hold(bytes: number): void {
    this.heldBytes += bytes;
    this.node.bytes += bytes;
  }
}

export function messageOf(
  { id: request, connection, operation, stream: sentIn }: TrackedRequest,
  { volume, stream, number }: { volume: number; stream: number; number: number },
): FromGateway {
  const client = connection?.number ?? 0;
  if (operation.kind === "flush")
    return { kind: "volume.client-flush", volume, stream, number, client, request };
  if (operation.kind !== "write") {
    const kind = operation.kind === "read" ? "volume.client-read" : "volume.client-extents";
    const { first, count } = operation.range;
    return { kind, volume, stream, number, client, request, first, count };
  }
  const { kind: content, first, count, keepHead, keepTail, body } = operation.write;
  return {
    kind: "volume.client-write",
    volume,
    stream,
    number,
    client,
    request,
    first,
    count,
    content,
    keepHead,
    keepTail,
    isFirst: operation.isFirst,
    lost: operation.stamp ?? NO_STAMP,
    // Copy a resent partial write: a local owner completes its blocks in place, and may still use the
    // buffer.
    body:
      body.length === 0 ? NO_BODY : sentIn !== 0 && keepHead + keepTail > 0 ? body.slice() : body,
  };
}
