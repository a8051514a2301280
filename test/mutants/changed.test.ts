/** CI runs the deliberate bugs that a change may affect, within a budget. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { landingBaseOf } from "../../scripts/check/change.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { mutants } from "./all.ts";
import { affectedBy, BUDGET_SECONDS, changesSince, withinBudget } from "./changed.ts";
import type { Mutant } from "./mutant.ts";

const lacksGit = Bun.which("git") === null;
const seeded: Mutant = {
  name: "seeded",
  area: "sync",
  edits: [["paxos/ballot", "member.number", "0"]],
};
const tested: Mutant = {
  name: "tested",
  test: ["mutants/changed", ""],
  edits: [["base/invariant", "export function invariant", ""]],
};
const bugs = [seeded, tested];

const affected = (paths: string[], earlierBugs: readonly Mutant[] = bugs): Mutant[][] =>
  affectedBy({ paths, earlierBugs }, bugs);

test("a bug runs if its source or its test has changed, and after those if its simulator has", () => {
  expect(affected(["README.md", "src/engine/sim/log/seed.ts"])).toEqual([[], [], []]);
  expect(affected(["src/engine/paxos/ballot.ts"])).toEqual([[], [seeded], []]);
  expect(affected(["src/engine/sim/paxos/checkers.ts"])).toEqual([[], [], [seeded]]);
  expect(affected(["src/engine/base/invariant.ts"])).toEqual([[], [tested], []]);
  expect(affected(["test/mutants/changed.test.ts"])).toEqual([[], [tested], []]);
});

test("a bug runs first if it is new or has other edits, but not if only its file has moved", () => {
  expect(affected([], [seeded])).toEqual([[tested], [], []]);
  expect(affected([], [{ ...seeded, edits: [] }, tested])).toEqual([[seeded], [], []]);
  const moved: Mutant = { ...seeded, edits: [["ballot", "member.number", "0"]] };
  expect(affected([], [moved, tested]).flat()).toEqual([]);
});

test("every area that has bugs names its simulator", () => {
  const samples = [...new Set(mutants.map(({ area }) => area))].flatMap((area) =>
    area === undefined ? [] : [{ ...seeded, name: area, area }],
  );
  expect(affectedBy({ paths: [], earlierBugs: samples }, samples).flat()).toEqual([]);
  const unknown = [{ ...seeded, area: "toy" }];
  expect(() => affectedBy({ paths: [], earlierBugs: unknown }, unknown)).toThrow("lacks the area");
});

test("the budget goes to the likelier groups, and in each to the bugs that early seeds catch", () => {
  // A seed counts as half a second, so these take about 60, 30 and 20 % of the budget.
  const seeds = { rare: 1.2, usual: 0.6, early: 0.4 };
  const recorded = new Map(
    Object.entries(seeds).map(([name, share]) => [
      name,
      { seed: share * BUDGET_SECONDS, invariant: "I1" },
    ]),
  );
  const chosen = (...groups: string[][]): string[] =>
    withinBudget(
      groups.map((names) =>
        names.map((name) => ({ ...(name === "tested" ? tested : seeded), name })),
      ),
      recorded,
    ).map(({ name }) => name);
  expect(chosen(["rare", "usual", "early"], ["tested"])).toEqual(["early", "usual", "tested"]);
  expect(chosen(["rare"], ["usual", "early"])).toEqual(["rare", "early"]);
});

test("if the change is unknown, it may affect every bug", async () => {
  await using folder = await emptyFolder();
  expect(affectedBy(await changesSince("1".repeat(40), folder.path), bugs)).toEqual([bugs]);
});

async function repositoryIn(root: string) {
  const settings = ["user.name=t", "user.email=t@example.org", "commit.gpgsign=false"].flatMap(
    (setting) => ["-c", setting],
  );
  await Bun.$`git init`.cwd(root).quiet();
  return {
    write: (name: string, text: string): Promise<number> => Bun.write(join(root, name), text),
    /** Commits everything at this hour of one day, and returns the hash. */
    async commit(hour: number): Promise<string> {
      const env = { ...process.env, GIT_COMMITTER_DATE: `${1_700_000_000 + hour * 3_600} +0000` };
      await Bun.$`git add -A && git ${settings} commit --allow-empty -m x`
        .cwd(root)
        .env(env)
        .quiet();
      return (await Bun.$`git rev-parse HEAD`.cwd(root).text()).trim();
    },
  };
}

test.skipIf(lacksGit)(
  "a landing is the three hours before its last commit (needs git)",
  async () => {
    await using folder = await emptyFolder();
    const { commit } = await repositoryIn(folder.path);
    await commit(0);
    const base = await commit(1);
    await commit(2);
    expect(await landingBaseOf(folder.path)).toBeNull();
    await commit(5);
    expect(await landingBaseOf(folder.path)).toBe(base);
  },
);

test.skipIf(lacksGit)(
  "edited and new code counts as changed, committed or not, and moved code does not (needs git)",
  async () => {
    await using folder = await emptyFolder();
    const { write, commit } = await repositoryIn(folder.path);
    await write("test/mutants/all.ts", `export const mutants = ${JSON.stringify([seeded])};`);
    for (const name of ["kept", "moved", "committed", "edited"])
      await write(`src/${name}.ts`, `import { a } from "./a.ts";\nexport const ${name} = a;`);
    const base = await commit(0);
    await Bun.file(join(folder.path, "src/moved.ts")).delete();
    const moved = `// A comment.\nimport { a } from "../a.ts";\nexport const moved: number = a;`;
    await write("src/below/moved.ts", moved);
    await write("src/committed.ts", "export const committed = 1;");
    await commit(1);
    await write("src/edited.ts", "export const edited = 1;");
    await write("src/new.ts", "export const fresh = 1;");

    expect(await changesSince(base, folder.path)).toEqual({
      paths: ["src/committed.ts", "src/edited.ts", "src/new.ts"],
      earlierBugs: [seeded],
    });
    expect(await changesSince("1".repeat(40), folder.path)).toBeNull();
  },
);
