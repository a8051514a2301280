/**
 * Chooses the directory of `cairn server`, which the command line and MinIO's variables may both
 * name (docs/reference/server.md). MinIO follows the variable, and Cairn 0.6.0 followed the command
 * line. Either may therefore be a leftover that leads outside a container's volume.
 */

import { existsSync, statSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { CONFIG_FILE } from "../config/config.ts";
import { CLUSTER_FILE, RESTORE_FOLDER } from "../directory/cluster-folder.ts";
import { DEFAULT_NODE_NAME } from "./single.ts";

/** The first of these that is set counts. */
const DRIVE_VARIABLES = ["MINIO_ARGS", "MINIO_VOLUMES", "MINIO_ENDPOINTS"];
/** How far a directory has been prepared to keep a node's data. */
const PREPARED = { absent: 0, exists: 1, mounted: 2, holdsNode: 3 } as const;

/** Returns the node's directory, and warns of one that is passed over. Throws USAGE or BAD_OPTION. */
export function chosenDir(
  typed: readonly string[],
  env: Readonly<Record<string, string | undefined>>,
  warnings: string[],
): string {
  const name = DRIVE_VARIABLES.find((each) => env[each]);
  if (name === undefined && typed.length === 0)
    throw new EngineError("USAGE", "name a directory, on the command line or in MINIO_VOLUMES");
  if (name === undefined) return onlyDirOf(typed, "");
  const drives = env[name]?.match(/\S+/g) ?? [];
  const given = isOneDrive(typed) ? nodeDirIn(typed[0]) : null;
  if (given === null) return onlyDirOf(drives, ` in ${name}`);
  if (isOneDrive(drives) && resolve(nodeDirIn(drives[0])) === resolve(given)) return given;
  if (preparationOf(given) === PREPARED.holdsNode) {
    warnings.push(`${name} has no effect, since ${given} already holds a node`);
    return given;
  }
  const named = onlyDirOf(drives, ` in ${name}`);
  if (preparationOf(named) >= Math.max(preparationOf(given), PREPARED.exists)) {
    warnings.push(`the data is stored in ${named}, which ${name} names, and not in ${given}`);
    return named;
  }
  const reason = existsSync(named) ? "is not on a mounted volume" : "does not exist";
  warnings.push(`${name} has no effect, since ${named} ${reason}: the data is stored in ${given}`);
  return given;
}

function isOneDrive(drives: readonly string[]): drives is readonly [string] {
  return drives.length === 1 && !/^$|\{.*\.\..*\}|^https?:/.test(drives[0] ?? "");
}

function onlyDirOf(drives: readonly string[], where: string): string {
  if (isOneDrive(drives)) return nodeDirIn(drives[0]);
  throw new EngineError(
    "BAD_OPTION",
    `expected one drive${where}, got "${drives.join(" ")}": for several, see docs/deployment.md`,
  );
}

function preparationOf(dir: string): number {
  if (existsSync(join(dir, CONFIG_FILE))) return PREPARED.holdsNode;
  let nearest = resolve(dir);
  while (!existsSync(nearest)) nearest = dirname(nearest);
  if (statSync(nearest).dev !== statSync("/").dev) return PREPARED.mounted;
  return existsSync(dir) ? PREPARED.exists : PREPARED.absent;
}

/** Returns the node's directory on a MinIO-style drive: the drive, or the subfolder that a restore created. */
function nodeDirIn(drive: string): string {
  const has = (name: string): boolean => existsSync(join(drive, name));
  const isTaken = [CONFIG_FILE, CLUSTER_FILE, RESTORE_FOLDER].some(has);
  return !isTaken && has(join(DEFAULT_NODE_NAME, CONFIG_FILE))
    ? join(drive, DEFAULT_NODE_NAME)
    : drive;
}
