/**
 * `cairn backup drill`: proves that a backup restores (docs/backup.md).
 */
import { join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine, pluralized } from "../../engine/base/text.ts";
import { resolveDirOption } from "../../engine/os/make-folder.ts";
import { stateFolder } from "../../engine/os/state-folder.ts";
import { command } from "../cli/spec.ts";
import {
  backupArg,
  backupNumberIn,
  backupOption,
  backupSummaryText,
  fromOption,
  isBackupWord,
  openBackupTarget,
  openToRestore,
  passphraseFrom,
  passwordFileOption,
  repositoryArg,
  repositoryIn,
  runInterruptible,
  summarizeBackup,
  TARGET_ERRORS,
} from "./options.ts";
import { createBackupProgress } from "./progress.ts";

export const backupDrill = command({
  name: "backup drill",
  finishesUnread: true,
  summary: "Restore a backup as a private trial, read everything back, and delete the trial",
  details:
    "It needs no cluster, and room for one copy of the data. It compares the counts of keys, buckets and objects, each object with its ETag, each volume with its saved blocks, and the log with its saved checkpoint. It names what it could not check, and exits with 7 on a difference.",
  args: [repositoryArg, backupArg],
  options: [
    fromOption,
    passwordFileOption,
    backupOption,
    {
      name: "dir",
      type: "string",
      value: "DIR",
      description: "where the trial's folder is made (default: ~/.local/state/cairn/drills)",
    },
  ],
  errors: [...TARGET_ERRORS, "BACKUP_DIFFERS", "STORE_FULL"],
  examples: [
    "cairn backup drill /mnt/backup",
    "cairn backup drill s3://backups/cairn 7 --dir /mnt/scratch",
  ],
  run: (ctx) =>
    runInterruptible(ctx, async () => {
      const { drillBackup } = await import("../../engine/backup/drill/drill.ts");
      const { options, args, timeoutMs, logLine } = ctx;
      const words = [args.repository, args.backup].filter((word) => word !== undefined);
      const number = backupNumberIn(options.backup, ...words.filter(isBackupWord));
      const place = repositoryIn(options.from, ...words.filter((word) => !isBackupWord(word)));
      const parent = resolveDirOption("--dir", options.dir ?? join(stateFolder(), "drills"));
      const passphrase = await passphraseFrom(options["password-file"]);
      await using repository = await openToRestore(await openBackupTarget(ctx, place), passphrase);
      const backup = await repository.openBackup(number);
      const lacksKey = backup.manifest.log.seed === undefined;
      const newest = lacksKey ? await repository.newestIntact(logLine) : null;
      const progress = createBackupProgress(ctx);
      const { differences, differenceCount, unchecked } = await drillBackup(backup, {
        parent,
        newest,
        timeoutMs,
        progress,
        logLine,
      });
      const summary = summarizeBackup(backup.number, backup.manifest);
      const outcome = differenceCount === 0 ? "restores, and reads back" : "differs once restored";
      const lines = [
        `backup ${backup.number} of ${summary.time.slice(0, 19)}Z ${outcome}: ${backupSummaryText(summary)}`,
        ...differences.map(({ service, text }) => `${service}: ${text}`),
        ...unchecked.map((text) => `not checked: ${text}`),
      ];
      await ctx.answer(
        { ...summary, differenceCount, differences, unchecked },
        lines.map(escapeLine).join("\n"),
      );
      if (differenceCount > 0)
        throw new EngineError(
          "BACKUP_DIFFERS",
          `the drill of backup ${backup.number} found ${pluralized(differenceCount, "difference")}`,
        );
    }),
});
