/**
 * The answering end of links (`link.ts`): accepts connections to this node. Each peer authenticates
 * in the handshake, and is authorised again on every request. There are limits on requests in
 * flight, bytes held and queued, connections per peer and in total, and unauthenticated
 * connections.
 */

import { freeBuffer, toHex } from "../../base/bytes.ts";
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { belowFloorError, judgeGreeting, WELCOME } from "../../operations/floor.ts";
import { descriptorShare } from "../../os/descriptors.ts";
import { type Endpoint, listenError } from "../../os/endpoint.ts";
import { memoryLimit } from "../../os/memory-limit.ts";
import { adoptSocket } from "../../os/move-socket.ts";
import { FRAME_BYTES_MAX } from "../../wire/frame.ts";
import { type HandshakeStep, type LinkSession, startServer } from "../../wire/handshake.ts";
import type { LinkUse } from "../../wire/link-messages.ts";
import {
  type Answer,
  answers,
  type RequestOf,
  refused,
  requests,
  type WireRequest,
} from "../../wire/messages.ts";
import {
  CHANNEL_LIMITS,
  Channel,
  type ChannelHooks,
  type ChannelLimits,
  channelHandlers,
  type MovedChannel,
} from "./channel.ts";
import {
  identityKeys,
  type LinkIdentity,
  newEphemeralSeed,
  REQUEST_ID_BYTES,
  readPayload,
} from "./link.ts";

export type ListenLimits = ChannelLimits & {
  /**
   * Maximum unauthenticated connections. A further one evicts the oldest that has not shown that it
   * knows the cluster id.
   */
  readonly halfOpenCountMax: number;
  /**
   * Maximum authenticated connections per peer. A further one replaces the oldest, probably left by
   * a peer that lost power.
   */
  readonly peerCountMax: number;
  /** Maximum connections of all kinds. A further one is refused. */
  readonly connectionCountMax: number;
  /** Maximum requests in progress per connection. At the limit its socket is not read. */
  readonly inFlightCountMax: number;
  /**
   * Maximum bytes of requests in progress and unread answers per connection. At the limit its
   * socket is not read.
   */
  readonly heldBytesMax: number;
  /** Maximum unread answers of all connections, in bytes. Above it, the one with the most is dropped. */
  readonly unreadBytesMax: number;
};

const LISTEN_LIMITS: ListenLimits = {
  ...CHANNEL_LIMITS,
  halfOpenCountMax: 64,
  peerCountMax: 16,
  connectionCountMax: 512,
  inFlightCountMax: 64,
  heldBytesMax: 2 * FRAME_BYTES_MAX,
  unreadBytesMax: Math.max(4 * FRAME_BYTES_MAX, memoryLimit().bytes / 8),
};
/** The unread answers are added up only when one connection has more than this. */
const BACKED_UP_BYTES = 1_024 * 1_024;

export type StreamHooks = Omit<ChannelHooks, "opened">;

/** The options of a peer listener. With port 0, a free port is picked. */
export type ListenOptions = ConnectionOptions & Endpoint;

type ConnectionOptions = {
  readonly identity: LinkIdentity;
  /**
   * The allowed peers, by public key in hex. Checked at each handshake and each request, so a
   * removed key is disconnected at once.
   */
  allow(): ReadonlyMap<string, NodeId>;
  /** Handles a peer's request. An EngineError becomes a `refused` answer; any other error stops the node. */
  onRequest(from: NodeId, body: WireRequest): Promise<Answer>;
  /**
   * Called for a connection's greeting. A returned function hands the connection to another
   * thread, and resolves when it has ended there.
   */
  moverOf?(use: LinkUse): ((link: MovedChannel) => Promise<void>) | null;
  /** Takes a link for volumes, which is a raw stream: the returned hooks get all further frames. */
  onStream?(from: NodeId, lane: number, channel: Channel): StreamHooks | null;
  /** Reports, for logging, why a connection was refused or ended without a goodbye. */
  onRefused?(reason: EngineError): void;
  readonly limits?: Partial<ListenLimits>;
};

export type ListenStats = {
  readonly openCount: number;
  readonly halfOpenCount: number;
  readonly inFlightCount: number;
  /** The number of unauthenticated connections evicted since the start. */
  readonly evictedCount: number;
  /** The number of connections that were refused or broke since the start, by error code. */
  readonly endedCount: Readonly<Partial<Record<ErrorCode, number>>>;
};

