/**
 * What every row of the verb tables promises, in the worlds of the product: its example can be typed as it stands, and a verb
 * that is refused has done nothing, since neither `undo` nor the next verb would know of it.
 */
import { expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const WORLDS = ["world sync nodes=3 spares=1 profile=default", "world merge size=10"];

/** All that a verb could have changed. */
function stateOf(scenario: Scenario): unknown {
  const { world } = scenario.open!;
  const disks = world
    .nodeIds()
    .map((id) => [world.runningOn(id), world.diskOf(id), { ...world.diskFaults(id) }]);
  return [
    world.nowMs,
    world.eventCount,
    world.trace.position,
    disks,
    scenario.answer(parseCalls("status; queue; break")),
  ];
}

test.each(["world sync spares=1", "world merge", "world table", "world node", "world founding"])(
  "%s: the examples in help refer to things that exist",
  (line) => {
    const scenario = new Scenario(areas);
    scenario.answer(parseCalls(`${line}; trace off`));
    for (const { example, name } of scenario.verbs().filter((verb) => verb.name !== "world")) {
      const answer = scenario.answer(parseCalls(example));
      expect([
        name,
        ...answer.filter((said) => /^error\[(PARSE|UNKNOWN_NODE)\]/.test(said)),
      ]).toEqual([name]);
      scenario.answer(parseCalls(`world off; ${line}; trace off`));
    }
  },
);

for (const line of WORLDS)
  test(`${line}: every verb validates all its arguments before it acts`, () => {
    const scenario = new Scenario(areas);
    scenario.answer(parseCalls(line));
    let refusedCount = 0;
    for (const { example, name } of scenario.verbs()) {
      const before = stateOf(scenario);
      const [answer = ""] = scenario.answer(parseCalls(`${example} one-more`));
      if (!answer.startsWith("error[")) continue; // it takes any number of words
      refusedCount++;
      expect([name, Bun.deepEquals(stateOf(scenario), before)]).toEqual([name, true]);
    }
    expect(refusedCount).toBeGreaterThan(30);
  });

test.each([
  [
    "world sync",
    "folder c restore=nosuch",
    "error[NOT_FOUND]: c has no saved folder nosuch: there are none",
  ],
  [
    "world merge",
    "folder s1 restore=nosuch",
    "error[NOT_FOUND]: s1 has no saved folder nosuch: there are none",
  ],
  ["world sync", "member add e", "error[UNKNOWN_NODE]: unknown node e; the nodes are a, b, c"],
  [
    "world sync spares=1",
    "member add d rank=99999999999",
    "error[PARSE]: member: rank is 99999999999, at most 4294967295",
  ],
])("%s: %s is refused, and nothing has happened", (world, line, answer) => {
  const scenario = new Scenario(areas);
  scenario.answer(parseCalls(`${world}; trace on`));
  const before = stateOf(scenario);
  expect(scenario.answer(parseCalls(line))).toEqual([answer]);
  expect(Bun.deepEquals(stateOf(scenario), before)).toBe(true);
  expect(scenario.answer(parseCalls("trace on; undo"))).toEqual([
    "every message is shown",
    "took back trace on",
  ]);
});

test("`trace of` leaves the tracing on", () => {
  const scenario = new Scenario(areas);
  scenario.answer(parseCalls("world sync; trace on; trace of"));
  expect(scenario.answer(parseCalls("kv put k v")).join("\n")).toContain("a → b  paxos.begin");
});

test("what a verb did before it was refused is kept, and `undo` replays it", () => {
  const scenario = new Scenario(areas);
  const [refused] = scenario
    .answer(
      parseCalls(
        "world merge; add a x; merge fetch; pause s1; merge backup s1 start; round adds=a:5",
      ),
    )
    .slice(-1);
  expect(refused).toStartWith("error[MERGE_STEP_BUSY]");
  const before = scenario.answer(parseCalls("merge status"));
  expect(scenario.answer(parseCalls("pause a; undo; merge status"))).toEqual([
    "a: paused",
    "took back pause a",
    ...before,
  ]);
});

test("a break condition that matches no node is refused", () => {
  const scenario = new Scenario(areas);
  expect(
    scenario
      .answerLines([
        parseCalls("world sync; break LEADING(z)"),
        parseCalls("run 1s show=none; break"),
      ])
      .slice(1),
  ).toEqual(["error[UNKNOWN_NODE]: unknown node z; the nodes are a, b, c", "no breaks"]);
});
