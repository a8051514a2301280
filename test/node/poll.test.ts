/** When a node looks instead of sleeping: on a clock that moves only while it gives way. */
import { expect, test } from "bun:test";
import { Poller } from "../../src/engine/node/os/poll.ts";

const WINDOW_MS = 1;

/** Something comes at `comesMs`; whoever it gives way to keeps the processor for `keptMs`. */
function machine() {
  const world = { nowMs: 0, comesMs: Number.POSITIVE_INFINITY, keptMs: 0.125 };
  const giveWay = (): void => {
    world.nowMs += world.keptMs;
  };
  const poller = new Poller({
    hasCome: () => world.nowMs >= world.comesMs,
    giveWay,
    nowMs: () => world.nowMs,
  });
  const flushAfter = (ms: number, windowMs = WINDOW_MS): boolean => {
    world.nowMs += ms;
    return poller.asked(windowMs);
  };
  /** Flushes each half millisecond until it polls again, and loses the processor then; returns how long it slept. */
  const slept = (): number => {
    const fromMs = world.nowMs;
    while (!flushAfter(0.5));
    const sleptMs = world.nowMs - fromMs;
    world.keptMs = 3;
    expect(poller.poll()).toBe(false);
    return sleptMs;
  };
  return { world, poller, flushAfter, slept };
}

test("only behind two flushes within the window, and never where that is 0", () => {
  const { world, poller, flushAfter } = machine();
  expect([flushAfter(0), flushAfter(1), flushAfter(0, 0)]).toEqual([false, false, false]);
  expect([poller.poll(), world.nowMs]).toEqual([false, 1]);
  expect(flushAfter(0.5)).toBe(true);
});

test("it ends with what comes, and for good with the window", () => {
  const { world, poller, flushAfter } = machine();
  flushAfter(0);
  flushAfter(0.5);
  world.comesMs = 0.75;
  expect([poller.poll(), world.nowMs]).toEqual([true, 0.75]);
  world.comesMs = 2;
  expect([poller.poll(), world.nowMs]).toEqual([false, 1.5]);
});

test("beside a program that wants the processor it sleeps ever longer, a second at most, and briefly again once that is gone", () => {
  const { flushAfter, slept } = machine();
  slept();
  expect(Array.from({ length: 10 }, slept)).toEqual([
    4, 8, 16, 32, 64, 128, 256, 512, 1_024, 1_024,
  ]);
  for (let polled = 0; polled < 32; ) if (flushAfter(0.5)) polled++;
  slept();
  expect(slept()).toBe(4);
});
