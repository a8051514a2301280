/** Builds the last release from git, once, in the cache of `.ci/run`. */
import { existsSync, mkdirSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { LAST_RELEASE } from "./last-release.ts";

const CACHE = process.env["XDG_CACHE_HOME"] ?? join(homedir(), ".cache");
export const CI_CACHE: string = join(CACHE, "cairn-ci");
export const RELEASE_TREE: string = join(CI_CACHE, `release-${LAST_RELEASE}`);
export const RELEASE_BINARY: string = join(RELEASE_TREE, "dist", "cairn");

export async function buildLastRelease(): Promise<void> {
  if (existsSync(RELEASE_BINARY)) return;
  mkdirSync(RELEASE_TREE, { recursive: true });
  await Bun.$`git archive ${LAST_RELEASE} | tar -x -C ${RELEASE_TREE}`;
  await Bun.$`npm run build`.cwd(RELEASE_TREE);
}
