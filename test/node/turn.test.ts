/** The end of a turn: deferred work runs in order, and work that defers more lets timers through. */
import { expect, test } from "bun:test";
import { atTurnsEnd } from "../../src/engine/node/os/turn.ts";

test("work runs in order after the current code, and what it defers runs a turn later", async () => {
  const done: string[] = [];
  await new Promise((resolve) => {
    atTurnsEnd(() => {
      done.push("first");
      atTurnsEnd(() => resolve(done.push("next turn")));
    });
    atTurnsEnd(() => done.push("second"));
    done.push("caller");
  });
  expect(done).toEqual(["caller", "first", "second", "next turn"]);
});

test("work that always defers more does not starve a timer", async () => {
  let hasFired = false;
  setTimeout(() => {
    hasFired = true;
  }, 1);
  let turns = 0;
  while (!hasFired && turns < 1_000_000)
    turns += await new Promise<number>((go) => atTurnsEnd(() => go(1)));
  expect(hasFired).toBeTrue();
});
