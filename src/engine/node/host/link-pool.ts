/**
 * A process's outgoing links of one kind: at most one for each peer, opened on demand. After a loss
 * the next attempt waits, twice as long each time and with jitter, until the peer is heard from.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";

const BACKOFF_FIRST_MS = 50;
/** The longest reconnect backoff for data links. It is short, because their requests fail during the backoff. */
export const DATA_BACKOFF_MAX_MS = 100;

type Closable = { close(): void };

export type PoolOptions<Link> = {
  /** The longest reconnect backoff, and so the longest delay before a returning peer is noticed. */
  readonly backoffMaxMs: number;
  /** Opens a link, or throws an `EngineError`. `lost` is called once when it breaks, but not after `close`. */
  open(to: NodeId, lost: (reason: EngineError) => void): Link;
  /** Called once for each attempt that fails and each link that breaks. */
  lost(to: NodeId, reason: EngineError): void;
  /** Called when the reconnect backoff for a peer has ended. */
  ready?(to: NodeId): void;
};

type Peer<Link> = {
  link: Link | null;
  failures: number;
  wait: { readonly timer: Timer; readonly reason: EngineError } | null;
};

export class LinkPool<Link extends Closable> {
  private readonly options: PoolOptions<Link>;
  private readonly peers = new Map<NodeId, Peer<Link>>();
  private isClosed = false;

  constructor(options: PoolOptions<Link>) {
    this.options = options;
  }

  /** Returns the link to a peer, opening it if needed. During a reconnect backoff, returns the last error. */
  linkTo(to: NodeId): Link | EngineError {
    if (this.isClosed) return new EngineError("UNAVAILABLE", "this node is stopping");
    let peer = this.peers.get(to);
    if (peer === undefined) {
      peer = { link: null, failures: 0, wait: null };
      this.peers.set(to, peer);
    }
    return peer.link ?? peer.wait?.reason ?? this.open(to, peer);
  }

  existing(to: NodeId): Link | null {
    return this.peers.get(to)?.link ?? null;
  }

  isWaiting(to: NodeId): boolean {
    return (this.peers.get(to)?.wait ?? null) !== null;
  }

  /** Records that a peer is up, which ends and resets its reconnect backoff. */
  heard(from: NodeId): void {
    const peer = this.peers.get(from);
    if (peer === undefined) return;
    peer.failures = 0;
    if (peer.wait !== null) this.endWait(from, peer);
  }

  /** Closes the link to a peer without reporting it as lost. Returns whether a link was open. */
  cut(to: NodeId): boolean {
    const peer = this.peers.get(to);
    if (peer === undefined || peer.link === null) return false;
    peer.link.close();
    peer.link = null;
    return true;
  }

  close(): void {
    this.isClosed = true;
    for (const { link, wait } of this.peers.values()) {
      clearTimeout(wait?.timer);
      link?.close();
    }
    this.peers.clear();
  }

  private open(to: NodeId, peer: Peer<Link>): Link | EngineError {
    try {
      peer.link = this.options.open(to, (reason) => this.lost(to, peer, reason));
      return peer.link;
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.lost(to, peer, error);
      return error;
    }
  }

  private lost(to: NodeId, peer: Peer<Link>, reason: EngineError): void {
    if (this.isClosed || peer.wait !== null) return;
    const waitMs = Math.min(BACKOFF_FIRST_MS * 2 ** peer.failures, this.options.backoffMaxMs);
    const timer = setTimeout(() => this.endWait(to, peer), waitMs * (0.5 + Math.random()));
    peer.link = null;
    peer.failures = Math.min(peer.failures + 1, 16);
    peer.wait = { timer, reason };
    this.options.lost(to, reason);
  }

  private endWait(to: NodeId, peer: Peer<Link>): void {
    clearTimeout(peer.wait?.timer);
    peer.wait = null;
    this.options.ready?.(to);
  }
}
