/** What the short check chooses in this tree. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { guardsOf } from "../../scripts/check/guards.ts";
import { SourceTree } from "../../scripts/check/inputs.ts";
import { type Plan, planFor, SUBJECTS, scenarioFoldersFor } from "../../scripts/check/plan.ts";
import { filesOfTier, kindOf } from "../../scripts/tests/tiers.ts";
import { slowestFirst } from "../../scripts/tests/times.ts";
import type { Mutant } from "../mutants/mutant.ts";

const root = join(import.meta.dir, "../..");
const tree = new SourceTree(root);
const files = filesOfTier("ci", root);

function planOf(path: string, bugs: readonly Mutant[] = []): Plan {
  return planFor(tree, files, { paths: [path], guards: guardsOf(bugs, [path]) }, () => 1);
}
const slowOf = ({ chosen }: Plan): string[] => chosen.filter((file) => kindOf(file) !== "");

test("every file that a subject names is one of the ci tier", () => {
  expect(files).toEqual(expect.arrayContaining(SUBJECTS.map(([, file]) => file)));
});

test("a change of a protocol gets the scenarios, its seeds and its drill, and the quick files", () => {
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

test("a change that the simulator does not load gets no seeds, and the nearest file is left out first", () => {
  const plan = planOf("src/cmd/s3/objects.ts");
  expect(slowOf(plan)).toEqual(["test/s3/faults.ci.test.ts", "test/transcripts.long.test.ts"]);
  expect(plan.leftOut[0]).toMatch(/^test\/(s3|cmd)\//);
  expect(plan.leftOut).not.toContain("test/sim/s3-seeds.ci.test.ts");
});

test.each([
  ["src/engine/backup/restore/volume.ts", "test/backup/commands.long.test.ts"],
  ["src/engine/console/views/website.tsx", "test/console/browser.ci.test.ts"],
  ["src/engine/requests/search.ts", "test/requests/record/cluster.ci.test.ts"],
  ["src/engine/csi/ownership.ts", "test/csi/driver.ci.test.ts"],
])("a change of %s gets a test on real nodes", (path, file) => {
  expect(planOf(path).chosen).toContain(file);
});

test("a service's code gets its own scenarios, and shared code gets all", () => {
  const [ofVolumes, shared] = ["src/engine/volume/node.ts", "src/engine/sim/world/world.ts"];
  const changed = [ofVolumes, "fixtures/scenarios/node/any.txt", "README.md"];
  expect(scenarioFoldersFor(changed)).toEqual(["node", "volume"]);
  expect(scenarioFoldersFor([ofVolumes, shared])).toBeNull();
});

test("a slow file without a recorded time starts first, and a quick one last", () => {
  const recorded = new Map([["b.long.test.ts", { seconds: 900, cpuSeconds: 1 }]]);
  const order = ["c.ci.test.ts", "b.long.test.ts", "a.test.ts"];
  expect(slowestFirst(order.toReversed(), recorded)).toEqual(order);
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
  const slow = slowOf(planOf("src/engine/base/invariant.ts", bugs));
  expect(slow.slice(0, 2)).toEqual([
    "test/sync/window.long.test.ts",
    "test/sim/log-seeds.ci.test.ts",
  ]);
  expect(slow).not.toContain("test/sim/s3-seeds.ci.test.ts");
});
