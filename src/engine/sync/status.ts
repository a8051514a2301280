/**
 * Status and explanations of store sync, for operators: the state of each transfer and hold, why
 * this node is syncing, why it chose this provider and not the others, and what it waits for. Plain
 * values derived from the state.
 */

import { pluralized } from "../base/text.ts";
import type { VersionRange } from "../store/versions.ts";
import { cannotCatchUp, type ProviderCandidate, rankProviders } from "./choose.ts";
import { lowestHeldVersion } from "./hold.ts";
import { isPaused, type PauseStatus, pauseStatus, pauseText } from "./pause.ts";
import type { HoldPhase, ProviderPhase, RequesterPhase } from "./phases.ts";
import { type ProgressStatus, progressStatus } from "./progress.ts";
import type { SendBottleneck, SyncState } from "./state.ts";

export type SyncStatus = {
  readonly phase: RequesterPhase;
  readonly synchronizing: boolean;
  /** Whether the disk has no space for the copy. */
  readonly isFull: boolean;
  readonly floor: number;
  readonly provider: string | null;
  readonly pause: PauseStatus | null;
  /** The durable state of the current copy. `progress` is null while no data arrives. */
  readonly copy: {
    readonly mode: "full" | "delta";
    readonly version: number;
    readonly chunks: number;
    readonly complete: boolean;
    readonly replayedTo: number;
    /** The newest version that the provider has reported, or 0. */
    readonly newest: number;
    readonly progress: ProgressStatus | null;
  } | null;
  readonly provides: readonly {
    readonly to: string;
    readonly phase: ProviderPhase;
    readonly version: number;
    readonly chunksSent: number;
    readonly chunksAcknowledged: number;
    readonly bytesSent: number;
    /** The transfer's bottleneck, or null unless it is streaming. */
    readonly limitedBy: SendBottleneck | null;
    readonly snapshotAgeMs: number | null;
    /** How much the store's file has grown while the snapshot pins its pages. */
    readonly fileGrowthBytes: number | null;
  }[];
  readonly holds: readonly {
    readonly for: string;
    readonly phase: HoldPhase;
    readonly lowest: number;
    readonly leftMs: number;
  }[];
  /** The send rate limit and whether it is at its minimum; null if unlimited. */
  readonly rate: { readonly bytesPerS: number; readonly isFloor: boolean } | null;
  /** The lowest version that trimming must keep for syncs: 0 while a new leader waits, or null without any hold. */
  readonly heldFrom: number | null;
};

export function statusOf(state: SyncState, monotonicMs: number): SyncStatus {
  const { requester } = state;
  const { durable, progress } = requester;
  return {
    phase: requester.phase,
    synchronizing: requester.flag !== null,
    isFull: requester.isFull,
    floor: requester.floor,
    provider: requester.provider,
    pause: pauseStatus(requester, monotonicMs),
    copy:
      durable === null
        ? null
        : {
            mode: durable.isDelta ? ("delta" as const) : ("full" as const),
            version: durable.version,
            chunks: durable.number,
            complete: durable.cursor === null,
            replayedTo: durable.position,
            newest: requester.newest,
            progress: progress === null ? null : progressStatus(progress, monotonicMs),
          },
    provides: [...state.transfers.values()].map(
      ({
        requester: to,
        phase,
        version,
        sent,
        acked,
        sentBytes,
        limitedBy,
        view,
        viewSinceMs,
        grownBytes,
      }) => ({
        to,
        phase,
        version,
        chunksSent: sent,
        chunksAcknowledged: acked,
        bytesSent: sentBytes,
        limitedBy: phase === "streaming" ? limitedBy : null,
        snapshotAgeMs: view === null ? null : Math.round(monotonicMs - viewSinceMs),
        fileGrowthBytes: view === null ? null : grownBytes,
      }),
    ),
    holds: [...state.holds.values()].map(({ provider, phase, lowest, renewedMs, leaseMs }) => ({
      for: provider,
      phase,
      lowest,
      leftMs: Math.max(0, Math.round(renewedMs + leaseMs - monotonicMs)),
    })),
    rate:
      state.rate.bytesPerS === null
        ? null
        : {
            bytesPerS: state.rate.bytesPerS,
            isFloor: state.rate.bytesPerS <= state.rate.floorBytesPerS,
          },
    heldFrom: lowestHeldVersion(state, monotonicMs),
  };
}

