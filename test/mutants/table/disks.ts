/** Deliberate bugs in the handling of several disks. */
import type { Mutant } from "../mutant.ts";

const MARKS = "node/data-disks.test.ts";
const CHUNKS = "s3/chunk-disks.test.ts";
const MIRRORS = "sim/volume-disks.test.ts";

export const diskMutants: readonly Mutant[] = [
  {
    name: "disks.unmarked-directory-filled",
    test: [MARKS, "has lost its mark"],
    edits: [["node/data/sight", "mark === null && known !== null", "false"]],
  },
  {
    name: "disks.another-nodes-disk-taken",
    test: [MARKS, "another node or cluster"],
    edits: [["node/data/sight", "mark.node !== node", "false"]],
  },
  {
    name: "disks.failed-disk-used-again",
    test: [MARKS, "has failed stays out"],
    edits: [["node/data/data-disk", "this.failure !== null", "false"]],
  },
  {
    name: "disks.written-below-mount-point",
    test: [MARKS, "just lost its disk"],
    edits: [["node/host/lane-disks", "existsSync(mark)", "true"]],
  },
  {
    name: "disks.opened-beside-old-writes",
    test: [MARKS, "earlier calls have ended"],
    edits: [["node/host/lane-disks", "activity.progressOf(kind) !== null", "false"]],
  },
  {
    name: "disks.lost-chunks-not-audited",
    test: [CHUNKS, "are made again"],
    edits: [["s3/chunks/node", "changes !== this.disksSeen.audited", "false"]],
  },
  {
    name: "disks.damaged-twin-kept",
    test: [CHUNKS, "are made again"],
    edits: [["s3/chunks/lane", "!(yield* this.isWhole(chunk, { reads: true }, kept))", "false"]],
  },
  {
    name: "disks.late-upload-left",
    test: [CHUNKS, "an upload that began before"],
    edits: [["s3/chunks/settle", '!(yield* lane.call("isEmptying"))', "true"]],
  },
  {
    name: "disks.full-mirror-stays",
    test: [MIRRORS, "has no room on any disk"],
    edits: [["volume/owner/replacing", "fullMs >= replaceMs", "false"]],
  },
  {
    name: "disks.changes-not-copied",
    test: [MIRRORS, "while it is written"],
    edits: [["volume/mirror/folder-copy", "change.pieces.add(piece);", ";"]],
  },
  {
    name: "disks.moved-mirror-not-synced",
    test: [MIRRORS, "is durable when the original"],
    edits: [["volume/mirror/folder-copy", "changed.length > 0", "false"]],
  },
  {
    name: "disks.moved-state-not-synced",
    test: [MIRRORS, "is durable when the original"],
    edits: [["volume/mirror/folder-copy", "yield* this.target.disk.files.sync(file);", ";"]],
  },
  {
    name: "disks.returned-mirror-ignored",
    test: [MIRRORS, "needs the lost mirror"],
    edits: [
      [
        "volume/local-mirrors",
        "if (this.busy.has(name) || «this.extras.get(name)?.some(isInMap) !== true»)",
        "true",
      ],
    ],
  },
];
