/** Each deliberate bug breaks its invariant in the scenario made for it, and the same scenario holds without it. */
import { describe, expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { importSwitched, switchOn } from "../mutants/switched.ts";
import { syncMutants } from "../mutants/table/sync.ts";
import { marks, resumed, type Simulation, stories } from "./mutant-scenarios.ts";

const switched = await importSwitched<{ stories: typeof stories }>(
  "test/sync/mutant-scenarios.ts",
  Object.keys(stories),
);

describe("planted bugs", () => {
  for (const [name, { sees, run }] of Object.entries(stories)) {
    test(`${name} breaks ${sees}`, () => {
      using _ = switchOn(name);
      const { violations } = switched.stories[name]!.run().world;
      expect(
        violations.length === 0
          ? "nothing broke"
          : (violations[0]?.invariant.split(" ", 1)[0] ?? ""),
      ).toStartWith(sees);
    });
    test(`without ${name} the same scenario passes`, () => {
      const cluster = run();
      expect(cluster.world.violations).toEqual([]);
      if (name !== "sync.hold-never-ends") expect(cluster.isJoined(nodeId("c"))).toBe(true);
    });
  }

  test("the scenarios reach the cases that they test", () => {
    expect(marks(resumed(), "sync.resumed")).toBeGreaterThan(0);
    const wrong = stories["sync.flag-off-unverified"]?.run() as Simulation;
    expect(marks(wrong, "sync.mismatch")).toBeGreaterThan(0);
    expect(
      marks(stories["sync.first-compared-early"]?.run() as Simulation, "sync.first-later"),
    ).toBeGreaterThan(0);
    expect(
      marks(stories["sync.old-chunk-applied"]?.run() as Simulation, "sync.foreign-chunk"),
    ).toBeGreaterThan(0);
  });

  test("every mistake of synchronisation has a scenario", () => {
    expect(Object.keys(stories).sort()).toEqual(syncMutants.map(({ name }) => name).sort());
  });
});
