/** `state` and `cost` agree with what the same world shows by other means. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { areas } from "../../src/engine/debugger/areas.ts";
import { readFixture } from "../../src/repl/fixtures.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const opened = async (fixture: string, story: string): Promise<InMemory> =>
  new InMemory(`${(await readFixture(fixture, areas)).worldLine}; ${story}`);

const STORIES = [
  ["merge-three", "n1", "log add text=x; merge fetch; merge backup start"],
  ["sync-behind", "c", "start c"],
  ["paxos-three", "b", "kv put k 1 start"],
  ["volume-three", "b", "write v fill=aa; write v fill=bb at=4K fua start"],
  ["table-four", "b", "put x 2500 via=b start"],
  ["node-three", "b", "write v fill=aa start; put x 2500 via=b start; kv put k 1 start"],
];

test.each(STORIES)(
  "%s: a power cut and a past event show what going there does",
  async (fixture, node, story) => {
    const session = await opened(fixture, story);
    const body = (line: string): string[] => session.say(line).slice(1);
    const property = fc.property(fc.integer({ min: 1, max: 80 }), (count) => {
      session.say(`step ${count}`);
      const event = session.scenario.open!.world.trace.causes.last;
      const before = session.state;
      const [present, foreseen] = [body(`state ${node} all`), body(`state ${node}@power-cut all`)];
      expect(session.state).toBe(before);
      session.say(`crash ${node}`);
      expect(body(`state ${node} all`)).toEqual(foreseen);
      expect(body(`state ${node}@${event} all`)).toEqual(present);
      expect(foreseen.length).toBeGreaterThan(0);
      expect(session.say(`state ${node} ${node}`)).toEqual([
        expect.stringMatching(/nothing differs$/),
      ]);
      session.say("undo 2");
    });
    await fc.assert(property, { numRuns: 4 });
  },
);

test.each([
  [
    "sync-behind",
    "start c; run until=CHUNK(c,3); crash c",
    "c",
    ["paxos/vote: epoch=2 promised=1.1", "sync/synchronizing: provider=b"],
  ],
  [
    "volume-three",
    "write v fill=aa; flush v; write v at=4K",
    "b b@power-cut",
    ["- transaction 1.2, bytes [4096, 8192): data"],
  ],
  [
    "volume-three",
    "write v fill=aa; flush v; write v at=4K; crash b",
    "b mirrors",
    ["journal up to transaction: 1.1"],
  ],
  ["merge-three", "log add text=x; round; crash n1", "n1 files", ["merge/currentsize", "size=1"]],
  ["table-four", "put x 2500 via=b", "b c", ["of chunk 3.0/1: 2524 bytes"]],
  ["paxos-three", "crash c; kv put k 1; run 1s", "c a replicated", ['+ kv/key/k: "1"']],
])("%s, after `%s`: state %s", async (fixture, story, words, expected) => {
  const text = (await opened(fixture, story)).say(`state ${words}`).join("\n");
  for (const part of expected) expect(text).toContain(part);
});

test("a write through Paxos costs one round trip and one sync on its longest path", async () => {
  const session = await opened("paxos-three", "kv put k 1 at=a start; kv get j start; run 2s");
  const [title, total, messages, syncs, ...rest] = session.say("cost kv put");
  expect([title, total, messages, syncs]).toEqual([
    "kv put k 1 at=a start: took 2ms",
    expect.stringMatching(/^until its answer: \d messages of \d+ B, 3 disk syncs$/),
    expect.stringContaining("2 paxos.begin"),
    "  syncs: 1 on a, 1 on b, 1 on c",
  ]);
  expect(rest).toContainEqual(
    expect.stringMatching(/^longest path: 2 messages of \d+ B, 1 disk sync$/),
  );
});

test("the cost of a put counts its own messages, and has the time of its slowest link", async () => {
  const story =
    "put warm 10 via=b; delay b→c 30ms; delay b→a 30ms; delay b→d 30ms; put x 900 via=b";
  const session = await opened("table-four", story);
  const alone = session.say("cost");
  expect(alone.find((line) => line.includes("messages:"))).toContain("2 chunk.write");
  expect(Number(/took (\d+)ms/.exec(alone[0]!)![1])).toBeGreaterThanOrEqual(60);
  session.say("put y 5000 via=c; run 3s");
  expect(session.say("cost put x").slice(0, 4)).toEqual(alone.slice(0, 4));
});

test.each([
  ["cost", "no request has been made so far"],
  ["kv put k 1; cost kw", "did you mean kv?"],
  ["hold paxos.accept; kv put k 1 start; run 50ms; cost", "no answer after 50ms"],
  ["kv put 'a b' 1; kv put k 1; cost kv put 'a b'", 'kv put "a b" 1: took 2ms'],
  ["kv put 'x=y' 1; kv put k 1; cost kv put 'x=y'", 'kv put "x=y" 1: took 2ms'],
  ["state z", "UNKNOWN_NODE"],
  ["state a mirors", "did you mean mirrors?"],
  ["state a power-cut", "did you mean a@power-cut?"],
  ["state a@999", "the commands lead from"],
  ["state a b c", "expected one node, or two"],
])("`%s` says: %s", async (line, words) => {
  expect((await opened("paxos-three", "status")).say(line).join("\n")).toContain(words);
});

test("a wait for an election is named, and an ordinary request has no such line", () => {
  const lastLine = (story: string) => new InMemory(`world table; ${story}`).say("cost").at(-1);
  expect(lastLine("crash a; put x 2500 via=b")).toMatch(/^it waited 1\d{3}ms for other work/);
  expect(lastLine("put x 2500 via=b")).not.toContain("it waited");
});
