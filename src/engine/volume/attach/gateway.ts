/**
 * The gateway for one volume's clients on one node (docs/design/volume-clients.md). It passes their
 * requests to the owner, keeps each write until it is flushed, and sends what is missing to the next
 * owner, so a client sees only a pause. Hot path.
 */

import type { NodeId } from "../../base/ids.ts";
import { newSendWindow, recordAck, windowBytes } from "../../base/progress.ts";
import type { Wait } from "../../base/waits.ts";
import type { VolumeMap, VolumeMessageOf } from "../../wire/volume-messages.ts";
import type { Disk, IoError } from "../disk.ts";
import { SHARED_COUNTER } from "../lanes.ts";
import type { FromOwner } from "../stream.ts";
import { Connection, type ConnectionHooks, failOperation, type IoOperation } from "./connection.ts";
import { isReplay, messageOf, RequestTracker, type TrackedRequest } from "./requests.ts";
import { type GatewayNode, type OpenVerdict, Uplink, type UplinkHooks } from "./uplink.ts";

export class VolumeGateway implements ConnectionHooks, UplinkHooks {
  readonly connections = new Map<number, Connection>();
  readonly requests: RequestTracker;
  readonly uplink: Uplink;
  /** The volume's history of epochs, as the owner last reported it. */
  history: VolumeMap["history"] = [];
  private readonly node: GatewayNode;
  private readonly volume: number;
  private readonly name: string;
  /** Closed connections of a host that may hold the volume, until an owner has recorded their end. */
  private readonly leavers = new Map<number, Connection>();
  /** The unanswered requests that have not been sent on the current stream to the owner. */
  private unsent: TrackedRequest[] = [];
  /** The bytes of the unanswered requests that were sent on the current stream. */
  private sentBytes = 0;
  private readonly sendWindow = newSendWindow();
  /** Whether the stream is still resending the open requests. The owner serves nobody until it is done. */
  private isResuming = false;
  /** The batch of requests being resent. The owner does not reply meanwhile, so each batch is one send window. */
  private round = { bytes: 0, isFull: false };
  private isSending = false;
  private isFlushing = false;
  private lastNumber = 0;
  /** The clock for the age of requests. It excludes time in which this node was stalled. */
  clockMs = 0;

  constructor(node: GatewayNode, { id, name }: VolumeMap) {
    this.node = node;
    this.volume = id;
    this.name = name;
    this.requests = new RequestTracker(node.kept, node.host.bufferPool);
    this.uplink = new Uplink(node, id, this);
  }

  /** Whether the gateway has no client and holds no write. */
  get isIdle(): boolean {
    return this.connections.size + this.leavers.size === 0 && this.requests.heldBytes === 0;
  }

  /** Adds a client connection, which is usable once it is no longer `joining`. */
  join(id: string, host: string): Connection {
    const connection = new Connection(this, ++this.lastNumber, id, host);
    this.connections.set(connection.number, connection);
    if (this.uplink.stream === null) this.uplink.open();
    else this.announce(connection);
    return connection;
  }

  submit(connection: Connection | null, operation: IoOperation): void {
    this.unsent.push(this.requests.add(connection, operation, this.clockMs));
    this.sendMore();
  }

  newBody(length: number): Uint8Array {
    return this.node.host.bufferPool.take(length);
  }

  isFull(connection: Connection): boolean {
    const { limits } = this.node.host;
    const { unansweredBytes } = connection;
    if (this.mayBeHeld(connection)) return true;
    return unansweredBytes >= limits.inFlightBytes || this.isBufferLow();
  }

  localDisk({ number }: Connection): Disk | null {
    const { stream } = this.uplink;
    return stream === null ? null : this.node.localDisk(stream.volume, stream.id, number);
  }

  /** Ends a connection. Its answered writes stay until they are flushed. The others are not resent. */
  leave(connection: Connection, isClosedByClient: boolean): void {
    const { node } = this;
    const { number, state } = connection;
    connection.state = "ended";
    this.connections.delete(number);
    if (state !== "joining") node.attachments.ended(this.volume, isClosedByClient);
    if (isClosedByClient && node.mapOf(this.volume)?.exclusive !== undefined)
      this.leavers.set(number, connection);
    for (const request of this.requestsOf(connection)) this.end(request, null);
    this.sayLeft(connection, isClosedByClient);
    this.sendMore();
  }

