/**
 * On macOS, fsync leaves data in the drive's cache, and the runtime never asks for F_FULLFSYNC.
 * A node says so when it starts.
 */
import type { EventLog } from "../events/event-log.ts";

export function warnOfWeakFlush(platform: NodeJS.Platform, events: Pick<EventLog, "warn">): void {
  if (platform === "darwin")
    events.warn(
      "this build cannot flush the drive's cache, so a power cut can lose acknowledged writes; keep real data on Linux",
      { platform },
    );
}
