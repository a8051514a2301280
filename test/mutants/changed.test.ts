/** CI runs the deliberate bugs that a change may affect, and all of them if it cannot tell. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { emptyFolder } from "../cli/run-cairn.ts";
import { mutants } from "./all.ts";
import { affectedBy, changesSince } from "./changed.ts";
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

const affected = (paths: string[], releasedBugs: readonly Mutant[] = bugs): Mutant[] =>
  affectedBy({ paths, releasedBugs }, bugs);

test("a bug runs if its source, its test or the simulator of its area has changed", () => {
  expect(affected(["README.md", "src/engine/sim/log/seed.ts"])).toEqual([]);
  expect(affected(["src/engine/paxos/ballot.ts"])).toEqual([seeded]);
  expect(affected(["src/engine/sim/paxos/checkers.ts"])).toEqual([seeded]);
  expect(affected(["src/engine/base/invariant.ts"])).toEqual([tested]);
  expect(affected(["test/mutants/changed.test.ts"])).toEqual([tested]);
});

test("a bug runs if it is new or has other edits than in the release", () => {
  expect(affected([], [seeded])).toEqual([tested]);
  expect(affected([], [{ ...seeded, edits: [] }, tested])).toEqual([seeded]);
});

test("every area that has bugs names its simulator", () => {
  const samples = [...new Set(mutants.map(({ area }) => area))].flatMap((area) =>
    area === undefined ? [] : [{ ...seeded, name: area, area }],
  );
  expect(affectedBy({ paths: [], releasedBugs: samples }, samples)).toEqual([]);
  const unknown = [{ ...seeded, area: "toy" }];
  expect(() => affectedBy({ paths: [], releasedBugs: unknown }, unknown)).toThrow("lacks the area");
});

test("without the release's commit, every bug runs", async () => {
  await using folder = await emptyFolder();
  expect(affectedBy(await changesSince("1".repeat(40), folder.path), bugs)).toEqual(bugs);
});

test.skipIf(lacksGit)(
  "edited and new files count as changed, committed or not, and moved ones do not (needs git)",
  async () => {
    await using folder = await emptyFolder();
    const write = (name: string, text: string): Promise<number> =>
      Bun.write(join(folder.path, name), text);
    const settings = ["user.name=t", "user.email=t@example.org", "commit.gpgsign=false"].flatMap(
      (setting) => ["-c", setting],
    );
    const git = (...words: string[]): Promise<string> =>
      Bun.$`git ${settings} ${words}`.cwd(folder.path).text();
    await write("test/mutants/all.ts", `export const mutants = ${JSON.stringify([seeded])};`);
    for (const name of ["kept", "moved", "committed", "edited"]) await write(name, name);
    await git("init");
    await git("add", ".");
    await git("commit", "-m", "release");
    const release = (await git("rev-parse", "HEAD")).trim();
    await git("mv", "moved", "elsewhere");
    await write("committed", "other");
    await git("commit", "-am", "later");
    await write("edited", "more");
    await write("new", "new");

    expect(await changesSince(release, folder.path)).toEqual({
      paths: ["committed", "edited", "new"],
      releasedBugs: [seeded],
    });
    expect(await changesSince("1".repeat(40), folder.path)).toBeNull();
  },
);
