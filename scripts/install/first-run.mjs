// Compiles the binary of an npm installation and prints its path. The binary goes into the package's dist/, or into the
// user's cache if the package is read-only. Uses only what npm has installed: no network and no install script.
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import {
  accessSync,
  constants,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
} from "node:fs";
import { createRequire } from "node:module";
import { homedir } from "node:os";
import { dirname, isAbsolute, join } from "node:path";
import { fileURLToPath } from "node:url";

const root = join(dirname(fileURLToPath(import.meta.url)), "..", "..");

function isWritable(path) {
  try {
    accessSync(path, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

/** Named after the sources, so that an upgrade never finds the previous binary. */
function cacheDirectory() {
  const hash = createHash("sha256").update(readFileSync(join(root, "package.json")));
  for (const top of ["src", "scripts", "fixtures"])
    for (const name of readdirSync(join(root, top), { recursive: true }).sort()) {
      const path = join(root, top, name);
      if (statSync(path).isFile()) hash.update(name).update(readFileSync(path));
    }
  const configured = process.env.XDG_CACHE_HOME ?? "";
  const cache = isAbsolute(configured) ? configured : join(homedir(), ".cache");
  return join(cache, "cairn", hash.digest("hex").slice(0, 16));
}

/** Bun's install script, if it ran, moved the executable from its platform package into the `bun` package. */
function findBun() {
  const manifest = createRequire(import.meta.url).resolve("bun/package.json");
  const platform = `@oven/bun-${process.platform}-${process.arch === "arm64" ? "aarch64" : process.arch}`;
  const candidates = createRequire(manifest)
    .resolve.paths(platform)
    .flatMap((modules) => ["", "-musl"].map((libc) => join(modules, platform + libc, "bin/bun")));
  const { version } = JSON.parse(readFileSync(manifest, "utf8"));
  const found = [join(dirname(manifest), "bin/bun.exe"), ...candidates].find(
    (path) => spawnSync(path, ["--version"], { encoding: "utf8" }).stdout?.trim() === version,
  );
  if (found === undefined)
    throw new Error(
      `no Bun ${version} that runs on this machine is installed; reinstall without --omit=optional`,
    );
  return found;
}

/** Builds beside the final path and renames, so that concurrent first runs never see half a binary. */
function compile(binary) {
  process.stderr.write(`cairn: first run, compiling ${binary}\n`);
  mkdirSync(dirname(binary), { recursive: true });
  const scratch = mkdtempSync(`${binary}-`);
  try {
    const built = join(scratch, "cairn");
    const words = [join(root, "scripts/build-binary/build.ts"), "--out", built];
    const { status } = spawnSync(findBun(), words, { cwd: root, stdio: ["ignore", 2, 2] });
    if (status !== 0) throw new Error("the build failed");
    renameSync(built, binary);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

try {
  const binary = join(isWritable(root) ? join(root, "dist") : cacheDirectory(), "cairn");
  if (!existsSync(binary)) compile(binary);
  process.stdout.write(`${binary}\n`);
} catch (error) {
  process.stderr.write(`cairn: cannot compile the binary: ${error.message}\n`);
  process.exitCode = 1;
}
