/** Deliberate bugs in the handling of several disks. */
import type { Mutant } from "../mutant.ts";

const MARKS = "node/data-disks";
const CHUNKS = "s3/chunk-disks";
const MIRRORS = "sim/volume-disks";

export const diskMutants: readonly Mutant[] = [
  {
    name: "disks.unmarked-directory-filled",
    test: [MARKS, "has lost its mark"],
    edits: [["mark === null && known !== null", "false"]],
  },
  {
    name: "disks.another-nodes-disk-taken",
    test: [MARKS, "another node or cluster"],
    edits: [["owner.node !== node", "false"]],
  },
  {
    name: "disks.failed-disk-used-again",
    test: [MARKS, "has failed stays out"],
    edits: [["this.trouble?.isLasting === true", "false"]],
  },
  {
    name: "disks.written-below-mount-point",
    test: [MARKS, "just lost its disk"],
    edits: [["node/host/lane-disks", "existsSync(mark)", "true"]],
  },
  {
    name: "disks.opened-beside-old-writes",
    test: [MARKS, "earlier calls have ended"],
    edits: [["activity.progressOf(kind) !== null", "false"]],
  },
  {
    name: "disks.lost-chunks-not-audited",
    test: [CHUNKS, "are made again"],
    edits: [["changes !== this.changes.begun || disks !== was.disks", "false"]],
  },
  {
    name: "disks.damaged-twin-kept",
    test: [CHUNKS, "are made again"],
    edits: [["!(yield* this.isWhole(chunk, { reads: true }, kept))", "false"]],
  },
  {
    name: "disks.late-upload-left",
    test: [CHUNKS, "an upload that began before"],
    edits: [['!(yield* this.store.lane.call("isEmptying"))', "true"]],
  },
  {
    name: "disks.full-mirror-stays",
    test: [MIRRORS, "has no room on any disk"],
    edits: [["fullMs >= replaceMs", "false"]],
  },
  {
    name: "disks.changes-not-copied",
    test: [MIRRORS, "while it is written"],
    edits: [["change.pieces.add(piece);", ";"]],
  },
  {
    name: "disks.moved-mirror-not-synced",
    test: [MIRRORS, "is durable when the original"],
    edits: [["volume/mirror/folder-copy", "changed.length > 0", "false"]],
  },
  {
    name: "disks.moved-state-not-synced",
    test: [MIRRORS, "is durable when the original"],
    edits: [["yield* this.target.disk.files.sync(file);", ";"]],
  },
  {
    name: "disks.returned-mirror-ignored",
    test: [MIRRORS, "needs the lost mirror"],
    edits: [
      ["if (this.busy.has(name) || «this.extras.get(name)?.some(isInMap) !== true»)", "true"],
    ],
  },
  {
    name: "disks.original-not-removed-durably",
    test: [MIRRORS, "original cannot come back"],
    edits: [['yield* raceDiskLoss(files.syncNames(""), home);', ";"]],
  },
  {
    name: "disks.state-not-removed-durably",
    test: [MIRRORS, "original cannot come back"],
    edits: [["yield* raceDiskLoss(files.syncNames(name), home);", ";"]],
  },
  {
    name: "disks.foreign-files-removed",
    test: [MIRRORS, "original cannot come back"],
    edits: [["!files.list(folder).every(isMirrorFile)", "false"]],
  },
  {
    name: "disks.mirror-is-its-own-extra",
    test: [MIRRORS, "reached by two paths"],
    edits: [["identity !== spare.identity(file)", "true"]],
  },
  {
    name: "disks.move-replaces-a-mirror",
    test: [MIRRORS, "no known mirror"],
    edits: [["hasStateFiles(to.disk.files, name)", "false"]],
  },
  {
    name: "disks.kept-disk-is-lost",
    test: [CHUNKS, "is no duplicate"],
    edits: [["kept.isLost", "false"]],
  },
  {
    name: "disks.kept-chunk-is-gone",
    test: [CHUNKS, "is no duplicate"],
    edits: [["s3/chunks/storage/chunk-disks", "original !== null", "true"]],
  },
  {
    name: "disks.chunk-is-its-own-duplicate",
    test: [CHUNKS, "is no duplicate"],
    edits: [["copy !== original", "true"]],
  },
  {
    name: "disks.folder-used-twice",
    test: [MARKS, "once the link is gone"],
    edits: [["other.observed?.folderIds.includes(id)", "false"]],
  },
  {
    name: "disks.broken-link-is-empty",
    test: [MARKS, "a link to nothing"],
    edits: [["observed.brokenLink !== null", "false"]],
  },
  {
    name: "disks.inner-mark-ignored",
    test: [MARKS, "whose folder has the mark"],
    edits: [["observed.innerMarks", "[]"]],
  },
  {
    name: "disks.foreign-draft-removed",
    test: [MARKS, "used until it is empty"],
    edits: [["names.filter(isDraftName)", "names"]],
  },
  {
    name: "disks.emptying-disk-given-up",
    test: [MARKS, "until the operator acts"],
    edits: [['phase.name === "emptying"', "false"]],
  },
  {
    name: "disks.emptying-forgotten-at-start",
    test: [MARKS, "until the operator acts"],
    edits: [["known?.leaving !== undefined", "false"]],
  },
  {
    name: "disks.stall-taken-for-loss",
    test: [MARKS, "for the second time"],
    edits: [['state !== "stalled"', "true"]],
  },
  {
    name: "disks.full-mirror-never-returns",
    test: ["sim/volume-space", "runs full during its resync"],
    edits: [["volume/owner/resync", "peer.isFull = false;", ";"]],
  },
  {
    name: "disks.foreign-file-among-tiles-removed",
    test: ["client/publish", "a foreign file among"],
    edits: [["paths.every(isTile)", "true"]],
  },
  {
    name: "disks.foreign-file-pruned",
    test: ["backup/repository", "pruned from between two others"],
    edits: [["PRUNED_PATH.test(path)", "true"]],
  },
  {
    name: "disks.mount-point-filled-through-link",
    test: [MARKS, "does not fill its mount point"],
    edits: [["disk.observed?.realDir === other.observed?.realDir", "false"]],
  },
];
