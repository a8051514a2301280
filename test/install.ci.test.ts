/** The checkout is deleted before `cairn` first runs. Needs git and an npm registry, for the dependencies. */
import { expect, test } from "bun:test";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { emptyFolder } from "./cli/run-cairn.ts";

import { checkout, INSTALL_MS_MAX, lacksGit, run } from "./npm-user.ts";

test.skipIf(lacksGit)(
  "npm install -g of the tarball gives a cairn that runs a cluster (needs git)",
  async () => {
    await using folder = await emptyFolder();
    const home = folder.path;
    const copy = await checkout(home);
    const packed = await run(home, copy, "npm", "pack", "--pack-destination", home);
    const tarball = join(home, packed.trim());
    rmSync(copy, { recursive: true });
    const files = (await run(home, home, "tar", "-tzf", tarball)).split("\n");
    expect(files).toContain("package/src/cmd/main.ts");
    expect(files.filter((path) => /\/test\/|\.test\.ts$|\/scenarios\//.test(path))).toEqual([]);

    const prefix = join(home, "a prefix");
    await run(home, home, "npm", "install", "-g", "--prefix", prefix, tarball);
    const command = join(prefix, "bin/cairn");
    const firstRuns = await Promise.all([1, 2].map(() => run(home, home, command, "--version")));
    for (const line of firstRuns) expect(line).toMatch(/^cairn \d+\.\d+\.\d+ .*\n$/);
    expect(readdirSync(join(prefix, "lib/node_modules/cairn/dist"))).toEqual(["cairn"]);
    const script = `"${command}" kv put motd hello >&2 && "${command}" kv get motd`;
    const words = ["up", "--nodes", "1", "--run", script];
    expect((await run(home, home, command, ...words)).trim()).toBe("hello");
  },
  INSTALL_MS_MAX,
);
