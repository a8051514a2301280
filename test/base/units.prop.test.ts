/**
 * Durations and sizes: what the printer writes the parser reads back, the parser agrees with plain arithmetic where that is
 * exact, and nothing that is no whole number of units gets through.
 */

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { roundedDuration, sizeText } from "../../src/engine/base/text.ts";
import {
  formatDuration,
  formatSize,
  parseCount,
  parseDuration,
  parseSize,
} from "../../src/engine/base/units.ts";

const whole = fc.oneof(fc.nat(10_000), fc.maxSafeNat());

test("printed, then parsed, is the same value", async () => {
  await fc.assert(
    fc.property(
      whole,
      (value) =>
        parseDuration(formatDuration(value)) === value && parseSize(formatSize(value)) === value,
    ),
  );
});

test("a value and its unit multiply", async () => {
  const unit = fc.constantFrom(
    ["ms", 1],
    ["s", 1_000],
    ["m", 60_000],
    ["h", 3_600_000],
    ["", 1_000],
  );
  await fc.assert(
    fc.property(
      fc.nat(1_000_000),
      unit,
      (value, [name, factor]) => parseDuration(`${value}${name}`) === value * Number(factor),
    ),
  );
  const size = fc.constantFrom(
    ["B", 1],
    ["K", 1_024],
    ["M", 1_048_576],
    ["G", 1_073_741_824],
    ["", 1],
  );
  await fc.assert(
    fc.property(
      fc.nat(1_000_000),
      size,
      (value, [name, factor]) => parseSize(`${value}${name}`) === value * Number(factor),
    ),
  );
});

test("a fraction is exact or refused", async () => {
  await fc.assert(
    fc.property(fc.nat(1_000), fc.nat(9_999), (whole, fraction) => {
      const digits = String(fraction).padStart(4, "0");
      const exact = fraction % 10 === 0 ? whole * 1_000 + fraction / 10 : null;
      return parseDuration(`${whole}.${digits}s`) === exact;
    }),
  );
});

test("a count accepts only its own decimal text", async () => {
  await fc.assert(fc.property(whole, (value) => parseCount(String(value)) === value));
  await fc.assert(
    fc.property(
      fc.string(),
      (text) => parseCount(text) === null || String(parseCount(text)) === text,
    ),
  );
});

const refused = [
  "",
  " ",
  "0012",
  "-1",
  "+1",
  "1e3",
  "0x10",
  "18446744073709551615",
  "9007199254740992",
  "NaN",
  "Infinity",
  "1_000",
  " 1",
  "1 ",
  "1.",
  ".5",
  "٣",
];
for (const text of refused)
  test(`${JSON.stringify(text)} is refused by all three`, () =>
    expect([parseCount(text), parseDuration(text), parseSize(text)]).toEqual([null, null, null]));

for (const text of [
  "1x",
  "5S",
  "1constructor",
  "1  s",
  "5M",
  "1h ",
  "1500us",
  "1s1",
  "0.1ms",
  "9007199254740992ms",
  "300000000000000d",
])
  test(`the duration ${text} is refused`, () => expect(parseDuration(text)).toBeNull());

for (const text of ["64x", "1KiBB", "1G1M", "0.5B", "1.5", "9000000000T"])
  test(`the size ${text} is refused`, () => expect(parseSize(text)).toBeNull());

test.each([
  [0, "0 B"],
  [1_023, "1023 B"],
  [1_023.6, "1 KiB"],
  [1_536, "1.5 KiB"],
  [2 ** 20 - 1, "1 MiB"],
  [10 * 2 ** 30, "10 GiB"],
  [2 ** 51, "2048 TiB"],
])("%p bytes are printed for people as %s", (bytes, text) => {
  expect(sizeText(bytes)).toBe(text);
});

test.each([
  ["10GiB", 10 * 2 ** 30],
  ["10 GiB", 10 * 2 ** 30],
  ["10g", 10 * 2 ** 30],
  ["512Mi", 2 ** 29],
  ["10GB", 1e10],
  ["1.5kB", 1_500],
  ["1.2 MiB", 1_258_291],
])("the size %s is %p bytes", (text, bytes) => expect(parseSize(text)).toBe(bytes));

test.each([
  ["1h30m", 5_400_000],
  ["1h05m0s", 3_900_000],
  ["5min", 300_000],
  ["1w", 604_800_000],
  ["2 days 12 hours", 216_000_000],
  ["2000us", 2],
  ["1y", 31_557_600_000],
])("the duration %s is %p ms", (text, ms) => expect(parseDuration(text)).toBe(ms));

test("what is printed for people is read back, as exactly as it was printed", async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 1_000, max: 2 ** 50 }), (value) => {
      expect(Math.abs(parseSize(sizeText(value))! / value - 1)).toBeLessThan(0.06);
      expect(Math.abs(parseDuration(roundedDuration(value))! / value - 1)).toBeLessThan(0.34);
    }),
  );
});
