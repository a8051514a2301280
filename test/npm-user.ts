/** Runs npm as a user would: from an empty prefix, with an empty cache and install scripts blocked. */
import { expect } from "bun:test";
import { cpSync, existsSync } from "node:fs";
import { join } from "node:path";

const root = join(import.meta.dir, "..");
export const INSTALL_MS_MAX = 600_000;
const COMMITTER = ["-c", "user.name=test", "-c", "user.email=test@example.org"];
export const lacksGit = Bun.which("git") === null;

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
export async function run(home: string, cwd: string, ...command: string[]): Promise<string> {
  const child = Bun.spawn(command, { cwd, env: userEnvironment(home), stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  expect(await child.exited, `${command.join(" ")}\n${stdout}${stderr}`).toBe(0);
  return stdout;
}

/** Copies the working tree, uncommitted changes included, into a new repository. */
export async function checkout(home: string): Promise<string> {
  const copy = join(home, "checkout");
  const listed = await run(home, root, "git", "ls-files", "-z", "-co", "--exclude-standard");
  for (const path of listed.split("\0"))
    if (path !== "" && existsSync(join(root, path))) cpSync(join(root, path), join(copy, path));
  await run(home, copy, "git", "init", "-q");
  await run(home, copy, "git", "add", "-A");
  await run(home, copy, "git", ...COMMITTER, "commit", "-qm", "copy");
  return copy;
}
