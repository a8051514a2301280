/** The area `volume`: its verbs, its fixture, and seeds that are the same runs every time. */
import { describe, expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { volumeArea } from "../../src/engine/debugger/volume/area.ts";
import { runVolumeSeed } from "../../src/engine/sim/volume/seed.ts";
import { readFixture } from "../../src/repl/fixtures.ts";
import { switchedAreas } from "../mutants/seeds.ts";
import { switchOn } from "../mutants/switched.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

/** Leaves 1.1 in the window, held on its way to b. */
const WORLD = "world volume; write v; hold 1.1 on b; run 10ms";

function scenarioAfter(line: string, known = areas): (next: string) => string[] {
  const scenario = new Scenario(known);
  const say = (next: string): string[] => scenario.answer(parseCalls(next));
  say(line);
  return say;
}

describe("verbs", () => {
  const examples = [
    ...volumeArea.verbs.map(({ example }) => example),
    ...Object.values(volumeArea.examples ?? {}),
  ];
  test.each(examples)("the example runs: %s", (example) => {
    const answer = scenarioAfter(WORLD)(example);
    expect(answer.length).toBeGreaterThan(0);
    expect(answer.filter((line) => /^error\[(PARSE|UNKNOWN_NODE|VIOLATION)/.test(line))).toEqual(
      [],
    );
  });

  test("a verb with an extra argument is refused and changes nothing", () => {
    const say = scenarioAfter(WORLD);
    const state = (): string[] => say("status; queue; txns; story");
    const before = state();
    for (const { example } of volumeArea.verbs) {
      expect([example, say(`${example} extra`)[0]?.slice(0, 6)]).toEqual([example, "error["]);
      expect(state()).toEqual(before);
    }
  });

  test.each([
    ["write w", "error[NOT_FOUND]: no volume w: there are v"],
    ["write v fill=x", "error[PARSE]: write: fill is x, expected two hex digits, such as aa"],
    [
      "write v at=100",
      "error[PARSE]: write: [100, 4196) is not one or more whole units of 4096 bytes",
    ],
    [
      "read v at=64M",
      "error[PARSE]: read: [67108864, 67112960) ends outside v, which has 67108864 bytes",
    ],
    ["read v from=z", "error[UNKNOWN_NODE]: unknown node z; the nodes are a, b, c"],
    ["why 1.7", "error[NOT_FOUND]: 1.7 is not in the window, which holds 1.1 to 1.1"],
    ["release 1.1 on c", "error[NOT_FOUND]: 1.1 is not held on c"],
    ["mirror b wipe", "error[NODE_RUNNING]: b is running; `mirror b kill` stops it"],
    ["volume create v", "error[VOLUME_EXISTS]: a volume named v exists already"],
  ])("%s is refused", (line, answer) => {
    expect(scenarioAfter(WORLD)(line)).toEqual([answer]);
  });

  test("undo brings back a write that a power cut lost", () => {
    const say = scenarioAfter("world volume; write v fill=11; crash a; run 10s until=SERVING");
    expect(say("read v")).toContain("read [0, 4096): 4096 bytes of 0x00");
    expect(say("undo 3; read v")).toContain("read [0, 4096): 4096 bytes of 0x11");
  });

  test("the invariants are checked in a scenario too", async () => {
    const bug = "volume.read-skips-window";
    const say = scenarioAfter("world volume; write v fill=11", await switchedAreas([bug]));
    using _ = switchOn(bug);
    expect(say("read v").at(-1)).toBe(
      "error[VIOLATION]: V10 a client reads 00000000 at 0, which an answered write had replaced",
    );
  });

  test("the fixture volume-three has a volume with three clean mirrors", async () => {
    expect(scenarioAfter((await readFixture("volume-three", areas)).worldLine)("status")).toEqual([
      "a b c up",
      "v: ok, epoch 1, owner a, write quorum 2, answer applied, 0 in the window",
      "  a: clean, prefix 0.0",
      "  b: clean, prefix 0.0",
      "  c: clean, prefix 0.0",
    ]);
  });
});

describe("seeds", () => {
  test("the first seeds hold, and reach takeover, resync, checkpoint and a torn journal", () => {
    const reports = Array.from({ length: 10 }, (_, at) => runVolumeSeed(at + 1));
    expect(reports.filter(({ violation }) => violation !== null)).toEqual([]);
    const marks = reports.flatMap((report) => [...report.marks.keys()]);
    for (const name of ["deposed", "resync-done", "checkpoint", "torn-tail", "stale"])
      expect(marks).toContain(`volume.${name}`);
  });

  test("a seed is the same run every time, also while it is traced", () => {
    const traced = runVolumeSeed(2, {
      onWorld(world) {
        world.trace.recording = true;
      },
    });
    expect(traced.traceHash).toBe(runVolumeSeed(2).traceHash);
    expect(traced.traceHash).not.toBe(runVolumeSeed(3).traceHash);
  });

  test.each([1, 2, 7])("a seed holds on %d nodes", (nodeCount) => {
    expect(runVolumeSeed(1, { nodeCount, eventsMax: 2_000 }).violation).toBeNull();
  });
});
