/**
 * Which mirrors a node's directory holds, for the commands that work on a stopped node.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { VOLUME_NAME } from "../../engine/volume/map.ts";

/** The names of the mirrors in a node's directory, separated by commas; null if it has none. */
export function mirrorNamesIn(dir: string): string | null {
  try {
    return (
      readdirSync(join(dir, "volumes"))
        .filter((name) => VOLUME_NAME.test(name))
        .sort()
        .join(", ") || null
    );
  } catch {
    return null;
  }
}
