/**
 * What the `backup` commands share: the option that names a target, the passphrase, and how a backup
 * is described.
 */

import type { LockPurpose } from "../../engine/backup/repository/lock.ts";
import type { Manifest } from "../../engine/backup/repository/manifest.ts";
import type { Repository } from "../../engine/backup/repository/repository.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { pluralized } from "../../engine/base/text.ts";
import type { StorageTarget } from "../../engine/client/target/target.ts";
import { parseTarget, TARGET_SYNTAX } from "../../engine/node/config/publish-config.ts";
import type { Context, OptionSpec } from "../cli/spec.ts";

const PASSPHRASE_VARIABLE = "CAIRN_BACKUP_PASSPHRASE";

export const fromOption = {
  name: "from",
  type: "string",
  value: "TARGET",
  description: `where the backups are: ${TARGET_SYNTAX}`,
} as const satisfies OptionSpec;

export const TARGET_ERRORS = [
  "BACKUP_PASSPHRASE",
  "BACKUP_DAMAGED",
  "BACKUP_LOCKED",
  "BAD_OPTION",
  "NOT_FOUND",
  "NOT_ALLOWED",
  "S3_DENIED",
  "UNAVAILABLE",
  "STORE_FORMAT",
];

type TargetContext<Name extends string> = Pick<Context, "timeoutMs" | "logLine"> & {
  readonly options: Readonly<Record<Name, string | undefined>>;
  /** Aborts the target's requests. A command that passes a signal must run inside `runInterruptible`. */
  readonly signal?: AbortSignal;
};

export async function openTargetOption<Name extends string>(
  { options, timeoutMs, logLine, signal }: TargetContext<Name>,
  option: Name,
): Promise<StorageTarget> {
  const name = options[option];
  if (name === undefined)
    throw new EngineError("USAGE", `--${option} is required: ${TARGET_SYNTAX}`);
  const target = parseTarget(name, process.cwd());
  if (target === null)
    throw new EngineError(
      "BAD_OPTION",
      `--${option} ${JSON.stringify(name)}: expected ${TARGET_SYNTAX}`,
    );
  if (name.startsWith("dir:~"))
    throw new EngineError(
      "BAD_OPTION",
      `--${option} ${JSON.stringify(name)}: the shell did not expand ~; use $HOME`,
    );
  const { openTarget } = await import("../../engine/client/target/open-target.ts");
  const { BACKUP_FILES } = await import("../../engine/backup/repository/repository.ts");
  return openTarget(target, BACKUP_FILES, { timeoutMs, logLine, signal, retrying: {} });
}

/** Drops root's rights for those of the repository's owner. Read all files that need root before this. */
export async function becomeOwnerOfRepository(target: StorageTarget): Promise<void> {
  const { becomeOwnerOfTarget } = await import("../../engine/client/target/owner.ts");
  const { KEY_FILE } = await import("../../engine/backup/repository/keys.ts");
  becomeOwnerOfTarget(target, KEY_FILE);
}

/**
 * Opens the repository for a restore, which writes only a lock file to it. Keeps root's rights, since
 * the destination may need them.
 */
export async function openToRestore(target: StorageTarget): Promise<Repository> {
  const { makeFolderAsOwner } = await import("../../engine/client/target/owner.ts");
  const { KEY_FILE } = await import("../../engine/backup/repository/keys.ts");
  const { LOCKS_DIR } = await import("../../engine/backup/repository/lock.ts");
  const { Repository } = await import("../../engine/backup/repository/repository.ts");
  makeFolderAsOwner(target, KEY_FILE, LOCKS_DIR);
  return Repository.open(target, "read", obtainPassphrase);
}

export async function openRepository(
  target: StorageTarget,
  purpose: LockPurpose | null,
  beforeNew?: () => void,
): Promise<Repository> {
  const { Repository } = await import("../../engine/backup/repository/repository.ts");
  if (purpose !== null) await becomeOwnerOfRepository(target);
  return Repository.open(target, purpose, obtainPassphrase, beforeNew);
}

export async function obtainPassphrase(
  isNew: boolean,
  variable = PASSPHRASE_VARIABLE,
): Promise<string> {
  const given = process.env[variable];
  if (given) return given;
  if (!process.stdin.isTTY || !process.stderr.isTTY)
    throw new EngineError("USAGE", `cannot prompt for the passphrase: set ${variable}`);
  const { password, isCancel } = await import("@clack/prompts");
  const ask = async (message: string): Promise<string> => {
    const answer = await password({ message, output: process.stderr });
    if (isCancel(answer) || !answer) throw new EngineError("USAGE", "no passphrase was given");
    return answer;
  };
  if (!isNew) return ask("Passphrase of the backups");
  const first = await ask("New passphrase. Nothing can be restored without it");
  if (first !== (await ask("The same again")))
    throw new EngineError("USAGE", "the two passphrases differ");
  return first;
}

/** Runs `work`, which cleans up after itself if a signal stops it. The signal then decides the exit status. */
export async function runInterruptible(
  ctx: Pick<Context, "signal" | "logLine">,
  work: () => Promise<void>,
): Promise<void> {
  const { signal } = ctx;
  try {
    await work();
  } catch (error) {
    if (!signal.aborted) throw error;
    ctx.logLine("interrupted");
  }
}

export type BackupSummary = Readonly<
  Record<"backup" | "version" | "keys" | "logSize" | "buckets" | "objects", number>
> & {
  readonly time: string;
  readonly cluster: string;
  readonly volumes: readonly string[];
  readonly skippedVolumes: readonly string[];
};

export const summarizeBackup = (
  backup: number,
  { time, cluster, store, log, objects, volumes, skipped }: Manifest,
): BackupSummary => ({
  backup,
  time,
  cluster,
  version: store.version,
  keys: store.keys,
  logSize: log.size,
  buckets: objects.buckets,
  objects: objects.count,
  volumes: volumes.map(({ name }) => name),
  skippedVolumes: skipped,
});

export const backupSummaryText = ({
  keys,
  logSize,
  objects,
  volumes,
  skippedVolumes,
}: BackupSummary): string =>
  [
    pluralized(keys, "key"),
    pluralized(logSize, "log entry", "log entries"),
    pluralized(objects, "object"),
    pluralized(volumes.length, "volume"),
  ].join(", ") + (skippedVolumes.length === 0 ? "" : ` (without ${skippedVolumes.join(", ")})`);
