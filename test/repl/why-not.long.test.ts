/** `why not` is checked by experiment: its time or its lines make the job happen. */

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const FAULTS = [
  ...["crash b", "crash c", "crash a", "start b", "pause c", "partition c", "disk b pause"],
  ...["hold * a→c", "run 3s show=none", "run 40s show=none"],
];
const OBJECTS = ["put y 8000 start", "put z 2500 start", "damage x b lose", "get x start"];
const VOLUME = ["write v count=8 start", "write v at=1M fua start", "hold volume.copy"];
const LOG = ["log add count=2 start=yes", "merge fetch start", "merge backup start"];

/** Each world with its first lines, the further lines of its stories, and the jobs that they may leave owed. */
const WORLDS: [string, string[], string[]][] = [
  ["world table nodes=4 gone-after=20s; put x 8000", OBJECTS, ["REPAIRED"]],
  [
    "world erasure nodes=6 gone-after=20s; put x 8000",
    [...OBJECTS, "coding off start", "space d full"],
    ["REPAIRED", "CONVERTED"],
  ],
  ["world volume nodes=3; write v", VOLUME, ["WHOLE", "SERVING"]],
  ["world sync nodes=3 last=40 laggard=c; start c", ["kv put k 1 start"], ["SYNCED(c)"]],
  ["world node nodes=3; put x 8000", [...VOLUME, ...LOG], ["SIGNED", "WHOLE", "REPAIRED"]],
];

/** The indented lines under each verdict. Each group is one way to the condition. */
function waysIn(answer: readonly string[]): string[][] {
  const ways: string[][] = [];
  for (const line of answer.slice(1))
    if (!line.startsWith("  ")) ways.push([]);
    else ways.at(-1)?.push(line.trim());
  return ways.filter(({ length }) => length > 0);
}

/** Asks about a job that is owed, tries each way that the answer gives, and returns the answer. */
function expectWays(story: readonly string[], condition: string): string[] | null {
  const told = (): InMemory => {
    const session = new InMemory(story[0]!);
    for (const line of story.slice(1)) session.say(line);
    return session;
  };
  const session = told();
  const { world } = session.scenario.open!;
  if (session.scenario.open!.condition(condition)()) return null;
  const before = [world.nowMs, world.trace.hash];
  const answer = session.say(`why not ${condition}`);
  const context = [...story, ...answer].join("\n");
  expect([world.nowMs, world.trace.hash], context).toEqual(before);
  expect(answer[1], context).toStartWith("  ");
  expect(waysIn(answer).length, context).toBeGreaterThan(0);
  for (const [at, way] of waysIn(answer).entries()) {
    const tried = at === 0 ? session : told();
    for (const line of way) tried.say(line);
    expect(tried.scenario.open!.condition(condition)(), context).toBe(true);
  }
  return answer;
}

test.each(WORLDS)(
  "%s: the stated time or lines do each job that is owed",
  async (start, work, jobs) => {
    let [timedCount, helpedCount] = [0, 0];
    const story = fc.array(fc.constantFrom(...FAULTS, ...work), { minLength: 2, maxLength: 6 });
    const property = fc.property(story, (lines) => {
      for (const job of jobs) {
        const text = expectWays([start, ...lines, "run 50ms show=none"], job)?.join("\n") ?? "";
        timedCount += Number(text.includes("if nothing else happens"));
        helpedCount += Number(text.includes("time alone does not help"));
      }
    });
    await fc.assert(property, {
      numRuns: start.includes("world node") ? 6 : 12,
      endOnFailure: true,
    });
    expect(timedCount + helpedCount).toBeGreaterThan(2);
  },
);

test("garbage goes after the stated wait, or at once by the stated line", () => {
  const story = ["world table nodes=3; put x 2500; rm x; run 3s show=none"];
  expect(waysIn(expectWays(story, "COLLECTED")!)).toEqual([
    [expect.stringMatching(/^run 7\dm until=COLLECTED$/)],
    ["gc"],
  ]);
});

const PAUSED =
  "world sync nodes=3 profile=seed chunk-keys=8 keep=10 last=34 laggard=c(12); start c; sync pause c --after clear; run 2s show=none";

test.each([
  [`${PAUSED}; write 60; run 60s show=none`, "TRIMMED", "sync resume c"],
  [PAUSED, "SYNCED(c)", "sync resume c"],
  [
    "world volume; crash c; write v count=64; run 3s; start c; mirror c full; run 20s",
    "WHOLE",
    "mirror c resume",
  ],
  [
    "world node; put x1 2500; put x2 2500; put x3 2500; node add d; run 2s; crash b",
    "BALANCED",
    "start b",
  ],
])("after `%s`, %s needs `%s`", (story, condition, line) => {
  expect(waysIn(expectWays([story], condition)!).at(-1)?.[0]).toBe(line);
});

test.each([
  ["why not repaird x", "did you mean repaired?"],
  ["why not resynced", "resynced is no job or condition here"],
  ["why not repaired nothing", "nothing is no chunk in use"],
  ["why not collected x", "expected a chunk such as 3.0/1"],
])("%s is refused", (line, wanted) => {
  expect(new InMemory("world table; put x 2500").say(line).join("\n")).toContain(wanted);
});
