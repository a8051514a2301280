/** Every verb takes nodes and sizes in the same ways, and a refused line ends with one that works. */
import { expect, test } from "bun:test";
import { parseCalls } from "../../src/engine/sim/scenario/grammar.ts";
import { Scenario } from "../../src/engine/sim/scenario/script.ts";
import { areas } from "../../src/repl/areas.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

function open(line: string) {
  const scenario = new Scenario(areas, { keepsCheckpoints: true, corrects: true });
  const say = (typed: string) => scenario.answer(parseCalls(typed));
  say(line);
  expect(scenario.failures).toEqual([]);
  const isRefused = () => scenario.failures.some(({ code }) => /PARSE|UNKNOWN_NODE/.test(code));
  return { scenario, say, isRefused };
}

test.each([
  ["world sync profile=default", "b", "c"],
  ["world promotion size=10", "b", "c"],
  ["world witness", "w1", "w2"],
  ["world founding", "b", "c"],
  ["world volume; write v", "b", "c"],
  ["world table; put x 2500", "b", "c"],
  ["world node", "b", "c"],
])(
  "%s: each verb that takes a node does for a list what it does for each",
  (world, one, two) => {
    const { scenario, say, isRefused } = open(world);
    const start = `goto ${parseCalls(world).length}`;
    const answerTo = (line: string) => {
      say(start);
      return say(line);
    };
    let triedCount = 0;
    for (const { name, usages, example } of scenario.verbs()) {
      const slots = usages.join(" ");
      // These compare two nodes, or take a list in one call.
      if (!/NODE(?!S)/.test(slots) || /NODE NODE|NODE,?…/.test(slots)) continue;
      const words = example.split(" ");
      const at = words.findIndex((word) => /^([a-dp]|s1|w1)$/.test(word));
      const lineFor = (nodes: string) =>
        at < 0
          ? `${example} ${/\b(at|via|node)=NODE/.test(slots) ? "node=" : ""}${nodes}`
          : words.with(at, nodes).join(" ");
      const apart = answerTo(`${lineFor(one)}; ${lineFor(two)}`);
      if (isRefused()) continue; // the example has no place for these nodes
      const hasError = apart.some((line) => line.startsWith("error["));
      const together = answerTo(lineFor(`${one},${two}`));
      expect([name, scenario.failures.filter(({ code }) => code === "PARSE")]).toEqual([name, []]);
      if (!hasError) expect([name, ...together]).toEqual([name, ...apart]);
      triedCount++;
    }
    expect(triedCount).toBeGreaterThan(8);
  },
  120_000,
);

test.each([
  [
    "paxos-three",
    "crash b c; start b c; pause all; resume a,b c; partition leader; heal a; heal all",
  ],
  [
    "paxos-three",
    "kv put k v --node b; kv get k via=c; kv list --node a; kv get k --local --node a",
  ],
  ["table-four", "put x 200K at=b; get x --node c,d; s3 put 1KiB docs/y; gc a b"],
  ["volume-three", "drop 1.1 on b c; write v bytes=1K; read v at=b"],
  ["merge-three", "log add text=hi; round; crash n1; log promote n2; log add text=ho; round"],
])("in %s, `%s` works", (fixture, line) => {
  const { say, isRefused } = open(`open ${fixture}`);
  expect([say(line).filter((each) => each.startsWith("try this")), isRefused()]).toEqual([
    [],
    false,
  ]);
});

test("a role stands for the node that has it now", () => {
  const { say } = open("open paxos-three; crash leader; run");
  expect(say("crash leader; run; status").at(-1)).toMatch(/^a down.*b down.*; no leader$/);
});

test("a word that may be text is not taken for a further node", () => {
  const { say } = open("world promotion");
  expect(say("add a b")).toEqual([expect.stringMatching(/^a: receipt/)]);
  expect(say("open paxos-three; kv put k via=b; kv get k").at(-1)).toContain("via=b of version");
});

test.each([
  ["paxos-three", "kill a", "crash a"],
  ["paxos-three", "restart b", "crash b; start b"],
  ["paxos-three", "run 5", "run 5s"],
  ["paxos-three", "run until LEADING(a)", "run until=LEADING(a)"],
  ["paxos-three", "run 1s;status", "run 1s; status"],
  ["paxos-three", "put k v", "kv put k v"],
  ["paxos-three", "drop accept", "drop paxos.accept next=1"],
  ["paxos-three", "delay a b 50ms", "delay a->b 50ms"],
  ["merge-three", "log add hello", "log add text=hello"],
  ["paxos-three", "break PHASE(a,folowing)", "break PHASE(a,following)"],
  ["sync-behind", "whatif kill provider during start c", "whatif crash provider during start c"],
  ["sync-behind", "break 8", "break step 8"],
  ["merge-three", "whatif crash n1", "whatif crash secondary during log add count=1; round"],
  ["merge-three", "disk full n3", "disk n3 full"],
  ["merge-three", "dist", "merge dist"],
  ["merge-three", "crash a", "crash n1"],
  ["volume-three", "write v size=8K", "write v bytes=8K"],
  ["table-four", "put x", "put x 2500"],
])("in %s, `%s` is corrected to `%s`, and nothing has happened", (fixture, typed, meant) => {
  const { say, isRefused } = open(`open ${fixture}`);
  const before = say("status; queue all; commands");
  expect(say(typed).at(-1)).toBe(`try this: ${meant}`);
  expect(say("status; queue all; commands")).toEqual(before);
  say(meant);
  expect(isRefused()).toBe(false);
});

test.each(["open volume-three", "volume-three", "world volume-three", "world off; volume-three"])(
  "`%s` changes the fixture",
  (line) => {
    const { say } = open("open paxos-three; kv put k v");
    say(line);
    expect(say("story")).toEqual([expect.stringMatching(/^world volume /)]);
  },
);

test("a verb that a world lacks names a fixture that has it, and a wrong name loses nothing", () => {
  const { say } = open("open paxos-three; kv put k v");
  expect(say("txns")[0]).toContain("`open volume-three`");
  expect(say("open volume")[0]).toContain("`open volume-three`");
  expect(say("kv get k").at(-1)).toContain("v of version");
});
