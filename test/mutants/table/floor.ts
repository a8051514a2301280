/** Bugs that let a node work with one that is below the release floor. */
import type { Mutant } from "../mutant.ts";

const SIMULATED = ["operations/floor", "a simulated peer"] as const;

export const floorMutants: readonly Mutant[] = [
  {
    name: "floor.verdict-outlives-links",
    test: SIMULATED,
    edits: [["--linked.linkCount === 0", "false"]],
  },
  {
    name: "floor.any-release",
    test: SIMULATED,
    edits: [['if («release < FLOOR_FORMAT») return "older";', "false"]],
  },
  {
    name: "floor.sends-early",
    test: ["wire/floor", "sends nothing"],
    edits: [["if (floor !== undefined) channel.holdOutput();", ""]],
  },
  {
    name: "floor.serves-early",
    test: ["wire/floor", "serves no request"],
    edits: [["if (refusal !== null) return connection.channel.fail(refusal);", ""]],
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
