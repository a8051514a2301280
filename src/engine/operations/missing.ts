/**
 * Describes what a replica is waiting for, in the format of `/health` (docs/http-api.md): a sync,
 * disk space, a leader, or an operator if there is no leader and this disk may not vote. It only
 * formats the state that the replica reports.
 */
import { pluralized } from "../base/text.ts";
import type { PendingStep } from "../http/health.ts";
import type { SyncStatus } from "../sync/status.ts";
import type { ReplicaView } from "./replica-view.ts";

/** Sync progress by phase. While copying, it is interpolated from the rows received. */
const SYNC_PERCENT: Readonly<Record<SyncStatus["phase"], number>> = {
  probing: 0,
  requested: 5,
  clearing: 10,
  copying: 20,
  replaying: 80,
  verifying: 90,
  joined: 100,
};
const QUORUM_PERCENT = 75;
/** The steps of this file. A node that reports one does not keep up with a quorum. */
export const REPLICA_STEPS: readonly string[] = ["space", "sync", "replace", "quorum", "disk"];

/** The next step towards readiness; none if the replica is serving. */
export function pendingStepsOf(
  replica: Pick<ReplicaView, "sync" | "facts" | "hasQuorum" | "silent" | "refusalOf" | "voteless">,
): PendingStep[] {
  const sync = replica.sync();
  const { isFull, mustSync } = replica.facts();
  if (isFull || sync.isFull)
    return [
      pendingStep(
        "store",
        "space",
        0,
        "the disk is full (STORE_FULL): this node neither votes nor stores until there is space",
      ),
    ];
  if (sync.synchronizing) return [syncStep(sync)];
  if (replica.hasQuorum()) {
    // The node serves even without a vote of its own; /status and /metrics report that.
    if (mustSync === null) return [];
    return [
      pendingStep(
        "store",
        "sync",
        SYNC_PERCENT.probing,
        `probing: ${mustSync} has trimmed the versions that this node needs; looking for a store to copy`,
      ),
    ];
  }
  const voteless = replica.voteless();
  if (voteless !== null)
    return [
      pendingStep(
        "store",
        "replace",
        0,
        `this node has no vote: ${voteless}; if it starts with --peers, start it on an empty directory; otherwise run \`cairn node replace NODE\`, or \`cairn node add NODE\` if it was removed`,
      ),
    ];
  const silent = replica.silent();
  const refusals = silent.flatMap((id) => replica.refusalOf(id)?.message ?? []);
  const isRefused = silent.length > 0 && refusals.length === silent.length;
  const whom =
    silent.length === 0 ? "" : `: no answer from ${[silent.join(", "), ...refusals].join("; ")}`;
  return [
    pendingStep(
      "cluster",
      "quorum",
      QUORUM_PERCENT,
      `no leader with a majority behind it is known yet${whom}${isRefused ? "; a node that was removed is refused by all" : ""}`,
    ),
  ];
}

function syncStep({ phase, provider, copy, pause }: SyncStatus): PendingStep {
  const copied =
    copy === null
      ? ""
      : `, ${pluralized(copy.chunks, "chunk")} of its version ${copy.version} ${copy.chunks === 1 ? "is" : "are"} here`;
  const replayed =
    phase === "replaying" && copy !== null
      ? `, and versions up to ${copy.replayedTo} of ${Math.max(copy.replayedTo, copy.newest)}`
      : "";
  const from = provider === null ? "looks for a provider" : `copies the store of ${provider}`;
  const paused = pause?.isReached === true ? ", but an operator has paused that" : "";
  const progress = copy?.progress ?? null;
  const share = phase === "copying" && progress !== null ? progress.percent / 100 : 0;
  const percent = Math.floor(
    SYNC_PERCENT[phase] + (SYNC_PERCENT.replaying - SYNC_PERCENT.copying) * share,
  );
  return {
    ...pendingStep("store", "sync", percent, `${phase}: ${from}${copied}${replayed}${paused}`),
    etaMs: phase === "copying" ? (progress?.etaMs ?? null) : null,
  };
}

/** Reports a stalled store disk as a reason for not being ready. Other disks block only their own service. */
export const stalledStoreSteps = (isStalled: boolean): PendingStep[] =>
  isStalled ? [pendingStep("store", "disk", 0, "the disk that has store/ does not answer")] : [];

export const pendingStep = (
  task: PendingStep["task"],
  name: string,
  percent: number,
  detail: string,
): PendingStep => ({ task, step: name, percent, etaMs: null, detail });
