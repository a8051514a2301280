/**
 * Commands that bypass the leader's queue and the versions in flight (docs/design/revisions.md). On
 * slow disks, a keep-alive would otherwise spend much of its lease's time behind other clients' writes.
 */
import type { PaxosCommand } from "./services/command.ts";
import { serviceOf } from "./services/services.ts";
import { viewAt } from "./services/view.ts";
import type { StepContext } from "./state.ts";

/** While this many reads and replies are waiting, no further command bypasses the leader's queue. */
const HELD_COUNT_MAX = 256;

/** Tries to evaluate a command ahead of the queue, and returns whether it did. The reply waits as a read's does. */
export function tryBypassQueue(ctx: StepContext, command: PaxosCommand): boolean {
  const { state, services, monotonicMs } = ctx;
  const { leading } = state;
  if (leading === null || state.clients.reads.length >= HELD_COUNT_MAX) return false;
  const service = serviceOf(services, command.body);
  if (service?.isUrgent?.(command.body) !== true) return false;
  // The versions that a new leader found may already have been chosen and acknowledged to clients.
  const onVersion = Math.max(state.last, leading.ownVersion);
  const [chosen, proposed] = [viewAt(ctx, onVersion), viewAt(ctx, leading.newest)];
  const term = { monotonicMs, isTight: false, opsMax: 0, memory: leading.clients.memory };
  const outcome = service.answerAhead?.(command, chosen, proposed, term) ?? null;
  if (outcome !== null)
    state.clients.reads.push({ ...command, ask: null, outcome, onVersion, isConfirmed: false });
  return outcome !== null;
}
