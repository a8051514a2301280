/** A cluster on a small file system of its own. */
import { mkdirSync } from "node:fs";
import { COMPILED, UpBench } from "../node/up-bench.ts";

export const UNSHARE = ["unshare", "--mount", "--map-root-user"];
export const canMount =
  Bun.spawnSync([...UNSHARE, "mount", "-t", "tmpfs", "none", "/mnt"]).exitCode === 0;

/** Its commands each run in a mount namespace, where the data directory is a small file system. */
export async function onSmallDisk(mib: number): Promise<UpBench> {
  const script = `mount -t tmpfs -o size=${mib}m none "$3" && exec "$0" "$@"`;
  const bench = await UpBench.open([...UNSHARE, "sh", "-c", script, ...COMPILED]);
  mkdirSync(bench.data);
  return bench;
}
