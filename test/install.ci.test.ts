/**
 * Both npm install routes, each from an empty prefix with an empty cache and install scripts blocked. The checkout is
 * deleted before `cairn` first runs. Needs git and an npm registry, for the dependencies.
 */
import { expect, test } from "bun:test";
import { cpSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { emptyFolder } from "./cli/run-cairn.ts";

const root = join(import.meta.dir, "..");
const INSTALL_MS_MAX = 600_000;
const COMMITTER = ["-c", "user.name=test", "-c", "user.email=test@example.org"];
const lacksGit = Bun.which("git") === null;

/** A user's environment: the registry settings stay, but not what `npm test` adds, such as this checkout's Bun. */
function userEnvironment(home: string): Record<string, string | undefined> {
  const inherited = Object.entries(process.env).filter(
    ([name]) =>
      !/^(npm_(?!config_(registry|userconfig)$)|GIT_(DIR|INDEX_FILE|WORK_TREE))/.test(name),
  );
  const path = (process.env["PATH"] ?? "").split(":");
  return {
    ...Object.fromEntries(inherited),
    PATH: path.filter((part) => !part.includes("node_modules/.bin")).join(":"),
    XDG_STATE_HOME: join(home, "state"),
    XDG_CACHE_HOME: join(home, "cache"),
    npm_config_cache: join(home, "npm-cache"),
    npm_config_ignore_scripts: "true",
    npm_config_audit: "false",
  };
}

/** Returns stdout. The command must succeed. */
async function run(home: string, cwd: string, ...command: string[]): Promise<string> {
  const child = Bun.spawn(command, { cwd, env: userEnvironment(home), stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  expect(await child.exited, `${command.join(" ")}\n${stdout}${stderr}`).toBe(0);
  return stdout;
}

/** Copies the working tree, uncommitted changes included, into a new repository. */
async function checkout(home: string): Promise<string> {
  const copy = join(home, "checkout");
  const listed = await run(home, root, "git", "ls-files", "-z", "-co", "--exclude-standard");
  for (const path of listed.split("\0"))
    if (path !== "" && existsSync(join(root, path))) cpSync(join(root, path), join(copy, path));
  await run(home, copy, "git", "init", "-q");
  await run(home, copy, "git", "add", "-A");
  await run(home, copy, "git", ...COMMITTER, "commit", "-qm", "copy");
  return copy;
}

async function expectDemo(home: string, command: string): Promise<void> {
  const lines = (await run(home, home, command, "demo", "--json")).trimEnd().split("\n");
  expect(lines.map((line) => JSON.parse(line)).at(-1)).toMatchObject({
    event: "demo",
    killed: { node: "c" },
  });
}

test.skipIf(lacksGit)(
  "npm install -g of the tarball gives a cairn that runs the demo (needs git)",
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
    await expectDemo(home, command);
  },
  INSTALL_MS_MAX,
);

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
