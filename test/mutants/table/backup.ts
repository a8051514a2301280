/** Deliberate bugs in the repository of backups and its targets. */
import type { Mutant } from "../mutant.ts";

const DIR = "client/target/dir-target";
const BLOBS = "backup/repository/blobs";
const PRUNE = "backup/repository/prune";
const REPOSITORY = "backup/repository/repository";
const CUT_BACKUP = ["backup/power-cut.test.ts", "any step of a backup"] as const;
const CUT_PRUNE = ["backup/power-cut.test.ts", "any step of a prune"] as const;
const AFTER_KILL = ["backup/power-cut.test.ts", "files of a killed one"] as const;

export const backupMutants: readonly Mutant[] = [
  { name: "backup.file-not-synced", test: CUT_BACKUP, edits: [[DIR, "await file.sync();", ""]] },
  {
    name: "backup.name-not-synced",
    test: CUT_BACKUP,
    edits: [[DIR, "await this.syncFolder(folder);", ""]],
  },
  {
    name: "backup.new-folder-not-synced",
    test: CUT_BACKUP,
    edits: [[DIR, "await this.syncFolder(dirname(made));", ";"]],
  },
  {
    name: "backup.removal-not-synced",
    test: CUT_PRUNE,
    edits: [[DIR, "await this.syncFolder(dirname(name));", ""]],
  },
  {
    name: "backup.leftovers-not-synced",
    test: AFTER_KILL,
    edits: [[DIR, 'await this.syncBelow("");', ""]],
  },
  {
    name: "backup.parents-not-synced",
    test: AFTER_KILL,
    edits: [[DIR, "await this.syncFolder(dirname(folder)).catch(() => {});", ";"]],
  },
  {
    name: "backup.failed-pack-forgotten",
    test: ["backup/repository.test.ts", "after a pack could not be written"],
    edits: [[BLOBS, "throw this.failure.error;", "try { $& } finally { this.failure = null; }"]],
  },
  {
    name: "backup.packs-removed-before-manifests",
    test: CUT_PRUNE,
    edits: [
      [PRUNE, "for (const number of doomed) await remove(BACKUPS + number);", ""],
      [
        PRUNE,
        "await inLanes(oldPaths.filter(isUnused), REMOVALS_MAX, remove);",
        "$& for (const number of doomed) await remove(BACKUPS + number);",
      ],
    ],
  },
  {
    name: "backup.packs-removed-before-copies",
    test: CUT_PRUNE,
    edits: [[PRUNE, "await blobs.store();", ""]],
  },
  {
    name: "backup.manifest-without-lock",
    test: ["backup/repository.test.ts", "writes no manifest"],
    edits: [[REPOSITORY, "await this.lock.renew();", ""]],
  },
];
