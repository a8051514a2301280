/**
 * Reads a place in a bucket as a person types it, for the command line and the console.
 */
import { EngineError } from "../../base/errors.ts";

/** The prefix of a folder. `2026` means the keys that begin with `2026/`, and so not `2026-old`. */
export const folderPrefixOf = (name: string): string =>
  name === "" || name.endsWith("/") ? name : `${name}/`;

/** The prefix that a typed place covers. A name is a folder unless it ends in `*`, and `*` alone is the whole bucket. */
export const placePrefixOf = (typed: string): string =>
  typed.endsWith("*") ? typed.slice(0, -1) : folderPrefixOf(typed);

/** Why no usual key begins with this prefix, or null. */
export function oddityOf(prefix: string): string | null {
  const folders = prefix.split("/");
  const last = folders.pop() ?? "";
  if (prefix.startsWith("/")) return "its prefix begins with a slash";
  if (prefix.includes("*")) return "a prefix has no wildcard but the * at its end";
  if (folders.some((name) => name.trim() !== name) || last.trimStart() !== last)
    return "a name in its prefix begins or ends with white space";
  const hasOddFolder = folders.some((name) => ["", ".", ".."].includes(name));
  return hasOddFolder ? "its prefix has a folder without a name, or one called . or .." : null;
}

/**
 * Throws USAGE for a typed place that covers no object, and is a file's name or is written as no folder
 * is. A folder that does not exist yet passes. `firstKey` finds the first key that has a prefix.
 */
export async function checkPlace(
  typed: string,
  firstKey: (prefix: string) => Promise<string | null>,
): Promise<void> {
  const prefix = placePrefixOf(typed);
  const oddity = oddityOf(prefix);
  const isFile = prefix === `${typed}/` && (await firstKey(typed)) === typed;
  if ((oddity === null && !isFile) || (await firstKey(prefix)) !== null) return;
  const why = isFile
    ? `it is a file, and a place is a folder. ${JSON.stringify(`${typed}*`)} covers every name that begins like it`
    : oddity;
  throw new EngineError("USAGE", `The place ${JSON.stringify(typed)} covers nothing: ${why}.`);
}
