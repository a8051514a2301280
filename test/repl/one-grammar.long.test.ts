/** Every verb takes nodes and sizes in the same ways, and a refused line ends with one that works. */
import { expect, test } from "bun:test";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { runScript, Scenario } from "../../src/engine/debugger/scenario/script.ts";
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
])("%s: each verb that takes a node does for a list what it does for each", (world, one, two) => {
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
});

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
  ["paxos-three", "bounce b", "crash b; start b"],
  ["paxos-three", "kill a; put k v; run", "crash a; kv put k v; run"],
  ["table-four", "cut b,c,d -> a", "partition b,c,d -> a"],
  ["paxos-three", "put k v", "kv put k v"],
  ["merge-three", "dist", "merge dist"],
])("in %s, `%s` is corrected to `%s`, and nothing has happened", (fixture, typed, meant) => {
  const { say, isRefused } = open(`open ${fixture}`);
  const before = say("status; queue all; commands");
  expect(say(typed).at(-1)).toBe(`try this: ${meant}`);
  expect(say("status; queue all; commands")).toEqual(before);
  say(meant);
  expect(isRefused()).toBe(false);
});

test.each([
  ["sync-behind", "drop sync.ack"],
  ["sync-behind", "slow a disk 4s"],
  ["volume-three", "drop ack from b"],
  ["volume-three", "write v 0 8K"],
  ["volume-three", "disk b eio"],
  ["paxos-three", "run 5"],
  ["paxos-three", "run 1s;status"],
  ["paxos-three", "drop accept"],
  ["paxos-three", "delay a b 50ms"],
  ["paxos-three", "break PHASE(a,folowing)"],
  ["sync-behind", "whatif kill provider during start c"],
  ["sync-behind", "break 8"],
  ["merge-three", "whatif crash n1"],
  ["volume-three", "write v size=8K"],
  ["table-four", "put x"],
  ["paxos-three", "state a@powercut"],
])(
  "in %s, the arguments of `%s` are not guessed, and the verb's usage is shown",
  (fixture, typed) => {
    const { say } = open(`open ${fixture}`);
    const before = say("status; queue all; commands");
    const answer = say(typed).join("\n");
    expect(answer).toContain(`\nusage: ${typed.split(" ")[0]} `);
    expect(answer).not.toContain("try this");
    expect(say("status; queue all; commands")).toEqual(before);
  },
);

test.each([
  ["table-four", "disconnect", "usage: partition b→a"],
  ["sync-behind", "run until chunk 4", "CHUNK(c,4)"],
  ["merge-three", "merge fetch n2", "usage: merge fetch [storage=NODE] [start]"],
  ["merge-three", "crash a", "the nodes are n1, n2, n3"],
  ["merge-three", "disk full n3", "the nodes are n1, n2, n3"],
  ["merge-three", "log add hello", "`log add text=hello`"],
])("in %s, `%s` has no clear meaning, so nothing is guessed", (fixture, typed, advice) => {
  const answer = open(`open ${fixture}`).say(typed).join("\n");
  expect(answer).toContain(advice);
  expect(answer).not.toContain("try this");
});

test.each([
  ["table-four", "isolate b c", "partition b; partition c"],
  ["volume-three", "diff a all", "diff a a; diff a b; diff a c"],
  ["table-four", "crash all", "crash a b c d"],
  ["table-four", "partition b,c -> a", "partition b→a; partition c→a"],
  ["table-four; put x 100", "ls", "objects"],
  ["sync-behind", "restart a b", "crash a b; start a b"],
  ["paxos-three", "reboot leader", "crash a; start a"],
  ["paxos-three", "run until LEADING(a)", "run until=LEADING(a)"],
  ["paxos-three", "whatif drop any during kv put k v", "whatif drop during kv put k v"],
  ["volume-three; write v", "diff all", "volume verify v"],
  ["merge-three; crash n1", "merge promote n2; status", "log promote n2; status"],
])("in %s, `%s` does what `%s` does", (fixture, typed, same) => {
  const { say, scenario } = open(`open ${fixture}`);
  expect([say(typed), scenario.failures]).toEqual([open(`open ${fixture}`).say(same), []]);
});

test("`until` takes the name of a step or a mark, and says when that came", () => {
  const sync = open("open sync-behind; start c").say("run until snapshot");
  expect(sync.findLast((line) => line.endsWith("]"))).toEndWith("[sync.snapshot]");
  const { say } = open("open volume-three; crash c; write v; run 30s; start c");
  expect(say("run until=resync show=marks").slice(-2)).toEqual([
    expect.stringContaining("[volume.resync-start]"),
    expect.stringMatching(/^resync holds after \d/),
  ]);
});

test("a line goes on after an outcome, and ends at a verb that is not understood", () => {
  const { say } = open("open paxos-three");
  expect(say("kv get k; crash z; kv put k v").slice(1)).toEqual([
    expect.stringContaining("UNKNOWN_NODE"),
    "not run: kv put k v",
  ]);
  expect(say("kv get k")).toEqual([expect.stringContaining("not found")]);
});

test("a script's next line runs, but not the rest of a refused one", () => {
  const played = (stanza: string) => runScript(`world sync\n\n${stanza}`, areas);
  const typed = played("crash z; crash a\ncrash b\n");
  expect(typed).toEndWith("not run: crash a\nb: crashed\n");
  expect(runScript(typed, areas)).toBe(typed);
  expect(played("crash z; crash a\n----\nerror\na: crashed\n")).toEndWith("\nnot run: crash a\n");
});

test("the advice of a new primary without a signed head works", () => {
  const { say } = open("open merge-three; log add text=hi; crash n1; log promote n2");
  expect(say("merge fetch").join()).toContain("`cairn merge dist` reads it");
  expect(say("merge dist; merge fetch").at(-1)).toContain("1 entry put in order");
});

test("what takes long says how long", () => {
  const { say } = open("open sync-behind");
  expect(say("whatif drop sync.chunk-ack during start c").join()).toMatch(
    /takes [45]\.\d s longer/,
  );
  expect(say("slow disk a 4s; kv put k v").at(-1)).toMatch(/version 37, after \d{4} ms$/);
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
