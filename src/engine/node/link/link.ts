/**
 * The requesting end of a link between nodes (docs/design/wire.md). Each direction has its own
 * encrypted connection: the node that opened it sends requests, and the other (`listener.ts`)
 * replies in any order. A frame is an 8-byte request ID and one message. The loss of a link is
 * reported once, and the caller opens a new one. All waits are bounded. Never resends, and
 * interprets no message but the answer to its greeting.
 */

import { readU64be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { REAL_CLOCK } from "../../calls/task-deps.ts";
import { DEAD_LINK_MS, LinkWatch } from "../../host/link-watch.ts";
import { greetingOf } from "../../operations/floor.ts";
import { random } from "../../os/random.ts";
import { FRAME_BYTES_MAX } from "../../wire/frame.ts";
import {
  EPHEMERAL_SEED_BYTES,
  type HandshakeKeys,
  handshakeKeys,
  startClient,
} from "../../wire/handshake.ts";
import { FOR_REQUESTS, type LinkUse } from "../../wire/link-messages.ts";
import {
  type Answer,
  answers,
  refusalError,
  requests,
  type WireRequest,
} from "../../wire/messages.ts";
import {
  CHANNEL_LIMITS,
  Channel,
  type ChannelHooks,
  type ChannelLimits,
  channelHandlers,
} from "./channel.ts";
import { connectTo } from "./connect.ts";

export type LinkIdentity = {
  readonly node: NodeId;
  readonly seed: Uint8Array;
  /** The cluster's 32-byte ID. */
  readonly cluster: Uint8Array;
};

export type LinkLimits = ChannelLimits & {
  /** The link is dropped when a request has been the oldest unanswered one for this long. */
  readonly answerMs: number;
  /**
   * Limit for a link's queued requests. Beyond it the peer is too slow to be useful, and the link
   * is dropped.
   */
  readonly queueBytesMax: number;
};

const LINK_LIMITS: LinkLimits = {
  ...CHANNEL_LIMITS,
  answerMs: DEAD_LINK_MS,
  queueBytesMax: 4 * FRAME_BYTES_MAX,
};

export const REQUEST_ID_BYTES = 8;

/** Caches each identity's handshake keys, which take milliseconds to derive. */
const keysOf = new WeakMap<LinkIdentity, HandshakeKeys>();
export function identityKeys(identity: LinkIdentity): HandshakeKeys {
  return keysOf.getOrInsertComputed(identity, () => handshakeKeys(identity.seed, identity.cluster));
}

export const newEphemeralSeed = (): Uint8Array => random(EPHEMERAL_SEED_BYTES);

const lengthOf = (pieces: readonly Uint8Array[]): number =>
  pieces.reduce((sum, piece) => sum + piece.length, 0);

/** Request id and message of a frame's plaintext. */
export function readPayload<Body>(
  payload: Uint8Array,
  codec: { decode(raw: Uint8Array, at: number): Body },
): { requestId: number; body: Body } {
  const requestId = payload.length > REQUEST_ID_BYTES ? readU64be(payload) : null;
  if (requestId === null)
    throw new EngineError(
      "FRAME_CORRUPT",
      `a payload of ${payload.length} bytes without a request id below 2^53`,
    );
  return { requestId, body: codec.decode(payload, REQUEST_ID_BYTES) };
}

export type Link = {
  /**
   * Sends a request, best effort. `requestId` comes back with the answer; resending an unanswered one
   * renews its deadline. Returns true if `body` was copied or dropped, so that the caller may reuse its
   * bytes.
   */
  send(requestId: number, body: WireRequest): boolean;
  /** Bytes waiting to be sent. */
  queuedBytes(): number;
  /** Closes the link. Neither callback is called afterwards. */
  close(): void;
};

export type LinkAddress = {
  readonly to: NodeId;
  readonly host: string;
  readonly port: number;
  readonly identity: LinkIdentity;
  /** The Ed25519 public key with which the peer must authenticate. */
  readonly peerKey: Uint8Array;
  /** What the greeting says that the link is for. The default is `FOR_REQUESTS`. */
  readonly use?: LinkUse;
};

export type LinkOptions = LinkAddress & {
  onAnswer(requestId: number, body: Answer): void;
  /** Called once when the link breaks, never from within `send`. Unanswered requests have an unknown outcome. */
  onLost(reason: EngineError): void;
  readonly limits?: Partial<LinkLimits>;
};

/**
 * Maximum tracked requests without a deadline. Beyond it the oldest is forgotten, and its late
 * answer dropped.
 */
const UNTIMED_MAX = 256;
/**
 * Whether a request is exempt from the link's deadline. Store sync requests may wait for a whole store
 * to be read, and have their own timers. Only their keepalive has the normal deadline.
 */
const mayTakeLong = ({ kind }: WireRequest): boolean =>
  kind.startsWith("sync.") && kind !== "sync.keepalive";

/** Starts connecting to a peer. Requests sent before the handshake finishes are queued. */
export function openLink(options: LinkOptions): Link {
  return new OpenLink(options);
}

/** Connects a channel to its peer. Errors are always reported asynchronously. */
async function dial(
  channel: Channel,
  { host, port }: Pick<LinkOptions, "host" | "port">,
): Promise<void> {
  try {
    await connectTo<Channel>(host, port, { ...channelHandlers }, (socket) => {
      socket.data = channel;
      channel.connected(socket);
    });
  } catch (cause) {
    channel.fail(
      new EngineError(
        "UNAVAILABLE",
        `${channel.name}: ${cause instanceof Error ? cause.message : String(cause)}`,
        { cause },
      ),
    );
  }
}

/** Opens an encrypted connection that carries the caller's raw frames behind its greeting. */
export const openStream = (address: LinkAddress, hooks: Omit<ChannelHooks, "opened">): Channel =>
  openChannel(address, CHANNEL_LIMITS, hooks);

/**
 * Starts connecting a channel. Its first frame is the greeting, and the first one back is the answer to
 * that, which `hooks` do not get.
 */
function openChannel(
  address: LinkAddress,
  limits: ChannelLimits,
  hooks: Omit<ChannelHooks, "opened">,
): Channel {
  const { to, use = FOR_REQUESTS } = address;
  let awaitsWelcome = true;
  const takeWelcome = (payload: Uint8Array): void => {
    awaitsWelcome = false;
    const answer = channel.attempt(() => readPayload(payload, answers))?.body;
    if (answer?.kind === "refused") channel.fail(refusalError(answer));
  };
  const channel: Channel = new Channel({
    name: `${to} at ${address.host}:${address.port}`,
    limits,
    first: startClient(identityKeys(address.identity), address.peerKey, newEphemeralSeed()),
    allows: () => true, // the client's allow list is the one key that it asked for
    hooks: {
      opened: () => undefined,
      frame: (payload) => (awaitsWelcome ? takeWelcome(payload) : hooks.frame(payload)),
      drained: () => hooks.drained(),
      closed: (reason) => hooks.closed(reason),
    },
  });
  channel.send(requests.encodePieces(greetingOf(use), 0)); // no request has this ID
  void dial(channel, address);
  return channel;
}

/** Sends one request on a new link. Returns the reply or the error, such as TIMEOUT. */
export async function callOnce(
  address: LinkAddress,
  body: WireRequest,
  withinMs: number,
): Promise<Answer | EngineError> {
  const { promise, resolve } = Promise.withResolvers<Answer | EngineError>();
  const link = openLink({
    ...address,
    onAnswer: (_id, answer) => resolve(answer),
    onLost: resolve,
  });
  link.send(1, body);
  const late = (): void => resolve(new EngineError("TIMEOUT", `no answer within ${withinMs} ms`));
  const timer = setTimeout(late, withinMs);
  try {
    return await promise;
  } finally {
    clearTimeout(timer);
    link.close();
  }
}

class OpenLink implements Link {
  private readonly options: LinkOptions;
  private readonly limits: LinkLimits;
  private readonly channel: Channel;
  private readonly watch: LinkWatch;
  /** Requests without a deadline, in the order sent. */
  private readonly untimed = new Set<number>();

  constructor(options: LinkOptions) {
    this.options = options;
    this.limits = { ...LINK_LIMITS, ...options.limits };
    this.watch = new LinkWatch(REAL_CLOCK, (id) => this.timeOut(id), this.limits.answerMs);
    this.channel = openChannel(options, this.limits, {
      frame: (payload) => this.take(payload),
      drained: () => undefined,
      closed: (reason) => {
        this.watch.stop();
        options.onLost(
          reason ?? new EngineError("UNAVAILABLE", `${this.channel.name}: closed the link`),
        );
      },
    });
  }

  send(requestId: number, body: WireRequest): boolean {
    if (this.channel.isOver) return true;
    const pieces = requests.encodePieces(body, requestId);
    if (this.queuedBytes() + lengthOf(pieces) > this.limits.queueBytesMax) {
      const detail = `${this.channel.name}: ${this.queuedBytes()} bytes wait, at most ${this.limits.queueBytesMax}`;
      queueMicrotask(() => this.channel.fail(new EngineError("UNAVAILABLE", detail)));
      return true;
    }
    const isCopied = this.channel.send(pieces); // send first, so that the peer works while we record the deadline
    if (mayTakeLong(body)) this.wait(requestId);
    else this.watch.sentRequest(requestId);
    return isCopied;
  }

  queuedBytes(): number {
    return this.channel.queuedBytes();
  }

  close(): void {
    this.watch.stop();
    this.untimed.clear();
    this.channel.close();
  }

  private wait(requestId: number): void {
    const [oldest] = this.untimed;
    // The oldest request can be dropped, since it has been resent or abandoned by now.
    if (this.untimed.size >= UNTIMED_MAX && oldest !== undefined) this.untimed.delete(oldest);
    this.untimed.add(requestId);
  }

  private take(payload: Uint8Array): void {
    const answer = this.channel.attempt(() => readPayload(payload, answers));
    // no open request: this is the second answer to a request that was sent twice
    if (
      answer === null ||
      !(this.watch.gotAnswer(answer.requestId) || this.untimed.delete(answer.requestId))
    )
      return;
    this.options.onAnswer(answer.requestId, answer.body);
  }

  private timeOut(requestId: number): void {
    const detail = `request ${requestId} was not answered within ${this.limits.answerMs} ms`;
    this.channel.fail(new EngineError("TIMEOUT", `${this.channel.name}: ${detail}`));
  }
}
