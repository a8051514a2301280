/**
 * A process's outgoing links: at most one per peer, opened on demand. After a loss, reconnection
 * backs off with jitter until the peer has answered once. Messages sent meanwhile are queued, up to
 * a limit. A loss is reported once per attempted link. Delivery is best effort: nothing is resent.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Answer, Request } from "../../wire/messages.ts";

const BACKOFF_FIRST_MS = 50;
/**
 * A returning peer is found within this time. An absent peer costs one connection attempt per
 * period.
 */
const BACKOFF_MAX_MS = 2_000;
/**
 * Maximum sends held for a peer while waiting for its link. More are dropped, and the core retries
 * on its own timer.
 */
const HELD_MAX = 64;

export type PeerLink = { send(requestId: number, body: Request): boolean; close(): void };
/** As with a link, `send` returns true if the caller may reuse the bytes of `body`. */
export type PeerTransport = {
  send(to: NodeId, requestId: number, body: Request): boolean;
  /** Closes the link to a peer whose identity has changed. The next send reconnects. */
  cut(to: NodeId): void;
  close(): void;
};
/** Opens a link to a peer; exactly one `lost` ends it, unless `close` did. Throws UNKNOWN_NODE. */
export type OpenPeer = (
  to: NodeId,
  on: { answer(requestId: number, body: Answer): void; lost(reason: EngineError): void },
) => PeerLink;

type Peer = {
  link: PeerLink | null;
  failures: number;
  /** Set while waiting to reconnect. */
  retry: ReturnType<typeof setTimeout> | null;
  held: { requestId: number; body: Request }[];
};

type PeersOptions = {
  readonly open: OpenPeer;
  readonly message: (from: NodeId, requestId: number, body: Answer) => void;
  readonly lost: (peer: NodeId) => void;
  /** Reports why a link was lost, for logging. */
  readonly note?: (peer: NodeId, reason: EngineError) => void;
};

export function openPeers(options: PeersOptions): PeerTransport {
  return new Peers(options);
}

class Peers implements PeerTransport {
  private readonly options: PeersOptions;
  private readonly peers = new Map<NodeId, Peer>();
  private closed = false;

  constructor(options: PeersOptions) {
    this.options = options;
  }

  send(to: NodeId, requestId: number, body: Request): boolean {
    if (this.closed) return true;
    const peer = this.peers.get(to) ?? { link: null, failures: 0, retry: null, held: [] };
    this.peers.set(to, peer);
    if (peer.retry !== null) {
      if (peer.held.length >= HELD_MAX) return true;
      peer.held.push({ requestId, body });
      return false;
    }
    peer.link ??= this.open(to, peer);
    return peer.link?.send(requestId, body) ?? true;
  }

  cut(to: NodeId): void {
    const peer = this.peers.get(to);
    if (peer === undefined) return;
    peer.link?.close();
    peer.link = null;
  }

  close(): void {
    this.closed = true;
    for (const peer of this.peers.values()) {
      if (peer.retry !== null) clearTimeout(peer.retry);
      peer.link?.close();
    }
    this.peers.clear();
  }

  private open(to: NodeId, peer: Peer): PeerLink | null {
    try {
      return this.options.open(to, {
        answer: (requestId, body) => {
          peer.failures = 0;
          if (!this.closed) this.options.message(to, requestId, body);
        },
        lost: (reason) => this.lost(to, peer, reason),
      });
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.lost(to, peer, error);
      return null;
    }
  }

  private lost(to: NodeId, peer: Peer, reason: EngineError): void {
    if (this.closed || peer.retry !== null) return;
    peer.link = null;
    const waitMs = Math.min(BACKOFF_FIRST_MS * 2 ** peer.failures, BACKOFF_MAX_MS);
    peer.failures = Math.min(peer.failures + 1, 16);
    peer.retry = setTimeout(() => this.retry(to, peer), waitMs * (0.5 + Math.random()));
    this.options.note?.(to, reason);
    this.options.lost(to);
  }

  private retry(to: NodeId, peer: Peer): void {
    peer.retry = null;
    const { held } = peer;
    peer.held = [];
    for (const { requestId, body } of held) this.send(to, requestId, body);
  }
}
