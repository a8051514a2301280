/** The rows of `whatif` are what the same verbs give by hand, find planted bugs, and leave the world alone. */
import { describe, expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls, printCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { runScript } from "../../src/engine/debugger/scenario/script.ts";
import { DESIGNS } from "../../src/engine/debugger/steps/designs.ts";
import { pausesText } from "../../src/engine/debugger/verbs/trial.ts";
import type { WhatIfReport } from "../../src/engine/debugger/whatif/report.ts";
import { tableLines } from "../../src/engine/debugger/whatif/table.ts";
import { areas as replAreas } from "../../src/repl/areas.ts";
import { readFixture } from "../../src/repl/fixtures.ts";
import { withFixtureMenu } from "../../src/repl/menu.ts";
import { simulatedSession } from "../../src/repl/session.ts";
import { importSwitched, switchOn } from "../mutants/switched.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "./in-memory.ts";

onlyComputes();

const worldOf = async (fixture: string): Promise<string> =>
  (await readFixture(fixture, areas)).worldLine;
const SYNC_BEHIND = await worldOf("sync-behind");
const ask = (session: InMemory, question: string): WhatIfReport =>
  JSON.parse(session.say(`whatif ${question} --json`).join(""));

describe("a row equals the verbs typed by hand", () => {
  test.each([
    ["sync-behind", "sync", "provider", "start c"],
    [
      "merge-three",
      "merge",
      "primary",
      "log add text=x; merge fetch; merge backup; merge dist start",
    ],
    ["volume-three", "volume", "owner", "write v start"],
    ["table-four", "s3", "leader", "put x 2500 via=b start"],
  ])("%s: every step of %s, with a crash of the %s", async (fixture, design, role, verbs) => {
    const world = await worldOf(fixture);
    const session = new InMemory(world);
    const before = session.state;
    const { rows, roles } = ask(session, `crash ${role} during ${verbs}`);
    expect(session.state).toBe(before);
    expect(session.say("commands")).toHaveLength(1);
    expect(rows.map(({ name }) => name)).toEqual(
      DESIGNS.find(({ name }) => name === design)!.steps.map(({ name }) => name),
    );
    for (const { number, ending, pauses, commands } of rows) {
      // The merge's first steps are over before its last verb returns, so only `when` reaches them.
      const isInsideVerb = design === "merge" && number < 7;
      const typed = `${verbs}; run until=step(${number}); crash ${roles[role]}; outcome`;
      const output = new InMemory(world).say(isInsideVerb ? commands : typed);
      // Only `whatif` goes on to another round of the log.
      const probed = pauses.filter(({ service }) => service !== "log signing");
      expect(output).toContain(`longest pause: ${pausesText(probed)}`);
      expect(output).toContain(`${design}: ${ending}`);
    }
  });

  test("an opened row is the world of its commands, also after `save` and `load`", async () => {
    const world = await worldOf("table-four");
    const session = new InMemory(world);
    const { rows } = ask(session, "crash gateway; start gateway during put x 2500; get x");
    session.say("whatif open 3; save row.txt");
    const { state } = new InMemory(`${world}; ${rows[2]?.commands}`);
    expect(session.state).toBe(state);
    session.say("world off; load row.txt");
    expect(session.state).toBe(state);
  });

  test("a row for a message drops that message and no other", () => {
    const { rows } = ask(new InMemory("world sync"), "drop during kv put k v");
    expect(rows.slice(0, 2).map(({ commands }) => commands)).toEqual([
      "when message 1 drop paxos.begin a→b; kv put k v; outcome",
      "when message 2 drop paxos.begin a→c; kv put k v; outcome",
    ]);
    expect(rows.flatMap(({ errors }) => errors)).toEqual([]);
  });
});

test("with a planted bug, the table names the step and the invariant", async () => {
  const bug = "sync.ack-before-commit";
  const switched = await importSwitched<{ InMemory: typeof InMemory }>("test/repl/in-memory.ts", [
    bug,
  ]);
  using _ = switchOn(bug);
  const session = new switched.InMemory(SYNC_BEHIND);
  expect(session.say("whatif crash requester; start requester during start c").slice(-4)).toEqual([
    expect.stringMatching(/^11 ack /),
    "  BROKEN: I10 chunk 1 is acknowledged, 0 durable (b)",
    expect.stringContaining("probes"),
    "an invariant is broken at step 11; `whatif open 11` opens the run of that step",
  ]);
  expect(session.scenario.failures.map(({ code }) => code)).toEqual(["DIFFERENCES"]);
  expect(session.scenario.open?.world.violations).toEqual([]);
  session.say("whatif open 11");
  expect(session.scenario.open?.world.violations[0]?.invariant).toStartWith("I10 ");
});

test("a row folds only with the first row of its group, however pauses creep", () => {
  const rows = [1_000, 1_900, 2_800].map((longestMs, at) => ({
    ...{ number: at + 1, name: `s${at + 1}`, ending: "", commands: "", laterMs: null },
    ...{ errors: [], answers: [], reads: [], changes: [], nextRound: [], broken: [] },
    ...{ hasNoEffect: false, isMissed: false },
    pauses: [{ service: "kv", longestMs, staysDown: false }],
  }));
  const baseline = { facts: [], errors: [], pauses: [] };
  const report = { design: "sync", roles: {}, placeCount: 3, baseline, rows };
  expect(tableLines(report).slice(3, -2)).toEqual([
    "1-2 s1 … s2  kv 1.9 s       the same end",
    "3 s3         kv 2.8 s       the same end",
  ]);
});

test("an interrupted table has the finished rows, and the world is unchanged", () => {
  const session = new InMemory(SYNC_BEHIND);
  const before = session.state;
  const [first] = session.interrupt("whatif crash provider during start c", 200);
  expect(first).toMatch(/^only \d+ of 17 sync steps tried/);
  expect(session.state).toBe(before);
  expect(session.interrupt("whatif crash a during kv put k v", 1)).toEqual([
    "interrupted before the first run",
  ]);
  expect(session.state).toBe(before);
});

test("the prompt shows the step while a design is under way", () => {
  const session = withFixtureMenu(simulatedSession(areas, SYNC_BEHIND).session, []);
  const promptAfter = (line: string): string => session.answer(parseCalls(line)) && session.name;
  expect(promptAfter("start c; run until=step(ack)")).toBe("[sync step 11] cairn");
  expect(promptAfter("run until=step(17)")).toBe("cairn");
  expect(promptAfter("undo")).toBe("[sync step 11] cairn");
});

test("`whatif` takes the rest of its line, which prints as it was typed", () => {
  const line = 'status; whatif crash a; start a during kv put k ";"; kv get k';
  expect(parseCalls(line)).toHaveLength(2);
  expect(printCalls(parseCalls(line))).toBe(line);
  expect(parseCalls("whatif open 1; status")).toHaveLength(2);
});

test.each([
  ["world founding", "crash b; start b during start a; start b; start c each=message"],
  ["world promotion", "crash primary; log promote secondary during round adds=a:1"],
  ["world node", "crash owner during write v; read v"],
  [
    "world real fixtures/clusters/broken.capture",
    "crash mirror; start mirror during run 3s; write vol0",
  ],
])("%s answers `whatif %s`", (world, question) => {
  const output = runScript(`${world}\n\nwhatif ${question}\n`, replAreas);
  expect(output).toContain("no invariant is broken");
});

test("Tab completes the parts of `whatif` and `when`", () => {
  const { scenario } = new InMemory(SYNC_BEHIND);
  const after = (line: string): string[] => scenario.completions(line.split(" "));
  expect(after("whatif parti")).toEqual(["partition"]);
  expect(after("whatif crash prov")).toEqual(["provider"]);
  expect(after("whatif crash a du")).toEqual(["during"]);
  expect(after("whatif crash a during kv pu")).toEqual(["put"]);
  expect(after("when step sna")).toEqual(["snapshot"]);
  expect(after("when step 8 cra")).toEqual(["crash"]);
});