  /** Makes all clients' requests fail from now on. They stay connected, so none reconnects unawares. */
  failConnections(error: IoError): void {
    for (const connection of [...this.connections.values()]) this.failConnection(connection, error);
  }

  /** Drops the retained writes and fails all connections, because the volume was deleted. */
  abandon(): void {
    this.forgetAnswered();
    this.leavers.clear();
    this.failConnections("EIO");
  }

  /** Starts a flush of the acknowledged but unflushed writes, unless one is running. */
  flush(): void {
    if (this.isFlushing || this.requests.keptBytes === 0) return;
    this.isFlushing = true;
    const done = (): void => {
      this.isFlushing = false;
    };
    this.submit(null, { kind: "flush", done });
  }

  tick(nowMs: number, elapsedMs: number): void {
    const { limits } = this.node.host;
    this.uplink.tick(nowMs, elapsedMs, this.isResuming);
    this.clockMs += elapsedMs;
    if (this.clockMs - this.requests.keptSinceMs >= limits.syncMs) this.flush();
    if (limits.onOutage === "error") this.expire(this.clockMs);
    this.relieve();
  }

  /** What a request waits for at this node. Null stands for a connection that is joining. */
  waitOf(request: TrackedRequest | null): Wait {
    const { stream, owner, aloneMs } = this.uplink;
    const { onOutage, requestMs } = this.node.host.limits;
    const isSent = request === null || request.stream === stream?.id;
    const reason = stream === null ? "owner" : isSent ? "owner-answer" : "send-window";
    if (request === null || onOutage === "wait") return { reason, from: [owner], leftMs: null };
    const ownMs = request.sinceMs + 2 * requestMs - this.clockMs;
    const leftMs = stream === null ? Math.min(ownMs, requestMs - aloneMs) : ownMs;
    return { reason, from: [owner], leftMs };
  }

  unansweredWrites(): number {
    let count = 0;
    for (const request of this.requests.open.values())
      if (request.operation.kind === "write" && !isReplay(request)) count++;
    return count;
  }

  unreadBytes(): { client: number; bytes: number }[] {
    return Array.from(this.connections.values(), ({ number, client }) => ({
      client: number,
      bytes: client?.unreadBytes() ?? 0,
    })).filter(({ bytes }) => bytes > 0);
  }

  /**
   * Applies a new owner's verdict on which writes were lost and whether clients may go on writing. It
   * runs before the new stream is set, so it sends nothing to the owner.
   */
  review({ history, replaysFrom, isSuperseded }: OpenVerdict): void {
    this.history = history;
    const isWhole = this.requests.reopenLost(history);
    const isTooLate = (request: TrackedRequest): boolean =>
      isReplay(request) && (request.operation.stamp?.epoch ?? 0) < replaysFrom;
    if (!isWhole || this.requests.open.values().some(isTooLate)) this.loseWrites();
    if (!isSuperseded) return;
    for (const connection of [...this.connections.values()]) {
      if (connection.state === "joining") continue;
      connection.state = "superseded";
      const writes = this.requestsOf(connection).some((each) => each.operation.kind === "write");
      if (!writes) continue;
      this.mark(
        "volume.client-superseded",
        `disconnects client ${connection.id}: others wrote while it was away`,
      );
      connection.disconnect();
    }
  }

  resume(owner: NodeId): void {
    this.unsent = [...this.requests.open.values()];
    this.sentBytes = 0;
    this.isResuming = true;
    this.round = { bytes: 0, isFull: false };
    const replays = this.unsent.filter(isReplay).length;
    const others = this.unsent.filter(({ stream }) => stream !== 0).length - replays;
    if (replays + others > 0)
      this.mark(
        "volume.client-resumed",
        `resumes at ${owner}; lost writes: ${replays}, unanswered requests: ${others}`,
      );
    for (const connection of [...this.connections.values()]) this.announce(connection);
    for (const connection of [...this.leavers.values()]) {
      this.announce(connection);
      this.sayLeft(connection, true);
    }
    this.sendMore();
  }

  receive(message: FromOwner): void {
    if (message.kind === "volume.client-answer") {
      this.onAnswer(message);
      return;
    }
    if (message.kind === "volume.client-detached") this.leavers.delete(message.client);
    const connection = "client" in message ? this.connections.get(message.client) : undefined;
    if (connection === undefined) return;
    if (message.kind === "volume.client-detached") connection.disconnect();
    else if (message.kind === "volume.client-check") this.check(connection);
    else if (message.kind === "volume.client-joined") this.onJoined(connection, message.isReadOnly);
  }