/** The versions that the node's Paxos knows as chosen, applied or not, and the leader that the node knows. */
type OwnFacts = VersionRange & { readonly leader: string | null };

/** The lines of `sync explain`, with the main reason first. */
export function explainSyncState(
  state: SyncState,
  own: OwnFacts,
  monotonicMs: number,
): readonly string[] {
  const { config, requester } = state;
  const pause = pauseStatus(requester, monotonicMs);
  const lines = [
    whyOf(state, own),
    ...(pause === null ? [] : [pauseText(config.self, pause, requester.flag !== null)]),
    ...rateLines(state),
  ];
  if (requester.phase === "joined") return lines;
  return [
    ...lines,
    ...(isPaused(requester) ? [] : [waitOf(state)]),
    ...costLines(state),
    ...rankProviders(state, own, monotonicMs).map((each) =>
      candidateLine(each, requester.provider),
    ),
  ];
}

/** Describes the provider's send rate limit for `sync explain`, if slow commits have caused one. */
function rateLines({ rate, transfers }: SyncState): string[] {
  if (rate.bytesPerS === null || transfers.size === 0) return [];
  const isFloor = rate.bytesPerS <= rate.floorBytesPerS;
  const text = `sends at most ${Math.round(rate.bytesPerS)} bytes per second, because commits were slow`;
  return [isFloor ? `${text}: this is the minimum, so that the copy ends` : text];
}

/**
 * The cost of the copy in each mode, as far as it is known. Differences are known only once the
 * walk has begun.
 */
function costLines({ requester: { progress, walk, isDelta } }: SyncState): string[] {
  if (progress === null) return [];
  const full = `about ${progress.keys} rows, ${progress.bytes} bytes`;
  if (!isDelta) return [`in full: ${full}; there is nothing here to compare with`];
  return [
    `in full: ${full}; as differences${walk === null ? " less" : `, so far: ${walk.runCount} runs, ${walk.takenCount} rows`}`,
  ];
}

function whyOf({ requester, config }: SyncState, own: OwnFacts): string {
  const { flag, floor, isForced, replies } = requester;
  if (flag?.isForced === true || isForced)
    return `${config.self} is syncing because an operator forced it; it had version ${Math.max(floor, own.last)}`;
  if (flag !== null)
    return `${config.self} is syncing: its store is incomplete, and it must reach at least version ${floor}`;
  const ahead = [...replies].filter(([, reply]) => !reply.synchronizing && reply.last > own.last);
  const has = `it has versions ${own.first} to ${own.last}`;
  if (!cannotCatchUp(own, replies.values()))
    return own.leader === null
      ? `${config.self} cannot tell yet whether it must sync: ${has}, and knows no leader`
      : `${config.self} need not sync: ${has}, and can catch up from there`;
  return `${config.self} must sync: it ends at version ${own.last}, and ${ahead.map(([peer, { first }]) => `${peer} begins at version ${first}`).join(", ")}`;
}

function waitOf({ requester }: SyncState): string {
  const { phase, provider, awaited, start, durable } = requester;
  if (requester.isFull) return "it waits for free space on its own disk, which is full";
  if (awaited !== 0) return "it waits for its own disk";
  if (phase === "probing")
    return "it waits for members to report their versions, or for one that can provide";
  if (phase === "clearing" && start === null)
    return `it waits for ${provider}'s snapshot, which waits for a hold from the leader`;
  return `it waits for ${provider}: ${durable === null ? "" : `it has ${pluralized(durable.number, durable.isDelta ? "step" : "chunk")} of the snapshot at version ${durable.version}, `}${phase}`;
}

function candidateLine({ peer, why, behind }: ProviderCandidate, provider: string | null): string {
  if (peer === provider) return `${peer} provides`;
  if (why !== null) return `not ${peer}: it ${why}`;
  return behind === null ? `${peer} could provide` : `${peer} could provide, but ${behind}`;
}
