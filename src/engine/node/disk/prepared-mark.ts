/**
 * The file that says when `node init` prepared a store. Every copy of the store could found the cluster,
 * so each may do that only for a while (docs/design/founding.md). The file is inside `store/`, so that it
 * goes wherever the store is copied. Its lines are the time, the machine's boot ID, and the uptime in seconds.
 */
import { uptime } from "node:os";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { EXPIRY_MS } from "../../paxos/founding.ts";
import { bootId } from "../os/process-mark.ts";
import { readText, type SizeLimit } from "../os/read-whole.ts";
import { replaceFile } from "../os/replace-file.ts";

const LIMIT: SizeLimit = { of: "a time", bytesMax: 128 };
const pathIn = (dir: string): string => join(dir, "store", "prepared-at");
const linesIn = async (dir: string): Promise<string[]> =>
  (await readText(pathIn(dir), LIMIT).catch(() => "")).split("\n");

export const markAsPrepared = (dir: string): Promise<void> =>
  replaceFile(pathIn(dir), `${new Date().toISOString()}\n${bootId() ?? ""}\n${uptime()}\n`, 0o644);

/**
 * Infinite without a readable time, as in the directories of earlier releases. Several voters check each
 * other's clocks. A lone voter goes by the uptime, which cannot be set back, and so by the boot it counts from.
 */
export async function preparedAgeMs(dir: string, voterCount: number): Promise<number> {
  const [time = "", boot, upSeconds = ""] = await linesIn(dir);
  const thisBoot = voterCount === 1 ? bootId() : null;
  if (thisBoot !== null && boot !== thisBoot) return Number.POSITIVE_INFINITY;
  const ageMs =
    thisBoot === null
      ? Date.now() - Date.parse(time.trim())
      : (uptime() - Number.parseFloat(upSeconds)) * 1_000;
  return Number.isNaN(ageMs) ? Number.POSITIVE_INFINITY : ageMs;
}

/** Throws NOT_READY for a time that is still to come: then the other copies would become valid. */
export async function renewMark(dir: string): Promise<void> {
  const [time = ""] = await linesIn(dir);
  if (Date.parse(time) - Date.now() >= EXPIRY_MS)
    throw new EngineError(
      "NOT_READY",
      `${dir} was prepared at ${new Date(time).toISOString()}, which is in this machine's future. Correct the wrong clock, and prepare the cluster again if it was that of the preparing machine. If no copy of the directories exists, you may instead delete ${pathIn(dir)} and try again`,
    );
  await markAsPrepared(dir);
}