  /** Handles the owner's verdict on a connection, which it repeats on each new stream. */
  private onJoined(connection: Connection, isReadOnly: boolean): void {
    if (connection.state === "joining") {
      connection.state = "open";
      connection.isReadOnly = isReadOnly;
      this.node.attachments.began(this.volume);
      return;
    }
    // The owner closes a connection that loses the volume, but could not reach this node at that time.
    const hadVolume = connection.isPlain ? connection.isWriter : !connection.isReadOnly;
    if (isReadOnly && hadVolume) connection.disconnect();
  }

  /** Fails overdue requests with EIO, except resent writes. Those that the owner has started time out there first. */
  private expire(nowMs: number): void {
    const { requestMs } = this.node.host.limits;
    const untilMs = this.uplink.aloneMs >= requestMs ? nowMs : nowMs - 2 * requestMs;
    const overdue: TrackedRequest[] = [];
    for (const request of this.requests.open.values()) {
      if (isReplay(request)) continue;
      if (request.sinceMs > untilMs) break;
      overdue.push(request);
    }
    if (overdue.length === 0) return;
    for (const request of overdue) this.end(request, null);
    this.unsent = this.unsent.filter(({ id }) => this.requests.open.has(id));
    for (const { operation } of overdue) failOperation(operation, "EIO");
    this.sendMore();
  }

  /** Announces a client connection to the owner. */
  private announce(connection: Connection): void {
    const { number: client, id, host, state } = connection;
    const { stream } = this.uplink;
    const isResumed = state !== "joining";
    if (stream !== null)
      this.uplink.send({
        kind: "volume.client-join",
        ...stream.next(),
        client,
        id,
        host,
        isResumed,
        isWriter: connection.isPlain ? connection.isWriter && state === "open" : null,
      });
  }

  private sayLeft(connection: Connection, isClosedByClient: boolean): void {
    const { stream } = this.uplink;
    const how = { isClosedByClient, wasWriter: connection.hasWritten || connection.hasFlushed };
    if (stream !== null)
      this.uplink.send({
        kind: "volume.client-leave",
        ...stream.next(),
        client: connection.number,
        ...how,
      });
  }

  private check({ number: client, client: socket }: Connection): void {
    const { stream } = this.uplink;
    socket?.confirm(() => {
      if (stream !== null && !stream.isEnded && this.connections.has(client))
        this.uplink.send({ kind: "volume.client-checked", ...stream.next(), client });
    });
  }

  /** Sends queued requests. They share the link with this node's acks, so the bytes in flight are bounded. */
  private sendMore(): void {
    const { uplink } = this;
    const { host } = this.node;
    if (this.isSending) return;
    this.isSending = true;
    for (let next = this.unsent[0]; next !== undefined; next = this.unsent[0]) {
      const { stream, owner } = uplink;
      if (stream === null) break;
      if (owner !== host.self) {
        if (this.isResuming && host.isBacklogged(owner)) break;
        const limitBytes = Math.min(
          windowBytes(this.sendWindow, host.monotonicMs()),
          host.limits.inFlightBytes,
        );
        if (this.isResuming && !this.round.isFull && this.round.bytes >= limitBytes)
          this.endRound();
        if (this.isResuming ? this.round.isFull : this.isWindowFull(limitBytes)) break;
      }
      this.unsent.shift();
      if (!this.requests.open.has(next.id)) continue;
      const message = messageOf(next, stream.next());
      next.stream = stream.id;
      this.sentBytes += next.bytes;
      this.round.bytes += next.bytes;
      uplink.send(message);
    }
    this.isSending = false;
    if (!this.isResuming || uplink.stream === null || this.round.isFull) return;
    if (this.unsent.length > 0) this.sendLater();
    else {
      this.isResuming = false;
      uplink.ping();
    }
  }

  /**
   * Whether the owner may keep this connection's write waiting for another writer. It then sends one
   * write at a time, outside the send window, so that it does not hold that writer up.
   */
  private mayBeHeld({ isWriter, isPlain, unansweredBytes }: Connection): boolean {
    if (isWriter || !isPlain || unansweredBytes === 0) return false;
    return this.node.mapOf(this.volume)?.exclusive !== undefined;
  }