export type Listener = { readonly port: number; close(): Promise<void>; stats(): ListenStats };

export async function listenLinks(options: ListenOptions): Promise<Listener> {
  const connections = new Connections(options);
  const listener = listening(options, connections);
  const close = (): Promise<void> => {
    listener.stop();
    return connections.close();
  };
  return { port: listener.port, close, stats: () => connections.stats() };
}

function listening(
  { host, port }: ListenOptions,
  connections: Connections,
): Bun.TCPSocketListener<Channel | null> {
  try {
    return Bun.listen<Channel | null>({
      hostname: host,
      port,
      socket: { ...connections.handlers, open: (socket) => connections.accept(socket) },
    });
  } catch (cause) {
    throw listenError({ host, port }, cause);
  }
}

type Connection = {
  readonly channel: Channel;
  /** The authenticated peer, or null until the handshake is done. */
  peer: { readonly node: NodeId; readonly keyHex: string } | null;
  /** Whether the peer's greeting has been accepted. */
  isGreeted: boolean;
  stream: StreamHooks | null;
  inFlightCount: number;
  heldBytes: number;
};

/** A request as it arrived. `body` is null if this release does not know its tag. */
type Received<Body = WireRequest> = {
  readonly requestId: number;
  readonly body: Body;
  readonly payload: Uint8Array;
};

const knownRequests = {
  decode: (raw: Uint8Array, at: number): WireRequest | null =>
    requests.isUnknown(raw, at) ? null : requests.decode(raw, at),
};

/** All connections of a listener. Sets keep the order of arrival, so the first is the oldest. */
export class Connections {
  readonly handlers = {
    ...channelHandlers,
    close: (socket, cause) => {
      channelHandlers.close(socket, cause);
      if (--this.socketCount === 0) this.whenEmpty?.();
    },
  } satisfies typeof channelHandlers;
  private readonly options: ConnectionOptions;
  private readonly limits: ListenLimits;
  private readonly halfOpen = new Set<Connection>();
  private readonly open = new Set<Connection>();
  /** Connections that other threads serve. They count towards the limit. */
  private movedCount = 0;
  private evictedCount = 0;
  private readonly endedCount: Partial<Record<ErrorCode, number>> = {};
  /** Open sockets, whatever the state of their channels. */
  private socketCount = 0;
  private whenEmpty: (() => void) | null = null;

  constructor(options: ConnectionOptions) {
    this.options = options;
    const connectionCountMax = descriptorShare(LISTEN_LIMITS.connectionCountMax);
    const halfOpenCountMax = Math.min(LISTEN_LIMITS.halfOpenCountMax, connectionCountMax >> 2);
    this.limits = { ...LISTEN_LIMITS, connectionCountMax, halfOpenCountMax, ...options.limits };
  }

  accept(socket: Bun.Socket<Channel | null>): void {
    this.socketCount++;
    // Closed streams are collected here, since a local close calls no hook.
    for (const each of this.open) if (each.channel.isOver) this.forget(each);
    const name = `${socket.remoteAddress}:${socket.remotePort}`;
    if (this.halfOpen.size >= this.limits.halfOpenCountMax) this.evict();
    if (this.halfOpen.size + this.open.size + this.movedCount >= this.limits.connectionCountMax) {
      socket.data = null;
      socket.terminate();
      this.count(
        new EngineError(
          "UNAVAILABLE",
          `${name}: ${this.limits.connectionCountMax} connections are open already`,
        ),
      );
      return;
    }
    const next = startServer(identityKeys(this.options.identity), newEphemeralSeed());
    socket.data = this.add(name, { send: new Uint8Array(0), next });
    socket.data.connected(socket);
  }

