/** The area `sync`: its verbs, its worlds, every mark of Paxos, and seeds that are the same runs every time. */
import { describe, expect, spyOn, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls, parseScenario } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { reproduceCommand, runSeedToBreak } from "../../src/engine/debugger/seeds/seeds.ts";
import { syncArea } from "../../src/engine/debugger/sync/area.ts";
import { runPaxosSeed } from "../../src/engine/sim/paxos/seed.ts";
import { runSyncSeed } from "../../src/engine/sim/sync/seed.ts";
import { Stepper } from "../../src/engine/sim/world/stepper.ts";
import { readFixture } from "../../src/repl/fixtures.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const root = join(import.meta.dir, "../..");
const WORLD = "world sync nodes=3 spares=1 seed=7";
/** The last ones meet marks that the others do not: a member that is not heard, one that is full, a late word, one that is behind. */
const SEEDS = [1, 2, 3, 16, 19, 36, 45];

function last(...lines: string[]): string[] {
  const scenario = new Scenario(areas);
  return lines.map((line) => scenario.answer(parseCalls(line))).at(-1) ?? [];
}

describe("verbs", () => {
  for (const verb of syncArea.verbs)
    test(`the example of ${verb.name} runs: ${verb.example}`, () => {
      const answer = last(WORLD, "kv put k v", verb.example);
      expect(answer.length).toBeGreaterThan(0);
      expect(answer.filter((line) => /^error\[(PARSE|FAILED|VIOLATION)\]/.test(line))).toEqual([]);
    });

  test.each([
    ["kv put k", "error[PARSE]: kv put: value is missing"],
    ["kv put k v if=old", "error[PARSE]: kv put: if=old: expected a version, * or absent"],
    ["kv put k v at=z", "error[UNKNOWN_NODE]: unknown node z; the nodes are a, b, c, d"],
    ["write 0", "error[PARSE]: write: count is 0, expected 1 to 10000"],
    ["paxos status z", "error[UNKNOWN_NODE]: unknown node z; the nodes are a, b, c, d"],
    [
      "member retire c",
      "error[USAGE]: member retire c: unknown membership change retire: expected add, remove or replace",
    ],
    [
      "member remove d",
      "error[UNKNOWN_NODE]: member remove d: d is not a member; the members are a, b, c",
    ],
    ["member add c", "error[NODE_EXISTS]: member add c: c is already a member (number 3)"],
    ["trace maybe", "error[PARSE]: trace: expected on or off"],
  ])("%s is refused by name", (line, answer) => {
    expect(last(WORLD, line)).toEqual([answer]);
  });

  test.each([
    ["world sync nodes=0", "error[PARSE]: world sync: nodes is 0, expected 1 to 9"],
    ["world sync nodes=9 spares=1", "error[PARSE]: world sync: 10 nodes, at most 9"],
    ["world sync last=0", "error[PARSE]: world sync: last is 0, expected 1 to 10000"],
    ["world sync keep=0", "error[PARSE]: world sync: keep is 0, expected 1 or more"],
  ])("%s is refused", (line, answer) => {
    expect(last(line)).toEqual([answer]);
  });

  test.each([
    ["paxos-three", "kv get k", "kv get k: not found, read at 1"],
    [
      "sync-behind",
      "start c; run until=SYNC(c,joined) show=none; status",
      "a b c up at 36, leader a",
    ],
  ])("the fixture %s: %s", async (fixture, line, answer) => {
    expect(last((await readFixture(fixture, areas)).worldLine, line).at(-1)).toBe(answer);
  });

  test("one node alone is a majority of itself", () => {
    expect(last("world sync nodes=1 seed=3", "kv put k v", "kv get k")).toEqual([
      "kv get k: v of version 2, read at 2",
    ]);
  });

  test("help lists the phases, and what may be waited for", () => {
    expect(last(WORLD, "help states").filter((line) => line.startsWith("paxos"))).toHaveLength(6);
    expect(last(WORLD, "help conditions")).toHaveLength(9);
  });
});

