/** Bugs that let a node work with one that is below the release floor. */
import type { Mutant } from "../mutant.ts";

export const floorMutants: readonly Mutant[] = [
  {
    name: "floor.serves-ungreeted",
    test: ["wire/greeting", "without a greeting"],
    edits: [["else if («!connection.isGreeted»)", "false"]],
  },
  {
    name: "floor.serves-later-release",
    test: ["wire/greeting", "the greeting decides"],
    edits: [["if («RELEASE_FORMAT < floor»)", "false"]],
  },
  {
    name: "floor.greeted-by-older",
    test: ["wire/greeting", "the greeting decides"],
    edits: [["if («release < FLOOR_FORMAT») return belowFloorError(caller);", "false"]],
  },
];