  /** Serves a connection that another thread has accepted. Resolves when it has ended. */
  async adopt(link: MovedChannel): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const handlers: Bun.SocketHandler<Channel | null, "uint8array"> = {
      ...this.handlers,
      open: (socket) => {
        this.socketCount++;
        for (const each of this.open) if (each.channel.isOver) this.forget(each);
        socket.data = this.add(link.name, null);
        socket.data.resume(socket, link);
      },
      close: (socket, cause) => {
        this.handlers.close(socket, cause);
        resolve();
      },
    };
    if (await adoptSocket(link.fd, handlers, false)) await promise;
  }

  private add(name: string, first: HandshakeStep | null): Channel {
    const channel: Channel = new Channel({
      name,
      limits: this.limits,
      first,
      allows: (publicKey) => this.options.allow().has(toHex(publicKey)),
      hooks: {
        opened: (session) => this.opened(connection, session),
        frame: (payload) => this.take(connection, payload),
        drained: () =>
          connection.stream === null ? this.regulate(connection) : connection.stream.drained(),
        closed: (reason) => {
          this.forget(connection);
          if (reason !== null) this.count(reason);
          connection.stream?.closed(reason);
        },
      },
    });
    const connection: Connection = {
      channel,
      peer: null,
      isGreeted: false,
      stream: null,
      inFlightCount: 0,
      heldBytes: 0,
    };
    this.halfOpen.add(connection);
    return channel;
  }

  stats(): ListenStats {
    let inFlightCount = 0;
    for (const each of this.open) inFlightCount += each.inFlightCount;
    return {
      openCount: this.open.size + this.movedCount,
      halfOpenCount: this.halfOpen.size,
      inFlightCount,
      evictedCount: this.evictedCount,
      endedCount: { ...this.endedCount },
    };
  }

  /** Closes all connections. Resolves when the last socket has closed. */
  close(): Promise<void> {
    const empty = new Promise<void>((resolve) => {
      this.whenEmpty = resolve;
    });
    for (const each of [...this.halfOpen, ...this.open]) {
      this.forget(each);
      each.channel.close();
    }
    return this.socketCount === 0 ? Promise.resolve() : empty;
  }

  private forget(connection: Connection): void {
    this.halfOpen.delete(connection);
    this.open.delete(connection);
  }

  private count(reason: EngineError): void {
    this.endedCount[reason.code] = (this.endedCount[reason.code] ?? 0) + 1;
    this.options.onRefused?.(reason);
  }

  /** Closes the oldest unauthenticated connection, preferring one that has not proved that it knows the cluster ID. */
  private evict(): void {
    let victim: Connection | undefined;
    for (const each of this.halfOpen) {
      victim ??= each;
      if (!each.channel.isStranger) continue;
      victim = each;
      break;
    }
    if (victim === undefined) return;
    this.evictedCount += 1;
    this.forget(victim);
    victim.channel.close();
  }

  private opened(connection: Connection, session: LinkSession): void {
    const keyHex = toHex(session.peerKey);
    const node = this.options.allow().get(keyHex);
    if (node === undefined) {
      this.cutOff(connection, keyHex);
      return;
    }
    connection.peer = { node, keyHex };
    const others = [...this.open].filter(
      (each) => each.peer?.keyHex === keyHex && each.stream === null,
    );
    if (others.length >= this.limits.peerCountMax)
      others[0]?.channel.fail(
        new EngineError(
          "UNAVAILABLE",
          `${others[0].channel.name}: replaced, ${node} has ${others.length} connections already`,
        ),
      );
    this.halfOpen.delete(connection);
    this.open.add(connection);
  }

  private take(connection: Connection, payload: Uint8Array): void {
    const { channel, peer, stream } = connection;
    if (peer === null) return;
    if (this.options.allow().get(peer.keyHex) !== peer.node) {
      this.cutOff(connection, peer.keyHex);
      return;
    }
    if (stream !== null) {
      stream.frame(payload);
      return;
    }
    const request = channel.attempt(() => readPayload(payload, knownRequests));
    if (request === null) return;
    const { requestId, body } = request;
    if (body?.kind === "link.greeting")
      this.greet(connection, peer.node, { requestId, body, payload });
    else if (!connection.isGreeted)
      this.turnAway(connection, requestId, belowFloorError(peer.node));
    else if (body === null) {
      const text = `${this.options.identity.node} has no request with the tag ${payload[REQUEST_ID_BYTES]}`;
      this.reply(connection, requestId, refused("UNKNOWN_REQUEST", text));
    } else void this.serve(connection, peer.node, { requestId, body, payload });
  }

  private reply(connection: Connection, requestId: number, answer: Answer): void {
    connection.channel.send(answers.encodePieces(answer, requestId));
    if (connection.stream === null) this.regulate(connection);
  }

  /** Answers a greeting, unless the link moves: the thread that takes it gets the greeting again. */
  private greet(
    connection: Connection,
    from: NodeId,
    request: Received<RequestOf<"link.greeting">>,
  ): void {
    const use = judgeGreeting(this.options.identity.node, from, request.body);
    if (use instanceof EngineError) {
      this.turnAway(connection, request.requestId, use);
      return;
    }
    connection.isGreeted = true;
    if (this.settle(connection, from, use, request))
      this.reply(connection, request.requestId, WELCOME);
  }

  /** Puts a link to its use. Returns false if it has moved to another thread, or is closed. */
  private settle(connection: Connection, from: NodeId, use: LinkUse, request: Received): boolean {
    const { channel } = connection;
    const mover = channel.isMovable ? this.options.moverOf?.(use) : null;
    if (mover != null) {
      void this.move(connection, request.payload, mover);
      return false;
    }
    if (use.purpose !== "volumes") return true;
    connection.stream = this.options.onStream?.(from, use.lane, channel) ?? null;
    if (connection.stream !== null) return true;
    const text = `the volumes of ${this.options.identity.node} are not open`;
    this.turnAway(connection, request.requestId, new EngineError("NOT_READY", text));
    return false;
  }

  /** Closes a link after telling the caller why. No frame behind this request is read. */
  private turnAway(connection: Connection, requestId: number, reason: EngineError): void {
    this.reply(connection, requestId, refused(reason.code, reason.message));
    this.forget(connection);
    this.count(reason);
    connection.channel.close();
  }

  private async move(
    connection: Connection,
    firstPayload: Uint8Array,
    mover: (link: MovedChannel) => Promise<void>,
  ): Promise<void> {
    this.forget(connection);
    const link = connection.channel.move(firstPayload);
    if (link === null) return;
    this.movedCount++;
    await mover(link);
    this.movedCount--;
  }

  private async serve(
    connection: Connection,
    from: NodeId,
    { requestId, body, payload: { length: bytes } }: Received,
  ): Promise<void> {
    // Forwarded writes wait in the replica's queue, which has its own limit.
    const count = body.kind === "paxos.call" ? 0 : 1;
    connection.inFlightCount += count;
    connection.heldBytes += bytes;
    this.regulate(connection);
    let answer: Answer;
    try {
      answer = await this.options.onRequest(from, body);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      answer = refused(error.code, error.message, { retry: error.row.retryable });
    }
    const isCopied = connection.channel.send(answers.encodePieces(answer, requestId));
    if (isCopied && answer.kind === "storage.entries") freeBuffer(answer.bundle);
    if (body.kind === "copy.entries" && answer.kind === "copy.stored") freeBuffer(body.bundle);
    if (body.kind === "storage.spare" && answer.kind === "storage.kept") freeBuffer(body.bundle);
    connection.inFlightCount -= count;
    connection.heldBytes -= bytes;
    if (connection.channel.queuedBytes() > BACKED_UP_BYTES) this.limitUnread();
    this.regulate(connection);
  }

  /** Streams are left out, since they have windows of their own. */
  private limitUnread(): void {
    const channels = [...this.open].flatMap(({ channel, stream }) => (stream ? [] : channel));
    const bytes = channels.reduce((sum, each) => sum + each.queuedBytes(), 0);
    if (bytes <= this.limits.unreadBytesMax) return;
    const fullest = channels.reduce((a, b) => (b.queuedBytes() > a.queuedBytes() ? b : a));
    fullest.fail(
      new EngineError(
        "UNAVAILABLE",
        `${fullest.name}: dropped, since it has the most of ${bytes} bytes of unread answers`,
      ),
    );
  }

  /** Keeps reading only while the peer's requests and unread answers are within the limits. */
  private regulate({ channel, inFlightCount, heldBytes }: Connection): void {
    channel.setReading(
      inFlightCount < this.limits.inFlightCountMax &&
        heldBytes + channel.queuedBytes() < this.limits.heldBytesMax,
    );
  }

  private cutOff(connection: Connection, keyHex: string): void {
    connection.channel.fail(
      new EngineError(
        "PEER_UNKNOWN",
        `${connection.channel.name}: the key ${keyHex} is no longer in the allow list`,
      ),
    );
  }
}
