/** Each sync call of a mirror's journal and checkpoint, removed. */
import type { EditInFile, Mutant } from "../mutant.ts";

const POWER_CUT = "a power cut at any step";
const KILL = "after a kill at any step";
const FAILED_SYNC = "after any failed sync";

const bug = (name: string, title: string, ...edits: EditInFile[]): Mutant => ({
  name: `volume.${name}`,
  test: ["volume/power-cut", title],
  edits: edits.map(([file, ...edit]) => [`volume/mirror/${file}`, ...edit]),
});

const pathBug = (name: string, title: string, edit: EditInFile): Mutant => ({
  name: `volume.${name}`,
  test: ["sim/volume-write-paths", title],
  edits: [edit],
});

export const volumeSyncMutants: readonly Mutant[] = [
  {
    name: "host.removed-file-synced",
    test: ["host/real", "has removed or replaced an open file"],
    edits: [["named?.ino !== fstatSync(opened.fd).ino", "false"]],
  },
  {
    name: "host.own-rename-is-damage",
    test: ["host/real", "is not taken for damage"],
    edits: [["this.changing.has(file)", "false"]],
  },
  {
    name: "host.removed-file-stays-open",
    test: ["host/real", "is not taken for damage"],
    edits: [["«this.open.drop(file);» // a read may", ";"]],
  },
  {
    name: "host.refused-direct-write-fails",
    test: ["volume/real-host", "finds misaligned"],
    edits: [["if (!«isRefusal(cause)») throw cause;", "false"]],
  },
  bug("zeros-race-with-records", POWER_CUT, ["journal", "if («!writes.isEmpty») return;", "false"]),
  bug("zeros-over-records", POWER_CUT, [
    "journal",
    "Math.max(end, this.filledEnd)",
    "Math.max(base, this.filledEnd)",
  ]),
  pathBug("zeros-on-a-full-disk", "only on a disk with room", [
    "volume/mirror/journal",
    "this.roomBytes() <= AMPLE_SEGMENTS * segmentBytes",
    "false",
  ]),
  pathBug("no-ack-during-slow-sync", "keeps its lease", [
    "volume/mirror/attachment",
    "!wasSyncing",
    "true",
  ]),
  pathBug("old-cache-is-damage", "are no damage", [
    "volume/mirror/store",
    'this.readStretch(stretch, target, to, "readUncached")',
    "false",
  ]),
  bug("no-journal-sync", POWER_CUT, [
    "journal",
    "syncs.push(this.files.sync(segmentFile(this.folder, segment)));",
    ";",
  ]),
  bug("no-sync-of-left-segment", POWER_CUT, [
    "journal",
    "let segment = «first»; segment <= last",
    "last",
  ]),
  bug("no-first-segment-sync", "while it is created", [
    "open-store",
    "yield* files.sync(segment);",
    ";",
  ]),
  bug("no-state-sync", POWER_CUT, ["state-file", "yield* files.sync(file);", ";"]),
  bug(
    "no-sync-before-checkpoint",
    POWER_CUT,
    ["checkpoint", "yield* journal.settle()", "true"],
    ["checkpoint", "journal.synced >= cut", "true"],
  ),
  bug("no-extent-sync", POWER_CUT, ["checkpoint", "bytes) }); «extents.unsynced.add(file);»", ";"]),
  bug("no-table-sync", POWER_CUT, [
    "checkpoint",
    "extents.unsynced.add(table.fileOf(number));",
    ";",
  ]),
  bug("no-sync-of-placed-data", POWER_CUT, ["journal", "this.placedFiles.add(file);", ";"]),
  bug("sync-overtakes-writes", POWER_CUT, [
    "journal",
    "«this.commit()».onDone(() => { const syncs",
    "whenAll([])",
  ]),
  bug("checkpoint-before-vouching", POWER_CUT, [
    "journal",
    "this.confirmedSynced >= placedEnd",
    "true",
  ]),
  bug("place-reused-before-sync", POWER_CUT, ["extents", "changedAt >= synced", "false"]),
  bug("place-taken-from-checkpoint", POWER_CUT, [
    "extents",
    "pageNumberOf(block) === this.busyPage",
    "false",
  ]),
  bug("sweep-before-sync", POWER_CUT, ["extents", "offset >= synced()", "false"]),
  bug("newer-slot-stored", POWER_CUT, [
    "block-table",
    "stored.slots[index] = before.slots[index] as number;",
    ";",
  ]),
  bug("placed-data-not-checked", POWER_CUT, [
    "replay",
    "!isThere || !sumsMatch(volume, { ...record, body })",
    "false",
  ]),
  bug("placed-data-not-rewritten", FAILED_SYNC, [
    "replay",
    "yield* writes.attempt(file, at, data)",
    "true",
  ]),
  bug("no-sync-of-replayed-data", KILL, ["replay", "rewritten.size > 0", "false"]),
  bug("extent-sync-not-awaited", POWER_CUT, [
    "checkpoint",
    "yield* this.startSync(); «yield* this.syncing;»",
    ";",
  ]),
  bug("no-sync-before-state", POWER_CUT, [
    "checkpoint",
    "«yield* until((done) => journal.sync(done));» const change",
    ";",
  ]),
  bug("no-sync-after-replay", KILL, ["replay", "yield* files.sync(tail);", ";"]),
  bug("state-not-rewritten", KILL, [
    "open-store",
    "found !== null && «!(yield* writeMirrorState(host.files, writes, folder, found))»",
    "false",
  ]),
  bug("tail-not-rewritten", FAILED_SYNC, [
    "replay",
    "yield* spawn(budget.replayLock.hold(rewrite(context, tail, from)));",
    ";",
  ]),
];
