/** The soak's verdict on growth, for made-up hours. */
import { expect, test } from "bun:test";
import { growth, type Usage } from "./usage.ts";

const STEADY = {
  memoryMiB: 400,
  descriptors: 200,
  threads: 90,
  diskMiB: 300,
  logMiB: 1,
  journalsMiB: 48,
  cpuSeconds: 0,
};
const hour = (at: (minute: number) => Partial<Usage>): Usage[] =>
  Array.from({ length: 60 }, (_, minute) => ({ ...STEADY, ...at(minute) }));

test("a warm-up, a spike, collected garbage and a longer log are not growth", () => {
  const samples = hour((minute) => ({
    memoryMiB: Math.min(400, 40 * minute),
    descriptors: minute === 55 ? 900 : 200,
    diskMiB: 300 + 50 * (minute % 10),
    logMiB: 10 * minute,
  }));
  expect(growth(samples)).toEqual([]);
});

test.each([
  ["memoryMiB", 4],
  ["descriptors", 2],
  ["threads", 1],
  ["diskMiB", 5],
  ["journalsMiB", 30],
] as const)("%s that rises by %d a minute is growth", (what, step) => {
  const samples = hour((minute) => ({ [what]: STEADY[what] + step * minute }));
  expect(growth(samples)).toEqual([expect.stringContaining(what)]);
});
