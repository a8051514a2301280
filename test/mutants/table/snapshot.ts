/** Deliberate bugs in snapshots. */
import type { EditInFile, Mutant } from "../mutant.ts";

const bySeed = (name: string, [file, ...edit]: EditInFile): Mutant => ({
  name: `snapshot.${name}`,
  area: "snapshot",
  edits: [[`volume/${file}`, ...edit]],
});

const byTestIn =
  (test: string) =>
  (name: string, title: string, [file, ...edit]: EditInFile): Mutant => ({
    name: `snapshot.${name}`,
    test: [`sim/${test}`, title],
    edits: [[`volume/${file}`, ...edit]],
  });
const byTest = byTestIn("volume-snapshots");
const byChangesTest = byTestIn("volume-changes");
const bySpaceTest = byTestIn("volume-space");
const byScheduleTest = byTestIn("volume-schedule");

export const snapshotMutants: readonly Mutant[] = [
  byScheduleTest("schedule-deletes-any", "never touches a user's", [
    "layers/schedule",
    "readySnapshots(map).filter(({ id }) => «isScheduledId(id)»)",
    "id > 0",
  ]),
  byScheduleTest("schedule-forgets-its-last", "new owners keep the pace", [
    "layers/scheduler",
    "lastSnapshotAgeMs(map, host.timeMs())",
    "null",
  ]),
  byScheduleTest("schedule-trusts-the-future", "owners that alternate", [
    "layers/schedule",
    "ageMs >= -AHEAD_MS_MAX",
    "true",
  ]),
  byScheduleTest("schedule-fills-the-disk", "nearly full disk", [
    "layers/scheduler",
    "full !== undefined",
    "false",
  ]),
  byScheduleTest("schedule-ignores-readers", "read without an export", [
    "layers/scheduler",
    "this.readMs.has(id)",
    "false",
  ]),
  byScheduleTest("schedule-ignores-idle-readers", "export is open", [
    "layers/snapshot-disk",
    "isScheduledId(snapshot)",
    "false",
  ]),
  byScheduleTest("new-owner-ignores-readers", "export is open", [
    "layers/scheduler",
    "host.monotonicMs() - startedMs < READ_HOLD_MS",
    "false",
  ]),
  byScheduleTest("clone-stops-schedule", "with a clone stays", [
    "layers/scheduler",
    "clonesOf(node.maps(), map.id, id).length > 0",
    "false",
  ]),
  byTest("copy-beats-client", "beats the copy", ["layers/mover", "() => «isWanted(copy)»", "true"]),
  byTest("trim-before-flush", "is trimmed only after", [
    "layers/mover",
    "length === 0) return; «yield* flushAll(this.owner);»",
    ";",
  ]),
  byTest("trim-under-read", "has located its block", [
    "layers/mover",
    "«yield* this.owner.views.drained();» for",
    ";",
  ]),
  byTest("ready-before-flush", "is listed only once", [
    "layers/changing",
    "false) return; «yield* flushAll(owner);»",
    ";",
  ]),
  byTest("shared-area-trimmed", "goes on with a merge", [
    "layers/cleanup",
    "!isShared(pair.lower)",
    "true",
  ]),
  byTest("merge-under-read", "of the deleted snapshot", [
    "layers/cleanup",
    "this.drained !== tree",
    "false",
  ]),
  byTest("taken-again", "a late repeat", ["layers/commands", "tree.spent.includes(id)", "false"]),
  bySpaceTest("flatten-ignores-room", "does not fit is refused", [
    "layers/flatten",
    "«full.length === 0» && this.mover",
    "true",
  ]),
  byTestIn("volume-evidence")("unfinished-is-assigned", "no assignment and no claim", [
    "assignment/operator",
    "command.attachment !== null",
    "false",
  ]),
  byTestIn("volume-evidence")("unfinished-is-claimed", "no assignment and no claim", [
    "operator/operator",
    "asked.claim != null",
    "false",
  ]),
  bySeed("window-overlooked", ["layers/views", "const newer = «window.runsIn(range)»", "[]"]),
  bySeed("flatten-overwrites", [
    "layers/flatten",
    "pieces.filter(({ layer }) => «layer === null»)",
    "true",
  ]),
  byTest("clone-loses-snapshot", "Paxos refuses", [
    "service",
    "return «leavesClone(found, body.map, view)»",
    "false",
  ]),
  byTest("clone-loses-volume", "Paxos refuses", [
    "service",
    "clonesOf(allMaps(view), found.id).length > 0",
    "false",
  ]),
  byTest("clone-of-nothing", "Paxos refuses", ["service", "!hasOrigin(body.map, view)", "false"]),
  byTest("old-map-trusted", "a map from before", [
    "layers/record",
    "found.tree.serial > tree.serial",
    "false",
  ]),
  byTest("record-on-full-disk", "the disks are full", [
    "owner/writes",
    "owner.quorumOf(freeBytesOfPeer) <= 0",
    "false",
  ]),
  byTest("clone-untouched", "no inherited block for a hole", [
    "layers/views",
    "return «!this.mayInherit(range)» &&",
    "true",
  ]),
  byTest("recovery-keeps-branch", "no earlier mark stands", [
    "layers/record",
    "branch: «host.random()»",
    "found.tree.branch",
  ]),
  byTest("rollback-unnoticed", "a rollback is refused", [
    "layers/commands",
    "gateways.supersede();",
    ";",
  ]),
  byChangesTest("stamp-trusted", "abandoned for a copy", [
    "layers/descent",
    "!isOfThisHistory",
    "false",
  ]),
  byChangesTest("id-before-content", "two histories complete", [
    "layers/changing",
    "finalSnapshotId(found, «state.host.random()»)",
    "found.id",
  ]),
  byChangesTest("recovered-trusted", "also in a clone", [
    "layers/record",
    "«isForced» ? flagRecovered",
    "false",
  ]),
  byChangesTest("foreign-mirror-trusted", "was not put back", [
    "owner/resync",
    "hasLaterBlocks && (yield* this.hasForeignBlocks())",
    "false",
  ]),
  byChangesTest("foreign-prefix-trusted", "seems to cover", [
    "owner/resync",
    "survivingStamp(owner.map, known)",
    "LAST_STAMP",
  ]),
  byChangesTest("foreign-content-trusted", "under the same stamp", [
    "owner/resync-rules",
    "sumAt(held, index) !== sumAt(source, index)",
    "false",
  ]),
  byChangesTest("dropped-extent-trusted", "gets back the snapshot", [
    "mirror/attachment",
    "compareStamps(store.table.forgottenAt, base) > 0",
    "false",
  ]),
  byChangesTest("mirror-ahead-trusted", "never made", [
    "owner/histories",
    "if (top.seq > window.newest) return «true»",
    "false",
  ]),
  bySpaceTest("head-moves-without-room", "the same overwrites", [
    "layers/cleanup",
    "|| «mustStay» ||",
    "false",
  ]),
  bySpaceTest("forgotten-trims-missed", "whose trims are forgotten", [
    "owner/resync",
    "yield* this.trimDead();",
    ";",
  ]),
  bySpaceTest("flat-before-durable", "once the copies are durable", [
    "layers/flatten",
    "yield* this.mover.settle();",
    ";",
  ]),
];
