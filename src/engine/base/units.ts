/**
 * Reads counts, durations and sizes for options, settings, variables and the REPL. It takes what
 * Cairn prints, and what Kubernetes, Go and systemd write. A bare number is seconds or bytes. A
 * parser returns null for invalid input, and reads back exactly what its printer writes.
 */
const SECOND_MS = 1_000;
const DAY_MS = 86_400_000;

type Units = readonly (readonly [names: readonly string[], factor: number])[];

/** The first name of a unit is the one that is printed. */
const PRINTED_DURATION_UNITS: Units = [
  [["ms", "msec", "millisecond", "milliseconds"], 1],
  [["s", "sec", "secs", "second", "seconds"], SECOND_MS],
  [["m", "min", "mins", "minute", "minutes"], 60_000],
  [["h", "hr", "hrs", "hour", "hours"], 3_600_000],
  [["d", "day", "days"], DAY_MS],
];
/**
 * Months and years are as long as in systemd. `M` is left out, since it is a month there and many
 * people mean minutes by it.
 */
const DURATION_UNITS: Units = [
  ...PRINTED_DURATION_UNITS,
  [["w", "week", "weeks"], 7 * DAY_MS],
  [["month", "months"], 2_629_800 * SECOND_MS],
  [["y", "year", "years"], 31_557_600 * SECOND_MS],
];
/** Units below a millisecond, with how many of them make one. */
const FINE_UNITS: Units = [
  [["us", "µs", "μs", "usec"], 1_000],
  [["ns", "nsec"], 1_000_000],
];

const SIZE_PREFIXES = ["K", "M", "G", "T", "P"];
const PRINTED_SIZE_UNITS: Units = [
  [["B", "BYTE", "BYTES"], 1],
  ...SIZE_PREFIXES.map((each, at) => [[each, `${each}I`, `${each}IB`], 1_024 ** (at + 1)] as const),
];
/** The names are in upper case. `G`, `Gi` and `GiB` are binary, and `GB` is decimal. */
const SIZE_UNITS: Units = [
  ...PRINTED_SIZE_UNITS,
  ...SIZE_PREFIXES.map((each, at) => [[`${each}B`], 1_000 ** (at + 1)] as const),
];

const NUMBER = String.raw`(?:0|[1-9][0-9]{0,20})(?:\.[0-9]{1,20})?`;
const SIZE = new RegExp(`^(${NUMBER})(?: ?([a-zA-Z]+))?$`);
const BARE_NUMBER = new RegExp(`^${NUMBER}$`);
/** One term of a duration such as `1h30m`, `1h05m` or `2 days 12 hours`. */
const TERM = String.raw`([0-9]{1,21}(?:\.[0-9]{1,20})?) ?([a-zµμ]+)`;
const DURATION = new RegExp(`^${TERM}(?: ?${TERM}){0,7}$`);

/** Values are computed as integers with this many decimal places, so that no float rounds them. */
const PLACES = 26;
const ONE = 10n ** BigInt(PLACES);

/** Parses a decimal count without a sign or a leading zero, of at most 2^53 - 1. */
export function parseCount(text: string): number | null {
  if (!/^(0|[1-9][0-9]*)$/.test(text)) return null;
  const value = Number(text);
  return Number.isSafeInteger(value) ? value : null;
}

/** Parses a duration into milliseconds. It refuses a fraction of a millisecond. */
export function parseDuration(text: string): number | null {
  if (BARE_NUMBER.test(text)) return wholeNumber(fixedPoint(text) * BigInt(SECOND_MS));
  if (!DURATION.test(text)) return null;
  let sum = 0n;
  for (const [, number = "", unit = ""] of text.matchAll(new RegExp(TERM, "g"))) {
    const [factor, divisor] = [factorOf(unit, DURATION_UNITS), factorOf(unit, FINE_UNITS)];
    if (factor === null && divisor === null) return null;
    sum += (fixedPoint(number) * (factor ?? 1n)) / (divisor ?? 1n);
  }
  return wholeNumber(sum);
}

/** Parses a size into bytes. A rounded size such as `1.2 GiB` gives the nearest byte. */
export function parseSize(text: string): number | null {
  const [, number, unit = "B"] = SIZE.exec(text) ?? [];
  const factor = factorOf(unit.toUpperCase(), SIZE_UNITS);
  if (number === undefined || factor === null) return null;
  const bytes = fixedPoint(number) * factor;
  return wholeNumber(factor === 1n ? bytes : ((bytes + ONE / 2n) / ONE) * ONE);
}

export const formatDuration = (valueMs: number): string =>
  formatWithUnit(valueMs, PRINTED_DURATION_UNITS);
export const formatSize = (valueBytes: number): string =>
  formatWithUnit(valueBytes, PRINTED_SIZE_UNITS);

function factorOf(unit: string, units: Units): bigint | null {
  const found = units.find(([names]) => names.includes(unit));
  return found === undefined ? null : BigInt(found[1]);
}

function fixedPoint(number: string): bigint {
  const [whole = "", fraction = ""] = number.split(".");
  return BigInt(whole + fraction.padEnd(PLACES, "0"));
}

const wholeNumber = (fixed: bigint): number | null =>
  fixed % ONE === 0n && fixed / ONE <= BigInt(Number.MAX_SAFE_INTEGER) ? Number(fixed / ONE) : null;

/** The largest unit that divides the value: `90s`, not `1.5m`. */
function formatWithUnit(value: number, units: Units): string {
  const [names, factor] = units.findLast(([, each]) => value !== 0 && value % each === 0) ??
    units[0] ?? [[], 1];
  return `${value / factor}${names[0]}`;
}
