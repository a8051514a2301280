/** The built-in tours and fixtures, in this process. REWRITE=1 records the tours' current output. */
import { describe, expect, test } from "bun:test";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseCalls, parseScenario } from "../../src/engine/debugger/grammar/grammar.ts";
import { checkScript } from "../../src/engine/debugger/scenario/script.ts";
import { verbKeysOf } from "../../src/engine/debugger/verbs/area.ts";
import { areas } from "../../src/repl/areas.ts";
import { builtInFixtures, readFixture } from "../../src/repl/fixtures.ts";
import { TourGuide } from "../../src/repl/guide.ts";
import { withFixtureMenu } from "../../src/repl/menu.ts";
import { simulatedSession } from "../../src/repl/session.ts";
import { allTours, tourNamed } from "../../src/repl/tours.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const root = join(import.meta.dir, "..", "..");
const errorsIn = (lines: readonly string[]) => lines.filter((line) => line.startsWith("error["));
const newSession = () => simulatedSession(areas, null).session;

describe("tours", () => {
  test.each(allTours())("$name is a passing scenario, and its last suggestion runs", (tour) => {
    const { transcript, differences } = checkScript(tour.name, tour.text, areas);
    if (process.env["REWRITE"] === "1")
      writeFileSync(join(root, "fixtures", "tours", `${tour.name}.txt`), transcript);
    else expect(differences).toEqual([]);
    expect(errorsIn(transcript.split("\n"))).toEqual([]);
    for (const { explanation } of tour.steps) expect(explanation).not.toEqual([]);
    const [, suggestion = ""] = /Try `([^`]+)`/.exec(tour.ending.join(" ")) ?? [];
    const calls = [...tour.steps.flatMap((step) => step.calls), ...parseCalls(suggestion)];
    const errors = errorsIn(newSession().answer(calls));
    expect(errors.filter((line) => !line.includes("PAXOS_OUTCOME_UNKNOWN"))).toEqual([]);
  });

  test("every file of fixtures/tours is built in, and the npm package has the folder", () => {
    expect(readdirSync(join(root, "fixtures", "tours")).sort()).toEqual(
      allTours()
        .map(({ name }) => `${name}.txt`)
        .sort(),
    );
    const { files } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
    expect(files).toContain("fixtures/tours");
  });

  test("the tour of a store sync names the 17 steps in order", () => {
    const numbers = [...tourNamed("store-sync").text.matchAll(/^# Step (\d+):/gm)];
    expect(numbers.map(([, number]) => Number(number))).toEqual(
      Array.from({ length: 17 }, (_, at) => at + 1),
    );
  });

  test("whatever the user does between steps, each step prints what the tour explains", () => {
    const tour = tourNamed("leader-dies");
    const guide = new TourGuide(tour, newSession());
    const typed = ["world merge", "crash b; run 2s", "undo", "status", "world off", "break off"];
    for (const [at, { answer }] of parseScenario(tour.text).slice(0, -1).entries()) {
      guide.answer(parseCalls(typed[at] ?? "help"));
      expect(guide.enter().join("\n")).toContain(answer.join("\n"));
    }
    expect([guide.name, guide.enter()]).toEqual(["cairn", []]);
  });

  test("`tour off` keeps the user's world", () => {
    const guide = new TourGuide(tourNamed("leader-dies"), newSession());
    guide.enter();
    expect(guide.answer(parseCalls("crash c")).at(-1)).toContain("Enter takes back your changes");
    guide.answer(parseCalls("tour off"));
    guide.enter();
    expect(guide.answer(parseCalls("status")).join()).toContain("c down");
  });
});

describe("fixtures", () => {
  const fixtures = builtInFixtures(areas);

  test.each(fixtures)("$name opens from the menu, and its three suggestions run", (fixture) => {
    const session = withFixtureMenu(newSession(), fixtures);
    const greeting = session.answer(parseCalls(String(fixtures.indexOf(fixture) + 1)));
    expect(greeting.slice(-4)[0]).toBe("Try, in this order:");
    for (const line of greeting.slice(-3)) {
      const said = session.answer(parseCalls(line));
      expect([line, said.length > 0, errorsIn(said)]).toEqual([line, true, []]);
    }
  });

  test("they cover every kind of world", () => {
    const kinds = new Set(fixtures.map(({ worldLine }) => worldLine.split(" ")[1]));
    expect([...kinds].sort()).toEqual([
      "erasure",
      "merge",
      "node",
      "promotion",
      "sync",
      "table",
      "volume",
    ]);
  });

  async function lineOf(text: string): Promise<string> {
    const folder = await mkdtemp(join(tmpdir(), "cairn-test-"));
    try {
      await writeFile(join(folder, "f.toml"), text);
      return (await readFixture(join(folder, "f.toml"), areas)).worldLine;
    } finally {
      await rm(folder, { recursive: true });
    }
  }

  const manual = readFileSync(join(root, "docs/reference/repl.md"), "utf8");

  test.each([
    [
      /```toml\n([^`]*(?:`[^`]+)*)```/.exec(manual)?.[1] ?? "",
      "world merge storage=a,b secondaries=s1,s2 quorum=2",
    ],
    ['area = "merge"\ninit = false\nsecondaries = []', 'world merge init=no secondaries=""'],
    ['\uFEFFarea = "merge" \r\n[merge]\r\nbackupquorum = 2', "world merge quorum=2"],
    [
      'area = "sync"\nnodes = ["a", "b"]\ntrim_wait = "1.5s"',
      "world sync nodes=2 trim-wait=1.5s profile=default",
    ],
  ])("%j is a world", async (text, line) => {
    expect(await lineOf(text)).toBe(line);
    expect(errorsIn(simulatedSession(areas, line).greeting)).toEqual([]);
  });

  test.each([
    [
      "nodes = 3",
      "area is missing, expected one of merge, log, promotion, witness, sync, table, volume, snapshot, attach, assign, node",
    ],
    ['area = "merge"\nbackupqorum = 2', 'unknown key "backupqorum"; did you mean backupquorum?'],
    ['area = "merge"\n\nsize = \nseed = 2', "f.toml:3: "],
    ['area = "merge"\nsecondaries = ["x", "x"]', "named twice"],
    ['area = "merge"\nsecondaries = ["p", "x"]', "p is the primary"],
    ['area = "merge"\nsizes = 3', "f.toml:2: unknown key"],
    ['area = "node"\nnodes = 99\nseed = 2', "f.toml:2: world node: nodes is 99"],
    ['area = "merge"\nstorage = [["a"]]', "storage: expected a string, a number, a boolean or"],
    ['area = "merge"\ntry = ["\\u001b[2J"]', "try: expected an array of commands"],
  ])("%j is refused", async (text, message) => {
    await expect(lineOf(text)).rejects.toThrow(message);
  });

  test("the manual lists every key", () => {
    const keys = areas.flatMap(verbKeysOf).filter((key) => key !== "register"); // it has one value
    expect(keys.filter((key) => !manual.includes(`\`${key}\``))).toEqual([]);
  });
});
