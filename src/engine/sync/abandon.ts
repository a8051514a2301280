/**
 * Abandons an unfinished transfer at the requester (docs/design/store-sync.md). The transfer's own
 * state is dropped, the flag and cursor stay, and the node retries with exponential backoff. It
 * returns to service only if the sync was forced and the store is still intact. Probing for the
 * next provider is in `requester.ts`.
 */
import { armTimer, disarmTimers, emitAnswer, mark } from "../base/effect-list.ts";
import { endPause, isPaused } from "./pause.ts";
import { syncRows } from "./records.ts";
import {
  enterRequester,
  type StepContext,
  sendSync,
  syncHeader,
  timingOf,
  write,
} from "./state.ts";

/** The abort reasons that are not the provider's fault, and do not count against it. */
const BLAMELESS: readonly string[] = ["disk-full", "unconfirmed", "busy"];

/** Abandons the current transfer and schedules a retry. The durable sync flag and copy cursor stay. */
export function abandon(ctx: StepContext, reason: string, avoidMs = 0): void {
  const { state, monotonicMs } = ctx;
  const { requester } = state;
  const { provider, transfer } = requester;
  mark(
    ctx,
    "sync.abandoned",
    `transfer given up: ${reason}${provider === null ? "" : `, provider ${provider}`}`,
  );
  if (provider !== null && transfer !== null)
    sendSync(
      ctx,
      provider,
      { kind: "sync.abort", ...syncHeader(ctx), transfer, reason },
      { what: "told" },
    );
  if (provider !== null && !BLAMELESS.includes(reason))
    requester.failures.set(provider, (requester.failures.get(provider) ?? 0) + 1);
  if (provider !== null && avoidMs > 0) requester.avoided.set(provider, monotonicMs + avoidMs);
  // The next transfer has no step to go on from, and the cluster may now need this node's vote.
  if (isPaused(requester)) endPause(ctx, "its transfer has ended");
  forgetTransfer(ctx);
  enterRequester(state, "probing");
  if (!withdrawForcedSync(ctx)) backOff(ctx);
}

/** Gives up a forced sync if the store is still intact, and returns the node to service. */
export function withdrawForcedSync(ctx: StepContext): boolean {
  const { requester } = ctx.state;
  if (
    requester.flag === null ||
    !requester.flag.isForced ||
    requester.flag.isCleared ||
    requester.awaited !== 0
  )
    return false;
  mark(ctx, "sync.withdrawn", "nothing was cleared: this store goes back into service");
  write(ctx, "withdraw", { db: "local", batch: [syncRows.dropFlag(), syncRows.dropCursor()] });
  return true;
}

/**
 * Drops the transfer's state. The provider's open requests are answered, because a link carries
 * only a limited number.
 */
export function forgetTransfer(ctx: StepContext): void {
  const { requester } = ctx.state;
  const { transfer, start, waiting } = requester;
  const open = [
    ...requester.acking,
    ...[...waiting.values(), ...(start === null ? [] : [start])].map(({ id }) => id),
  ];
  if (transfer !== null)
    for (const id of open)
      emitAnswer(ctx, id, { kind: "sync.no-transfer", ...syncHeader(ctx), transfer });
  requester.acking = [];
  closeScan(ctx);
  closeWalk(ctx);
  requester.provider = null;
  requester.transfer = null;
  requester.start = null;
  requester.root = null;
  requester.verify = null;
  requester.newest = 0;
  requester.ahead = null;
  requester.progress = null;
  requester.waiting.clear();
  disarmTimers(ctx, "x.patience", "x.keep", "x.scan", "x.probe");
}

export function closeScan(ctx: StepContext): void {
  const { requester } = ctx.state;
  if (requester.scan !== null) ctx.deps.views.close(requester.scan.view);
  requester.scan = null;
}

/** Schedules a retry. The delay doubles until some progress is durable. */
export function backOff(ctx: StepContext): void {
  const { requester } = ctx.state;
  requester.backoffMs = Math.min(
    timingOf(ctx).backoffMaxMs,
    Math.max(timingOf(ctx).backoffMs, requester.backoffMs * 2),
  );
  armTimer(ctx, "x.retry", requester.backoffMs, requester.backoffMs / 2);
}

export function closeWalk(ctx: StepContext): void {
  const { requester } = ctx.state;
  if (requester.walk !== null) ctx.deps.views.close(requester.walk.view);
  requester.walk = null;
  requester.question = null;
  disarmTimers(ctx, "x.walk", "x.ask");
}
