/**
 * The volume links of a worker thread: one encrypted connection to each peer that it sends to, apart
 * from those of Paxos, so no vote waits behind block data. Messages go one way, and only receipts
 * come back (`host/link-watch.ts`). The pings of one tick share a frame, and so do their acks:
 * sealing a frame costs more than handling a ping. Hot path.
 */

import { freeBuffer, readU64be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { REAL_CLOCK } from "../../calls/task-deps.ts";
import { LinkWatch, RECEIPT_MS } from "../../host/link-watch.ts";
import { BufferPool } from "../../volume/buffer-pool.ts";
import { volumeFailed } from "../../volume/calls.ts";
import {
  type VolumeMessage,
  type VolumeMessageOf,
  volumeMessages,
} from "../../wire/volume-messages.ts";
import { DATA_BACKOFF_MAX_MS, LinkPool } from "../host/link-pool.ts";
import type { Channel } from "../link/channel.ts";
import type { StreamHooks } from "../link/listener.ts";

/** The limit on bytes queued for a peer, above which its link is closed. Flow control normally stays far below it. */
const QUEUE_BYTES_MAX = 128 * 1_024 * 1_024;
const BACKLOG_BYTES = 256 * 1_024;
/** The size of the encoding buffer, which exceeds an owner's largest batch of small writes. */
const BATCH_BYTES = 1_280 * 1_024;
/** The frame of a receipt. */
const RECEIPT = Uint8Array.of(1);

export type LinkHooks = {
  /** Opens a connection to a peer. Throws UNKNOWN_NODE. */
  dial(to: NodeId, hooks: StreamHooks): Channel;
  receive(from: NodeId, message: VolumeMessage): void;
  lost(peer: NodeId): void;
};

type Outgoing = { readonly channel: Channel; readonly watch: LinkWatch; close(): void };
type Incoming = { readonly channel: Channel; confirmedBytes: number };
type Beats = { pings: VolumeMessageOf<"volume.ping">[]; acks: VolumeMessageOf<"volume.ack">[] };

/** The ID of a call that this release does not know, or null. Every call has its ID right behind its tag. */
const unknownCallIn = (payload: Uint8Array): number | null =>
  volumeMessages.isUnknown(payload) && payload.length > 8 ? readU64be(payload, 1) : null;

export class VolumeLinks {
  readonly bufferPool = new BufferPool(false);
  private readonly self: NodeId;
  private readonly hooks: LinkHooks;
  private readonly outgoing: LinkPool<Outgoing>;
  /** The incoming connections, keyed by the peer and its worker's number. */
  private readonly incoming = new Map<string, Incoming>();
  private readonly receiptTimer = setInterval(() => this.sendReceipts(), RECEIPT_MS).unref();
  private readonly unreported = new Set<NodeId>();
  private readonly payloads = new WeakMap<VolumeMessage, Uint8Array>();
  private toSelf: VolumeMessage[] = [];
  private readonly beats = new Map<NodeId, Beats>();
  /** The peer whose pings are being answered. */
  private pinging: NodeId | null = null;
  /** Batches of writes are encoded here. A new buffer for each would cost a page fault for every block. */
  private batch: Uint8Array | undefined;
  private isClosed = false;

  constructor(self: NodeId, hooks: LinkHooks) {
    this.self = self;
    this.hooks = hooks;
    this.outgoing = new LinkPool({
      backoffMaxMs: DATA_BACKOFF_MAX_MS,
      open: (to, lost) => this.open(to, lost),
      lost: (to) => this.reportLost(to),
    });
  }

  send(to: NodeId, message: VolumeMessage): void {
    if (this.isClosed) return;
    if (to === this.self) {
      this.bufferPool.holdAll(message);
      if (this.toSelf.push(message) === 1) setImmediate(this.deliverOwn);
      return;
    }
    if (message.kind === "volume.ping") this.beatsTo(to).pings.push(message);
    else if (message.kind === "volume.ack" && this.pinging === to)
      this.beatsTo(to).acks.push(message);
    else this.transmit(to, message);
  }

  /** Frees a write message's buffers: its received frame, or its pooled data if it came from this node. */
  release(message: VolumeMessage): void {
    const payload = this.payloads.get(message);
    if (payload === undefined) this.bufferPool.releaseAll(message);
    else freeBuffer(payload);
  }

  isBacklogged(to: NodeId): boolean {
    return (this.outgoing.existing(to)?.channel.queuedBytes() ?? 0) > BACKLOG_BYTES;
  }

  partialBytes(from: NodeId): number {
    let bytes = 0;
    for (const [key, { channel }] of this.incoming)
      if (key.startsWith(`${from} `)) bytes += channel.partialBytes();
    return bytes;
  }

  /** Accepts a link from one of a peer's worker threads, and closes that worker's previous link. */
  accept(from: NodeId, channel: Channel, lane = 0): StreamHooks {
    const key = `${from} ${lane}`;
    this.incoming.get(key)?.channel.close();
    this.incoming.set(key, { channel, confirmedBytes: 0 });
    this.outgoing.heard(from);
    return {
      frame: (payload) => {
        const call = unknownCallIn(payload);
        if (call !== null)
          return this.send(from, volumeFailed(call, `${this.self} has no call ${payload[0]}`));
        const message = channel.attempt(() => volumeMessages.decode(payload));
        if (message?.kind === "volume.write") this.payloads.set(message, payload);
        if (message?.kind === "volume.beats") this.takeBeats(from, message);
        else if (message !== null) this.hooks.receive(from, message);
      },
      drained() {},
      closed: () => {
        this.incoming.delete(key);
        this.reportLost(from);
      },
    };
  }

  cut(peers: readonly NodeId[]): void {
    for (const peer of peers) if (this.outgoing.cut(peer)) this.reportLost(peer);
  }

  close(): void {
    this.isClosed = true;
    clearInterval(this.receiptTimer);
    this.outgoing.close();
  }

  private open(to: NodeId, lost: (reason: EngineError) => void): Outgoing {
    const watch = new LinkWatch(REAL_CLOCK, () => channel.fail(null));
    const channel = this.hooks.dial(to, {
      frame: () => watch.gotReceipt(),
      drained() {},
      closed() {
        watch.stop();
        lost(new EngineError("UNAVAILABLE", `the link to ${to} has ended`));
      },
    });
    const close = (): void => {
      watch.stop();
      channel.close();
    };
    return { channel, watch, close };
  }

  private sendReceipts(): void {
    for (const link of this.incoming.values()) {
      if (link.channel.receivedBytes > link.confirmedBytes) link.channel.send([RECEIPT]);
      link.confirmedBytes = link.channel.receivedBytes;
    }
  }

  private transmit(to: NodeId, message: VolumeMessage): void {
    const link = this.outgoing.linkTo(to);
    if (link instanceof EngineError) this.reportLost(to);
    else if (link.channel.queuedBytes() > QUEUE_BYTES_MAX) this.cut([to]);
    else {
      const { channel, watch } = link;
      watch.sentOneWay();
      const isBatch = message.kind === "volume.write" && message.runs.length > 1;
      if (isBatch) this.batch ??= new Uint8Array(BATCH_BYTES);
      const pieces = volumeMessages.encodePieces(
        message,
        undefined,
        isBatch ? this.batch : undefined,
      );
      // During its handshake a channel keeps the buffers instead of copying them, so they must not be
      // reused.
      if (!channel.send(pieces)) {
        this.bufferPool.holdAll(message);
        this.batch = undefined;
      } else if (pieces.length === 1 && !isBatch) freeBuffer(pieces[0] as Uint8Array);
    }
  }

  private beatsTo(to: NodeId): Beats {
    const beats = this.beats.get(to) ?? { pings: [], acks: [] };
    if (this.beats.size === 0) queueMicrotask(this.sendBeats);
    this.beats.set(to, beats);
    return beats;
  }

  private readonly sendBeats = (): void => {
    for (const [to, beats] of this.isClosed ? [] : this.beats)
      this.transmit(to, { kind: "volume.beats", ...beats });
    this.beats.clear();
  };

  private takeBeats(from: NodeId, { pings, acks }: VolumeMessageOf<"volume.beats">): void {
    this.pinging = from;
    for (const ping of pings) this.hooks.receive(from, { kind: "volume.ping", ...ping });
    this.pinging = null;
    for (const ack of acks) this.hooks.receive(from, { kind: "volume.ack", ...ack });
  }

  /** Reports a lost link asynchronously, because a channel can fail inside `send`. */
  private reportLost(peer: NodeId): void {
    if (this.unreported.has(peer)) return;
    this.unreported.add(peer);
    setImmediate(() => {
      this.unreported.delete(peer);
      if (!this.isClosed) this.hooks.lost(peer);
    });
  }

  private readonly deliverOwn = (): void => {
    const messages = this.toSelf;
    this.toSelf = [];
    for (const message of messages) this.hooks.receive(this.self, message);
  };
}
