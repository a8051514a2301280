/**
 * The verbs for the data disks of whole nodes: `node use-disk`, and what happens to a disk on its machine.
 */

import { EngineError } from "../../base/errors.ts";
import { DRIVE_ACTIONS, isOwnDir } from "../../sim/host/drives.ts";
import { useDisk } from "../../sim/operations/disk-part.ts";
import type { S3Sim } from "../../sim/s3/simulation.ts";
import { sealedChunksIn } from "../../sim/s3/stored.ts";
import { nodeAmong } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import { type OperatorSim, runCommand } from "./verbs.ts";

export const dataDiskVerbs: readonly Verb<OperatorSim & { readonly s3: S3Sim }>[] = [
  {
    name: "data-disk",
    usages: [`NODE DIR ${DRIVE_ACTIONS.join("|")}`],
    example: "data-disk b /mnt/disk1 list",
    summary: "change a node's [data] dirs, or the disk at one of them; / is its own directory",
    run({ store, operations, s3 }, words) {
      const id = nodeAmong(store.scenario.nodeIds, words.text("node"));
      const drives = store.scenario.world.drivesOf(id);
      const dir = drives.dirOf(words.text("dir"));
      const action = DRIVE_ACTIONS.find((each) => words.flag(each));
      if (action === undefined) throw words.refuse(`expected ${DRIVE_ACTIONS.join(", ")}`);
      words.done();
      const drive = drives.byDir.get(dir);
      const needsDrive = action !== "list" && !(action === "unlist" && isOwnDir(dir));
      if (needsDrive && drive === undefined)
        throw new EngineError("NOT_FOUND", `${id} has no disk at ${dir}; \`list\` adds one`);
      const { dirs, useOwnDir } = drives.config;
      const leavesNone = isOwnDir(dir) ? dirs.length === 0 : !useOwnDir && dirs.join() === dir;
      if (action === "unlist" && leavesNone)
        store.world.trace.report(
          "BAD_CONFIG",
          `${id} would have no disk for its data: first list another, or its own directory /`,
        );
      const lost = action === "replace" && (drive?.unmounted ?? drive)?.files.chunks;
      if (lost)
        for (const chunk of sealedChunksIn(lost)) s3.checkers.damageCopy(id, chunk, null, lost);
      operations.watchDrives(id).change(dir, action);
      return [`${id}: ${action} ${dir}; the node checks its disks every second`];
    },
  },
  {
    name: "node use-disk",
    usages: ["NODE DIR [timeout=10s] [start]"],
    example: "node use-disk b /mnt/disk1",
    summary: "use a data disk that was replaced, or that has failed",
    run(sim, words) {
      const { world, nodeIds } = sim.store.scenario;
      const id = nodeAmong(nodeIds, words.text("node"));
      const typed = words.text("dir");
      const dir = typed.startsWith("/") ? world.drivesOf(id).dirOf(typed) : typed;
      return runCommand(sim, words, (deps) => useDisk(deps, id, dir));
    },
  },
];
