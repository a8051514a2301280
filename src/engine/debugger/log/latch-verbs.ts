/**
 * The verbs that show, set and clear the latch, a halt of the signer that is kept on disk.
 */
import { latchFile, readLatch } from "../../log/merge/files.ts";
import { planUnlatch } from "../../operations/log/unlatch.ts";
import { applyFlush } from "../../sim/world/disk.ts";
import type { Verb } from "../verbs/area.ts";
import { findNodeInRole, type MergeSim } from "./verbs.ts";

export const latchVerbs: readonly Verb<MergeSim>[] = [
  {
    name: "latch",
    usages: ["[WHY]"],
    example: 'latch "disk replaced, to be looked at"',
    summary: "show why the signer halted; with a reason, halt it by hand",
    run({ scenario }, words) {
      const why = words.rest().join(" ");
      const config = scenario.config(scenario.primary);
      if (why !== "") {
        scenario.checkers.doubtful = true;
        const file = latchFile(config, {
          code: "FAILED",
          detail: why,
          timeMs: scenario.timeMs(scenario.primary),
        });
        scenario.world.changeDisk(scenario.primary, (disk) => applyFlush(disk, file));
      }
      const latch = readLatch(scenario.snapOf(scenario.primary), config);
      if (latch.kind === "missing") return [`${scenario.primary}: nothing is latched`];
      return [
        `${scenario.primary}: latched, ${latch.kind === "ok" ? `${latch.value.code}: ${latch.value.detail}` : latch.why}`,
      ];
    },
  },
  {
    name: "unlatch",
    usages: ["[DIR]"],
    example: "unlatch",
    summary:
      "clear the halt so that queue and dist run again, like `merge unlatch --yes`; a former primary is named by itself or by its directory",
    run({ scenario }, words) {
      const name = words
        .optional("dir")
        ?.split("/")
        .findLast((part) => part !== "");
      const id = findNodeInRole(scenario.nodesByRole, name ?? scenario.primary, "node");
      words.done();
      const config = scenario.config(id);
      const rename = planUnlatch(scenario.snapOf(id), config).file;
      scenario.world.changeDisk(id, (disk) => applyFlush(disk, rename));
      return [`${id}: the latch is lifted`];
    },
  },
];
