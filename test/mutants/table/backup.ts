/** Deliberate bugs in the repository of backups and its targets. */
import type { Mutant } from "../mutant.ts";

const DIR = "client/target/dir-target";
const BLOBS = "backup/repository/blobs";
const PRUNE = "backup/repository/prune";
const REPOSITORY = "backup/repository/repository";
const RESTORED_LOG = "backup/restored-log.test.ts";
const CHUNKS = "backup/chunks";
const CUT_BACKUP = ["backup/power-cut", "any step of a backup"] as const;
const CUT_PRUNE = ["backup/power-cut", "any step of a prune"] as const;
const AFTER_KILL = ["backup/power-cut", "files of a killed one"] as const;
const PASSPHRASE = "backup/repository/passphrase";
const CHANGES = "backup/passphrase";
const CURRENT = "kv/current-rows";
const WIDE_DELETE = ["kv/current-rows", "each step of a wide delete"] as const;

export const backupMutants: readonly Mutant[] = [
  {
    name: "backup.takes-over-beside-old-cluster",
    test: ["backup/succession", "a take-over is refused"],
    edits: [["operations/restored/take-over", "sign !== null", "false"]],
  },
  {
    name: "backup.saved-token-goes-to-another-receiver",
    test: ["backup/succession", "gets no saved token"],
    edits: [["!stated.has(«destinationOf(key)»)", "key"]],
  },
  {
    name: "backup.trial-keeps-public-address",
    test: ["backup/settings", "destinations wait for the take-over"],
    edits: [["entry.isOutward && isTrial", "false"]],
  },
  {
    name: "backup.first-read-charged-for-waiting",
    test: ["volume/nbd-waiting", "a client has ten seconds"],
    edits: [["!this.isHeld", "true"]],
  },
  {
    name: "backup.first-read-refused-without-quorum",
    test: ["volume/nbd-waiting", "not refused at once"],
    edits: [["«isCurrent» || wait.isOver", "true"]],
  },
  {
    name: "backup.takes-any-log-key",
    test: ["backup/log-key", "the key comes from"],
    edits: [["publicKeyOf(Uint8Array.fromHex(seed)).toHex() === key", "true"]],
  },
  {
    name: "backup.has-history",
    test: ["kv/current-rows", "no replaced or deleted value"],
    edits: [[CURRENT, "HISTORY.some(isUnder)", "false"]],
  },
  {
    name: "backup.has-removed-keys",
    test: WIDE_DELETE,
    edits: [[CURRENT, "headAt(KEYS.length) !== null", "true"]],
  },
  {
    name: "backup.restore-expires-leases",
    test: ["kv/etcd/backup", "a leader that keeps leases"],
    edits: [["!keepsLeases", "true"]],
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
    edits: [[PASSPHRASE, "target.lock(LOCKS_DIR + KEY_FILE)", "Promise.resolve(null)"]],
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
    test: ["backup/repository", "after a pack could not be written"],
    edits: [[BLOBS, "throw this.failure.error;", "try { $& } finally { this.failure = null; }"]],
  },
  {
    name: "backup.packs-removed-before-manifests",
    test: CUT_PRUNE,
    edits: [
      [PRUNE, "await lock.renew();", "$& await forEachConcurrent(unused, REMOVALS_MAX, remove);"],
    ],
  },
  {
    name: "backup.packs-removed-before-copies",
    test: CUT_PRUNE,
    edits: [[PRUNE, "await blobs.store();", ""]],
  },
  {
    name: "backup.manifest-without-lock",
    test: ["backup/repository", "writes no manifest"],
    edits: [[REPOSITORY, "await lock.renew();", ""]],
  },
  {
    name: "backup.late-mark-not-written",
    test: ["backup/repository", "too full for the mark"],
    edits: [[PRUNE, "marks.delete(repository.prunedPath(number))", "true"]],
  },
  {
    name: "backup.rewritten-pack-not-checked",
    test: ["backup/repository", "a pack that it would rewrite"],
    edits: [[PRUNE, "isDoubtful.fill(1, first, first + count);", ";"]],
  },
  {
    name: "backup.intact-copy-removed",
    test: ["backup/repository", "one of two copies"],
    edits: [[PRUNE, "isDoubtful[index.find(index.idAt(entry))] = 1;", ";"]],
  },
  {
    name: "backup.last-copy-dropped",
    test: ["backup/retention", "stays until it is dropped"],
    edits: [["backup.isKept || «lastCopies.length > 0»", "false"]],
  },
  {
    name: "backup.earlier-cluster-dropped",
    test: ["backup/retention", "do not displace"],
    edits: [["!name.startsWith(CLUSTER_KIND)", "true"]],
  },
  {
    name: "restore.revoked-key-returns",
    test: ["backup/ended-access", "a key stays revoked"],
    edits: [["later?.row.isRevoked === true && later.row.identity === null", "false"]],
  },
  {
    name: "restore.revoked-root-key-returns",
    test: ["backup/ended-access", "a key stays revoked"],
    edits: [["put(root, laterRoot);", ""]],
  },
  {
    name: "restore.ended-user-returns",
    test: ["backup/ended-access", "got a Deny"],
    edits: [['hasLost ? "it lost rights" : null', "null"]],
  },
  {
    name: "restore.old-secret-returns",
    test: ["backup/ended-access", "got another secret"],
    edits: [["secret !== laterSecret", "false"]],
  },
  {
    name: "restore.wider-policy-returns",
    test: ["backup/ended-access", "a named policy allows"],
    edits: [["closePolicies(own.rows, later.rows, report);", ""]],
  },
  {
    name: "restore.ended-role-returns",
    test: ["backup/ended-access", "issuers and roles"],
    edits: [["closeSignIn(own, later, report);", ""]],
  },
  {
    name: "restore.ended-token-returns",
    test: ["backup/ended-access", "an application's token"],
    edits: [["closeTokens(own.rows, later.rows, report);", ""]],
  },
  {
    name: "restore.closed-bucket-reopens",
    test: ["backup/ended-access", "closed and then deleted"],
    edits: [["own.isPublic && then.isPublic", "own.isPublic"]],
  },
  {
    name: "restore.closed-object-reopens",
    test: ["backup/ended-access", "an object that was made private"],
    edits: [["rows.scan(current).some(isOpen)", "false"]],
  },
  {
    name: "restore.log-token-dropped",
    test: ["backup/settings", "a later backup replaces"],
    edits: [['name !== "logToken" || name in listen', "true"]],
  },
  {
    name: "backup.removal-repeated-without-lock",
    test: ["backup/s3-target", "does not repeat a removal"],
    edits: [["await retryPolicy.beforeRepeat?.();", ""]],
  },
  {
    name: "backup.upload-without-digest",
    test: ["backup/s3-target", "damaged on its way"],
    edits: [["...condition, ...«digest»", "{}"]],
  },
  {
    name: "backup.manifest-overwritten",
    test: ["backup/s3-target", "never overwrites another"],
    edits: [["client/target/s3-target", '{ "if-none-match": "*" }', "{}"]],
  },
  {
    name: "backup.chunk-id-trusted",
    test: [CHUNKS, "given out again"],
    edits: [["value.evidence === evidence", "true"]],
  },
  {
    name: "backup.data-key-ignored",
    test: [CHUNKS, "given out again"],
    edits: [['encryption?.sealedKey.toHex() ?? ""', '""']],
  },
  {
    name: "backup.no-evidence-trusted",
    test: [CHUNKS, "no row vouches for"],
    edits: [["evidence === NO_FINGERPRINT", "false"]],
  },
  {
    name: "backup.old-piece-not-compared",
    test: [CHUNKS, "after format 1"],
    edits: [["equalBytes(next.value, data)", "true"]],
  },
  {
    name: "backup.unlocked-prune-misses-backup",
    test: ["backup/repository", "without a lock file"],
    edits: [["!seen.has(path)", "false"]],
  },
  {
    name: "backup.unlocked-prune-never-looks",
    test: ["backup/repository", "without a lock file"],
    edits: [["if («this.seenBackups !== null») await", "false"]],
  },
  {
    name: "backup.padding-signed",
    test: ["client/s3-signature.test.ts", "white space"],
    edits: [["s3/protocol/sigv4", "/^ | $/g", "/^$/g"]],
  },
  {
    name: "backup.log.copy-unsigned",
    test: [RESTORED_LOG, "another history or key"],
    edits: [
      [
        "head: «verifyCheckpoint(bytes, vkey)»",
        'require("../log/format/checkpoint.ts").parseCheckpoint(noteText(bytes).replace(/\\n\\n.*/s, "\\n"))',
      ],
    ],
  },
  {
    name: "backup.log.copy-forks-backup",
    test: [RESTORED_LOG, "another history or key"],
    edits: [["mustAgreeWith(«savedHead(log)»", "null"]],
  },
  {
    name: "backup.log.copy-forks-checkpoint",
    test: [RESTORED_LOG, "another history or key"],
    edits: [["mustAgreeWith(«given»", "null"]],
  },
  {
    name: "backup.log.short-copy-unchecked",
    test: [RESTORED_LOG, "another history or key"],
    edits: [["published !== undefined && longer === null", "false"]],
  },
  {
    name: "backup.log.short-copy-shrinks-log",
    test: [RESTORED_LOG, "give the longer log"],
    edits: [["published.head.size > saved.size", "true"]],
  },
  {
    name: "backup.log.partial-bundle-kept",
    test: [RESTORED_LOG, "give the longer log"],
    edits: [["(next + 1) * BUNDLE_WIDTH > saved.size", "false"]],
  },
  {
    name: "backup.log.resumed-with-other-copy",
    test: [RESTORED_LOG, "after a damaged copy"],
    edits: [["options.published?.head.root.toHex()", "undefined"]],
  },
  {
    name: "backup.log.copy-growth-unseen",
    test: [RESTORED_LOG, "being written"],
    edits: [["newest.head.size > head.size", "false"]],
  },
  {
    name: "backup.log.witness-ahead-unsaid",
    test: [RESTORED_LOG, "a witness that has seen more"],
    edits: [["stalenessErrorOf([each], size)", "null"]],
  },
  {
    name: "backup.log.witness-root-unchecked",
    test: [RESTORED_LOG, "a witness that has seen more"],
    edits: [["mustAgreeWith(«each.checkpoint»", "null"]],
  },
  {
    name: "backup.log.lost-record-unseen",
    test: [RESTORED_LOG, "uses no number twice"],
    edits: [["claimedSeq(entry) >= count", "claimedSeq(entry) > count"]],
  },
  {
    name: "backup.log.end-gets-second-leaf",
    test: [RESTORED_LOG, "uses no number twice"],
    edits: [["replaces, isKeyLost: «true»", "null"]],
  },
  {
    name: "backup.log.forged-leaf-restarts",
    test: [RESTORED_LOG, "lost nothing"],
    edits: [["count && «verifyAuditLeaf(entry) !== null»", "true"]],
  },
  {
    name: "backup.log.new-log-keeps-origin",
    test: [RESTORED_LOG, "a new log"],
    edits: [["origin !== saved.origin", "true"]],
  },
  {
    name: "backup.log.new-log-keeps-key",
    test: [RESTORED_LOG, "a new log"],
    edits: [["«newOrigin === undefined» ? manifest.log.seed", "true"]],
  },
  {
    name: "backup.log.new-log-keeps-audits",
    test: [RESTORED_LOG, "a new log"],
    edits: [["merge.origin !== manifest.log.origin", "false"]],
  },
  {
    name: "backup.log.new-log-followed-silently",
    test: [RESTORED_LOG, "a new log"],
    edits: [["head.origin !== oldOrigin", "false"]],
  },
  {
    name: "backup.log.any-new-log-accepted",
    test: [RESTORED_LOG, "a new log"],
    edits: [["evidence + more", "evidence"]],
  },
  {
    name: "restore.later-files-unread",
    test: ["backup/restored-log", "files beyond the copy"],
    edits: [["backup/published-log", "longer.bundle(n)", "undefined"]],
  },
  {
    name: "restore.later-history-unchecked",
    test: ["backup/restored-log", "files beyond the copy"],
    edits: [
      ["backup/published-log", 'longer.mustAgreeWith(head, "its own checkpoint")', "undefined"],
    ],
  },
  {
    name: "backup.snapshots-of-another-history",
    test: ["backup/snapshots", "not trusted"],
    edits: [["backup/volume-saver", "page?.value?.isFull === false", "true"]],
  },
  {
    name: "backup.replaced-snapshot-saved",
    test: ["backup/snapshots", "deleted or replaced"],
    edits: [["backup/volume-saver", "Number.parseInt(mark, 10) === id", "true"]],
  },
  {
    name: "backup.prune-drops-snapshots",
    test: ["backup/snapshots", "a prune keeps"],
    edits: [["backup/repository/manifest", "volumes.flatMap(imagesOf)", "volumes"]],
  },
  {
    name: "restore.write-of-another-stage",
    test: ["sim/volume-restore-stages", "a late write"],
    edits: [
      [
        "volume/layers/restore-stages",
        "treeOf(map).branch !== branchOfStage(map, number)",
        "false",
      ],
    ],
  },
  {
    name: "restore.trial-runs-schedule",
    test: ["sim/volume-schedule", "rests in a trial"],
    edits: [["volume/layers/scheduler", "host.layout().isTrial", "false"]],
  },
];
