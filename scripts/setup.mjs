// The first step of every npm script. It is not a pre-script, because ignore-scripts would skip that. Installs the
// packages if node_modules is missing or older than the lock file, then replaces the stub that npm leaves for Bun's
// executable when install scripts are off. Needs only node and npm.
import { spawnSync } from "node:child_process";
import { statSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

process.chdir(join(dirname(fileURLToPath(import.meta.url)), ".."));
const STUB_BYTES_MAX = 1_000_000; // the stub is a few lines, bun is 100 MB

const stat = (file) => statSync(file, { throwIfNoEntry: false });

function run(command, args) {
  const { status, error } = spawnSync(command, args, { stdio: ["ignore", 2, 2] }); // stdout is for the command that follows
  if (status === 0) return;
  process.stderr.write(
    `setup: ${[command, ...args].join(" ")} failed${error === undefined ? "" : `: ${error.message}`}\n`,
  );
  process.exit(1);
}

/** npm writes this file last. */
const installed = stat("node_modules/.package-lock.json")?.mtimeMs ?? 0;
if (installed < (stat("package-lock.json")?.mtimeMs ?? 0)) {
  process.stderr.write("setup: installing packages (npm ci)\n");
  const npm = process.env.npm_execpath;
  if (npm === undefined) run("npm", ["ci"]);
  else run(process.execPath, [npm, "ci"]);
}
if ((stat("node_modules/bun/bin/bun.exe")?.size ?? 0) < STUB_BYTES_MAX)
  run(process.execPath, ["node_modules/bun/install.js"]);
