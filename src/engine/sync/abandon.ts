/**
 * Abandons an unfinished transfer at the requester (docs/design/store-sync.md). The transfer's own
 * state is dropped, the flag and cursor stay, and the node retries with exponential backoff. It
 * returns to service only if the sync was forced and the store is still intact. Probing for the
 * next provider is in `requester.ts`.
 */
import { answer, arm, disarm, mark } from "../base/effect-list.ts";
import { syncRows } from "./records.ts";
import { enterRequester, scopeOf, send, type Turn, timingOf, write } from "./state.ts";

/** The abort reasons that are not the provider's fault, and do not count against it. */
const BLAMELESS: readonly string[] = ["disk-full", "unconfirmed", "busy"];

/** Ends the transfer. Durable state stays, including the flag and cursor, and the node retries. */
export function abandon(turn: Turn, reason: string, avoidMs = 0): void {
  const { state, monotonicMs } = turn;
  const { requester } = state;
  const { provider, transfer } = requester;
  mark(
    turn,
    "sync.abandoned",
    `transfer given up: ${reason}${provider === null ? "" : `, provider ${provider}`}`,
  );
  if (provider !== null && transfer !== null)
    send(
      turn,
      provider,
      { kind: "sync.abort", ...scopeOf(turn), transfer, reason },
      { what: "told" },
    );
  if (provider !== null && !BLAMELESS.includes(reason))
    requester.failures.set(provider, (requester.failures.get(provider) ?? 0) + 1);
  if (provider !== null && avoidMs > 0) requester.avoided.set(provider, monotonicMs + avoidMs);
  forget(turn);
  enterRequester(state, "probing");
  if (!withdraw(turn)) backOff(turn);
}

/** Gives up a forced sync if the store is still intact, and returns the node to service. */
export function withdraw(turn: Turn): boolean {
  const { requester } = turn.state;
  if (
    requester.flag === null ||
    !requester.flag.isForced ||
    requester.flag.isCleared ||
    requester.awaited !== 0
  )
    return false;
  mark(turn, "sync.withdrawn", "nothing was cleared: this store goes back into service");
  write(turn, "withdraw", { db: "local", batch: [syncRows.dropFlag(), syncRows.dropCursor()] });
  return true;
}

/**
 * Drops the transfer's state. The provider's open requests are answered, because a link carries
 * only a limited number.
 */
export function forget(turn: Turn): void {
  const { requester } = turn.state;
  const { transfer, start, waiting } = requester;
  const open = [
    ...requester.acking,
    ...[...waiting.values(), ...(start === null ? [] : [start])].map(({ id }) => id),
  ];
  if (transfer !== null)
    for (const id of open)
      answer(turn, id, { kind: "sync.no-transfer", ...scopeOf(turn), transfer });
  requester.acking = [];
  closeScan(turn);
  closeWalk(turn);
  requester.provider = null;
  requester.transfer = null;
  requester.start = null;
  requester.root = null;
  requester.verify = null;
  requester.newest = 0;
  requester.ahead = null;
  requester.progress = null;
  requester.waiting.clear();
  disarm(turn, "x.patience", "x.keep", "x.scan", "x.probe");
}

export function closeScan(turn: Turn): void {
  const { requester } = turn.state;
  if (requester.scan !== null) turn.ports.views.close(requester.scan.view);
  requester.scan = null;
}

/** Schedules a retry. The delay doubles until some progress is durable. */
export function backOff(turn: Turn): void {
  const { requester } = turn.state;
  requester.backoffMs = Math.min(
    timingOf(turn).backoffMaxMs,
    Math.max(timingOf(turn).backoffMs, requester.backoffMs * 2),
  );
  arm(turn, "x.retry", requester.backoffMs, requester.backoffMs / 2);
}

export function closeWalk(turn: Turn): void {
  const { requester } = turn.state;
  if (requester.walk !== null) turn.ports.views.close(requester.walk.view);
  requester.walk = null;
  requester.question = null;
  disarm(turn, "x.walk", "x.ask");
}
