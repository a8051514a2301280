/**
 * The requester's probe of the other members (docs/design/store-sync.md). Their answers decide whether
 * it needs a copy, and which member provides it.
 */
import { readU64be } from "../base/bytes.ts";
import { arm, disarm, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { acceptsKeys } from "../store/keys.ts";
import { historyIn } from "../store/versions.ts";
import { MODE_DELTA, MODE_FULL } from "../wire/sync-messages.ts";
import { backOff, withdraw } from "./abandon.ts";
import { askedFloor, candidates, isBehindCopy, isInfeasible, resumeOf } from "./choose.ts";
import { othersWith } from "./others.ts";
import {
  enterRequester,
  factsOf,
  type SyncState,
  scopeOf,
  send,
  type Turn,
  timingOf,
} from "./state.ts";

/**
 * Probe rounds before a forced sync is refused because too few others have what this store had when
 * it was requested.
 */
const WISH_TRIES = 6;

/**
 * Under writes, the others lag only briefly. If all answered, the next round starts after this
 * delay, which grows each round.
 */
const MOMENT_MS = 20;

const MOMENT_GROWTH = 4;

/** How many short rounds a first probe round counts as if it timed out. */
const MOMENTS = 4;

export function probe(turn: Turn): void {
  const { config, requester } = turn.state;
  requester.replies.clear();
  requester.probedMs = turn.monotonicMs;
  for (const peer of config.members)
    if (peer !== config.self)
      send(turn, peer, { kind: "paxos.probe", ...scopeOf(turn) }, { what: "probe" });
  arm(turn, "x.probe", timingOf(turn).probeMs);
  if (config.members.every((peer) => peer === config.self)) decide(turn);
}

/** Decides what to do once all members have answered the probe, or it has timed out. */
export function decide(turn: Turn): void {
  const { state, snap, monotonicMs } = turn;
  const { requester } = state;
  if (requester.phase !== "probing") return;
  disarm(turn, "x.probe");
  if (withdraw(turn)) return;
  if (requester.awaited !== 0) {
    // The write in flight determines where a copy resumes.
    arm(turn, "x.retry", timingOf(turn).backoffMs);
    return;
  }
  const own = historyIn(snap);
  // Under writes the others lag slightly, so only `wishedLast` is required here. Once the flag is
  // durable nothing more arrives, and they must have everything.
  if (
    requester.isForced &&
    requester.flag === null &&
    othersWith(turn, requester.wishedLast) < turn.ports.majority()
  ) {
    const tries = countRound(state);
    if (tries < WISH_TRIES) {
      arm(turn, "x.retry", Math.min(timingOf(turn).backoffMs, momentMs(tries - 1)));
      return;
    }
    requester.isForced = false;
    mark(
      turn,
      "sync.force-refused",
      `too few others have ${requester.wishedLast}: this store stays`,
    );
  }
  if (
    requester.flag === null &&
    !requester.isForced &&
    !isInfeasible(own, requester.replies.values())
  ) {
    if (factsOf(turn).mustSync) {
      backOff(turn); // Paxos heard from a peer that we did not. Retry until the two agree.
      return;
    }
    enterRequester(state, "joined");
    disarm(turn, "x.retry");
    mark(turn, "sync.feasible", `last ${own.last}: the rest is recovered by Paxos`);
    return;
  }
  requester.isVoteless = !turn.ports.votes(state.config.self, state.config.birth);
  const rated = candidates(state, own, monotonicMs);
  const [best] = rated;
  if (best === undefined || best.why !== null) {
    mark(
      turn,
      "sync.no-provider",
      `nobody can provide: ${rated.map(({ peer, why }) => `${peer} ${why}`).join(", ")}`,
    );
    if (requester.replies.size === 0) requester.aheadSinceMs = null;
    backOff(turn);
    return;
  }
  const { first = 0, last = 0 } = requester.replies.get(best.peer) ?? {};
  const point = resumeOf(state);
  requester.aheadSinceMs =
    point !== null && isBehindCopy({ first, last }, point)
      ? (requester.aheadSinceMs ?? monotonicMs)
      : null;
  if (
    point !== null &&
    requester.aheadSinceMs !== null &&
    monotonicMs - requester.aheadSinceMs < 2 * timingOf(turn).backoffMaxMs
  ) {
    mark(
      turn,
      "sync.copy-ahead",
      `${best.peer} has ${last}, and what was copied is of ${point.version}: it may catch up`,
    );
    backOff(turn);
    return;
  }
  if (requester.flag === null && !requester.isForced)
    mark(
      turn,
      "sync.infeasible",
      `last ${own.last}, ${best.peer} has first ${first}: not recoverable`,
    );
  ask(turn, best.peer);
}

/**
 * The newest version on this disk, even if only accepted: it may have been acknowledged, and exist
 * nowhere else after a recovery.
 */
function newestOwn({ state, snap }: Turn, last: number): number {
  if (state.requester.flag?.isCleared === true) return last;
  const [[key] = []] = snap.range(
    "accepts",
    acceptsKeys.accepted(last + 1),
    acceptsKeys.accepted(Number.MAX_SAFE_INTEGER),
    { reverse: true, limit: 1 },
  );
  return key === undefined ? last : (readU64be(key, key.length - 8) ?? last);
}

function ask(turn: Turn, peer: NodeId): void {
  const { config, requester } = turn.state;
  const own = historyIn(turn.snap);
  requester.isDelta = wantsDelta(turn, own.last);
  const resume = requester.isDelta ? null : resumeOf(turn.state);
  enterRequester(turn.state, "requested");
  requester.provider = peer;
  const wants = {
    mode: requester.isDelta ? MODE_DELTA : MODE_FULL,
    last: newestOwn(turn, own.last),
    floor: askedFloor(turn.state, own),
    resume,
    limits: config.limits,
  };
  requester.grantRequest = send(
    turn,
    peer,
    { kind: "sync.req", ...scopeOf(turn), ...wants },
    { what: "grant" },
  );
  arm(turn, "x.patience", timingOf(turn).timeoutMs);
}

/**
 * Whether to ask for differences only. That needs an existing store, not the remains of an
 * interrupted full copy.
 */
function wantsDelta({ state: { config, requester } }: Turn, last: number): boolean {
  if (requester.avoidsDelta || (requester.cursor !== null && !requester.cursor.isDelta))
    return false;
  return requester.isRepairing || (config.mode === "delta" && last > 0);
}

export const momentMs = (tries: number): number => MOMENT_MS * MOMENT_GROWTH ** tries;

export const haveAllReplied = ({ config, requester }: SyncState): boolean =>
  requester.replies.size === config.members.length - 1;

/**
 * Counts a probe round that confirmed too little. If not everyone answered the first, the short
 * rounds count as used.
 */
export function countRound(state: SyncState): number {
  const { requester } = state;
  requester.wishTries += requester.wishTries === 0 && !haveAllReplied(state) ? MOMENTS : 1;
  return requester.wishTries;
}
