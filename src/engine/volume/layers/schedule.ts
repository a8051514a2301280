/**
 * The rules of a volume's snapshot schedule, as pure functions (docs/design/snapshots.md). Its owner
 * follows them in `scheduler.ts`.
 */
import { EngineError } from "../../base/errors.ts";
import { formatDuration, parseDuration } from "../../base/units.ts";
import type { Snapshot, SnapshotSchedule } from "../../wire/volume-layers.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { isScheduledId } from "./identity.ts";
import { readySnapshots, treeOf } from "./tree.ts";

export const NO_SCHEDULE = "off";
const EVERY_MS_MIN = 60_000;
const EVERY_MS_MAX = 366 * 86_400_000;
/** The most snapshots that a schedule keeps. The rest of a volume's limit is left for others. */
const KEEP_MAX = 100;
/** A snapshot that is dated further ahead than this was taken by another clock than ours. */
const AHEAD_MS_MAX = 60_000;

/** Reads `EVERY:KEEP`, or returns undefined for `off`. Throws BAD_OPTION. */
export function parseSchedule(text: string): SnapshotSchedule | undefined {
  if (text === NO_SCHEDULE) return undefined;
  const invalid = (expected: string): EngineError =>
    new EngineError("BAD_OPTION", `invalid snapshot schedule ${JSON.stringify(text)}: ${expected}`);
  // The interval needs a unit, so that neither a time of day nor swapped parts pass.
  const [, every = "", count = ""] = /^([^:]*[a-z]):(\d{1,9})$/.exec(text) ?? [];
  const [everyMs, keep] = [parseDuration(every), Number(count)];
  if (everyMs === null)
    throw invalid(`expected how often and how many to keep, such as 6h:28, or ${NO_SCHEDULE}`);
  if (everyMs < EVERY_MS_MIN || everyMs > EVERY_MS_MAX)
    throw invalid(
      `the interval must be ${formatDuration(EVERY_MS_MIN)} to ${formatDuration(EVERY_MS_MAX)}`,
    );
  if (keep < 1 || keep > KEEP_MAX) throw invalid(`it can keep 1 to ${KEEP_MAX} snapshots`);
  return { everyMs, keep };
}

export const scheduleText = ({ everyMs, keep }: SnapshotSchedule): string =>
  `${formatDuration(everyMs)}:${keep}`;

/** Returns the map with this schedule, or unchanged if `text` is unset. Throws BAD_OPTION. */
export const withSchedule = (map: VolumeMap, text: string | undefined): VolumeMap =>
  text === undefined ? map : { ...map, schedule: parseSchedule(text) };

/** The snapshots that a schedule has taken, oldest first. */
export const scheduledSnapshots = (map: VolumeMap): Snapshot[] =>
  treeOf(map).snapshots.filter(({ id }) => isScheduledId(id));

/**
 * How long ago the last scheduled snapshot was taken, or null if there is none. Those that are dated
 * in the future do not count, so a clock that was ahead cannot stop the schedule.
 */
export function lastSnapshotAgeMs(map: VolumeMap, timeMs: number): number | null {
  const ages = scheduledSnapshots(map)
    .map(({ takenMs }) => timeMs - takenMs)
    .filter((ageMs) => ageMs >= -AHEAD_MS_MAX);
  return ages.length === 0 ? null : Math.max(0, Math.min(...ages));
}

/** The scheduled snapshots that enough complete ones have followed. Their dates play no part. */
export function surplusSnapshots(map: VolumeMap): Snapshot[] {
  if (map.schedule === undefined) return [];
  const complete = readySnapshots(map).filter(({ id }) => isScheduledId(id));
  return complete.slice(0, -map.schedule.keep);
}

/** Names a scheduled snapshot after its time in UTC, with a number if that name is taken. */
export function scheduledName(map: VolumeMap, timeMs: number): string {
  const digits = new Date(timeMs).toISOString().replaceAll(/\D/g, "");
  const stem = `auto-${digits.slice(0, 8)}-${digits.slice(8, 14)}`;
  const taken = new Set(treeOf(map).snapshots.map(({ name }) => name));
  let name = stem;
  for (let number = 2; taken.has(name); number++) name = `${stem}-${number}`;
  return name;
}
