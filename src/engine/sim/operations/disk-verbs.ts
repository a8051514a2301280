/**
 * The verbs for the data disks of whole nodes: `node use-disk`, and what happens to a disk on its machine.
 */
import { resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import type { CommandPorts } from "../../operations/ports.ts";
import { DRIVE_ACTIONS, NODE_DIR } from "../host/drives.ts";
import type { S3Scene } from "../s3/scene.ts";
import { sealedIn } from "../s3/stored.ts";
import type { Verb } from "../story/area.ts";
import { nodeAmong } from "../story/words.ts";
import { adminNodeOf } from "./admin-transport.ts";
import { type OperatedScene, runCommand } from "./verbs.ts";

export function* useDisk(ports: CommandPorts, id: string, dir: string): Task<string[]> {
  const asked = { body: { dir } };
  const disk = yield* ports.admin(adminNodeOf(id), "POST /disks/use", ports.timeoutMs, asked);
  return [`${id} uses ${disk.dir}`];
}

export const dataDiskVerbs: readonly Verb<OperatedScene & { readonly s3: S3Scene }>[] = [
  {
    name: "data-disk",
    forms: [`NODE DIR ${DRIVE_ACTIONS.join("|")}`],
    example: "data-disk b /mnt/disk1 list",
    summary: "change a node's [data] dirs, or the disk at one of them; / is its own directory",
    run({ store, operations, s3 }, words) {
      const id = nodeAmong(store.story.nodeIds, words.text("node"));
      const dir = resolve(NODE_DIR, words.text("dir"));
      const action = DRIVE_ACTIONS.find((each) => words.flag(each));
      if (action === undefined) throw words.refuse(`expected ${DRIVE_ACTIONS.join(", ")}`);
      words.done();
      const drive = store.story.world.drivesOf(id).byDir.get(dir);
      if (!action.endsWith("list") && drive === undefined)
        throw new EngineError("NOT_FOUND", `${id} has no disk at ${dir}; \`list\` adds one`);
      const lost = action === "replace" && (drive?.unmounted ?? drive)?.files.chunks;
      if (lost) for (const chunk of sealedIn(lost)) s3.checkers.harm(id, chunk, null, lost);
      operations.watchDrives(id).change(dir, action);
      return [`${id}: ${action} ${dir}; the node checks its disks every second`];
    },
  },
  {
    name: "node use-disk",
    forms: ["NODE DIR [timeout=10s] [start]"],
    example: "node use-disk b /mnt/disk1",
    summary: "use a data disk that was replaced, or that has failed",
    run(scene, words) {
      const [id, dir] = [
        nodeAmong(scene.store.story.nodeIds, words.text("node")),
        words.text("dir"),
      ];
      return runCommand(scene, words, (ports) => useDisk(ports, id, dir));
    },
  },
];
