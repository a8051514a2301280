/**
 * Finds out whether a member knows the greeting, before its links are used or served. 0.9.0 does not,
 * and closes a link at one. This folder has all that links need beside that release, and goes with it
 * (docs/design/releases.md).
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { Future, spawn, type Task } from "../../host/task.ts";
import { FLOOR_FORMAT, RELEASE_FORMAT } from "../../paxos/cluster/finalized.ts";
import { FOR_REQUESTS } from "../../wire/link-messages.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import { belowFloorError, greetingOf } from "../floor.ts";

/** The ID of no real chunk. */
export const CHUNK_ZERO: string = "0".repeat(32);

/** Asks a node of 0.9.0 or older for its release, and tells it ours in `index`. */
export const RELEASE_PROBE: WireRequest = {
  kind: "chunk.read",
  id: CHUNK_ZERO,
  index: RELEASE_FORMAT,
};
/** The answer to `RELEASE_PROBE`. Its second byte is the release. */
export const RELEASE_ANSWER: Answer = {
  kind: "chunk.block",
  block: Uint8Array.of(0, RELEASE_FORMAT),
};

/**
 * What is known of a member's release. Only a `current` one knows the greeting. A `starting` member is
 * on its first start and does not tell. It has no data and closes its links before it votes, so those
 * links are let through.
 */
export type ReleaseVerdict = "current" | "previous" | "starting" | "older" | "down";

function verdictOnRelease(release: number): ReleaseVerdict {
  if (release < FLOOR_FORMAT) return "older";
  return release === FLOOR_FORMAT ? "previous" : "current";
}

/** The verdict on the sender of a `RELEASE_PROBE`, or null for any other request. */
export const verdictOnProber = (body: WireRequest): ReleaseVerdict | null =>
  body.kind === "chunk.read" && body.id === CHUNK_ZERO && body.index >= FLOOR_FORMAT
    ? verdictOnRelease(body.index)
    : null;

/** Sends one request on a link of its own, and returns the answer or the reason why none came. */
type CallOnce = (request: WireRequest) => Task<Answer | EngineError>;

/** Greets a member, and sends `RELEASE_PROBE` only if the link is lost. So a later release never gets that. */
export function* probeRelease(callOnce: CallOnce): Task<ReleaseVerdict> {
  const greeted = yield* callOnce(greetingOf(FOR_REQUESTS));
  if (!(greeted instanceof EngineError)) return "current";
  if (greeted.code !== "UNAVAILABLE") return "down";
  const answer = yield* callOnce(RELEASE_PROBE);
  if (answer instanceof EngineError) return "down";
  if (answer.kind === "chunk.block") return verdictOnRelease(answer.block?.[1] ?? 0);
  const isStarting = answer.kind === "refused" && answer.code === "NOT_READY" && answer.retry;
  return isStarting ? "starting" : "down";
}

/** Why a link with this member may carry nothing, or null. */
export function refusalOf(member: NodeId, verdict: ReleaseVerdict): EngineError | null {
  if (verdict === "older") return belowFloorError(member);
  if (verdict !== "down") return null;
  return new EngineError("UNAVAILABLE", `${member} does not tell its release`);
}

type LinkedMember = { linkCount: number; verdict: ReleaseVerdict | null };

/** Keeps the verdicts of a process. One lasts until the member's last link closes, as at a restart. */
export class ReleaseFloor {
  /** Called when a member is refused, and not again until it has been accepted. */
  onRefusal: (member: NodeId, error: EngineError) => void = () => {};
  private readonly self: NodeId;
  private readonly probe: (member: NodeId) => Task<ReleaseVerdict>;
  private readonly linked = new Map<NodeId, LinkedMember>();
  private readonly probes = new Map<NodeId, Future<ReleaseVerdict>>();
  private readonly refused = new Set<NodeId>();

  /** `probe` must end in bounded time. */
  constructor(self: NodeId, probe: (member: NodeId) => Task<ReleaseVerdict>) {
    this.self = self;
    this.probe = probe;
  }

  /** Returns the verdict on a member, and probes it if there is none. Call it when dialling, so that both overlap. */
  verdictOn(member: NodeId): Future<ReleaseVerdict> {
    const known = member === this.self ? "current" : this.linked.get(member)?.verdict;
    if (known != null) return new Future<ReleaseVerdict>().resolve(known);
    const running = this.probes.get(member);
    if (running !== undefined) return running;
    const verdict = new Future<ReleaseVerdict>();
    this.probes.set(member, verdict);
    const probe = spawn(this.probe(member));
    probe.onDone(() => {
      if (!verdict.isDone) this.learn(member, probe.result());
    });
    return verdict;
  }

  /** Counts a link from the end of its handshake, until the returned function is called. */
  opened(member: NodeId): () => void {
    const linked = this.linked.getOrInsert(member, { linkCount: 0, verdict: null });
    linked.linkCount++;
    return () => {
      if (--linked.linkCount === 0) this.linked.delete(member);
    };
  }

  /** Drops the verdict on a member that has not answered a greeting, since it may have gone back to 0.9.0. */
  doubt(member: NodeId): void {
    const linked = this.linked.get(member);
    if (linked !== undefined) linked.verdict = null;
  }

  /** Records a verdict. A member that has greeted or probed this node need not be dialled back. */
  learn(member: NodeId, verdict: ReleaseVerdict): void {
    const isAccepted = verdict === "current" || verdict === "previous";
    const linked = this.linked.get(member);
    if (linked !== undefined) linked.verdict = isAccepted ? verdict : null;
    if (isAccepted) this.refused.delete(member);
    if (verdict === "older" && !this.refused.has(member)) {
      this.refused.add(member);
      this.onRefusal(member, belowFloorError(member));
    }
    const waiting = this.probes.get(member);
    this.probes.delete(member);
    waiting?.resolve(verdict);
  }
}
