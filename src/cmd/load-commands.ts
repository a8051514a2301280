/**
 * Loads the commands that a command line needs. The whole registry imports about 500 modules, which
 * takes longer than most commands run, so the common groups are loaded alone.
 */
import { leadingOptions, readCommandLine } from "./cli/parse.ts";
import type { CommandSpec } from "./cli/spec.ts";

type LoadGroup = () => Promise<readonly CommandSpec[]>;

/** The loader of each command group, by first word. Other commands still work, but load the whole registry. */
const GROUPS: ReadonlyMap<string, LoadGroup> = new Map<string, LoadGroup>([
  ["backup", async () => (await import("./backup/backup.ts")).backupCommands],
  ["csi", async () => (await import("./csi/csi.ts")).csiCommands],
  ["debug", async () => (await import("./store/store.ts")).storeCommands],
  ["doctor", async () => [(await import("./doctor/doctor.ts")).doctor]],
  ["env", async () => [(await import("./access/env.ts")).envCommand]],
  ["kv", async () => (await import("./kv/kv.ts")).kvCommands],
  ["lock", async () => [(await import("./kv/lock.ts")).lockCommand]],
  ["log", async () => (await import("./log/log.ts")).logCommands],
  ["merge", async () => (await import("./merge/merge.ts")).mergeCommands],
  ["node", async () => (await import("./node/node.ts")).nodeCommands],
  ["requests", async () => [(await import("./requests/search.ts")).requestsCommand]],
  ["s3", async () => (await import("./s3/s3.ts")).s3Commands],
  ["server", async () => [(await import("./node/server.ts")).serverCommand]],
  ["status", async () => [(await import("./status/status.ts")).statusCommand]],
  ["up", async () => [(await import("./node/up.ts")).upCommand]],
  ["version", async () => [(await import("./cli/version.ts")).versionCommand]],
  ["volume", async () => (await import("./volume/volume.ts")).volumeCommands],
]);

/**
 * Loads only the group of the command to run, and none for `--version`. Help and usage errors get all
 * commands, since they name others.
 */
export async function loadCommands(words: readonly string[]): Promise<readonly CommandSpec[]> {
  const first = words[leadingOptions(words).length] ?? "";
  const group = (await GROUPS.get(first)?.()) ?? [];
  if (needsNoOthers(words, group)) return group;
  return (await import("./registry.ts")).registry;
}

function needsNoOthers(words: readonly string[], specs: readonly CommandSpec[]): boolean {
  try {
    return readCommandLine(words, specs).kind !== "help";
  } catch {
    return false;
  }
}
