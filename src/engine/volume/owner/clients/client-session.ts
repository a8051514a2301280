/**
 * The owner's state for one client connection of a gateway. Its requests start in order, and none
 * starts while a write waits for admission. Hot path.
 */
import type { NodeId } from "../../../base/ids.ts";
import { BLOCK_BYTES, NO_BODY, type VolumeMessageOf } from "../../../wire/volume-messages.ts";
import type { Client, Disk, IoError } from "../../disk.ts";
import { type BlockRange, type Extent, overlaps } from "../../runs.ts";
import { NO_STAMP, type Stamp } from "../../stamp.ts";
import type { OwnerState } from "../state.ts";

export type SessionRequest = VolumeMessageOf<
  | "volume.client-join"
  | "volume.client-write"
  | "volume.client-read"
  | "volume.client-extents"
  | "volume.client-flush"
>;
/** A client request that has not started. `arrival` orders the requests of all sessions. */
export type QueuedRequest = { readonly message: SessionRequest; readonly arrival: number };

/** A request that has started. `seq` is the transaction that its answer waits for, once that is known. */
type StartedRequest = { readonly message: SessionRequest; readonly sinceMs: number; seq: number };

export type IoResult = {
  readonly error: IoError | null;
  readonly stamp: Stamp;
  readonly data: Uint8Array;
  readonly extents: readonly Extent[];
};
const NO_EXTENTS: readonly Extent[] = [];
export const ioResult = (error: IoError | null, stamp: Stamp = NO_STAMP): IoResult => ({
  error,
  stamp,
  data: NO_BODY,
  extents: NO_EXTENTS,
});

/** Whether a failure may come from an outage that the client is meant to wait through. */
const isOutage = ({ host, suspendedMs }: OwnerState, sinceMs: number): boolean =>
  host.limits.onOutage === "wait" &&
  (suspendedMs !== null || host.monotonicMs() - sinceMs >= host.limits.requestMs);

export type SessionOptions = {
  readonly owner: OwnerState;
  readonly node: NodeId;
  readonly number: number;
  readonly id: string;
  readonly host: string;
  connect(client: Client): Disk;
  answer(request: number, result: IoResult): void;
  /** Called when a write is about to become, or has become, a transaction. */
  wrote(): void;
  /** Called when the write that waited was admitted, or has failed. */
  resumed(): void;
};

export class ClientSession implements Client {
  readonly id: string;
  readonly node: NodeId; // the gateway's node
  readonly number: number; // the gateway's number for this client
  readonly host: string; // the address that the client connects from
  readonly disk: Disk;
  readonly queue: QueuedRequest[] = []; // requests that have not started, oldest first
  /** The requests that have started and have no answer, by the gateway's numbers. */
  readonly started = new Map<number, StartedRequest>();
  /** Whether the gateway has announced this as a plain connection, of which only one may write. */
  isPlain = false;
  /** The write that waits for admission. */
  waiting: QueuedRequest | null = null;
  /** The arrival number of this client's first write, while other clients' earlier requests may wait; else 0. */
  firstArrival = 0;
  /** The number of clients that had begun to write when this client was last confirmed as connected, or -1. */
  confirmedAt = -1;
  /** The number of clients that had begun to write when the pending liveness check was sent, or null. */
  askedAt: number | null = null;
  /** Whether the next write has waited for another host to release the exclusive volume. */
  hasAwaitedHolder = false;
  unread = 0; // reply bytes that the client has not read, as of its gateway's last ping
  isPumping = false; // guards `ClientSessions.pump` against re-entry
  isClosed = false;
  /** Set when a request times out. The session gets no more answers, and its gateway will resend all. */
  isStalled = false;
  private readonly options: SessionOptions;
  /** The callback that records the waiting write's sequence number once the write is admitted. */
  private onAdmitted: (() => void) | null = null;

  constructor(options: SessionOptions) {
    this.options = options;
    this.id = options.id;
    this.node = options.node;
    this.number = options.number;
    this.host = options.host;
    this.disk = options.connect(this);
  }

  /** The arrival number of the session's oldest request that the volume has not ordered yet. */
  get oldest(): number {
    return (this.waiting ?? this.queue[0])?.arrival ?? Number.POSITIVE_INFINITY;
  }

  /** Whether a write to the range that arrived before `arrival` is still queued or awaits admission. */
  isAboutToWrite(range: BlockRange, arrival: number): boolean {
    const isOne = ({ message, arrival: own }: QueuedRequest): boolean =>
      own < arrival && message.kind === "volume.client-write" && overlaps(message, range);
    return (this.waiting !== null && isOne(this.waiting)) || this.queue.some(isOne);
  }

  unreadBytes(): number {
    return this.unread;
  }

  resume(): void {
    this.onAdmitted?.();
    this.onAdmitted = null;
    this.waiting = null;
    this.options.resumed();
  }

  close(): void {
    this.isClosed = true;
    this.queue.length = 0;
    this.waiting = null;
    this.disk.close();
  }

  start(message: Exclude<SessionRequest, { kind: "volume.client-join" }>, arrival: number): void {
    const { owner } = this.options;
    const { request } = message;
    const sinceMs = owner.host.monotonicMs();
    this.started.set(request, { message, sinceMs, seq: owner.window.newest });
    const answer = (result: IoResult): void => {
      this.started.delete(request);
      this.isStalled ||= result.error === "EIO" && isOutage(owner, sinceMs);
      if (!this.isStalled) this.options.answer(request, result);
    };
    switch (message.kind) {
      case "volume.client-write":
        this.write(message, arrival, answer);
        return;
      case "volume.client-flush": {
        const stamp = owner.stampOf(owner.window.newest);
        this.disk.flush((error) => answer(ioResult(error, stamp)));
        return;
      }
      case "volume.client-read": {
        const data = new Uint8Array(message.count * BLOCK_BYTES);
        this.disk.read({ first: message.first, count: message.count }, data, 0, (error) =>
          answer(error === null ? { ...ioResult(null), data } : ioResult(error)),
        );
        return;
      }
      case "volume.client-extents":
        this.disk.extents({ first: message.first, count: message.count }, (extents) =>
          answer(extents === null ? ioResult("EIO") : { ...ioResult(null), extents }),
        );
    }
  }

  write(
    message: VolumeMessageOf<"volume.client-write">,
    arrival: number,
    answer: (result: IoResult) => void,
  ): void {
    const { owner, wrote } = this.options;
    const { content: kind, first, count, body, keepHead, keepTail } = message;
    let seq = -1;
    const onAdmitted = (): void => {
      if (seq >= 0) return;
      seq = owner.window.newest;
      const started = this.started.get(message.request);
      if (started !== undefined) started.seq = seq;
      wrote();
    };
    const done = (error: IoError | null): void => {
      onAdmitted(); // an answer may come before `write` returns
      answer(ioResult(error, owner.stampOf(seq)));
    };
    if (this.disk.write({ kind, first, count, body, keepHead, keepTail, done })) onAdmitted();
    else {
      this.waiting = { message, arrival };
      this.onAdmitted = onAdmitted;
      wrote();
    }
  }
}
