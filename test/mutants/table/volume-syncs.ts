/** Each sync call of a mirror's journal and checkpoint, removed. */
import type { Edit, Mutant } from "../mutant.ts";

const POWER_CUT = "a power cut at any step";
const KILL = "after a kill at any step";
const FAILED_SYNC = "after any failed sync";

const bug = (name: string, title: string, [file, ...edit]: Edit): Mutant => ({
  name: `volume.${name}`,
  test: ["volume/power-cut.test.ts", title],
  edits: [[`volume/mirror/${file}`, ...edit]],
});

export const volumeSyncMutants: readonly Mutant[] = [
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
    "store",
    "yield* files.sync(segment);",
    ";",
  ]),
  bug("no-state-sync", POWER_CUT, ["state-file", "yield* files.sync(file);", ";"]),
  bug("no-sync-before-checkpoint", POWER_CUT, [
    "checkpoint",
    "«yield* until((done) => journal.sync(done));» const buffer",
    ";",
  ]),
  bug("no-extent-sync", POWER_CUT, [
    "checkpoint",
    "this.unsynced.add(file); if (!host.files",
    "if (!host.files",
  ]),
  bug("no-table-sync", POWER_CUT, ["checkpoint", "this.unsynced.add(table.fileOf(number));", ";"]),
  bug("extent-sync-not-awaited", POWER_CUT, [
    "checkpoint",
    "yield* this.startSync(); «yield* this.syncing;»",
    ";",
  ]),
  bug("no-sync-before-state", POWER_CUT, [
    "checkpoint",
    "«yield* until((done) => journal.sync(done));» const extents",
    ";",
  ]),
  bug("no-sync-after-replay", KILL, ["replay", "yield* files.sync(tail);", ";"]),
  bug("state-not-rewritten", KILL, [
    "store",
    "found !== null && «!(yield* writeState(host.files, folder, found))»",
    "false",
  ]),
  bug("tail-not-rewritten", FAILED_SYNC, [
    "replay",
    "yield* rewrite(files, tail, Math.max(0, synced - segment * segmentBytes));",
    ";",
  ]),
];
