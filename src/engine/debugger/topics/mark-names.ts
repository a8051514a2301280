/**
 * The marks that a simulated world can reach, so that a breakpoint on a misspelt one is refused.
 */
import { MARKS } from "./marks.ts";

/** The marks with these prefixes, or else all of them. */
export function markNames(prefixes?: readonly string[]): string[] {
  const names = Object.keys(MARKS);
  if (prefixes === undefined) return names;
  return prefixes.flatMap((prefix) => names.filter((name) => name.startsWith(`${prefix}.`)));
}
