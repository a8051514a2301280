/**
 * A gateway's link to the owner: finds it, opens a stream, and opens another when that one breaks or
 * the owner changes. It also records how long the gateway was out of touch, which decides whether its
 * clients may go on writing.
 */
import type { NodeId } from "../../base/ids.ts";
import type { VolumeMap, VolumeMessage, VolumeMessageOf } from "../../wire/volume-messages.ts";
import type { VolumeCalls } from "../calls.ts";
import type { Disk } from "../disk.ts";
import type { VolumeHost } from "../host.ts";
import type { ClientRecords } from "../names.ts";
import type { PeerPresence } from "../presence.ts";
import { laterStamp, NO_STAMP, type Stamp } from "../stamp.ts";
import { type FromOwner, Stream } from "../stream.ts";

/** What a gateway needs from its node. */
export type GatewayNode = {
  readonly host: VolumeHost;
  readonly calls: VolumeCalls;
  readonly presence: PeerPresence;
  readonly attachments: ClientRecords;
  /** The bytes of writes that the gateways of all volumes hold. */
  readonly kept: { bytes: number };
  mapOf(volume: number): VolumeMap | undefined;
  /** Sends like `host.send`, but a message to this node itself is handled at once. */
  notify(to: NodeId, message: VolumeMessage): void;
  localDisk(volume: number, stream: number, client: number): Disk | null;
  /** Returns a volume's newest transaction, if this node owns the volume. */
  localNewest(volume: number): Stamp;
  wake(map: VolumeMap): void;
  refresh(): void;
};

export type OpenVerdict = Pick<
  VolumeMessageOf<"volume.opened">,
  "history" | "replaysFrom" | "isSuperseded"
>;
export type UplinkHooks = {
  unansweredWrites(): number;
  unreadBytes(): { client: number; bytes: number }[];
  review(verdict: OpenVerdict): void;
  resume(owner: NodeId): void;
  receive(message: FromOwner): void;
};

/** A gateway counts as cut off after this many lease periods of silence. A takeover ends well before. */
const AWAY_FACTOR = 5;

export class Uplink {
  stream: Stream<FromOwner> | null = null;
  owner: NodeId;
  /** How long the gateway has had no stream to an owner, excluding time in which this node was stalled. */
  aloneMs = 0;
  private readonly node: GatewayNode;
  private readonly volume: number;
  private readonly hooks: UplinkHooks;
  /** The stream's epoch, or the newest epoch whose owner has requested a stream. */
  private epoch = 0;
  private attempt: number;
  private seen = NO_STAMP;
  /** Whether this node was stalled or cut off from all others for long, since the last stream opened. */
  private away: "no" | "cut off" | "stalled" = "no";
  private silentMs = 0;
  private sentMs = Number.NEGATIVE_INFINITY;
  private awakeMs: number;

  constructor(node: GatewayNode, volume: number, hooks: UplinkHooks) {
    this.node = node;
    this.volume = volume;
    this.hooks = hooks;
    this.owner = node.host.self;
    this.attempt = node.host.random();
    this.awakeMs = node.host.monotonicMs();
  }

  send(message: VolumeMessage): void {
    this.node.notify(this.owner, message);
  }

  ping(): void {
    this.sentMs = this.node.host.monotonicMs();
    if (this.stream !== null)
      this.send({
        kind: "volume.client-ping",
        ...this.stream.next(),
        unread: this.hooks.unreadBytes(),
      });
  }

  /**
   * Calls back once the owner's node has read all that was sent, or on a timeout. It sends a poll,
   * which every release answers, since a ping would signal that the stream has resumed.
   */
  whenDelivered(done: (isDelivered: boolean) => void): void {
    const { node, stream, volume } = this;
    node.calls.request(
      this.owner,
      { kind: "volume.poll", volume },
      node.host.limits.leaseMs / 2,
      (reply) => {
        if (this.stream !== stream) return;
        const isDelivered = reply.kind === "volume.polled";
        if (isDelivered) this.silentMs = 0;
        done(isDelivered);
      },
    );
  }

  /** Opens a stream to a new owner that has announced itself, perhaps before this node's map names it. */
  reclaim(from: NodeId, epoch: number): void {
    if (epoch < this.epoch || (epoch === this.epoch && this.stream !== null)) return;
    this.end();
    this.owner = from;
    this.epoch = epoch;
    this.ask();
  }

  /** Asks the owner for a stream, unless that was just done. */
  open(): void {
    const { node } = this;
    const map = node.mapOf(this.volume);
    const isDue =
      this.stream === null && node.host.monotonicMs() - this.sentMs >= node.host.limits.pingMs;
    if (map === undefined || !isDue) return;
    if (map.epoch > this.epoch) {
      this.owner = map.owner as NodeId;
      this.epoch = map.epoch;
    }
    if (this.epoch > 0) this.ask();
  }

