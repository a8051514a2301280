/**
 * Finds the node that is installed on this machine, for a command that is given no cluster.
 */

import { access, constants } from "node:fs/promises";
import { join } from "node:path";
import { EngineError } from "../base/errors.ts";
import { CONFIG_LIMIT, readText } from "../node/os/read-whole.ts";
import { DEFAULT_DIR, UNIT_PATH } from "../operations/install/choices.ts";

const problemWith = (path: string): Promise<string | null> =>
  access(path, constants.R_OK).then(
    () => null,
    ({ code = "" }: NodeJS.ErrnoException) => code,
  );

/** Returns the directory of this machine's node. Throws NOT_FOUND, which says what stands in the way. */
export async function localNodeDir(): Promise<string> {
  const unit = await readText(UNIT_PATH, CONFIG_LIMIT).catch(() => "");
  const dir = /^ExecStart=.* --dir (\/\S+)/m.exec(unit)?.[1] ?? DEFAULT_DIR;
  const problem = await problemWith(join(dir, "config.toml"));
  if (problem === null) return dir;
  const why =
    problem === "EACCES"
      ? `only root may use the node in ${dir}: use sudo, or \`cairn login localhost\``
      : (await problemWith(join(dir, "identity"))) === null
        ? `the node in ${dir} has not joined a cluster yet: \`journalctl -u cairn\` says what it waits for`
        : "no `cairn up` is running here: run `cairn login HOST`, or name a cluster with --cluster or CAIRN_CLUSTER";
  throw new EngineError("NOT_FOUND", why);
}
