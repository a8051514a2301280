/**
 * The requester's probe of the other members (docs/design/store-sync.md). Their answers decide whether
 * it needs a copy, and which member provides it.
 */
import { readU64be } from "../base/bytes.ts";
import { armTimer, disarmTimers, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { acceptsKeys } from "../store/keys.ts";
import { versionsIn } from "../store/versions.ts";
import { MODE_DELTA, MODE_FULL } from "../wire/sync-messages.ts";
import { backOff, withdrawForcedSync } from "./abandon.ts";
import {
  cannotCatchUp,
  isBehindCopy,
  minProviderVersion,
  rankProviders,
  resumePointIfAny,
} from "./choose.ts";
import { countVotersWith } from "./others.ts";
import { isPaused, pausesAfter } from "./pause.ts";
import {
  enterRequester,
  paxosFacts,
  type StepContext,
  type SyncState,
  sendSync,
  syncHeader,
  timingOf,
} from "./state.ts";

/**
 * Probe rounds before a forced sync is refused because too few others have what this store had when
 * it was requested.
 */
const FORCE_TRIES = 6;

/**
 * Under writes, the others lag only briefly. If all answered, the next round starts after this
 * delay, which grows each round.
 */
const REPROBE_MS = 20;

const REPROBE_GROWTH = 4;

/** A first probe round that timed out counts as this many attempts, since it took as long as the quick retries. */
const SHORT_ROUNDS = 4;

export function probeProviders(ctx: StepContext): void {
  const { config, requester } = ctx.state;
  requester.replies.clear();
  requester.probedMs = ctx.monotonicMs;
  for (const peer of config.members)
    if (peer !== config.self)
      sendSync(ctx, peer, { kind: "paxos.probe", ...syncHeader(ctx) }, { what: "probe" });
  armTimer(ctx, "x.probe", timingOf(ctx).probeMs);
  if (config.members.every((peer) => peer === config.self)) decideAfterProbe(ctx);
}

/** Decides what to do once all members have answered the probe, or it has timed out. */
export function decideAfterProbe(ctx: StepContext): void {
  const { state, snap, monotonicMs } = ctx;
  const { requester } = state;
  if (requester.phase !== "probing" || isPaused(requester)) return;
  disarmTimers(ctx, "x.probe");
  if (withdrawForcedSync(ctx)) return;
  if (requester.awaited !== 0) {
    // The write in flight determines where a copy resumes.
    armTimer(ctx, "x.retry", timingOf(ctx).backoffMs);
    return;
  }
  const own = versionsIn(snap);
  // Under writes the others lag slightly, so only `forcedAtVersion` is required here. Once the flag is
  // durable nothing more arrives, and they must have everything.
  if (
    requester.isForced &&
    requester.flag === null &&
    countVotersWith(ctx, requester.forcedAtVersion) < ctx.deps.majority()
  ) {
    const tries = countFailedProbe(state);
    if (tries < FORCE_TRIES) {
      armTimer(ctx, "x.retry", Math.min(timingOf(ctx).backoffMs, reprobeDelayMs(tries - 1)));
      return;
    }
    requester.isForced = false;
    mark(
      ctx,
      "sync.force-refused",
      `too few others have ${requester.forcedAtVersion}: this store stays`,
    );
  }
  if (
    requester.flag === null &&
    !requester.isForced &&
    !cannotCatchUp(own, requester.replies.values())
  ) {
    if (paxosFacts(ctx).mustSync) {
      backOff(ctx); // Paxos heard from a peer that we did not. Retry until the two agree.
      return;
    }
    enterRequester(state, "joined");
    disarmTimers(ctx, "x.retry");
    mark(ctx, "sync.feasible", `can catch up from version ${own.last} through Paxos`);
    return;
  }
  requester.isVoteless = !ctx.deps.votes(state.config.self, state.config.birth);
  const rated = rankProviders(state, own, monotonicMs);
  const [best] = rated;
  if (best === undefined || best.why !== null) {
    mark(
      ctx,
      "sync.no-provider",
      `nobody can provide: ${rated.map(({ peer, why }) => `${peer} ${why}`).join(", ")}`,
    );
    if (requester.replies.size === 0) requester.aheadSinceMs = null;
    backOff(ctx);
    return;
  }
  const { first = 0, last = 0 } = requester.replies.get(best.peer) ?? {};
  const point = resumePointIfAny(state);
  requester.aheadSinceMs =
    point !== null && isBehindCopy({ first, last }, point)
      ? (requester.aheadSinceMs ?? monotonicMs)
      : null;
  if (
    point !== null &&
    requester.aheadSinceMs !== null &&
    monotonicMs - requester.aheadSinceMs < 2 * timingOf(ctx).backoffMaxMs
  ) {
    mark(
      ctx,
      "sync.copy-ahead",
      `${best.peer} has ${last}, and what was copied is of ${point.version}: it may catch up`,
    );
    backOff(ctx);
    return;
  }
  if (requester.flag === null && !requester.isForced)
    mark(
      ctx,
      "sync.infeasible",
      `must copy a whole store: it is at version ${own.last}, and ${best.peer} has trimmed all before ${first}`,
    );
  if (!pausesAfter(ctx, "probe")) ask(ctx, best.peer);
}

/**
 * The newest version on this disk, even if only accepted: it may have been acknowledged, and exist
 * nowhere else after a recovery.
 */
function newestOwn({ state, snap }: StepContext, last: number): number {
  if (state.requester.flag?.isCleared === true) return last;
  const [[key] = []] = snap.range(
    "accepts",
    acceptsKeys.accepted(last + 1),
    acceptsKeys.accepted(Number.MAX_SAFE_INTEGER),
    { reverse: true, limit: 1 },
  );
  return key === undefined ? last : (readU64be(key, key.length - 8) ?? last);
}

function ask(ctx: StepContext, peer: NodeId): void {
  const { config, requester } = ctx.state;
  const own = versionsIn(ctx.snap);
  requester.isDelta = wantsDelta(ctx, own.last);
  const resume = requester.isDelta ? null : resumePointIfAny(ctx.state);
  enterRequester(ctx.state, "requested");
  requester.provider = peer;
  const wants = {
    mode: requester.isDelta ? MODE_DELTA : MODE_FULL,
    last: newestOwn(ctx, own.last),
    floor: minProviderVersion(ctx.state, own),
    resume,
    limits: config.limits,
  };
  requester.grantRequest = sendSync(
    ctx,
    peer,
    { kind: "sync.req", ...syncHeader(ctx), ...wants },
    { what: "grant" },
  );
  armTimer(ctx, "x.patience", timingOf(ctx).timeoutMs);
}

/**
 * Whether to ask for differences only. That needs an existing store, not the remains of an
 * interrupted full copy.
 */
function wantsDelta({ state: { config, requester } }: StepContext, last: number): boolean {
  if (requester.avoidsDelta || (requester.cursor !== null && !requester.cursor.isDelta))
    return false;
  return requester.isRepairing || (config.mode === "delta" && last > 0);
}

export const reprobeDelayMs = (tries: number): number => REPROBE_MS * REPROBE_GROWTH ** tries;

export const haveAllReplied = ({ config, requester }: SyncState): boolean =>
  requester.replies.size === config.members.length - 1;

/** Counts a probe round in which too few members confirmed a forced sync. Returns the attempts used so far. */
export function countFailedProbe(state: SyncState): number {
  const { requester } = state;
  requester.forcedAttempts +=
    requester.forcedAttempts === 0 && !haveAllReplied(state) ? SHORT_ROUNDS : 1;
  return requester.forcedAttempts;
}
