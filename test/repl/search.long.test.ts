/** What `search` prints can be pasted, has no spare line, and finds planted bugs. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { areas } from "../../src/engine/debugger/areas.ts";
import { readFixture } from "../../src/repl/fixtures.ts";
import { importSwitched, switchOn } from "../mutants/switched.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const worldOf = async (fixture: string): Promise<string> =>
  (await readFixture(fixture, areas)).worldLine;
const linesIn = (answer: string[]): string[] =>
  answer.filter((line) => line.startsWith("  ")).map((line) => line.trim());

/** Asserts that the lines reach the state when they are pasted, and that none can be left out. */
function expectShortWay(
  Session: typeof InMemory,
  start: string,
  condition: string,
  lines: string[],
): void {
  const reaches = (typed: string[]): boolean => {
    const session = new Session(start);
    const holds = session.scenario.open!.condition(condition);
    for (const line of typed) session.say(`  ${line}`);
    return holds();
  };
  expect([lines, reaches(lines)]).toEqual([lines, true]);
  expect(lines.filter((_, at) => reaches(lines.toSpliced(at, 1)))).toEqual([]);
}

test.each([
  ["merge-three", "", "signed(1)", ["log add count=1", "round"]],
  ["merge-three", "log add count=1", "position(n2,1)", ["round"]],
  ["paxos-three", "", "LEADING(b)", ["crash a", "run 3s until=LEADING(b)"]],
  [
    "paxos-three",
    "pause b c; kv put k v start",
    "APPLIED(b,2)",
    ["resume b", "run 3s until=APPLIED(b,2)"],
  ],
  ["sync-behind", "", "step(snapshot)", ["start c", "run 3s until=step(snapshot)"]],
  ["volume-three", "", "STALE(c)", ["crash c", "run 3s until=STALE(c)"]],
  [
    "volume-three",
    "hold volume.write; write v start; run 9ms",
    "WHOLE",
    ["release", "run 3s until=WHOLE"],
  ],
  ["table-four", "hold chunk.ack; put x 2500 via=b start; run 9ms", "ANSWERED", null],
  ["node-three", "", "published(c,1)", ["log add count=1", "round"]],
])("%s, after `%s`: the way to %s", async (fixture, story, condition, expected) => {
  const start = [await worldOf(fixture), story].filter(Boolean).join("; ");
  const session = new InMemory(start);
  const before = session.state;
  const answer = session.say(`search ${condition}`);
  expect([session.state, session.scenario.failures]).toEqual([before, []]);
  if (expected !== null) expect(linesIn(answer)).toEqual(expected);
  expectShortWay(InMemory, start, condition, linesIn(answer));
});

const GOALS = {
  "merge-three": ["signed(1)", "signed(2)", "ordered(2)", "published(n3,1)", "step(verify)"],
  "paxos-three": ["LEADING(c)", "APPLIED(c,3)", "PHASE(b,electing)", "step(accept)"],
  "sync-behind": ["CHUNK(c,4)", "SYNC(c,joined)", "PROVIDES(a,streaming)", "LEADING(b)"],
  "volume-three": ["OWNER(b)", "STALE(b)", "resync", "resend"],
  "table-four": ["LEADER(c)", "step(forward)", "collected"],
};

test.each(Object.entries(GOALS))(
  "%s: after a random fault, a printed way holds",
  async (fixture, goals) => {
    const world = await worldOf(fixture);
    const nodes = new InMemory(world).scenario.open!.world.nodeIds();
    const story = fc.tuple(
      fc.constantFrom("crash", "reboot", "partition", "pause"),
      fc.constantFrom(...nodes),
      fc.constantFrom("1ms", "300ms", "2s"),
    );
    const property = fc.property(story, fc.constantFrom(...goals), ([fault, node, time], goal) => {
      const start = `${world}; ${fault} ${node}; run ${time}`;
      const answer = new InMemory(start).say(`search ${goal} states=8000`);
      if (linesIn(answer).length > 0) expectShortWay(InMemory, start, goal, linesIn(answer));
      else expect(answer[0]).toMatch(/ holds already$| was not reached; /);
    });
    await fc.assert(property, { numRuns: 3 });
  },
);

const BUGS = [
  ["merge.position-before-root", "merge-three"],
  ["merge.quorum-off-by-one", "merge-three"],
  ["sync.flag-after-clear", "sync-behind"],
  ["sync.cover-gap", "sync-behind"],
  ["paxos.minority-commit", "paxos-three"],
  ["volume.flush-on-one-of-three", "volume-three"],
  ["volume.share-not-credited", "volume-three"],
  ["table.ack-before-fsync", "table-four"],
  ["table.commit-before-ack", "table-four"],
];
const switched = await importSwitched<{ InMemory: typeof InMemory }>(
  "test/repl/in-memory.ts",
  BUGS.map(([name]) => name!),
);

test.each(BUGS)("the search for a broken invariant finds %s", async (bug, fixture) => {
  const world = await worldOf(fixture);
  const session = new switched.InMemory(world);
  let lines: string[];
  {
    using _ = switchOn(bug);
    lines = linesIn(session.say("search broken"));
    expectShortWay(switched.InMemory, world, "broken", lines);
  }
  for (const line of lines) session.say(line);
  expect(session.scenario.open?.world.violations).toEqual([]);
});

test("a search that finds nothing says what it covered, and keeps to its limits", async () => {
  const session = new InMemory(await worldOf("paxos-three"));
  const ask = (line: string) => [
    ...session.say(line).slice(0, 2),
    session.scenario.failures[0]?.code,
  ];
  expect(ask("search LEADING(b) faults=0 depth=1")).toEqual([
    expect.stringMatching(/^LEADING\(b\) was not reached; the search ended, after \d+ states/),
    "it tried every way of up to 1 line with at most 0 faults, each followed by 3s",
    "NOT_FOUND",
  ]);
  expect(ask("search broken states=100")).toEqual([
    expect.stringContaining("ended at the limit states=100"),
    "it tried waiting for 3s, and some ways of up to 8 lines",
    "TIMEOUT",
  ]);
  expect(ask("search broken states=0")[1]).toBe("it has not finished any way");
});

test.each([1, 5, 2_000])("Ctrl-C at poll %d leaves the world as it was", async (pollCount) => {
  const session = new InMemory(`${await worldOf("volume-three")}; write v start`);
  const before = session.state;
  expect(session.interrupt("search broken", pollCount)[0]).toContain("the search was interrupted");
  expect(session.state).toBe(before);
});

test.each([
  ["search LEADIN(b)", "did you mean LEADING"],
  ["search LEADING(z)", "UNKNOWN_NODE"],
  ["search", "condition"],
  ["search broken depth=31", "at most 30"],
  ["search broken wait=1h", "expected 100ms to 10m"],
  ["search LEADING(a)", "holds already"],
])("`%s` does not begin", async (line, words) => {
  expect(new InMemory(await worldOf("paxos-three")).say(line)[0]).toContain(words);
});
