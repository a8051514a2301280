/**
 * Where version numbers continue after a recovery (docs/design/paxos.md). Clients may know numbers
 * that only lost disks held. If one were reused, a watch would skip it, and `If-Match` would mistake
 * it for the version that was read.
 *
 * A fixed jump is not enough: a backup that is restored twice would jump to the same place twice.
 * The number therefore comes from the wall clock, and rises faster than a cluster uses numbers. Every
 * earlier history, whichever backup it began from, has then stayed below it.
 */

/** The lowest version that a recovery derives from the clock. Years of writes and fixed jumps stay below it. */
export const CLOCK_VERSIONS_FROM = 1_000_000_000_000;
const CLOCK_FROM_MS = 1_577_836_800_000; // 2020-01-01
/** The rate at which clock-based versions rise. With an fsync per version, a busy cluster uses a fraction of it. */
const VERSIONS_PER_MS = 20;
/** A recovery's version jump if the clock is unusable: an upper bound on how far ahead the lost disks were. */
const LOST_VERSIONS_MAX = 10_000_000_000;
/**
 * Fixed jumps can lead to versions from here up to CLOCK_VERSIONS_FROM. Their S3 stamps would collide
 * with those of versions from the clock (s3/metadata/schema.ts).
 */
export const PLAIN_VERSIONS_END = 2 ** 36;

export type VersionJump = {
  readonly version: number;
  /** Whether the version came from the wall clock. A fixed jump would repeat if the same backup is restored again. */
  readonly isFromClock: boolean;
};

/** The first version after a recovery, at `timeMs`, of a store whose newest version is `last`. */
export function versionJumpFrom(last: number, timeMs: number, hasStamps: boolean): VersionJump {
  const version = CLOCK_VERSIONS_FROM + Math.floor(timeMs - CLOCK_FROM_MS) * VERSIONS_PER_MS;
  const wouldCollide = hasStamps && last >= PLAIN_VERSIONS_END && last < CLOCK_VERSIONS_FROM;
  return version > Math.max(last, CLOCK_VERSIONS_FROM) && !wouldCollide
    ? { version, isFromClock: true }
    : { version: last + LOST_VERSIONS_MAX, isFromClock: false };
}