  private isWindowFull(limitBytes: number): boolean {
    if (this.sentBytes < limitBytes) return false;
    let bytes = this.sentBytes;
    for (const connection of this.connections.values()) {
      if (!this.mayBeHeld(connection)) continue;
      for (const request of this.requestsOf(connection))
        if (request.stream === this.uplink.stream?.id) bytes -= request.bytes;
    }
    return bytes >= limitBytes;
  }

  private endRound(): void {
    this.round.isFull = true;
    this.uplink.whenDelivered((isDelivered) => {
      if (isDelivered) recordAck(this.sendWindow, this.round.bytes, this.node.host.monotonicMs());
      this.round = { bytes: 0, isFull: false };
      this.sendMore();
    });
  }

  private sendLater(): void {
    this.isSending = true;
    this.node.host.timer(1, "resume", () => {
      this.isSending = false;
      this.sendMore();
    });
  }

  private onAnswer(answer: VolumeMessageOf<"volume.client-answer">): void {
    const request = this.requests.open.get(answer.request);
    if (request === undefined) return;
    const { operation } = request;
    const error = (answer.error || null) as IoError | null; // trusted: a member sent it
    const wasAnswered = isReplay(request);
    recordAck(this.sendWindow, request.bytes, this.node.host.monotonicMs());
    this.end(request, error === null ? answer.stamp : null);
    if (operation.kind === "write" && !wasAnswered && request.connection !== null)
      request.connection.isWriter = error !== "EPERM";
    if (wasAnswered) {
      if (error !== null) this.loseWrites();
    } else if (error !== null) failOperation(operation, error);
    else if (operation.kind === "write") operation.write.done(null);
    else if (operation.kind === "extents") operation.done(answer.extents);
    else {
      if (operation.kind === "read") operation.target.set(answer.data, operation.at);
      else if (request.connection !== null) request.connection.flushedUpTo = answer.stamp;
      operation.done(null);
    }
    if (error === null || error === "EPERM") this.relieve();
    this.sendMore();
  }

  private end(
    request: TrackedRequest,
    stamp: VolumeMessageOf<"volume.client-answer">["stamp"] | null,
  ): void {
    if (request.stream === this.uplink.stream?.id) this.sentBytes -= request.bytes;
    this.requests.end(request, stamp);
  }

  /** Flushes if too many writes are retained, and resumes the clients that may write again. */
  private relieve(): void {
    if (this.requests.keptBytes >= this.node.host.limits.syncBytes || this.isBufferLow())
      this.flush();
    for (const connection of this.connections.values())
      if (connection.isWaiting && !this.isFull(connection)) connection.resume();
  }

  private isBufferLow(): boolean {
    const { heldBytes } = this.requests;
    const { limits, lane } = this.node.host;
    const nodeBytes = lane.total(SHARED_COUNTER.keptBytes, this.node.kept.bytes);
    return heldBytes >= limits.keptBytes || (heldBytes > 0 && nodeBytes >= limits.nodeKeptBytes);
  }

  /** Reports lost writes to every writer, since a flush on one connection covers the writes of the others. */
  private loseWrites(): void {
    this.forgetAnswered();
    const writers = [...this.connections.values()].filter(({ hasWritten }) => hasWritten);
    const writerIds = writers.map(({ id }) => id).join(", ") || "none";
    this.mark(
      "volume.client-failed",
      `answered writes are lost; clients that now get errors: ${writerIds}`,
    );
    for (const connection of writers) this.failConnection(connection, "EIO");
  }

  private forgetAnswered(): void {
    for (const request of this.requests.open.values())
      if (isReplay(request)) this.end(request, null);
    this.requests.forgetKept();
  }

  private failConnection(connection: Connection, error: IoError): void {
    const requests = this.requestsOf(connection);
    connection.error = error;
    this.leave(connection, false);
    for (const { operation } of requests) failOperation(operation, error);
    connection.resume();
  }

  private requestsOf(connection: Connection): TrackedRequest[] {
    return [...this.requests.open.values()].filter(
      (request) => request.connection === connection && !isReplay(request),
    );
  }

  private mark(name: string, detail: string): void {
    this.node.host.mark(name, { volume: this.name, detail });
  }
}
