/**
 * Schedules the scrubs of one kind of data, and records where an interrupted scrub resumes. The dates
 * are the wall clock's, since they must outlast the process. A wrong clock only causes extra scrubs.
 */
import { bytes, nullable, u53 } from "../wire/codec.ts";
import { record } from "../wire/record.ts";
import { type CursorDeps, SavedCursor } from "./saved-cursor.ts";
import type { Task } from "./task.ts";

export const SCRUB_PERIOD_MS = 7 * 86_400_000;
/** The delay before the first scrub of data that has never been scrubbed. */
const FIRST_MS = 3_600_000;
const POSITION_BYTES_MAX = 2_048;

const scheduleRow = record("scrub schedule", {
  beganMs: nullable(u53),
  endedMs: nullable(u53),
  /** The position of the running scrub, or null between two scrubs. */
  position: nullable(bytes(POSITION_BYTES_MAX)),
});

export type ScheduleDeps = CursorDeps & { timeMs(): number };

export class ScrubSchedule {
  private readonly deps: ScheduleDeps;
  private readonly saved: SavedCursor<ReturnType<typeof scheduleRow.decode>>;
  private readonly periodMs: () => number;

  /** A scrub begins `periodMs` after the last one began. */
  constructor(deps: ScheduleDeps, name: string, periodMs: () => number) {
    const blank = { beganMs: null, endedMs: null, position: null };
    this.deps = deps;
    this.saved = new SavedCursor(deps, `scrub/${name}`, scheduleRow, blank);
    this.periodMs = periodMs;
  }

  /** The date at which the last complete scrub ended. */
  get endedMs(): number | null {
    return this.saved.value.endedMs;
  }

  get ageMs(): number | null {
    return this.endedMs === null ? null : Math.max(0, this.nowMs() - this.endedMs);
  }

  /** Whether the node has ever had anything of this kind to scrub. */
  get hasData(): boolean {
    return this.saved.value.beganMs !== null;
  }

  /** The cursor of an unfinished scrub, which is empty when the scrub starts. */
  get position(): Uint8Array | null {
    return this.saved.value.position;
  }

  /** Whether a scrub should run. This is also true for data that the schedule has not seen yet. */
  get isDue(): boolean {
    const { beganMs, endedMs, position } = this.saved.value;
    if (position !== null || beganMs === null) return true;
    const restMs = endedMs === null ? Math.min(FIRST_MS, this.periodMs()) : this.periodMs();
    return Math.abs(this.nowMs() - beganMs) >= restMs;
  }

  /** Returns the cursor to scrub from. Returns null if no scrub is due, or new data awaits its first scrub. */
  *due(): Task<Uint8Array | null> {
    if (!this.isDue) return null;
    if (this.hasData) return this.position ?? (yield* this.begin());
    yield* this.saved.save({ beganMs: this.nowMs() });
    return null;
  }

  /** Begins a scrub now, in place of an unfinished one. */
  *begin(): Task<Uint8Array> {
    yield* this.saved.save({ beganMs: this.nowMs(), position: new Uint8Array(0) });
    return new Uint8Array(0);
  }

  *reached(position: Uint8Array): Task {
    yield* this.saved.advance({ position });
  }

  /** Records a complete scrub. A scrub outside the schedule, such as a manual one, passes its start time. */
  *finish(beganMs = this.saved.value.beganMs): Task {
    yield* this.saved.save({ beganMs, endedMs: this.nowMs(), position: null });
  }

  /** Ends an incomplete scrub without recording it as finished. */
  *giveUp(): Task {
    yield* this.saved.save({ position: null });
  }

  nowMs(): number {
    return Math.max(0, Math.floor(this.deps.timeMs()));
  }
}
