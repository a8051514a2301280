/**
 * The volume links of a node: one sealed connection to each peer that it sends to, apart from those
 * of Paxos, so no vote waits behind block data. Messages go one way. A node of an older release
 * closes the connection at its first frame, and so counts as unreachable. The pings of one tick
 * share a frame, and so do their acks: sealing a frame costs more than handling a ping. Hot path.
 */
import { letGo } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { type Message, type VolumeMessage, volumeMessages } from "../../wire/volume-messages.ts";
import type { Channel } from "../link/channel.ts";
import type { StreamHooks } from "../link/listener.ts";

/** After a failure, messages to that peer are dropped for this long. */
const REDIAL_MS = 100;
/** A peer that leaves this much unread is cut off. The owner's limits keep a link far below it. */
const QUEUE_BYTES_MAX = 128 * 1_024 * 1_024;
const BACKLOG_BYTES = 256 * 1_024;

export type LinkHooks = {
  /** Null if the node is not a member. */
  dial(to: NodeId, hooks: StreamHooks): Channel | null;
  receive(from: NodeId, message: VolumeMessage): void;
  lost(peer: NodeId): void;
  /** Whether the peer is known to understand `volume.beats`. */
  takesBeats(peer: NodeId): boolean;
};

type Beats = { pings: Message<"volume.ping">[]; acks: Message<"volume.ack">[] };

export class VolumeLinks {
  private readonly self: NodeId;
  private readonly hooks: LinkHooks;
  private readonly outgoing = new Map<NodeId, Channel>();
  private readonly incoming = new Map<NodeId, Channel>();
  private readonly failedMs = new Map<NodeId, number>();
  private toSelf: VolumeMessage[] = [];
  private readonly beats = new Map<NodeId, Beats>();
  /** The peer whose pings are being answered. */
  private pinging: NodeId | null = null;
  private isClosed = false;

  constructor(self: NodeId, hooks: LinkHooks) {
    this.self = self;
    this.hooks = hooks;
  }

  send(to: NodeId, message: VolumeMessage): void {
    if (this.isClosed) return;
    if (to === this.self) {
      if (this.toSelf.push(message) === 1) setImmediate(this.deliverOwn);
      return;
    }
    if (message.kind === "volume.ping" && this.hooks.takesBeats(to))
      this.beatsTo(to).pings.push(message);
    else if (message.kind === "volume.ack" && this.pinging === to)
      this.beatsTo(to).acks.push(message);
    else this.transmit(to, message);
  }

  isBacklogged(to: NodeId): boolean {
    return (this.outgoing.get(to)?.queuedBytes() ?? 0) > BACKLOG_BYTES;
  }

  /** Takes a link that a peer has opened. It replaces that peer's earlier one. */
  accept(from: NodeId, channel: Channel): StreamHooks {
    this.incoming.get(from)?.close();
    this.incoming.set(from, channel);
    this.failedMs.delete(from);
    return {
      frame: (payload) => {
        const message = channel.attempt(() => volumeMessages.decode(payload));
        if (message?.kind === "volume.beats") this.takeBeats(from, message);
        else if (message !== null) this.hooks.receive(from, message);
        if (message?.kind === "volume.write") letGo(payload); // its blocks are in the journal now
      },
      drained() {},
      closed: () => {
        this.incoming.delete(from);
        this.tellLost(from);
      },
    };
  }

  cut(peers: readonly NodeId[]): void {
    for (const peer of peers) {
      this.outgoing.get(peer)?.close();
      if (this.outgoing.delete(peer)) this.tellLost(peer);
    }
  }

  close(): void {
    this.isClosed = true;
    this.cut([...this.outgoing.keys()]);
  }

  private transmit(to: NodeId, message: VolumeMessage): void {
    const channel = this.outgoing.get(to) ?? this.open(to);
    if (channel !== null && channel.queuedBytes() > QUEUE_BYTES_MAX) this.cut([to]);
    else channel?.send(volumeMessages.encodePieces(message));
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

  private takeBeats(from: NodeId, { pings, acks }: Message<"volume.beats">): void {
    this.pinging = from;
    for (const ping of pings) this.hooks.receive(from, { kind: "volume.ping", ...ping });
    this.pinging = null;
    for (const ack of acks) this.hooks.receive(from, { kind: "volume.ack", ...ack });
  }

  private open(to: NodeId): Channel | null {
    const isRecent =
      performance.now() - (this.failedMs.get(to) ?? Number.NEGATIVE_INFINITY) < REDIAL_MS;
    const closed = (): void => {
      this.outgoing.delete(to);
      this.failedMs.set(to, performance.now());
      this.tellLost(to);
    };
    const channel = isRecent ? null : this.hooks.dial(to, { frame() {}, drained() {}, closed });
    if (channel === null) this.tellLost(to);
    else this.outgoing.set(to, channel);
    return channel;
  }

  /** Later, because a channel can fail inside `send`. */
  private tellLost(peer: NodeId): void {
    setImmediate(() => this.isClosed || this.hooks.lost(peer));
  }

  private readonly deliverOwn = (): void => {
    const messages = this.toSelf;
    this.toSelf = [];
    for (const message of messages) this.hooks.receive(this.self, message);
  };
}
