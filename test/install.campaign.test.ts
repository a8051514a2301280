/** The checkout is deleted before `cairn` first runs. Needs git and an npm registry, for the dependencies. */
import { expect, test } from "bun:test";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { emptyFolder } from "./cli/run-cairn.ts";

import { checkout, INSTALL_MS_MAX, lacksGit, run } from "./npm-user.ts";

async function expectDemo(home: string, command: string): Promise<void> {
  const lines = (await run(home, home, command, "demo", "--json")).trimEnd().split("\n");
  expect(lines.map((line) => JSON.parse(line)).at(-1)).toMatchObject({
    event: "demo",
    killed: { node: "c" },
  });
}

test.skipIf(lacksGit)(
  "npm install from a git URL gives a cairn that runs the demo (needs git)",
  async () => {
    await using folder = await emptyFolder();
    const home = folder.path;
    const copy = await checkout(home);
    const project = join(home, "project");
    mkdirSync(project);
    writeFileSync(join(project, "package.json"), "{}\n");
    await run(home, project, "npm", "install", `git+file://${copy}`);
    rmSync(copy, { recursive: true });
    await expectDemo(home, join(project, "node_modules/.bin/cairn"));
  },
  INSTALL_MS_MAX,
);
