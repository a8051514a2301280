/**
 * `cairn backup`: encrypted, incremental backups of a whole cluster (docs/backup.md).
 */

import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { Trust } from "../../engine/calls/client-trust.ts";
import { followCluster } from "../../engine/client/follow.ts";
import { Refusal } from "../cli/refusal.ts";
import { command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { backupDrill } from "./drill.ts";
import {
  backupSummaryText,
  becomeOwnerOfRepository,
  fromOption,
  initOption,
  noRepository,
  openBackupTarget,
  openRepository,
  passphraseFrom,
  passwordFileOption,
  repositoryArg,
  repositoryIn,
  runInterruptible,
  scopeOptions,
  summarizeBackup,
  TARGET_ERRORS,
  TARGET_HINTS,
} from "./options.ts";
import { createBackupProgress } from "./progress.ts";
import { backupPrune } from "./prune.ts";
import { backupRestore } from "./restore.ts";
import { backupSchedule } from "./schedule.ts";
import { backupTakeOver } from "./take-over.ts";

const backupCreate = command({
  name: "backup create",
  finishesUnread: true,
  summary: "Back up the whole cluster while it serves",
  details:
    "Saves keys, the log and its key, objects, volumes and settings. Only what the target lacks is stored.\nA bucket takes its endpoint and key from AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.",
  args: [repositoryArg],
  options: [
    { ...fromOption, name: "to", spellings: ["from", "repo", "r"] },
    passwordFileOption,
    initOption,
    {
      name: "existing",
      type: "flag",
      description: "the opposite of --init, and the default: fail if the target has no repository",
    },
    ...scopeOptions,
    {
      name: "full",
      type: "flag",
      description: "read everything again, and report what the repository had wrong",
    },
  ],
  errors: [
    ...TARGET_ERRORS,
    "BACKUP_FULL",
    "NOT_READY",
    "PAXOS_NO_QUORUM",
    "CHUNK_UNREADABLE",
    "VOLUME_SUSPENDED",
  ],
  examples: [
    "cairn backup create /mnt/backup",
    "cairn backup create s3://backups/cairn --init --password-file /etc/cairn/passphrase",
  ],
  run: (ctx) =>
    runInterruptible(ctx, async () => {
      const { BackupSource } = await import("../../engine/backup/source.ts");
      const { createBackup } = await import("../../engine/backup/create.ts");
      const startMs = performance.now();
      if (ctx.options.init && ctx.options.existing)
        throw new EngineError("USAGE", "--init and --existing exclude each other");
      const trust = new Trust();
      const place = repositoryIn(ctx.options.to, ctx.args.repository);
      const target = await openBackupTarget(ctx, place, trust);
      const passphrase = await passphraseFrom(ctx.options["password-file"]);

      using _pinned = await followCluster(ctx.cluster, trust);
      await using source = await BackupSource.open(ctx, trust);
      const { readLocalLogSeeds } = await import("../../engine/backup/log-key.ts");
      const localSeeds = readLocalLogSeeds(source.cluster);
      let isNewRepository = false;
      await using repository = await openRepository(target, "create", passphrase, () => {
        if (!ctx.options.init) throw noRepository(ctx, target);
        ctx.logLine(`${target.name} has no repository: beginning a new one, with a new key`);
        isNewRepository = true;
      });
      // A nightly line that kept --init would begin another repository whenever its disk is missing.
      if (ctx.options.init && repository.numbers.length > 0)
        throw new Refusal("USAGE", `${target.name} has backups, and --init is only for the first`, [
          ctx.words.filter((word) => word !== "--init"),
        ]);
      const options = {
        skipped: ctx.options["skip-volume"],
        allowsSameCluster: ctx.options["allow-same-cluster"],
        localSeeds,
        isFull: ctx.options.full,
        progress: createBackupProgress(ctx),
        logLine: ctx.logLine,
      };
      const { number, manifest, writtenBytes, checked } = await createBackup(
        source,
        repository,
        options,
      );
      const summary = summarizeBackup(number, manifest);
      const ms = Math.round(performance.now() - startMs);
      await ctx.answer(
        { ...summary, writtenBytes, ms, checked, isNewRepository },
        `backup ${number} is in ${target.name}: ${backupSummaryText(summary)}; wrote ${sizeText(writtenBytes)} in ${(ms / 1_000).toFixed(1)} s`,
      );
    }),
});

const backupList = command({
  name: "backup list",
  spellings: ["backup snapshots"],
  summary: "List the backups in a target, oldest first",
  args: [repositoryArg],
  options: [
    fromOption,
    passwordFileOption,
    { name: "latest", type: "count", value: "N", description: "only the N newest" },
  ],
  errors: TARGET_ERRORS.filter((code) => code !== "BACKUP_LOCKED"),
  examples: ["cairn backup list /mnt/backup"],
  async run(ctx) {
    const { damageOrRethrow } = await import("../../engine/backup/repository/repository.ts");
    const { options, timeoutMs, logLine } = ctx;
    const target = await openBackupTarget(
      { timeoutMs, logLine },
      repositoryIn(ctx.options.from, ctx.args.repository),
    );
    const passphrase = await passphraseFrom(ctx.options["password-file"]);

    const repository = await openRepository(target, null, passphrase);
    const rows = [] as ReturnType<typeof summarizeBackup>[];
    const faults = [] as string[];
    for (const number of repository.numbers.slice(-(options.latest ?? 0)))
      await repository.manifest(number).then(
        (manifest) => rows.push(summarizeBackup(number, manifest)),
        (error: unknown) => faults.push(damageOrRethrow(error).message),
      );
    await ctx.answer(
      rows,
      formatTable([
        ["BACKUP", "TIME", "CLUSTER", "VERSION", "KEYS", "LOG SIZE", "OBJECTS", "VOLUMES"],
        ...rows.map((row) => [
          row.backup,
          `${row.time.slice(0, 19)}Z`,
          row.cluster.slice(0, 8),
          row.version,
          row.keys,
          row.logSize,
          row.objects,
          row.volumes.join(",") || "-",
        ]),
      ]),
    );
    if (faults.length > 0) throw new EngineError("BACKUP_DAMAGED", faults.join("; "));
  },
});

const backupVerify = command({
  name: "backup verify",
  spellings: ["backup check"],
  summary: "Read every file in a target, and check that each backup is complete",
  args: [repositoryArg],
  options: [
    fromOption,
    passwordFileOption,
    { name: "read-data", type: "flag", description: "read all data, which is the default" },
  ],
  errors: TARGET_ERRORS,
  hints: {
    BACKUP_DAMAGED:
      "the output names the backups that are intact; docs/backup.md says how to go on",
  },
  examples: ["cairn backup verify /mnt/backup"],
  run: (ctx) =>
    runInterruptible(ctx, async () => {
      const { verifyRepository } = await import("../../engine/backup/repository/verify.ts");
      const target = await openBackupTarget(
        ctx,
        repositoryIn(ctx.options.from, ctx.args.repository),
      );
      const passphrase = await passphraseFrom(ctx.options["password-file"]);
      await using repository = await openRepository(target, "read", passphrase);
      if (repository.numbers.length === 0)
        throw new EngineError("NOT_FOUND", `${repository.target.name} has no finished backup`);
      const found = await verifyRepository(repository, createBackupProgress(ctx));
      const { files, bytes, faults, intact, damaged } = found;
      const lines = [
        ...faults,
        `read ${files} files, ${sizeText(bytes)}`,
        `intact backups: ${intact.join(", ") || "none"}`,
        ...(damaged.length === 0 ? [] : [`damaged backups: ${damaged.join(", ")}`]),
      ];
      await ctx.answer(found, lines.join("\n"));
      if (faults.length > 0)
        throw new EngineError(
          "BACKUP_DAMAGED",
          faults[0] + (faults.length > 1 ? `, and ${faults.length - 1} more` : ""),
        );
    }),
});

const NEW_PASSPHRASE_VARIABLE = "CAIRN_BACKUP_NEW_PASSPHRASE";

const backupPassphrase = command({
  name: "backup passphrase",
  summary: "Change the passphrase of the backups in a target",
  details: `If the command is interrupted, run it again.\nOnly the file \`key\` changes. An earlier copy of that file still opens every backup with the old passphrase.`,
  args: [repositoryArg],
  options: [
    fromOption,
    passwordFileOption,
    {
      name: "new-password-file",
      type: "string",
      value: "FILE",
      description: `the same for the new one (default: ${NEW_PASSPHRASE_VARIABLE})`,
    },
  ],
  errors: [...TARGET_ERRORS, "BACKUP_FULL"],
  examples: ["cairn backup passphrase /mnt/backup"],
  run: (ctx) =>
    runInterruptible(ctx, async () => {
      const { changePassphrase } = await import("../../engine/backup/repository/passphrase.ts");
      const target = await openBackupTarget(
        ctx,
        repositoryIn(ctx.options.from, ctx.args.repository),
      );
      const old = await passphraseFrom(ctx.options["password-file"]);
      const next = await passphraseFrom(ctx.options["new-password-file"], NEW_PASSPHRASE_VARIABLE);
      await becomeOwnerOfRepository(target);
      const changed = await changePassphrase(target, (isNew) => (isNew ? next(true) : old(false)));
      await ctx.answer(
        { changed },
        `${target.name} ${changed ? "now" : "already"} has the new passphrase`,
      );
      ctx.logLine(
        "replace your copies of the file `key`: an earlier one, also an old version in a bucket, still opens every backup with the old passphrase",
      );
    }),
});

/** restic's first step, which has no counterpart. */
const backupInit = command({
  name: "backup init",
  hidden: true,
  summary: "Explain that the first backup begins a repository",
  args: [repositoryArg],
  options: [fromOption, passwordFileOption],
  errors: [],
  examples: ["cairn backup init /mnt/backup"],
  async run({ words }) {
    throw new Refusal("USAGE", "a repository is begun by its first backup, with --init", [
      words.toSpliced(words.indexOf("init"), 1, "create", "--init"),
    ]);
  },
});

const commands = [
  backupCreate,
  backupSchedule,
  backupList,
  backupVerify,
  backupPrune,
  backupRestore,
  backupDrill,
  backupTakeOver,
  backupPassphrase,
  backupInit,
];

export const backupCommands = commands.map((spec) => ({
  ...spec,
  hints: { ...TARGET_HINTS, ...spec.hints },
}));
