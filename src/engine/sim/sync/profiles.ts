/**
 * The settings of store synchronisation that a simulated world can have.
 */

import {
  DEFAULT_LIMITS,
  STOP_AND_WAIT_LIMITS,
  SYNC_TIMING,
  type SyncLimits,
} from "../../sync/state.ts";
import type { SyncProfile } from "../paxos/world.ts";

/** Scenarios use a sync window so small that a small store fills it. */
const SCENARIO_LIMITS: SyncLimits = { ...DEFAULT_LIMITS, windowChunks: 8 };

/** The profile `seed` is the basic protocol: all versions held, one chunk at a time, no resume. */
export function profileNamed(
  name: "seed" | "default",
  chunkKeys: number,
  mode: SyncProfile["mode"],
): SyncProfile {
  const isSeed = name === "seed";
  return {
    limits: { ...(isSeed ? STOP_AND_WAIT_LIMITS : SCENARIO_LIMITS), chunkKeys },
    timing: SYNC_TIMING,
    isResuming: !isSeed,
    holdsAll: isSeed,
    mode,
  };
}
