/**
 * The rows that a service's tasks write beside the replica's: small chunks, and saved cursors.
 */
import type { WriteBatch } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { REAL_CLOCK } from "../../calls/task-deps.ts";
import type { CursorStore } from "../../host/saved-cursor.ts";
import { ScrubSchedule } from "../../host/scrub-schedule.ts";
import { type Future, futureOf } from "../../host/task.ts";
import type { Disk } from "./disk.ts";

type Halt = (error: EngineError) => void;

/** Commits a batch, and returns false if the disk is full. A failed sync calls `halt`. */
export function commitServiceRows(
  disk: Pick<Disk, "write">,
  db: "small" | "local",
  batch: WriteBatch,
  halt: Halt,
): Future<boolean> {
  const failed = (error: unknown): false => {
    if (error instanceof EngineError && error.code === "STORE_FULL") return false;
    if (error instanceof EngineError && error.code === "STORE_SYNC_FAILED") halt(error);
    throw error;
  };
  return futureOf(disk.write({ db, batch }).then(() => true, failed));
}

export function cursorStoreOn(disk: Pick<Disk, "snapshot" | "write">, halt: Halt): CursorStore {
  return {
    get(key) {
      using snap = disk.snapshot();
      return snap.get("local", key);
    },
    commit: (batch) => commitServiceRows(disk, "local", batch, halt),
  };
}

export const scrubScheduleOn = (
  disk: Disk,
  name: string,
  periodMs: () => number,
  halt: Halt,
): ScrubSchedule =>
  new ScrubSchedule({ ...REAL_CLOCK, notes: cursorStoreOn(disk, halt) }, name, periodMs);