  receive(
    from: NodeId,
    message: VolumeMessageOf<"volume.opened" | "volume.closed"> | FromOwner,
  ): void {
    this.detectStall(); // a message queued during a stall may be read before the next tick
    if (message.kind === "volume.opened") this.onOpened(from, message);
    else if (message.stream !== this.stream?.id) return;
    else if (message.kind === "volume.closed") this.end();
    else this.stream.receive(message);
  }

  lost(peer: NodeId): void {
    if (peer === this.owner) this.end();
  }

  /** Checks the timeouts and sends pings, except on a stream that is still resuming. */
  tick(nowMs: number, elapsedMs: number, isResuming: boolean): void {
    const { node, stream } = this;
    const { pingMs, leaseMs, resendMs } = node.host.limits;
    const map = node.mapOf(this.volume);
    this.detectStall();
    if (stream !== null) {
      this.silentMs += elapsedMs;
      if (stream.isArriving(node.host.partialBytes(this.owner))) this.silentMs = 0;
      const isSilent = this.silentMs >= (isResuming ? AWAY_FACTOR : 1) * leaseMs;
      if (isSilent || stream.hasLost(elapsedMs, resendMs) || (map?.epoch ?? 0) > this.epoch)
        this.end();
      else if (!isResuming && nowMs - this.sentMs >= pingMs) this.ping();
    }
    if (this.stream !== null || map === undefined) return;
    const before = this.aloneMs;
    this.aloneMs += elapsedMs;
    const cutOffMs = Math.min(this.aloneMs, nowMs - node.presence.heardMs);
    if (this.away === "no" && cutOffMs >= AWAY_FACTOR * leaseMs) this.away = "cut off";
    if (Math.floor(this.aloneMs / leaseMs) > Math.floor(before / leaseMs)) node.presence.listen();
    if (Math.floor(this.aloneMs / pingMs) > Math.floor(before / pingMs)) {
      node.wake(map);
      node.refresh();
    }
    this.open();
  }

  /** Ends the stream, if there is one. */
  end(): void {
    const { stream, volume } = this;
    if (stream === null) return;
    // A local owner cannot have written anything while this gateway was out of touch.
    if (this.owner === this.node.host.self)
      this.seen = laterStamp(this.seen, this.node.localNewest(volume));
    stream.isEnded = true;
    this.stream = null;
    this.attempt++;
    this.sentMs = Number.NEGATIVE_INFINITY;
    this.send({ kind: "volume.closed", volume, stream: stream.id, isByOwner: false });
  }

  private ask(): void {
    this.detectStall();
    const { volume, attempt, seen, away } = this;
    const wasAway = away !== "no";
    // After a stall the open writes may never have been sent, so they cannot account for any new
    // transactions.
    const unanswered = away === "stalled" ? 0 : this.hooks.unansweredWrites();
    this.sentMs = this.node.host.monotonicMs();
    this.send({ kind: "volume.open", volume, attempt, seen, unanswered, wasAway });
  }

  private onOpened(from: NodeId, opened: VolumeMessageOf<"volume.opened">): void {
    const { volume } = this;
    const { stream, epoch } = opened;
    if (stream === this.stream?.id) return;
    if (this.stream !== null || opened.attempt !== this.attempt || epoch < this.epoch) {
      this.node.notify(from, { kind: "volume.closed", volume, stream, isByOwner: false });
      return;
    }
    this.owner = from;
    this.epoch = epoch;
    this.hooks.review(opened);
    this.seen = laterStamp(this.seen, { epoch, seq: 0 });
    this.away = "no";
    this.aloneMs = 0;
    this.silentMs = 0;
    this.stream = new Stream(volume, stream, (message) => this.handle(message));
    this.hooks.resume(from);
  }

  private handle(message: FromOwner): void {
    this.silentMs = 0;
    if ("stamp" in message) this.seen = laterStamp(this.seen, message.stamp);
    if (message.kind === "volume.client-pong") this.seen = laterStamp(this.seen, message.seen);
    else this.hooks.receive(message);
  }

  /** Detects a stall of this node. What the stream delivers afterwards is stale, and proves no contact meanwhile. */
  private detectStall(): void {
    const { host } = this.node;
    const nowMs = host.monotonicMs();
    const hasStalled = nowMs - this.awakeMs >= host.limits.leaseMs;
    this.awakeMs = nowMs;
    if (!hasStalled) return;
    this.away = "stalled";
    this.end();
  }
}
