/**
 * The data disks in a seed run of whole nodes. On two nodes, an operator adds, empties and replaces
 * disks, which also fail and are mounted late, while the other parts go on with their faults.
 * - D-bare: no node mistakes a bare mount point for its disk.
 * - D-known: no node forgets a disk that has data.
 */

import type { NodeId } from "../../base/ids.ts";
import { nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import { DATA_FOLDERS } from "../../host/disks.ts";
import type { Task } from "../../host/task.ts";
import type { CommandDeps } from "../../operations/deps.ts";
import { attempt } from "../../operations/tasks.ts";
import { DRIVE_ACTIONS, type Drive, type Drives, NODE_DIR } from "../host/drives.ts";
import type { S3Checkers } from "../s3/checkers.ts";
import { sealedChunksIn } from "../s3/stored.ts";
import type { SeedPart } from "../seeds/seed-run.ts";
import { adminNodeOf } from "./admin-transport.ts";
import type { Operations } from "./operations.ts";
import { hasData } from "./running-disks.ts";

const DIRS = ["/one", "/two"];
const ACTIONS = [...DRIVE_ACTIONS, "list", "mount", "use-disk", "use-disk"] as const;

function checkDrives(id: NodeId, { byDir, known }: Drives): string | null {
  for (const [dir, { mark, unmounted, files }] of byDir) {
    if (unmounted !== null && mark !== null) return `D-bare ${id} has marked the bare ${dir}`;
    if (known.some((each) => each.dir === dir)) continue;
    if (DATA_FOLDERS.some((folder) => hasData((unmounted?.files ?? files)[folder], folder)))
      return `D-known ${id} has forgotten ${dir}, which has data`;
  }
  return null;
}

/** The disks' part of a seed run. It must recover before the other parts do. */
export function diskSeedPart(operations: Operations, checkers: S3Checkers, rng: Prng): SeedPart {
  const { paxos, volumes } = operations.services;
  const { world } = paxos;
  const ids = [...new Set([pickRandom(rng, paxos.nodeIds), pickRandom(rng, paxos.nodeIds)])];
  const restart = (id: NodeId): void => {
    if (volumes.isUp(id)) volumes.kill(id);
    world.startNode(id);
  };
  const use = (id: NodeId, dir: string): unknown =>
    operations.finish(operations.start("use-disk", (deps) => attempt(useDisk(deps, id, dir))));
  /** Declares a disk's data lost to the checkers. Returns false if it may hold the last copy of something. */
  const giveUp = (id: NodeId, { files }: Drive): boolean => {
    const maps = volumes.nodeOf(id)?.maps() ?? [];
    const spare = maps.filter((map) => map.writeQuorum > 1 && volumes.isWhole(map.id));
    if (files.volumes.list("").some((name) => !spare.some((map) => map.name === name)))
      return false;
    const chunks = sealedChunksIn(files.chunks);
    if (chunks.some((chunk) => checkers.wasHarmed({ id: chunk }))) return false;
    return chunks.every((chunk) => checkers.damageCopy(id, chunk, null, files.chunks));
  };
  for (const id of ids) {
    for (const dir of DIRS) operations.watchDrives(id).change(dir, "list");
    if (nextChance(rng, 0.7)) operations.watchDrives(id).change(NODE_DIR, "unlist");
    world.addCheck(() => checkDrives(id, world.drivesOf(id)));
  }
  return {
    act() {
      const id = pickRandom(rng, ids);
      const dir = pickRandom(rng, DIRS);
      const action = pickRandom(rng, ACTIONS);
      const drive = world.drivesOf(id).byDir.get(dir) as Drive;
      // A node cannot notice a missing disk that it has never marked, or has already emptied.
      const isKnown = world.drivesOf(id).known.some((each) => each.dir === dir);
      if (action === "unmount" && (drive.mark === null || !isKnown)) return;
      if (action === "replace" && !giveUp(id, drive.unmounted ?? drive)) return;
      world.trace.say(`fault: ${action} ${dir} of ${id}`);
      if (action !== "use-disk") operations.watchDrives(id).change(dir, action);
      // A paused node might take the request much later, when the disk is not mounted.
      else if (drive.unmounted === null && !world.node(id).paused) use(id, dir);
      if (nextChance(rng, 0.2)) restart(id);
    },
    recover() {
      world.crashPoints.clear();
      for (const id of ids) {
        for (const dir of DIRS) operations.watchDrives(id).change(dir, "mount");
        for (const dir of [NODE_DIR, ...DIRS]) operations.watchDrives(id).change(dir, "list");
        restart(id);
        for (const dir of DIRS) use(id, dir);
      }
      return null;
    },
  };
}

export function* useDisk(deps: CommandDeps, id: string, dir: string): Task<string[]> {
  const request = { body: { dir } };
  const disk = yield* deps.admin(adminNodeOf(id), "POST /disks/use", deps.timeoutMs, request);
  return [`${id} uses ${disk.dir}`];
}
