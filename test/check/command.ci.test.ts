/** `npm run check` in a small repository of its own: what it runs, remembers and forgets. */
import { expect, test } from "bun:test";
import { chmodSync, existsSync } from "node:fs";
import { join } from "node:path";
import { CHECKS } from "../../scripts/tests/checks.ts";
import { folderWith } from "./toy-tree.ts";

const CHECK = join(import.meta.dir, "../../scripts/check.ts");
const HEAD = 'import { expect, test } from "bun:test";\n';
const TOOLS = [...new Set(CHECKS.map(([, program = ""]) => program))];
// The change of `sum.ts` calls for the slow file of scenarios, by a row of `SUBJECTS`.
const FILES = {
  ".gitignore": "node_modules\ndist\n",
  "scripts/build-binary/build.ts": "",
  "src/engine/log/sum.ts": "export const sum = 2;",
  "src/other.ts": "",
  "test/scenarios.long.test.ts": `${HEAD}import { sum } from "../src/engine/log/sum.ts"; test("a", () => expect(sum).toBe(2));`,
  "test/far.long.test.ts": `${HEAD}test("b", () => expect(Bun.file("dist/broken").size).toBe(0));`,
  "test/quick.test.ts": `${HEAD}test("c", () => {});`,
  ...Object.fromEntries(TOOLS.map((tool) => [tool, "#!/bin/sh\n"])),
};
const withGit = test.skipIf(Bun.which("git") === null);

async function repository() {
  const folder = await folderWith(FILES);
  const at = (path: string): string => join(folder.path, path);
  for (const tool of TOOLS) chmodSync(at(tool), 0o755);
  const settings = ["user.name=t", "user.email=t@example.org", "commit.gpgsign=false"];
  const options = settings.flatMap((setting) => ["-c", setting]);
  const git = (...words: string[]) => Bun.$`git ${options} ${words}`.cwd(folder.path).quiet();
  await git("init", "--initial-branch=main");
  await git("add", ".");
  await git("commit", "-m", "first");
  const check = async (...words: string[]) => {
    const ended = await Bun.$`${process.execPath} ${CHECK} ${words}`.cwd(at(".")).quiet().nothrow();
    const lines = ended.stderr.toString().matchAll(/^(?:ok|FAIL) .* test\/(\w+)\..*test\.ts: /gm);
    const ran = Array.from(lines, ([, name]) => name).sort();
    return { status: ended.exitCode, ran, printed: ended.stdout.toString() };
  };
  const write = (path: string, text: string) => Bun.write(at(path), text);
  return { ...folder, at, git, check, write };
}

withGit(
  "a pass is remembered until an input changes, and a failure never is (needs git)",
  async () => {
    await using repo = await repository();
    await repo.write("src/engine/log/sum.ts", "export const sum = 1 + 1;");
    expect(await repo.check()).toMatchObject({ status: 0, ran: ["quick", "scenarios"] });
    expect(await repo.check()).toMatchObject({ status: 0, ran: [] });
    await repo.write("src/other.ts", "export {};");
    expect(await repo.check()).toMatchObject({ status: 0, ran: [] });
    await repo.write("src/engine/log/sum.ts", "export const sum = 3;");
    expect(await repo.check()).toMatchObject({ status: 1, ran: ["scenarios"] });
    expect(await repo.check("--bail")).toMatchObject({ status: 1, ran: ["scenarios"] });
  },
);

withGit.each(["main", "topic"])(
  "a change that is committed to %s is found (needs git)",
  async (branch) => {
    await using repo = await repository();
    if (branch === "main") await repo.check();
    else await repo.git("switch", "-c", branch);
    await repo.write("src/engine/log/sum.ts", "export const sum = 3;");
    await repo.git("commit", "-am", "second");
    expect((await repo.check()).status).toBe(1);
    expect(await repo.check()).toMatchObject({ status: 1, ran: ["scenarios"] });
  },
);

withGit("it says what it left out, and --all runs that (needs git)", async () => {
  await using repo = await repository();
  await repo.write("src/other.ts", "export {};");
  const planned = await repo.check("--plan");
  expect(planned).toMatchObject({ status: 0, ran: [] });
  expect(planned.printed).toMatch(/^run .* test\/quick\.test\.ts$/m);
  expect((await repo.check()).printed).toMatch(/^left .* test\/far\.long\.test\.ts\n.*--all/m);
  expect((await repo.check("--all")).ran).toEqual(["far", "scenarios"]);
  expect((await repo.check()).printed).not.toContain("Left out");
});

withGit("a failure erases the passes of other inputs too (needs git)", async () => {
  await using repo = await repository();
  await repo.check("--all");
  await repo.write("src/other.ts", "export {};");
  await repo.write("dist/broken", "yes");
  expect(await repo.check("--all")).toMatchObject({ status: 1, ran: ["far"] });
  await repo.write("src/other.ts", "");
  expect(await repo.check("--all")).toMatchObject({ status: 1, ran: ["far"] });
});

const EDITS = 'await Bun.write("src/other.ts", "");';
withGit.each([
  ["that skips a test", "test/quick.test.ts", `${HEAD}test.skip("c", () => {});`],
  [
    "whose input is written meanwhile",
    "test/quick.test.ts",
    `${HEAD}test("c", async () => { ${EDITS} });`,
  ],
  ["after a failed build", "scripts/build-binary/build.ts", "process.exit(1);"],
])("a run %s is not remembered (needs git)", async (_, path, text) => {
  await using repo = await repository();
  await repo.write(path, text);
  expect((await repo.check()).ran).toContain("quick");
  expect((await repo.check()).ran).toContain("quick");
});

withGit("an unknown option, commit or path runs nothing (needs git)", async () => {
  await using repo = await repository();
  for (const word of ["--fast", "--since=nowhere", "src/none.ts"])
    expect(await repo.check(word)).toMatchObject({ status: 2, ran: [] });
  expect(existsSync(repo.at("node_modules/.cache"))).toBeFalse();
});
