/**
 * `npm run build`: compiles dist/cairn, one file that needs no node_modules. `--out FILE` names another path.
 * `--target T`, repeated or `all`, writes dist/cairn-T and dist/SHA256SUMS instead.
 * The build is reproducible: no absolute path and no time goes in. Only a build for another platform uses the network.
 */

import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { lmdbAddonPlugin } from "./lmdb-plugin.ts";
import { pagePlugin } from "./page-plugin.ts";
import { addonPath, hostTarget, isTarget, runtimePath, TARGETS, type Target } from "./targets.ts";

const { values } = parseArgs({
  options: { target: { type: "string", multiple: true, default: [] }, out: { type: "string" } },
});
const out = values.out === undefined ? "dist/cairn" : resolve(values.out);
const targets = values.target.flatMap((name) => (name === "all" ? [...TARGETS] : [name]));
process.chdir(join(import.meta.dir, "..", "..")); // the source map names files relative to the working directory

if (!targets.every(isTarget) || (targets.length > 0 && values.out !== undefined)) {
  process.stderr.write(
    `usage: npm run build -- [--out FILE | --target ${TARGETS.join("|")}|all]\n`,
  );
  process.exitCode = 2;
} else if (targets.length === 0) await build(hostTarget(), out);
else {
  for (const target of targets) await build(target, `dist/cairn-${target}`);
  writeChecksums();
}

async function build(target: Target, outfile: string): Promise<void> {
  const { version }: { version: string } = JSON.parse(readFileSync("package.json", "utf8"));
  const lockHash = existsSync("package-lock.json") ? sha256("package-lock.json") : "none"; // npm does not pack it
  const executablePath = runtimePath(target);
  mkdirSync(dirname(outfile), { recursive: true });
  const { logs, outputs } = await Bun.build({
    entrypoints: [
      "src/cmd/main.ts",
      "src/engine/node/lane/thread.ts",
      "src/engine/node/store/flush-thread.ts",
      "src/engine/node/host/allocate-thread.ts",
    ],
    compile: {
      outfile,
      autoloadDotenv: false, // by default the binary would read .env and run bunfig.toml's code from any directory
      autoloadBunfig: false,
      ...(executablePath === undefined ? {} : { target: `bun-${target}`, executablePath }),
    },
    format: "esm",
    splitting: true, // a command or thread then loads only the modules that it imports
    minify: true,
    bytecode: true,
    sourcemap: "inline",
    define: {
      CAIRN_VERSION: JSON.stringify(version),
      CAIRN_COMMIT: JSON.stringify(commit()),
      CAIRN_LOCK_HASH: JSON.stringify(lockHash.slice(0, 12)),
    },
    plugins: [await pagePlugin(), lmdbAddonPlugin(addonPath(target))],
  });
  for (const log of logs) process.stderr.write(`${log}\n`);
  // The binary holds its own copy of each.
  for (const { kind, path } of outputs) if (kind === "sourcemap") rmSync(path, { force: true });
}

/** Covers every target in dist/, in the format of `sha256sum --check`. */
function writeChecksums(): void {
  const text = TARGETS.map((target) => `cairn-${target}`)
    .filter((name) => existsSync(`dist/${name}`))
    .map((name) => `${sha256(`dist/${name}`)}  ${name}\n`)
    .join("");
  writeFileSync("dist/SHA256SUMS", text);
  process.stdout.write(text);
}

/** Twelve hex digits, with `-dirty` if the tree differs. An installed package may lie inside someone else's repository. */
function commit(): string {
  const head = existsSync(".git") ? git("rev-parse", "--short=12", "HEAD") : null;
  if (head === null) return "unknown";
  return git("status", "--porcelain") === "" ? head : `${head}-dirty`;
}

function git(...words: string[]): string | null {
  const found = Bun.which("git");
  if (found === null) return null;
  const { exitCode, stdout } = Bun.spawnSync([found, ...words], { stderr: "ignore" });
  return exitCode === 0 ? stdout.toString().trim() : null;
}

function sha256(path: string): string {
  return createHash("sha256").update(readFileSync(path)).digest("hex");
}
