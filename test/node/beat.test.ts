/** What lets an idle thread sleep: one timer for its periodic work, and a smaller heap after each time of work. */
import { afterEach, beforeEach, expect, jest, test } from "bun:test";
import { IDLE_CHECK_MS, idleHeapShrinker } from "../../src/engine/node/lane/idle.ts";
import { BEAT_MS, nextBeat, repeatEvery } from "../../src/engine/node/os/beat.ts";

beforeEach(() => void jest.useFakeTimers());
afterEach(() => void jest.useRealTimers());

test("periodic jobs that began at different times wake their thread four times a second", () => {
  const runs = new Map<number, number[]>();
  const ends = [250, 500, 1_000, 2_000].map((periodMs) => {
    jest.advanceTimersByTime(30);
    runs.set(periodMs, []);
    return repeatEvery(periodMs, () => runs.get(periodMs)!.push(Date.now()));
  });
  jest.advanceTimersByTime(10_000);
  expect([...runs.values()].map(({ length }) => length)).toEqual([40, 20, 10, 5]);
  expect(new Set([...runs.values()].flat()).size).toBe(40);
  expect(jest.getTimerCount()).toBe(1);
  for (const end of ends) end();
  expect(jest.getTimerCount()).toBe(0);
});

test("a job that another ends in the same beat does not run", () => {
  const ran: string[] = [];
  const first = repeatEvery(BEAT_MS, () => {
    ran.push("first");
    second();
  });
  const second = repeatEvery(BEAT_MS, () => ran.push("second"));
  jest.advanceTimersByTime(BEAT_MS);
  first();
  expect(ran).toEqual(["first"]);
});

test("a period below the beat is kept", () => {
  const work = jest.fn();
  const end = repeatEvery(20, work);
  jest.advanceTimersByTime(100);
  end();
  jest.advanceTimersByTime(100);
  expect(work).toHaveBeenCalledTimes(5);
});

test("a wait for the next round ends with it or with its signal, and leaves no timer", async () => {
  const stop = new AbortController();
  const due = nextBeat(BEAT_MS, stop.signal);
  jest.advanceTimersByTime(BEAT_MS);
  await due;
  const aborted = nextBeat(60_000, stop.signal);
  stop.abort();
  await Promise.all([aborted, nextBeat(60_000, stop.signal)]);
  expect(jest.getTimerCount()).toBe(0);
});

test("a lane shrinks its heap once when it comes to rest, and never while it works", () => {
  let cpuMs = 0;
  const shrink = jest.fn();
  const look = idleHeapShrinker({ cpuMs: () => cpuMs, shrink });
  const counts = [0.5, 0.1, 0.005, 0.005, 0.005, 0.3, 0, 0].map((share) => {
    cpuMs += share * IDLE_CHECK_MS;
    look();
    return shrink.mock.calls.length;
  });
  expect(counts).toEqual([0, 0, 1, 1, 1, 1, 2, 2]);
});
