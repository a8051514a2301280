/**
 * Decides which backups a prune keeps (docs/backup.md). The order of backups is that of their numbers,
 * which no clock can change. Their times only say which hour, day, week, month and year each belongs to.
 */
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** A backup that is dated further ahead than this shows that one of two clocks is wrong. */
const AHEAD_MS_MAX = DAY_MS;

/** The number of the period that a time is in, in UTC. A week begins on Monday. */
const PERIODS = {
  hourly: (ms: number): number => Math.floor(ms / HOUR_MS),
  daily: (ms: number): number => Math.floor(ms / DAY_MS),
  weekly: (ms: number): number => Math.floor((ms / DAY_MS + 3) / 7),
  monthly: (ms: number): number => 12 * new Date(ms).getUTCFullYear() + new Date(ms).getUTCMonth(),
  yearly: (ms: number): number => new Date(ms).getUTCFullYear(),
} as const;
type Period = keyof typeof PERIODS;
export const PERIOD_NAMES = Object.keys(PERIODS) as readonly Period[];

export type CalendarSpan = { readonly months: number; readonly hours: number };

/** The name of the key-value data in retention rules, beside `volume:NAME` and `bucket:NAME`. */
export const KV_DATA_NAME = "store:keys";
const CLUSTER_KIND = "cluster:";
/** The name of a whole cluster in those rules. A restored one is no copy of it, since it may be a trial or older. */
export const clusterDataName = (id: string): string => CLUSTER_KIND + id.slice(0, 8);

/** restic's rules: a number of backups or periods, or a span before the newest backup. */
type Rules = Record<"last" | Period, number> & Record<"within" | `within-${Period}`, CalendarSpan>;

export type RetentionPolicy = Readonly<Partial<Rules>> & {
  /** The volumes and buckets whose last copy may be removed, as `KIND:NAME`. */
  readonly dropped: readonly string[];
  /** Whether to allow removing the last copy of anything that was deleted before the newest backup. */
  readonly dropsDeleted: boolean;
};

export type PruneCandidate = {
  readonly number: number;
  /** The backup's time, or null if its manifest is damaged. */
  readonly timeMs: number | null;
  /** The volumes, buckets and keys of which the backup has a complete copy, as `KIND:NAME`. */
  readonly holds: readonly string[];
  readonly skipped: readonly string[];
};

export type RetentionVerdict = PruneCandidate & {
  /** The retention rules that keep the backup. */
  readonly rules: readonly string[];
  /** The backup is kept because its time is implausible, so no rule applies to it. */
  readonly isMisdated: boolean;
  /** The data that no later backup has, if the backup is kept only for that. */
  readonly lastCopies: readonly string[];
  readonly isKept: boolean;
};

/** Decides which backups to keep. Both lists are oldest first. The newest backup is always kept. */
export function applyRetention(
  backups: readonly PruneCandidate[],
  policy: RetentionPolicy,
  nowMs: number,
): RetentionVerdict[] {
  const dated = inOrderOfTime(backups, nowMs + AHEAD_MS_MAX);
  const counters = countersOf(policy, Math.min(nowMs, [...dated.values()].at(-1) ?? nowMs));
  const [oldest] = dated.keys();
  const ruled = backups.toReversed().map((backup, age) => {
    const rules = age < (policy.last ?? 0) ? ["last"] : [];
    const timeMs = dated.get(backup);
    const open = counters.filter(({ left }) => left > 0);
    for (const counter of open) {
      if (timeMs === undefined) break;
      if (timeMs <= counter.afterMs) {
        counter.left = 0;
        continue;
      }
      const period = counter.unit === null ? backup.number : PERIODS[counter.unit](timeMs);
      // As in restic, a rule that has not used up its count also keeps the oldest backup.
      if (period === counter.period && backup !== oldest) continue;
      counter.period = period;
      counter.left--;
      rules.push(counter.rule);
    }
    if (age === 0 && rules.length === 0) rules.push("last");
    const isMisdated = backup.timeMs !== null && timeMs === undefined && open.length > 0;
    return { ...backup, rules, isMisdated, isKept: rules.length > 0 || isMisdated };
  });

  const seen = new Set<string>();
  const mayGo = (name: string): boolean =>
    policy.dropped.includes(name) ||
    (policy.dropsDeleted &&
      !name.startsWith(CLUSTER_KIND) &&
      !backups.at(-1)?.skipped.includes(name));
  return ruled
    .map((backup) => {
      const newest = backup.holds.filter((name) => !seen.has(name));
      for (const name of newest) seen.add(name);
      const lastCopies = backup.isKept ? [] : newest.filter((name) => !mayGo(name));
      return { ...backup, lastCopies, isKept: backup.isKept || lastCopies.length > 0 };
    })
    .reverse();
}

/** Makes a counter for each rule by time. It keeps a backup of each of `left` more periods after `afterMs`. */
function countersOf(policy: RetentionPolicy, newestMs: number) {
  const counted = PERIOD_NAMES.map((unit) => ({
    rule: unit,
    unit,
    left: policy[unit] ?? 0,
    afterMs: -Infinity,
  }));
  const spanned = [null, ...PERIOD_NAMES].flatMap((unit) => {
    const rule = unit === null ? "within" : (`within-${unit}` as const);
    const span = policy[rule];
    if (span === undefined) return [];
    const start = new Date(newestMs);
    const afterMs = start.setUTCMonth(start.getUTCMonth() - span.months) - span.hours * HOUR_MS;
    return [{ rule, unit, left: Infinity, afterMs }];
  });
  return [...counted, ...spanned].map((counter) => ({ ...counter, period: Number.NaN }));
}

/** The times of the longest sequence of backups in which time never goes back, oldest first. */
function inOrderOfTime(
  backups: readonly PruneCandidate[],
  untilMs: number,
): Map<PruneCandidate, number> {
  type Link = { readonly backup: PruneCandidate; readonly timeMs: number; readonly before?: Link };
  /** Longest non-decreasing subsequence: `ends[n]` is the sequence of n + 1 backups that ends earliest. */
  const ends: Link[] = [];
  for (const backup of backups) {
    const { timeMs } = backup;
    if (timeMs === null || timeMs > untilMs) continue;
    const at = ends.findLastIndex((end) => end.timeMs <= timeMs);
    const before = ends[at];
    ends[at + 1] = { backup, timeMs, ...(before && { before }) };
  }
  const found: [PruneCandidate, number][] = [];
  for (let link = ends.at(-1); link !== undefined; link = link.before)
    found.push([link.backup, link.timeMs]);
  return new Map(found.reverse());
}
