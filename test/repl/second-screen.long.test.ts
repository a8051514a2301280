/** What follows the first answers is as readable as those: long runs, help, and the steps of S3's upkeep. */
import { expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls, printCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { readFixture } from "../../src/repl/fixtures.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const opened = async (fixture: string) =>
  new InMemory((await readFixture(fixture, areas)).worldLine);
const firstWords = (lines: readonly string[]) => lines.map((line) => line.split(" ")[0]);

test("`show=marks` folds what repeats, and `show=all` does not", () => {
  const session = new InMemory("world erasure; put x 8000; damage x b,c,d lose; get x");
  const failures = (lines: string[]) => lines.filter((line) => line.endsWith("[table.bad-block]"));
  const folded = failures(session.say("run 1m show=marks"));
  const whole = failures(session.say("undo; run 1m show=all"));
  const counts = folded.map((line) => 1 + Number(/and (\d+) more like it/.exec(line)?.[1] ?? 0));
  expect(folded.length).toBeLessThan(10);
  expect(whole.length).toBeGreaterThan(20);
  expect(counts.reduce((sum, count) => sum + count)).toBe(whole.length);
});

test.each(areas.map(({ name }) => name).filter((name) => name !== "life"))(
  "`help` in `world %s` has the verbs that explain",
  (name) => {
    const shown = firstWords(new InMemory(`world ${name}`).say("help"));
    expect(shown).toEqual(expect.arrayContaining(["waiting", "why", "cost", "state", "search"]));
  },
);

test("without a world, `help conditions` fits a screen, and names the worlds that `help` lists", () => {
  const session = new InMemory();
  const [, ...lines] = session.say("help conditions");
  const worlds = session.say("help").flatMap((line) => /^world (\S+)/.exec(line)?.[1] ?? []);
  expect(lines.length).toBeLessThan(23);
  expect(firstWords(lines).filter((word) => word !== "")).toEqual(worlds);
  expect(worlds).toContain("erasure");
});

test("the example of `help read` spreads the reads", async () => {
  const session = await opened("volume-three");
  const [, example = ""] = /`([^`]*parallel=[^`]*)`/.exec(session.say("help read").join()) ?? [];
  expect(session.say(example).at(-1)).toBe("note: served by the mirrors on a (4), b (4), c (4)");
});

test("a flush can be started", async () => {
  const session = await opened("volume-three");
  expect(session.say("write v; flush v start").at(-1)).toBe("flush: no answer yet");
  expect(session.say("run").join("\n")).toContain("client 1: flush: ok");
});

test("`start` shows timers only after `trace on`", async () => {
  const session = await opened("volume-three");
  expect(session.say("write v fua; write v; run 10ms; crash c; start c").join()).not.toContain(
    "timer",
  );
  expect(session.say("undo; trace on; start c").join()).toContain("c: timer volume.");
});

test.each([
  ["undo;undo", "undo; undo"],
  ["status;run 1s; undo;", null],
  ["kv put k a;b", 'kv put k "a;b"'],
  ['"undo;undo"', '"undo;undo"'],
])("`;` needs no space after a verb's name: %s", (typed, meant) => {
  if (meant === null) expect(() => parseCalls(typed)).toThrow("a verb is missing");
  else expect(printCalls(parseCalls(typed))).toBe(meant);
});

test("a dedicated master moves no data", async () => {
  const session = await opened("table-dedicated");
  session.say("run 6s; load 12 2500");
  expect(session.say("traffic")).toEqual([
    "leader a: 0 S3 requests, 0 chunk bytes written, 0 read",
    expect.stringMatching(/^3 followers: 24 S3 requests, 90864 chunk bytes written/),
  ]);
});

test.each([
  ["damage x b lose; get x", "restore", ["detect", "gather", "rebuild", "restore"]],
  ["coding off", "list", ["plan", "build", "list"]],
])("after `%s`, `steps` follows the work up to %s", async (story, last, names) => {
  const session = await opened("erasure-six");
  const taken = () =>
    session.say("steps").flatMap((line) => /^\* +\d+ +(\S+)/.exec(line)?.[1] ?? []);
  session.say(`put x 8000; ${story}`);
  expect(taken()).not.toContain(names[0]);
  expect(session.say(`run 20s until=step(${last})`).at(-1)).toContain("holds after");
  expect(taken()).toEqual(expect.arrayContaining(names));
});
