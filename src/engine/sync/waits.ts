/**
 * Says what a node that copies another's store waits for.
 */
import type { OpenWait, Wait } from "../base/waits.ts";
import { pauseStatus } from "./pause.ts";
import type { SyncState } from "./state.ts";

/** The sync's wait, or nothing if this node copies no store. */
export function syncWaits(state: SyncState, monotonicMs: number): OpenWait[] {
  const pause = pauseStatus(state.requester, monotonicMs);
  if (pause?.isReached === true) {
    const wait: Wait = {
      reason: "sync-pause",
      subject: pause.step,
      from: [],
      leftMs: pause.leftMs,
    };
    return [{ id: null, request: "store sync", wait }];
  }
  const { phase, flag, isForced } = state.requester;
  const isSyncing = phase !== "joined" && (phase !== "probing" || flag !== null || isForced);
  return isSyncing ? [{ id: null, request: "store sync", wait: syncWait(state) }] : [];
}

function syncWait({ requester, config: { self, members, timing } }: SyncState): Wait {
  const { phase, provider, awaited, cursor } = requester;
  if (requester.isFull) return { reason: "sync-space", from: [], leftMs: null };
  if (awaited !== 0) return { reason: "disk", subject: "the copy", from: [self], leftMs: null };
  if (phase === "probing" || provider === null) {
    const from = members.filter((id) => id !== self);
    return { reason: "sync-probe", from, leftMs: null, timer: "x." };
  }
  if (requester.scan !== null)
    return { reason: "work", subject: ", a scan of the copy", from: [], leftMs: null };
  const source = { from: [provider], leftMs: timing.timeoutMs, timer: "x.patience" };
  if (phase === "requested") return { reason: "sync-grant", ...source };
  if (phase === "clearing") return { reason: "sync-start", ...source };
  if (phase === "verifying") return { reason: "sync-verify", ...source };
  if (phase === "replaying")
    return { reason: "sync-replay", subject: cursor?.position ?? 0, ...source };
  return requester.isDelta
    ? { reason: "sync-differences", ...source }
    : { reason: "sync-chunk", subject: (cursor?.number ?? 0) + 1, ...source };
}
