/**
 * Reads a place in a bucket as a person types it, for the command line and the console.
 */

/** The prefix of a folder. `2026` means the keys that begin with `2026/`, and so not `2026-old`. */
export const folderPrefixOf = (name: string): string =>
  name === "" || name.endsWith("/") ? name : `${name}/`;

/** The prefix that a typed place covers. A name is a folder unless it ends in `*`, and `*` alone is the whole bucket. */
export const placePrefixOf = (typed: string): string =>
  typed.endsWith("*") ? typed.slice(0, -1) : folderPrefixOf(typed);
