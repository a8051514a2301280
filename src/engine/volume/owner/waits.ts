/**
 * Says what the requests at a volume's owner wait for. It only reads the owner's state.
 */
import type { Wait } from "../../base/waits.ts";
import { stampText } from "../stamp.ts";
import type { ClientSession, SessionRequest } from "./clients/client-session.ts";
import type { Owner } from "./owner.ts";
import type { Peer } from "./peer.ts";
import { deadlineMsOf } from "./pending-replies.ts";
import type { OwnerState } from "./state.ts";

type Obstacle = Omit<Wait, "leftMs">;
export type SessionWait = {
  readonly message: SessionRequest;
  readonly sinceMs: number | null;
  readonly wait: Wait;
};

/** The requests of one client that the owner has not answered, oldest first. */
export function* sessionWaits(owner: Owner, session: ClientSession): Generator<SessionWait> {
  const { state } = owner;
  const { host } = state;
  const { onOutage } = host.limits;
  const timed = (obstacle: Obstacle, sinceMs: number): Wait => ({
    ...obstacle,
    leftMs: onOutage === "wait" ? null : deadlineMsOf(state, sinceMs) - host.monotonicMs(),
  });
  for (const { message, sinceMs, seq } of session.started.values()) {
    const isAdmitted = session.waiting?.message !== message;
    const obstacle = isAdmitted ? replyObstacle(owner, message, seq) : admission(owner, session);
    yield { message, sinceMs, wait: timed(obstacle, sinceMs) };
  }
  for (const { message } of session.queue)
    yield { message, sinceMs: null, wait: { ...queueObstacle(owner, session), leftMs: null } };
}

const among = ({ peers }: OwnerState, isAwaited: (peer: Peer) => boolean): Wait["from"] =>
  peers.filter(isAwaited).map(({ node }) => node);

/** What a takeover, or an owner with too few mirrors, waits for. */
export function mirrorsObstacle({ state }: Owner): Obstacle {
  const detached = among(state, (peer) => peer.link === 0 || !peer.counts);
  const silent = among(state, (peer) => peer.lagMs >= state.host.limits.leaseMs);
  const from = [detached, state.node.calls.peers(), silent].find(({ length }) => length > 0);
  return { reason: "mirrors", from: from ?? [] };
}

function leaseObstacle(state: OwnerState): Obstacle {
  const nowMs = state.host.monotonicMs();
  return { reason: "owner-lease", from: among(state, (peer) => peer.leaseUntilMs <= nowMs) };
}

function readObstacle(owner: Owner, subject: string): Obstacle {
  const from = among(owner.state, ({ pending }) => pending > 0);
  const isReadable = owner.state.peers.some((peer) => peer.isReadable);
  return isReadable ? { reason: "blocks", subject, from } : mirrorsObstacle(owner);
}

/** What a request waits for once it has started. `seq` is the transaction that its answer depends on. */
function replyObstacle(owner: Owner, { kind }: SessionRequest, seq: number): Obstacle {
  const { state } = owner;
  if (kind !== "volume.client-write" && kind !== "volume.client-flush")
    return state.hasLease() ? readObstacle(owner, "its blocks") : leaseObstacle(state);
  const reason = kind === "volume.client-flush" ? "durable" : owner.answers.conditionOf(seq);
  if (reason === "lease" || owner.answers.reached(reason) >= seq) return leaseObstacle(state);
  const from = among(state, (peer) => peer.holds && (peer.link === 0 || peer[reason] < seq));
  return { reason, subject: stampText(state.stampOf(seq)), from };
}

/** What the client's write waits for before it becomes a transaction. */
function admission(owner: Owner, session: ClientSession): Obstacle {
  const { state } = owner;
  const { released, newest } = state.window;
  const lacking = (seq: number): Wait["from"] =>
    among(state, (peer) => peer.holds && peer.applied < seq);
  const reason = owner.writes.obstacleOf(session);
  switch (reason) {
    case "mirrors":
      return mirrorsObstacle(owner);
    case "window":
      return {
        reason,
        subject: stampText(state.stampOf(released + 1)),
        from: lacking(released + 1),
      };
    case "far-ahead":
    case "space":
      return { reason, from: lacking(newest) };
    case "mirror-behind":
      return { reason, from: among(state, (peer) => peer.isBehind && peer.holds) };
    case "origin":
      return readObstacle(owner, "the clone's origin");
    case "edges":
      return readObstacle(owner, "the blocks that it changes in part");
  }
}

/** What a request waits for that has not started. */
function queueObstacle(owner: Owner, session: ClientSession): Obstacle {
  const { state, gateways } = owner;
  if (session.waiting !== null) return admission(owner, session);
  if (session.isStalled || state.phase !== "active") return mirrorsObstacle(owner);
  if (gateways.pauseCount > 0) return { reason: "paused", from: [] };
  if (!gateways.sessions.isOpen) {
    const from = new Set([...state.node.calls.peers(), ...gateways.resuming()]);
    return from.size > 0 ? { reason: "lost-writes", from: [...from] } : mirrorsObstacle(owner);
  }
  return session.askedAt === null
    ? { reason: "other-writer", from: [] }
    : { reason: "client-check", from: [session.node] };
}
