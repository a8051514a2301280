/** What the short check chooses in this tree. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { guardsOf } from "../../scripts/check/guards.ts";
import { SourceTree } from "../../scripts/check/inputs.ts";
import { type Plan, planFor, SUBJECTS } from "../../scripts/check/plan.ts";
import { filesOfTier, kindOf } from "../../scripts/tests/tiers.ts";
import type { Mutant } from "../mutants/mutant.ts";

const root = join(import.meta.dir, "../..");
const tree = new SourceTree(root);
const files = filesOfTier("ci", root);

/** Each slow file costs one second, and `spareSeconds` of the budget are left for them. */
function planOf(path: string, spareSeconds = 0, bugs: readonly Mutant[] = []): Plan {
  const change = { paths: [path], guards: guardsOf(bugs, [path]) };
  return planFor(tree, files, change, {
    cpuSecondsOf: (file) => Number(kindOf(file) !== ""),
    budgetSeconds: spareSeconds,
  });
}
const slowOf = ({ chosen }: Plan): string[] => chosen.filter((file) => kindOf(file) !== "");

test("every file that a subject names is one of the ci tier", () => {
  expect(files).toEqual(expect.arrayContaining(SUBJECTS.map(([, file]) => file)));
});

test("a change of a protocol gets the scenarios, its seeds and its drill whatever they cost, and the quick files", () => {
  const plan = planOf("src/engine/volume/owner/window.ts");
  expect(slowOf(plan).sort()).toEqual([
    "test/scenarios.long.test.ts",
    "test/sim/node-seeds.ci.test.ts",
    "test/sim/volume-seeds.ci.test.ts",
    "test/volume/failover.drill.test.ts",
  ]);
  expect(plan.chosen).toEqual(expect.arrayContaining(filesOfTier("quick", root)));
  expect(plan.leftOut).toContain("test/volume/clients.long.test.ts");
});

test("a change that the simulator does not load gets no seeds, and the nearest file within the budget", () => {
  const plan = planOf("src/cmd/s3/objects.ts", 3);
  expect(slowOf(plan)).toEqual([
    "test/s3/faults.ci.test.ts",
    "test/transcripts.long.test.ts",
    expect.stringMatching(/^test\/(s3|cmd)\//),
  ]);
  expect(plan.leftOut).not.toContain("test/sim/s3-seeds.ci.test.ts");
});

test("a changed test comes first, and no drill is affected", () => {
  const plan = planOf("test/sync/steps.long.test.ts");
  expect(plan.chosen[0]).toBe("test/sync/steps.long.test.ts");
  expect(plan.leftOut.filter((file) => kindOf(file) === "drill")).toEqual([]);
});

test("the catchers of the bugs in a changed file run, and first if the bug's own text has changed", () => {
  const edits = [["base/invariant", "export function invariant", ""]] as const;
  const bugs: Mutant[] = [
    { name: "here", area: "witness", edits },
    { name: "rewritten", test: ["sync/window", ""], edits: [["base/invariant", "is gone", ""]] },
    { name: "elsewhere", area: "table", edits: [["paxos/ballot", "member.number", "0"]] },
  ];
  const slow = slowOf(planOf("src/engine/base/invariant.ts", 0, bugs));
  expect(slow.slice(0, 2)).toEqual([
    "test/sync/window.long.test.ts",
    "test/sim/log-seeds.ci.test.ts",
  ]);
  expect(slow).not.toContain("test/sim/s3-seeds.ci.test.ts");
});
