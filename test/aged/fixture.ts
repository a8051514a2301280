/** Makes the data directory of an aged cluster, which `cairn up --data` can run. */
import { join } from "node:path";
import { UNSHARE } from "../faults/small-disk.ts";

/** Creates `target`. The scale multiplies the amounts in `history.ts`. It needs `canMount`. */
export async function makeAgedCluster(target: string, scale = 1): Promise<void> {
  const words = [process.execPath, join(import.meta.dir, "history.ts"), target, `${scale}`];
  const child = Bun.spawn([...UNSHARE, ...words], { stdio: ["ignore", "inherit", "inherit"] });
  if ((await child.exited) !== 0) throw new Error("the cluster could not be aged");
}
