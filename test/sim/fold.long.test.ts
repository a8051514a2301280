/** Verbs fold what repeats, and a bare `run` says why it stopped. */
import { expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";

function after(before: string, line: string): string[] {
  const scenario = new Scenario(areas);
  scenario.answer(parseCalls(`world ${before}`));
  expect(scenario.failures).toEqual([]);
  return scenario.answer(parseCalls(line));
}

test.each(["sync; crash a", "sync; crash a b", "table; crash a", "volume; crash a"])(
  "in world %s, a bare run fits a screen and says why it stopped",
  (before) => {
    const lines = after(before, "run");
    expect(lines.length).toBeLessThan(24);
    expect(lines.join("\n")).toContain("since only routine traffic is left");
  },
);

test("a bare run outlasts a trim hold whose provider has died", () => {
  const before = "sync laggard=c chunk-keys=8; start c; run until=CHUNK(c,1); crash b";
  expect(after(before, "run").join("\n")).toContain("[hold.expired]");
});

test("leases are counted, and `show=all` and `trace on` print each", () => {
  const leases = (lines: string[]) => lines.filter((line) => line.includes("  paxos.lease "));
  const all = leases(after("sync", "run 3s show=all"));
  expect(leases(after("sync; trace on", "run 3s"))).toEqual(all);
  expect(after("sync", "run 3s").slice(-2)).toEqual([
    `not shown without show=all: ${all.length} leases, ${all.length} lease acks`,
    "ran for 3s",
  ]);
});

test("equal rounds of the merge take one line", () => {
  const lines = after("merge; add a x; crash s1 s2", "merge run rounds=6");
  expect(lines.at(-1)).toBe("3 to 6: the same as round 2");
});
