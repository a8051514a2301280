/**
 * When a node next reads all its copies of one kind, and where an interrupted scrub goes on. The dates
 * are the wall clock's, since they must outlast the process. A wrong clock only causes extra scrubs.
 */
import { bytes, nullable, u53 } from "../wire/codec.ts";
import { record } from "../wire/record.ts";
import { Note, type NotePorts } from "./note.ts";
import type { Task } from "./task.ts";

export const SCRUB_PERIOD_MS = 7 * 86_400_000;
/** Data that no scrub is known to have read is first read this long after the node has seen it. */
const FIRST_MS = 3_600_000;
const POSITION_BYTES_MAX = 2_048;

const scheduleRow = record("scrub schedule", {
  beganMs: nullable(u53),
  endedMs: nullable(u53),
  /** Null between two scrubs. */
  position: nullable(bytes(POSITION_BYTES_MAX)),
});

export type SchedulePorts = NotePorts & { timeMs(): number };

export class ScrubSchedule {
  private readonly ports: SchedulePorts;
  private readonly note: Note<ReturnType<typeof scheduleRow.decode>>;
  private readonly periodMs: number;

  /** A scrub begins `periodMs` after the last one began. */
  constructor(ports: SchedulePorts, name: string, periodMs: number) {
    const blank = { beganMs: null, endedMs: null, position: null };
    this.ports = ports;
    this.note = new Note(ports, `scrub/${name}`, scheduleRow, blank);
    this.periodMs = periodMs;
  }

  /** The date at which the last complete scrub ended. */
  get endedMs(): number | null {
    return this.note.value.endedMs;
  }

  /** Where a scrub is to go on, which is empty for a new one. Null if none is due. */
  *due(): Task<Uint8Array | null> {
    const { beganMs, endedMs, position } = this.note.value;
    if (position !== null) return position;
    const nowMs = this.nowMs();
    if (beganMs === null) {
      yield* this.note.save({ beganMs: nowMs });
      return null;
    }
    const restMs = endedMs === null ? Math.min(FIRST_MS, this.periodMs) : this.periodMs;
    if (Math.abs(nowMs - beganMs) < restMs) return null;
    yield* this.note.save({ beganMs: nowMs, position: new Uint8Array(0) });
    return new Uint8Array(0);
  }

  *reached(position: Uint8Array): Task {
    yield* this.note.advance({ position });
  }

  /** `beganMs` is given for a scrub that did not come from `due`, such as the operator's. */
  *finish(beganMs = this.note.value.beganMs): Task {
    yield* this.note.save({ beganMs, endedMs: this.nowMs(), position: null });
  }

  nowMs(): number {
    return Math.max(0, Math.floor(this.ports.timeMs()));
  }
}
