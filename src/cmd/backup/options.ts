/**
 * What the `backup` commands share: how a repository is named, the passphrase, and how a backup
 * is described.
 */

import type { LockPurpose } from "../../engine/backup/repository/lock.ts";
import type { Manifest } from "../../engine/backup/repository/manifest.ts";
import type { GetPassphrase, Repository } from "../../engine/backup/repository/repository.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { pluralized } from "../../engine/base/text.ts";
import type { Trust } from "../../engine/calls/client-trust.ts";
import { localError } from "../../engine/client/copier/walk.ts";
import type { StorageTarget } from "../../engine/client/target/target.ts";
import { type PublishTarget, parseTarget } from "../../engine/config/publish-config.ts";
import { readText } from "../../engine/os/read-whole.ts";
import { commandLineOf } from "../cli/refusal.ts";
import type { Context, OptionSpec } from "../cli/spec.ts";

export const PASSPHRASE_VARIABLE = "CAIRN_BACKUP_PASSPHRASE";

const REPOSITORY_SYNTAX = "a directory, or s3://BUCKET/PREFIX";
const PASSPHRASE_LIMIT = { of: "a passphrase", bytesMax: 65_536 };

export const repositoryArg = {
  name: "repository",
  optional: true,
  description: `where the backups are: ${REPOSITORY_SYNTAX}`,
} as const;

export const backupArg = {
  name: "backup",
  optional: true,
  description: "its number, or latest (the default)",
} as const;

export const backupOption = {
  name: "backup",
  type: "string",
  value: "N|latest",
  description: "the backup, as an option",
} as const satisfies OptionSpec;

export const isBackupWord = (word: string): boolean => /^(latest|\d+)$/.test(word);

/** Reads the one backup that the options and arguments name. The latest has no number. */
export function backupNumberIn(...words: readonly (string | undefined)[]): number | undefined {
  const [wanted = "latest", other] = words.filter((word) => word !== undefined);
  if (!isBackupWord(wanted) || other !== undefined)
    throw new EngineError(
      "BAD_OPTION",
      `${JSON.stringify(other ?? wanted)}: expected one backup, by its number or as latest`,
    );
  return wanted === "latest" ? undefined : Number(wanted);
}

export const fromOption = {
  name: "from",
  spellings: ["to", "repo", "r"],
  type: "string",
  value: "REPOSITORY",
  description: "the repository, as an option",
} as const satisfies OptionSpec;

export const passwordFileOption = {
  name: "password-file",
  spellings: ["passphrase-file", "p"],
  type: "string",
  value: "FILE",
  description: `read the passphrase from this file (default: ${PASSPHRASE_VARIABLE}, then a prompt)`,
} as const satisfies OptionSpec;

export const initOption = {
  name: "init",
  type: "flag",
  description: "begin a new repository in an empty target, with a new key",
} as const satisfies OptionSpec;

/** Refuses an empty target on a line without --init. The mount point of a missing disk is empty too. */
export function noRepository(
  { words }: Pick<Context, "words">,
  target: StorageTarget,
): EngineError {
  const line = words.filter((word) => word !== "--existing").toSpliced(2, 0, "--init");
  return new EngineError("NOT_FOUND", `${target.name} has no repository`, {
    hint: `check the name, and that its disk is mounted; to begin a new repository there, run \`${commandLineOf(line)}\``,
  });
}

/** The options that say what a backup may hold, and where it may go. */
export const scopeOptions = [
  {
    name: "skip-volume",
    type: "string",
    value: "NAME",
    many: true,
    description: "leave this volume out",
  },
  {
    name: "allow-same-cluster",
    type: "flag",
    description: "accept a target that is a bucket of this cluster",
  },
] as const satisfies readonly OptionSpec[];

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

export const TARGET_HINTS = {
  NOT_FOUND: "check the name or path, and that the repository's disk is mounted",
  S3_DENIED: "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and that key's rights on the bucket",
};

type TargetContext = Pick<Context, "timeoutMs" | "logLine"> & {
  /** Aborts the target's requests. A command that passes a signal must run inside `runInterruptible`. */
  readonly signal?: AbortSignal;
};

