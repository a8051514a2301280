/** Deliberate bugs that cost an entry with a receipt one of its copies. */
import type { Edit, Mutant } from "../mutant.ts";

const ID_OF_THE_DISK: Edit = [
  'beginNumbering(state, «state.config.boot ?? ""»)',
  "readCounters(snap, state.config).born",
];
const SETTLES_UNLISTED: Edit = ["if (settledSeq > «state.listedSeq») {", "state.storedSeq"];
const ADOPTS_LATE: Edit = ['"kept" && («isLeaving» ||', "false"];

export const entryCopyMutants: readonly Mutant[] = [
  {
    name: "copies.old-disk-keeps-its-numbers",
    area: "merge",
    edits: [ID_OF_THE_DISK, SETTLES_UNLISTED],
  },
  {
    name: "copies.old-disk-keeps-its-numbers-among-nodes",
    area: "intake",
    edits: [ID_OF_THE_DISK, SETTLES_UNLISTED],
  },
  {
    name: "copies.removal-ignores-spares",
    area: "intake",
    edits: [["spares !== null && «spares.first <= lastSpare»", "false"], ADOPTS_LATE],
  },
  {
    name: "copies.stopped-node-removed-at-once",
    area: "intake",
    edits: [['for (const other of «runningWith("storage")»)', "[]"]],
  },
  {
    name: "copies.leaving-node-takes-copies",
    area: "intake",
    edits: [["ofCopies: «hasOthers» ? no : null", "false"]],
  },
  {
    name: "copies.second-start-hides-old-disk",
    test: ["log/merge/numbering", "a second start"],
    edits: [ID_OF_THE_DISK],
  },
  {
    name: "copies.unlisted-entries-settled",
    test: ["log/merge/numbering", "takes a used number"],
    edits: [SETTLES_UNLISTED],
  },
  {
    name: "copies.gap-counts-as-listed",
    test: ["log/merge/numbering", "from its old cursor"],
    edits: [["if («from <= state.listedSeq»)", "true"]],
  },
  {
    name: "copies.relisted-under-old-id",
    test: ["log/merge/numbering", "only listed"],
    edits: [["«body.fromSeq > state.storedSeq» ? [renumber", "false"]],
  },
  {
    name: "copies.copy-in-flight-acknowledged",
    test: ["log/merge/leaving", "in flight"],
    edits: [['«leave?.ofCopies» ?? { kind: "storage.kept"', "null"]],
  },
  {
    name: "copies.add-in-flight-acknowledged",
    test: ["log/merge/leaving", "in flight"],
    edits: [
      ["if («leave !== null») effects.push", "false"],
      ["«leave === null» ? group :", "true"],
    ],
  },
  {
    name: "copies.open-node-counted",
    test: ["log/merge/leaving", "the command waits"],
    edits: [["id === leaving && «!isClosed»", "false"]],
  },
  {
    name: "copies.removed-node-takes-copies",
    test: ["log/merge/leaving", "pass over a node"],
    edits: [["«anyMemberOf(map, id) !== null» && !settingsOf", "true"]],
  },
];
