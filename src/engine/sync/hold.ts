/**
 * Holds: the leader's promise not to trim versions that a transfer needs (docs/design/store-sync.md). A
 * hold is granted only while the leader is settled, a majority's leases are valid and no trim is in
 * flight. The provider renews it, or it expires. It has a grace period while the requester catches up.
 * A new leader does not trim for a while, since its predecessor's holds may still be live. Assembly
 * passes `lowestHeldVersion` to Paxos, which trims no further.
 */
import { armTimer, disarmTimers, emitAnswer, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import type { RequestOf } from "../wire/messages.ts";
import { type HoldPhase, holdTransitions } from "./phases.ts";
import {
  HOLDS_MAX,
  paxosFacts,
  type StepContext,
  type SyncState,
  syncHeader,
  type TrimHold,
  timingOf,
} from "./state.ts";

/** The most trim-hold requests that may wait for a trim in flight to finish. */
const WAITING_MAX = HOLDS_MAX;
const timerOf = (name: string): string => `h.${name}`;

/** The lowest version that trimming must keep for syncs: 0 while a new leader waits, or null without any hold. */
export function lowestHeldVersion(
  { holds, leading }: SyncState,
  monotonicMs: number,
): number | null {
  if (leading !== null && monotonicMs < leading.waitUntilMs) return 0;
  let lowest: number | null = null;
  for (const hold of holds.values())
    if (lowest === null || hold.lowest < lowest) lowest = hold.lowest;
  return lowest;
}

/** Updates the trim holds after the leader may have changed, or a trim may have finished. */
export function updateTrimHolds(ctx: StepContext): void {
  const { state, monotonicMs } = ctx;
  const { leader, epoch, isTrimming, isFirstTerm } = paxosFacts(ctx);
  const leads = leader === state.config.self;
  if (state.leading !== null && (!leads || state.leading.epoch !== epoch)) depose(ctx);
  if (leads && state.leading === null) {
    const waitMs = isFirstTerm ? 0 : timingOf(ctx).holdWaitMs;
    state.leading = { epoch, waitUntilMs: monotonicMs + waitMs };
    if (waitMs > 0)
      mark(
        ctx,
        "hold.new-leader",
        `trims nothing for ${waitMs} ms, since holds of the last leader may still run`,
      );
  }
  if (!isTrimming)
    for (const { id, from, body } of state.deferredHolds.splice(0)) onHoldReq(ctx, id, from, body);
}

function depose(ctx: StepContext): void {
  const { state } = ctx;
  for (const { name } of state.holds.values()) disarmTimers(ctx, timerOf(name));
  if (state.holds.size > 0)
    mark(ctx, "hold.deposed", `${state.holds.size} holds are the next leader's`);
  state.holds.clear();
  state.leading = null;
}

export function onHoldReq(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"hold.req">,
): void {
  const { state, monotonicMs } = ctx;
  const facts = paxosFacts(ctx);
  const no = whyNoHold(ctx, body.epoch);
  if (no !== null) {
    refuse(ctx, id, body.hold, no, from);
    return;
  }
  if (facts.isTrimming) {
    if (state.deferredHolds.length >= WAITING_MAX) {
      refuse(ctx, id, body.hold, "too-many", from);
      return;
    }
    mark(ctx, "hold.waits", `hold for ${from} waits for the trim in flight`);
    state.deferredHolds.push({ id, from, body });
    return;
  }
  const { first, last } = facts; // these include a trim that is chosen but not applied
  const name = body.hold.toHex();
  const before = state.holds.get(name);
  if (before === undefined && state.holds.size >= HOLDS_MAX) {
    refuse(ctx, id, body.hold, "too-many", from);
    return;
  }
  const leaseMs = Math.min(body.leaseMs, timingOf(ctx).holdLeaseMs);
  const lowest = Math.max(body.lowest, first); // the ack reports what was already trimmed
  if (before === undefined) {
    state.holds.set(name, {
      id: body.hold,
      name,
      provider: from,
      phase: "active",
      lowest,
      sinceMs: monotonicMs,
      renewedMs: monotonicMs,
      leaseMs,
      bytes: 0,
    });
    mark(
      ctx,
      "hold.active",
      `pauses trimming at version ${lowest} for ${from}, on a lease of ${leaseMs} ms`,
    );
  } else before.renewedMs = monotonicMs;
  armTimer(ctx, timerOf(name), leaseMs);
  emitAnswer(ctx, id, {
    kind: "hold.ack",
    ...syncHeader(ctx),
    hold: body.hold,
    first,
    last,
    leaseMs,
  });
}

export function onHoldRenew(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"hold.renew">,
): void {
  const { state, monotonicMs } = ctx;
  const { first, last } = paxosFacts(ctx);
  const hold = state.holds.get(body.hold.toHex());
  const no =
    whyNoHold(ctx, body.epoch) ??
    (hold === undefined
      ? "unknown"
      : monotonicMs - hold.sinceMs > timingOf(ctx).holdAgeMaxMs
        ? "limit"
        : null);
  if (no !== null || hold === undefined) {
    refuse(ctx, id, body.hold, no ?? "unknown", from);
    return;
  }
  hold.renewedMs = monotonicMs;
  hold.bytes = body.bytes;
  if (body.lowest > hold.lowest) hold.lowest = body.lowest;
  if (body.ending && hold.phase === "active") {
    enterHold(hold, "grace");
    mark(
      ctx,
      "hold.grace",
      `will resume trimming within ${hold.leaseMs} ms, which lets the copy from ${hold.provider} catch up`,
    );
  }
  armTimer(ctx, timerOf(hold.name), hold.leaseMs);
  emitAnswer(ctx, id, {
    kind: "hold.ack",
    ...syncHeader(ctx),
    hold: body.hold,
    first,
    last,
    leaseMs: hold.leaseMs,
  });
}

export function onHoldRelease(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"hold.release">,
): void {
  const hold = ctx.state.holds.get(body.hold.toHex());
  if (hold === undefined || hold.provider !== from)
    mark(ctx, "hold.late-release", `${from} releases what is not held`);
  else {
    enterHold(hold, "released");
    ctx.state.holds.delete(hold.name);
    disarmTimers(ctx, timerOf(hold.name));
    mark(ctx, "hold.released", `ends the pause of trimming for ${from} (${body.reason})`);
  }
  emitAnswer(ctx, id, { kind: "sync.noted", ...syncHeader(ctx), transfer: body.hold });
}

/** Expires a trim hold that was not renewed, so that a dead provider cannot block trimming. */
export function onHoldTimer(ctx: StepContext, name: string): void {
  const hold = ctx.state.holds.get(name);
  if (hold === undefined) return;
  enterHold(hold, "expired");
  ctx.state.holds.delete(name);
  mark(
    ctx,
    "hold.expired",
    `hold ${name.slice(0, 4)} EXPIRED: ${hold.provider} did not renew it for ${hold.leaseMs} ms`,
  );
}

/** Returns why this node may not promise to suspend trimming, or null. */
function whyNoHold(ctx: StepContext, askedIn: number): string | null {
  const facts = paxosFacts(ctx);
  if (facts.leader !== ctx.state.config.self) return "not-leader";
  if (askedIn !== facts.epoch) return "stale-epoch";
  if (!facts.isSettled) return "unsettled";
  // Without leases, a successor may be past its wait and trim what this hold promises.
  if (!facts.hasLeases) return "no-leases";
  return facts.isLowOnSpace ? "disk-pressure" : null;
}

const REFUSAL_TEXTS: ReadonlyMap<string, string> = new Map([
  ["not-leader", "it is not the leader"],
  ["stale-epoch", "the request is of an earlier term"],
  ["unsettled", "it has only just been elected"],
  ["no-leases", "it has no majority"],
  ["disk-pressure", "its disk is nearly full"],
  ["too-many", "it has too many holds"],
  ["unknown", "it does not know this hold"],
  ["limit", "this hold has lasted too long"],
]);

/** Why a node refuses a hold, for people. */
export const holdRefusalText = (reason: string): string =>
  REFUSAL_TEXTS.get(reason) ?? `of this: ${reason}`;

function refuse(
  ctx: StepContext,
  id: number,
  hold: Uint8Array,
  reason: string,
  from: NodeId,
): void {
  mark(
    ctx,
    "hold.refused",
    `cannot pause trimming for ${from}, because ${holdRefusalText(reason)}`,
  );
  emitAnswer(ctx, id, {
    kind: "hold.refused",
    ...syncHeader(ctx),
    hold,
    reason,
    retryAfterMs: timingOf(ctx).holdRetryMs,
  });
}

function enterHold(hold: TrimHold, next: HoldPhase): void {
  invariant(
    holdTransitions[hold.phase].includes(next),
    `hold ${hold.name}: ${next} may follow ${hold.phase}`,
  );
  hold.phase = next;
}
