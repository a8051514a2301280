/** Deliberate bugs in the repository of backups and its targets. */
import type { Mutant } from "../mutant.ts";

const DIR = "client/target/dir-target";
const BLOBS = "backup/repository/blobs";
const PRUNE = "backup/repository/prune";
const REPOSITORY = "backup/repository/repository";
const CHUNKS = "backup/chunks.test.ts";
const CUT_BACKUP = ["backup/power-cut.long.test.ts", "any step of a backup"] as const;
const CUT_PRUNE = ["backup/power-cut.long.test.ts", "any step of a prune"] as const;
const AFTER_KILL = ["backup/power-cut.long.test.ts", "files of a killed one"] as const;
const PASSPHRASE = "backup/repository/passphrase";
const CHANGES = "backup/passphrase.test.ts";
const CURRENT = "kv/current-rows";
const WIDE_DELETE = ["kv/current-rows.test.ts", "each step of a wide delete"] as const;

export const backupMutants: readonly Mutant[] = [
  {
    name: "backup.first-read-charged-for-waiting",
    test: ["volume/nbd-waiting.test.ts", "a client has ten seconds"],
    edits: [["host/countdown", "!this.isHeld", "true"]],
  },
  {
    name: "backup.first-read-refused-without-quorum",
    test: ["volume/nbd-waiting.test.ts", "not refused at once"],
    edits: [["node/volume/exports", "«isCurrent» || wait.isOver", "true"]],
  },
  {
    name: "backup.takes-any-log-key",
    test: ["backup/log-key.test.ts", "the key comes from"],
    edits: [["backup/log-key", "publicKeyOf(Uint8Array.fromHex(seed)).toHex() === key", "true"]],
  },
  {
    name: "backup.down-member-counts-as-upgraded",
    test: ["volume/releases.test.ts", "a member that is down"],
    edits: [["volume/releases", 'said === "current"', "true"]],
  },
  {
    name: "backup.has-history",
    test: ["kv/current-rows.test.ts", "no replaced or deleted value"],
    edits: [[CURRENT, "HISTORY.some(isUnder)", "false"]],
  },
  {
    name: "backup.has-removed-keys",
    test: WIDE_DELETE,
    edits: [[CURRENT, "headAt(KEYS.length) !== null", "true"]],
  },
  {
    name: "backup.restore-expires-leases",
    test: ["kv/etcd/backup.long.test.ts", "a leader that keeps leases"],
    edits: [["kv/etcd/store", "!keepsLeases", "true"]],
  },
  {
    name: "backup.passphrase-not-synced",
    test: [CHANGES, "a power cut at any step"],
    edits: [[PASSPHRASE, "await target.sync();", ""]],
  },
  {
    name: "backup.passphrase-overtaken",
    test: [CHANGES, "has overtaken"],
    edits: [[PASSPHRASE, "await mustHold(old);", ""]],
  },
  {
    name: "backup.passphrase-not-read-back",
    test: [CHANGES, "a refused write is one"],
    edits: [[PASSPHRASE, "await mustHold(next);", ""]],
  },
  {
    name: "backup.passphrase-shares-draft",
    test: [CHANGES, "a paused change"],
    edits: [[PASSPHRASE, "target.lock(LOCKS + KEY_FILE)", "Promise.resolve(null)"]],
  },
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
    edits: [[PRUNE, "await lock.renew();", "$& await inLanes(unused, REMOVALS_MAX, remove);"]],
  },
  {
    name: "backup.packs-removed-before-copies",
    test: CUT_PRUNE,
    edits: [[PRUNE, "await blobs.store();", ""]],
  },
  {
    name: "backup.manifest-without-lock",
    test: ["backup/repository.test.ts", "writes no manifest"],
    edits: [[REPOSITORY, "await lock.renew();", ""]],
  },
  {
    name: "backup.late-mark-not-written",
    test: ["backup/repository.test.ts", "too full for the mark"],
    edits: [[PRUNE, "marks.delete(repository.prunedPath(number))", "true"]],
  },
  {
    name: "backup.rewritten-pack-not-checked",
    test: ["backup/repository.test.ts", "a pack that it would rewrite"],
    edits: [[PRUNE, "isDoubtful.fill(1, first, first + count);", ";"]],
  },
  {
    name: "backup.intact-copy-removed",
    test: ["backup/repository.test.ts", "one of two copies"],
    edits: [[PRUNE, "isDoubtful[index.find(index.idAt(entry))] = 1;", ";"]],
  },
  {
    name: "backup.last-copy-dropped",
    test: ["backup/retention.test.ts", "stays until it is dropped"],
    edits: [["backup/repository/retention", "backup.isKept || «lastCopies.length > 0»", "false"]],
  },
  {
    name: "backup.removal-repeated-without-lock",
    test: ["backup/s3-target.test.ts", "does not repeat a removal"],
    edits: [["client/target/retrier", "await beforeRepeat?.();", ""]],
  },
  {
    name: "backup.upload-without-digest",
    test: ["backup/s3-target.test.ts", "damaged on its way"],
    edits: [["client/target/s3-prefix", "...request.headers, ...«digest»", "{}"]],
  },
  {
    name: "backup.manifest-overwritten",
    test: ["backup/s3-target.test.ts", "never overwrites another"],
    edits: [["client/target/s3-target", '{ "if-none-match": "*" }', "{}"]],
  },
  {
    name: "backup.chunk-id-trusted",
    test: [CHUNKS, "given out again"],
    edits: [["backup/chunks", "value.evidence === evidence", "true"]],
  },
  {
    name: "backup.data-key-ignored",
    test: [CHUNKS, "given out again"],
    edits: [["backup/chunk-list", 'encryption?.sealedKey.toHex() ?? ""', '""']],
  },
  {
    name: "backup.no-evidence-trusted",
    test: [CHUNKS, "no row vouches for"],
    edits: [["backup/chunks", "evidence === NO_EVIDENCE", "false"]],
  },
  {
    name: "backup.old-piece-not-compared",
    test: [CHUNKS, "after format 1"],
    edits: [["backup/chunks", "equalBytes(next.value, data)", "true"]],
  },
  {
    name: "backup.unlocked-prune-misses-backup",
    test: ["backup/repository.test.ts", "without a lock file"],
    edits: [["backup/repository/lock", "!seen.has(path)", "false"]],
  },
  {
    name: "backup.unlocked-prune-never-looks",
    test: ["backup/repository.test.ts", "without a lock file"],
    edits: [["backup/repository/lock", "if («this.seenBackups !== null») await", "false"]],
  },
];