/** Reads the one repository that the options and arguments name. */
export function repositoryIn(...places: readonly (string | undefined)[]): PublishTarget {
  const [name, other] = places.filter((place) => place !== undefined);
  if (name === undefined)
    throw new EngineError("USAGE", `the repository is missing: ${REPOSITORY_SYNTAX}`);
  const quoted = JSON.stringify(name);
  if (other !== undefined)
    throw new EngineError(
      "USAGE",
      `both ${quoted} and ${JSON.stringify(other)} name the repository; a backup always holds the whole cluster, and only the --keep options of \`backup prune\` remove one`,
    );
  // Any other word with a colon before its first slash is an address, as in restic and scp.
  const full = /^([^/]*:|-$)/.test(name) ? name.replace(/^local:/, "dir:") : `dir:${name}`;
  const target = parseTarget(full, process.cwd());
  const endpoint = /^s3:https?:/.test(name) ? ", with the endpoint in AWS_ENDPOINT_URL" : "";
  if (target === null)
    throw new EngineError("BAD_OPTION", `${quoted}: expected ${REPOSITORY_SYNTAX}${endpoint}`);
  if (full.startsWith("dir:~"))
    throw new EngineError("BAD_OPTION", `${quoted}: the shell did not expand ~; use $HOME`);
  return target;
}

export async function openBackupTarget(
  { timeoutMs, logLine, signal }: TargetContext,
  target: PublishTarget,
  trust?: Trust,
): Promise<StorageTarget> {
  const { openJobVariables } = await import("./job-files.ts");
  openJobVariables(); // each line of a nightly job comes here before it uses a credential
  const { openTarget } = await import("../../engine/client/target/open-target.ts");
  const { BACKUP_FILES } = await import("../../engine/backup/repository/repository.ts");
  return openTarget(target, BACKUP_FILES, { timeoutMs, logLine, signal, trust, retrying: {} });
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
export async function openToRestore(
  target: StorageTarget,
  passphrase: GetPassphrase,
): Promise<Repository> {
  const { makeFolderAsOwner } = await import("../../engine/client/target/owner.ts");
  const { KEY_FILE } = await import("../../engine/backup/repository/keys.ts");
  const { LOCKS_DIR } = await import("../../engine/backup/repository/lock.ts");
  const { Repository } = await import("../../engine/backup/repository/repository.ts");
  makeFolderAsOwner(target, KEY_FILE, LOCKS_DIR);
  return Repository.open(target, "read", passphrase);
}

export async function openRepository(
  target: StorageTarget,
  purpose: LockPurpose | null,
  passphrase: GetPassphrase,
  beforeNew?: () => void,
): Promise<Repository> {
  const { Repository } = await import("../../engine/backup/repository/repository.ts");
  if (purpose !== null) await becomeOwnerOfRepository(target);
  return Repository.open(target, purpose, passphrase, beforeNew);
}

/** Reads the passphrase's file at once, since the command may give up root's rights before it needs it. */
export async function passphraseFrom(
  file: string | undefined,
  variable = PASSPHRASE_VARIABLE,
): Promise<GetPassphrase> {
  if (file === undefined) return async (isNew) => process.env[variable] || prompt(isNew, variable);
  const stored = await readText(file, PASSPHRASE_LIMIT).catch((cause: unknown) =>
    Promise.reject(localError(file, cause)),
  );
  const { openText } = await import("../../engine/config/seal/texts.ts");
  const text = openText(file, stored);
  if (text.trim() === "") throw new EngineError("BAD_OPTION", `${file} holds no passphrase`);
  return async () => text.trim();
}

async function prompt(isNew: boolean, variable: string): Promise<string> {
  const option = variable === PASSPHRASE_VARIABLE ? "--password-file" : "--new-password-file";
  if (!process.stdin.isTTY || !process.stderr.isTTY)
    throw new EngineError(
      "USAGE",
      `cannot prompt for the passphrase: set ${variable}, or pass ${option} FILE`,
    );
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