describe("seeds", () => {
  const runs = SEEDS.map((seed) => runPaxosSeed(seed));

  test("hold every invariant", () => {
    expect(
      runs.flatMap(({ seed, violation }) =>
        violation === null ? [] : [`${seed}: ${violation.invariant}`],
      ),
    ).toEqual([]);
  });

  test("are the same runs every time, whatever is recorded", () => {
    let lines = (): readonly string[] => [];
    const again = runPaxosSeed(SEEDS[0]!, {
      onWorld: ({ trace }) => {
        trace.recording = true;
        lines = () => trace.since(0);
      },
    });
    expect([again.traceHash, again.events]).toEqual([runs[0]!.traceHash, runs[0]!.events]);
    expect(lines().length).toBeGreaterThan(1_000);
  });

  test("a seed runs with the given number of nodes, and its reproduce command includes it", () => {
    const bounds = { nodeCount: 4, eventsMax: 300 };
    const counts: number[] = [];
    syncArea.runSeed?.(2, { ...bounds, onWorld: (world) => counts.push(world.nodeIds().length) });
    expect([counts, reproduceCommand(syncArea, 2, bounds)]).toEqual([
      [4, 4],
      "cairn debug sim run --area sync --seed 2 --nodes 4 --events 300",
    ]);
  });

  test("a seed stops where it meets a break, and is the same run up to there", () => {
    const stop = runSeedToBreak(syncArea, 3, "mark hold.active");
    expect(stop?.trace.filter((line) => line.includes("[hold.active]"))).toHaveLength(1);
    expect(stop?.queue.length).toBeGreaterThan(3);
    expect(runSeedToBreak(syncArea, 3, "mark hold.active")).toEqual(stop);
    expect(runSeedToBreak(syncArea, 2, "mark sync.disk-full", { eventsMax: 50 })).toBeNull();
    expect(() => runSeedToBreak(syncArea, 2, "mark nothing.such")).toThrow("unknown mark");
    expect(() => runSeedToBreak(syncArea, 2, "SYNC(c,joined)", { eventsMax: 500 })).toThrow(
      "conditions need a scenario",
    );
  });

  test("a seed's clients send at the same time, and their requests are batched", () => {
    const deliver = spyOn(Stepper.prototype, "deliver");
    for (const run of [runPaxosSeed, runSyncSeed]) {
      deliver.mockClear();
      run(3, { eventsMax: 4_000 });
      const joined = deliver.mock.calls.filter(
        ([, event]) => event.kind === "request" && event.more === true,
      );
      expect(joined.length).toBeGreaterThan(40); // by chance alone it is a handful
    }
    deliver.mockRestore();
  });

  test("every Paxos mark is reached by a scenario or these seeds, and no unknown mark is", () => {
    const met = new Set([
      ...runs.flatMap(({ marks }) => [...marks.keys()]),
      ...marksOfScenarios("paxos"),
    ]);
    const inSources = marksInSources();
    expect(inSources.size).toBeGreaterThan(30);
    expect([...inSources].filter((name) => !met.has(name)).sort()).toEqual([...BY_TESTS].sort());
    expect([...met].filter((name) => !inSources.has(name))).toEqual([]);
  });
});

test("every synchronisation mark is reached by a scenario", () => {
  const met = marksOfScenarios("sync");
  const inSources = new Set(["sync.expired", "sync.drained"]);
  for (const file of new Bun.Glob("src/engine/sync/*.ts").scanSync(root))
    for (const [, name = ""] of readFileSync(join(root, file), "utf8").matchAll(
      /mark\(\s*ctx,\s+"((?:sync|hold)\.[a-z-]+)"/g,
    ))
      inSources.add(name);
  expect(inSources.size).toBeGreaterThan(50);
  expect(
    [...inSources].filter((name) => !met.has(name) && !WITHOUT_SCENARIO.includes(name)),
  ).toEqual([]);
});

/** Met by tests of the core and by seeds: it takes a coincidence, or somebody who does what no honest node does. */
const WITHOUT_SCENARIO: readonly string[] = [
  "hold.anew",
  "hold.stale-ack",
  "sync.alarm",
  "sync.asked-again",
  "sync.bad-chunk",
  "sync.bad-range",
  "sync.chunk-ahead",
  "sync.chunk-early",
  "sync.floor-rose",
  "sync.late-ack",
  "sync.late-range",
  "sync.late-recent",
  "sync.late-verify",
  "sync.snapshot-old",
  "sync.start-late",
  "sync.throttled",
];

function marksOfScenarios(folder: string): ReadonlySet<string> {
  const met = new Set<string>();
  for (const file of new Bun.Glob(`fixtures/scenarios/${folder}/*.txt`).scanSync(root)) {
    const scenario = new Scenario(areas);
    for (const stanza of parseScenario(readFileSync(join(root, file), "utf8")))
      scenario.answerStanza(stanza);
    for (const name of scenario.open?.world.trace.marks.keys() ?? []) met.add(name);
  }
  return met;
}

/** Met by a test of one replica: no honest node sends such a thing, or it takes a coincidence. */
const BY_TESTS: readonly string[] = [
  "paxos.bad-batch",
  "paxos.foreign",
  "paxos.large-probe", // needs a link that drops large packets, as in `large-packets.test.ts`
  "paxos.own-early",
  "paxos.shows-less",
  "paxos.stale",
  "paxos.synchronizing",
  "paxos.unheard",
];

/** `mark(ctx, "paxos.name"` and every reason of a refusal. */
function marksInSources(): ReadonlySet<string> {
  const marks = new Set<string>();
  for (const file of new Bun.Glob("src/engine/paxos/*.ts").scanSync(root)) {
    const text = readFileSync(join(root, file), "utf8");
    for (const [, name = ""] of text.matchAll(/mark\(\s*ctx,\s+"(paxos\.[a-z-]+)"/g))
      marks.add(name);
    const [, reasons = ""] = /export type PaxosRefusal =([^;]+);/.exec(text) ?? [];
    for (const [, reason = ""] of reasons.matchAll(/"([a-z-]+)"/g)) marks.add(`paxos.${reason}`);
  }
  return marks;
}
