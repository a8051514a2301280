/**
 * The platforms that the binary can be built for, and the two native files that each needs: Bun's runtime and LMDB's
 * addon. For another platform they are fetched with `npm pack` and checked against package-lock.json.
 */
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, resolve } from "node:path";

export const TARGETS = [
  "linux-x64",
  "linux-arm64",
  "linux-x64-musl",
  "linux-arm64-musl",
  "darwin-x64",
  "darwin-arm64",
] as const;
export type Target = (typeof TARGETS)[number];

const DOWNLOADS = "node_modules/.cache/cairn-targets";

export const isTarget = (name: string): name is Target => TARGETS.some((each) => each === name);

export function hostTarget(): Target {
  const isMusl =
    process.platform === "linux" && readFileSync("/proc/self/maps", "utf8").includes("/ld-musl-");
  const name = `${process.platform}-${process.arch}${isMusl ? "-musl" : ""}`;
  if (!isTarget(name)) throw new Error(`${name} is not supported; only ${TARGETS.join(", ")} are`);
  return name;
}

/** Undefined for the host, whose runtime is the one that runs the build. */
export function runtimePath(target: Target): string | undefined {
  if (target === hostTarget()) return undefined;
  return join(download(`@oven/bun-${target.replace("arm64", "aarch64")}`), "bin/bun");
}

/** Only the Node-API build of the addon works in Bun. */
export function addonPath(target: Target): string {
  const name = `@lmdb/lmdb-${target.replace("-musl", "")}`;
  const libc = target.endsWith("-musl") ? ".musl" : target.startsWith("linux") ? ".glibc" : "";
  const directory = target === hostTarget() ? installedBelowLmdb(name) : download(name);
  return join(directory, `node.napi${libc}.node`);
}

function installedBelowLmdb(name: string): string {
  const fromLmdb = createRequire(createRequire(import.meta.url).resolve("lmdb"));
  return dirname(fromLmdb.resolve(`${name}/package.json`));
}

/** Returns the directory of the unpacked package, in the version that the lock file pins. */
function download(name: string): string {
  const lock = JSON.parse(readFileSync("package-lock.json", "utf8"));
  const { version, integrity } = lock.packages[`node_modules/${name}`];
  const directory = resolve(DOWNLOADS, `${name}@${version}`);
  if (existsSync(directory)) return directory;
  mkdirSync(dirname(directory), { recursive: true });
  const scratch = mkdtempSync(`${directory}-`);
  try {
    const tarball = run(scratch, "npm", "pack", "--loglevel=error", `${name}@${version}`);
    const hash = createHash("sha512").update(readFileSync(join(scratch, tarball)));
    const found = `sha512-${hash.digest("base64")}`;
    if (found !== integrity)
      throw new Error(`${name}@${version} has hash ${found}, but the lock file has ${integrity}`);
    run(scratch, "tar", "-xzf", tarball);
    renameSync(join(scratch, "package"), directory);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
  return directory;
}

function run(cwd: string, ...command: string[]): string {
  const { exitCode, stdout } = Bun.spawnSync(command, { cwd, stderr: "inherit" });
  if (exitCode !== 0) throw new Error(`${command.join(" ")} exited with ${exitCode}`);
  return stdout.toString().trim();
}
