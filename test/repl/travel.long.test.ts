/** Time travel, numbered messages, `why`, `diagram` and interrupted commands, in every kind of world. */
import { describe, expect, spyOn, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { svgOf } from "../../src/engine/debugger/diagram/svg.ts";
import { checkScript } from "../../src/engine/debugger/scenario/script.ts";
import { CausalLog } from "../../src/engine/sim/world/causes.ts";
import { Checkpoint } from "../../src/engine/sim/world/checkpoint.ts";
import { World } from "../../src/engine/sim/world/world.ts";
import { InMemory } from "./in-memory.ts";

/** `start` leaves a message of the kind `first` under way. It leads to an event that contains `effect`. */
const WORLDS = [
  {
    name: "sync",
    start: "kv put k v start",
    first: "paxos.begin",
    effect: "b → a  paxos.accept",
    long: "write 200",
  },
  {
    name: "merge",
    start: "merge fetch storage=a start",
    first: "storage.list",
    effect: "a → p  storage.listed",
    long: "round adds=a:3",
  },
  {
    name: "volume",
    start: "write v",
    first: "volume.write",
    effect: "b → a  volume.ack",
    long: "run 100h",
  },
  {
    name: "table",
    start: "put k 500 start",
    first: "chunk.write",
    effect: "small committed",
    long: "load 5 3000",
  },
];

describe.each(WORLDS)("world $name", ({ name, start, first, effect, long }) => {
  const stopped = (): InMemory =>
    new InMemory(`world ${name}; break message ${first}; ${start}; run 1s; break off`);

  test("undo, redo and goto return to the same states; save and load reproduce the last", () => {
    const session = new InMemory();
    const lines = [`world ${name}`, start, "run 20ms", "crash b", "run 2s", "start b"];
    const states = lines.map((line) => {
      session.say(line);
      return session.state;
    });
    const after = (line: string): number => {
      session.say(line);
      return states.indexOf(session.state) + 1;
    };
    const jumps = ["undo", "undo 2", "redo", "goto 1", "goto 5", "goto 2", "redo 4"];
    expect(jumps.map(after)).toEqual([5, 3, 4, 1, 5, 2, 6]);

    expect(session.say("save s.txt")).toEqual(["saved s.txt: 6 commands"]);
    const text = session.files.get("s.txt") ?? "";
    expect(checkScript("s.txt", text, areas)).toMatchObject({ transcript: text, differences: [] });
    expect(["world off; load s.txt", "undo", "goto 3"].map(after)).toEqual([6, 5, 3]);
  });

  test("a message is delivered or dropped by its number in the queue", () => {
    const session = stopped();
    const numbered = session.say("queue").findLast((line) => line.includes(`  ${first}`)) ?? "";
    const [, number, message = "none"] = /^(\d+) {2}(.*) {2}\(in /.exec(numbered) ?? [];
    expect(session.say(`deliver ${number}`)).toContain(message);
    expect(session.say(`undo; drop ${number}`).at(-1)).toBe(`${message}  (dropped)`);
    expect(session.say("deliver 99")[0]).toStartWith("error[NOT_FOUND]: no message 99: the queue");
  });

  test("why leads from the command, through its message, to the effect", () => {
    const session = stopped();
    session.say("run 10ms");
    const [line = ""] = session.say(`events 1 with="${effect}"`);
    const chain = session.say(`why ${Number.parseInt(line, 10)}`);
    expect(chain[0]).toEndWith(`> ${start}`);
    expect(chain.slice(1, -1).some((link) => link.includes(`  ${first}`))).toBe(true);
    expect(chain.at(-1)).toContain(effect);
    expect(session.say("crash b; why").slice(-2).join("\n")).toMatch(
      /> crash b\n.* so b: crashed$/,
    );
  });

  test("diagram draws a lane for each node, as text and as a picture", () => {
    const session = stopped();
    session.say("run 10ms");
    const nodes = session.scenario.open?.world.nodeIds() ?? [];
    const [head = "", row] = session.say(`diagram show=${first}`);
    expect(head.trim().split(/ +/)).toEqual([...nodes]);
    expect(row).toMatch(new RegExp(`(├─+>│|│<─+┤|↺).* ${first}`));
    expect(session.say("diagram d.svg 2")).toEqual(["wrote d.svg: 2 messages"]);
    for (const node of nodes) expect(session.files.get("d.svg")).toContain(`>${node}</text>`);
  });

  test("an interrupted command leaves a state that undo, redo, save and load reproduce", () => {
    const session = new InMemory(`world ${name}`);
    const before = session.state;
    expect(session.interrupt(`${long}; crash b`, 3).join()).toMatch(
      /^interrupted at \d+ms, after \d+ events$/,
    );
    const interrupted = session.state;
    expect(interrupted).not.toBe(before);
    session.say("undo");
    expect(session.state).toBe(before);
    expect(session.interrupt("redo", 3)).toEqual([
      "interrupted inside command 2; `goto 2` continues",
    ]);
    session.say("goto 2; save s.txt");
    expect(session.state).toBe(interrupted);
    expect(session.say("world off; load s.txt").join()).not.toContain("differs");
    expect(session.state).toBe(interrupted);
    expect(session.say("run 2s show=none").join()).not.toContain("error[");
  });
});

describe("the list of commands", () => {
  test("a new command replaces those that were undone, and one that only looks or fails does not", () => {
    const session = new InMemory("world sync; crash a; crash b; undo 2; status; break; why; fly");
    expect(session.say("commands")).toEqual([
      "1  world sync",
      "2  crash a  (undone)",
      "3  crash b  (undone)",
    ]);
    expect(
      ["crash c; redo; goto 3", "goto 0", "status"].flatMap((line) => session.say(line)),
    ).toEqual([
      "c: crashed",
      "error[NOT_FOUND]: nothing to redo",
      "error[PARSE]: goto 3: expected 1 to 2; `commands` lists them",
      "error[PARSE]: goto 0: expected 1 to 2; `commands` lists them",
      "a b up at 1, leader a; c down at 1",
    ]);
  });

  test("an undo replays less than a tenth of the events", () => {
    const session = new InMemory("world sync");
    for (let n = 0; n < 100; n++) session.say(`kv put k${n} v`);
    const { world } = session.scenario.open!;
    using step = spyOn(World.prototype, "step");
    for (let n = 0; n < 10; n++) session.say("undo");
    expect(step.mock.calls.length / 10).toBeLessThan(world.eventCount / 10);
  });
});

describe("files", () => {
  test("a load that fails or is interrupted keeps the session", () => {
    const session = new InMemory("world sync; crash a");
    const before = session.state;
    session.files.set("none.txt", "status\n").set("open.txt", 'world sync\nkv get "k\n');
    session.files.set("long.txt", "world sync\nrun 100h\n");
    expect(["gone", "none", "open"].flatMap((name) => session.say(`load ${name}.txt`))).toEqual([
      "error[NOT_FOUND]: cannot read gone.txt",
      "error[PARSE]: none.txt: not a scenario, since no `world` line makes a world",
      expect.stringMatching(/^error\[PARSE\]: open.txt: line 2: a quote/),
    ]);
    expect(session.interrupt("load long.txt", 5)).toEqual(["interrupted; long.txt is not loaded"]);
    expect(session.state).toBe(before);
  });

  test("a loaded scenario whose output differs only in wording gets no warning", () => {
    const session = new InMemory();
    session.files.set(
      "s.txt",
      "world sync\n\ncrash z\n----\nerror[UNKNOWN_NODE]: there is no node z\n",
    );
    expect(session.say("load s.txt").join()).not.toContain("differs");
  });

  test("a loaded scenario touches no files, and a difference in its output is reported", () => {
    const session = new InMemory();
    session.files.set("s.txt", "world sync; save x.txt; diagram x.svg; load s.txt\n----\nwrong\n");
    expect(session.say("load s.txt").slice(0, 2)).toEqual([
      "loaded s.txt: 1 command",
      "the output differs from the file's, first in the step at line 1",
    ]);
    expect([...session.files.keys()]).toEqual(["s.txt"]);
  });

  test("save needs `force` to replace what it did not write, unless it only adds to it", () => {
    const session = new InMemory("world sync; crash a; save s.txt; undo; crash b");
    const refused = expect.stringMatching(/^error\[NOT_ALLOWED\]: save: s.txt exists/);
    expect(session.say("save s.txt")).toEqual(["saved s.txt: 2 commands"]);

    const later = new InMemory("world sync");
    later.files.set("s.txt", session.files.get("s.txt") ?? "");
    expect(later.say("save s.txt")).toEqual([refused]);
    expect(later.say("load s.txt; start b; save s.txt").at(-1)).toBe("saved s.txt: 3 commands");

    const edited = `# My notes.\n${session.files.get("s.txt")}`;
    session.files.set("s.txt", edited);
    expect([session.say("save s.txt"), session.files.get("s.txt")]).toEqual([[refused], edited]);
    expect(session.say("save s.txt force")).toEqual(["saved s.txt: 2 commands"]);
  });

  test("a long run is saved without its output", () => {
    const session = new InMemory("world sync; run 130s show=all; save s.txt");
    expect(session.files.get("s.txt")).toEndWith("\nrun 130s show=none\n----\n");
  });

  test("`load` and `why` keep their meanings in S3 and volume worlds", () => {
    expect(new InMemory("world table").say("load 1 10")[0]).toBe("1 of 1 PUTs succeeded");
    expect(new InMemory("world volume; write v").say("why 1.1")[0]).toStartWith("1.1: its client");
  });
});

describe("why and diagram", () => {
  test("why explains the last event shown, back to the timer that began it", () => {
    const chain = new InMemory("world sync; crash a; run 3s show=paxos.won").say("why");
    expect(chain[0]).toStartWith("because of `crash a`");
    expect(chain[2]).toMatch(/b: timer elect$/);
    expect(chain.at(-1)).toMatch(/so b: won epoch 4 with 2 of 3 {2}\[paxos.won\]$/);
  });

  test("a lost ack is drawn as missed, and a write as arriving without the transaction that it lost", () => {
    const drawn = (line: string, kind: string): string =>
      new InMemory(`world volume; ${line}; run 10ms`).say(`diagram show=${kind}`).join("\n");
    const dropped = drawn("write v; drop 1.1 on c", "volume.write");
    expect(dropped).toMatch(/├─+>│ +│ {2}volume.write/);
    expect(dropped).toMatch(/├─+>│ {2}\(1\.1 dropped\) volume.write/);
    expect(drawn("write v; write v at=65536; drop 1.2 on c", "volume.write")).toMatch(
      /├─+>│ {2}\(1\.2 dropped\) volume.write/,
    );
    expect(drawn("write v; hold 1.1 on c; run 10ms; release 1.1 on c", "volume.write")).toMatch(
      />│ {2}\(1\.1 held\) volume.write.*\n.*>│ {2}\(released\) volume.write/,
    );
    expect(drawn("mirror b lose-acks; write v", "volume.ack")).toMatch(/│x─+┤ +│ {2}\(lost\)/);
  });

  test("the register's messages are drawn on the lane of its node", () => {
    const session = new InMemory("world promotion; crash a; merge promote b start; run 100ms");
    const [head = "", ...rows] = session.say("diagram show=register.promote");
    expect(head.trim().split(/ +/)).toEqual(["a", "b", "c", "paxos"]);
    expect(rows.at(-1)).toMatch(/│ +├─+>│ {2}register.promote/);
  });

  test("old events are forgotten, and the others keep their numbers", () => {
    const causes = new CausalLog({ nowMs: 0 });
    for (let n = 1; n <= 120_000; n++) causes.add(`event ${n}`, n - 1);
    expect(causes.last - causes.first).toBeLessThan(50_000);
    expect(causes.at(causes.first - 1)).toBeNull();
    expect(causes.at(119_999)).toMatchObject({ text: "event 119999", cause: 119_998 });
  });

  test("text stays text in the picture", () => {
    const event = { number: 1, atMs: 0, text: "", cause: 0 };
    const svg = svgOf(["<a>"], [{ event, kind: "note", from: "<a>", to: "<a>", label: '<b x="&' }]);
    expect(svg).toContain(">&#60;b x=&#34;&#38;</text>");
    expect(svg).not.toContain("<a>");
  });
});

test("a checkpoint gives objects their old contents back, holes and order included", () => {
  const make = () => ({
    fields: { kept: 1, gone: 2 } as Record<string, number>,
    sparse: Object.assign([] as number[], { 2: 7 }),
    map: new Map([
      ["a", { n: 1 }],
      ["b", { n: 2 }],
    ]),
    set: new Set([1, 2]),
    bytes: [new Uint8Array(4), new Uint8Array(4_096), new Uint32Array(2)],
  });
  const root = make();
  const inner = root.map.get("a")!;
  const checkpoint = new Checkpoint(root, new Checkpoint(root));
  delete root.fields["gone"];
  root.fields["added"] = 3;
  root.sparse[0] = 5;
  root.sparse.push(8);
  root.map.delete("a");
  inner.n = 9;
  root.set.delete(1);
  for (const bytes of root.bytes) bytes.fill(1);
  checkpoint.restore();
  expect(root).toStrictEqual(make());
  expect([...root.map.values()][0]).toBe(inner);
  expect([...root.set]).toEqual([1, 2]);
});
