/**
 * The verbs that show, set and clear the latch, a halt of the signer that is kept on disk.
 */
import { latchFile, readLatch } from "../../log/merge/files.ts";
import { unlatching } from "../../operations/log/unlatch.ts";
import type { Verb } from "../story/area.ts";
import { applyFlush } from "../world/disk.ts";
import { type MergeScene, member } from "./verbs.ts";

export const latchVerbs: readonly Verb<MergeScene>[] = [
  {
    name: "latch",
    forms: ["[WHY]"],
    example: 'latch "disk replaced, to be looked at"',
    summary: "show why the signer halted; with a reason, halt it by hand",
    run({ story }, words) {
      const why = words.rest().join(" ");
      const config = story.config(story.primary);
      if (why !== "") {
        story.checkers.doubtful = true;
        const file = latchFile(config, {
          code: "FAILED",
          detail: why,
          timeMs: story.timeMs(story.primary),
        });
        story.world.changeDisk(story.primary, (disk) => applyFlush(disk, file));
      }
      const latch = readLatch(story.snapOf(story.primary), config);
      if (latch.kind === "missing") return [`${story.primary}: nothing is latched`];
      return [
        `${story.primary}: latched, ${latch.kind === "ok" ? `${latch.value.code}: ${latch.value.detail}` : latch.why}`,
      ];
    },
  },
  {
    name: "unlatch",
    forms: ["[DIR]"],
    example: "unlatch",
    summary:
      "clear the halt so that queue and dist run again, like `merge unlatch --yes`; a former primary is named by itself or by its directory",
    run({ story }, words) {
      const name = words
        .optional("dir")
        ?.split("/")
        .findLast((part) => part !== "");
      const id = member(story.nodesByRole, name ?? story.primary, "node");
      words.done();
      const config = story.config(id);
      const rename = unlatching(story.snapOf(id), config).file;
      story.world.changeDisk(id, (disk) => applyFlush(disk, rename));
      return [`${id}: the latch is lifted`];
    },
  },
];
