/**
 * `cairn version`, and the build's identity. scripts/build-binary/build.ts replaces the three
 * constants; they do not exist when the program runs from source.
 */
import { command } from "./spec.ts";

declare const CAIRN_VERSION: string;
declare const CAIRN_COMMIT: string;
declare const CAIRN_LOCK_HASH: string;

export const buildInfo = {
  version: typeof CAIRN_VERSION === "undefined" ? "0.0.0" : CAIRN_VERSION,
  commit: typeof CAIRN_COMMIT === "undefined" ? "source" : CAIRN_COMMIT,
  lockHash: typeof CAIRN_LOCK_HASH === "undefined" ? "none" : CAIRN_LOCK_HASH,
} as const;

export const versionLine = `cairn ${buildInfo.version} (${buildInfo.commit}, ${buildInfo.lockHash})`;

export const versionCommand = command({
  name: "version",
  summary: "Print the version, the commit and the hash of the lock file",
  args: [],
  options: [],
  errors: [],
  examples: ["cairn version", "cairn version --json"],
  run: (ctx) => ctx.answer({ ...buildInfo, os: process.platform, arch: process.arch }, versionLine),
});
