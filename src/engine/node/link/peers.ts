/**
 * The links of the effect cores. Messages that are sent while a peer's link waits to be opened
 * again are queued, up to a limit. Delivery is best effort: nothing is resent.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import { LinkPool } from "../host/link-pool.ts";

const BACKOFF_MAX_MS = 2_000;
/**
 * Maximum sends held for a peer while waiting for its link. More are dropped, and the core retries
 * on its own timer.
 */
const HELD_MAX = 64;

export type PeerLink = { send(requestId: number, body: WireRequest): boolean; close(): void };
/** Links to all peers, opened on demand. `send` returns true if the caller may reuse the bytes of `body`. */
export type PeerTransport = {
  send(to: NodeId, requestId: number, body: WireRequest): boolean;
  /** Closes the link to a peer whose identity has changed. The next send reconnects. */
  cut(to: NodeId): void;
  /** Ends the reconnect backoff for a peer that has replied on another link. */
  heard(from: NodeId): void;
  close(): void;
};
/** Opens a link to a peer; exactly one `lost` ends it, unless `close` did. Throws UNKNOWN_NODE. */
export type OpenPeer = (
  to: NodeId,
  on: { answer(requestId: number, body: Answer): void; lost(reason: EngineError): void },
) => PeerLink;

export type PeersOptions = {
  readonly open: OpenPeer;
  readonly message: (from: NodeId, requestId: number, body: Answer) => void;
  readonly lost: (peer: NodeId) => void;
  /** Reports why a link was lost, for logging. */
  readonly logLine?: (peer: NodeId, reason: EngineError) => void;
};

export function openPeers(options: PeersOptions): PeerTransport {
  const held = new Map<NodeId, { requestId: number; body: WireRequest }[]>();
  let isClosed = false;
  const pool: LinkPool<PeerLink> = new LinkPool({
    backoffMaxMs: BACKOFF_MAX_MS,
    open: (to, lost) =>
      options.open(to, {
        answer: (requestId, body) => {
          pool.heard(to);
          if (!isClosed) options.message(to, requestId, body);
        },
        lost,
      }),
    lost: (to, reason) => {
      options.logLine?.(to, reason);
      options.lost(to);
    },
    ready: (to) => {
      for (const { requestId, body } of held.get(to)?.splice(0) ?? []) send(to, requestId, body);
    },
  });
  function send(to: NodeId, requestId: number, body: WireRequest): boolean {
    if (!pool.isWaiting(to)) {
      const link = pool.linkTo(to);
      return link instanceof EngineError || link.send(requestId, body);
    }
    const waiting = held.get(to) ?? [];
    if (waiting.length >= HELD_MAX) return true;
    waiting.push({ requestId, body });
    held.set(to, waiting);
    return false;
  }
  return {
    send,
    cut: (to) => void pool.cut(to),
    heard: (from) => pool.heard(from),
    close() {
      isClosed = true;
      pool.close();
    },
  };
}
