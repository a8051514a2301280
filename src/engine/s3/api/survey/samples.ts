/**
 * Finds a few keys that stand for all keys of a place: one for each way in which the patterns of the
 * policies and grants can match there. The evaluator then judges those keys as it judges any request.
 */

import { literalOf, NO_MATCH, plainTextOf, prefixOf } from "../../policy/patterns.ts";
import { KEPT_FOLDER } from "../access/kept-names.ts";

export const SAMPLE_COUNT_MAX = 2_000;
/** Stands for a wildcard in a sample. No pattern is likely to name this character. */
const FILLER = "\ufffc";

/** `BUCKET/KEY`, and the pattern that it stands for. */
export type Sample = { readonly path: string; readonly where: string };

export const patternOf = (text: string): string => text.replace(/[*?]/g, literalOf);
const textOf = (pattern: string): string => plainTextOf(pattern.replace(/[*?]/g, FILLER));

/** The ends of a pattern that may remain once it has matched `start`. */
function remaindersOf(pattern: string, start: string): string[] {
  const signs = Array.from(pattern);
  const withEmptyStars = (positions: Set<number>): Set<number> => {
    for (const at of positions) if (signs[at] === "*") positions.add(at + 1);
    return positions;
  };
  let positions = withEmptyStars(new Set([0]));
  for (const char of start) {
    const [next, literal] = [new Set<number>(), literalOf(char)];
    for (const at of positions)
      if (signs[at] === "*") next.add(at);
      else if (signs[at] === "?" || signs[at] === literal) next.add(at + 1);
    if (next.size === 0) return [];
    positions = withEmptyStars(next);
  }
  // What follows a star is covered by the remainder that begins with it.
  const rests = [...positions].filter((at) => signs[at - 1] !== "*");
  return rests.map((at) => signs.slice(at).join(""));
}

/** The patterns for the texts that begin like `stem` and match `pattern`. */
function narrowed(stem: string, pattern: string): string[] {
  const start = textOf(stem);
  const prefix = prefixOf(pattern);
  if (prefix !== null) return prefix.startsWith(start) ? [`${patternOf(prefix)}*`] : [];
  return remaindersOf(pattern, start).map((rest) => stem + rest);
}

/** Samples of the paths that begin with `start`, the widest first. There may be `SAMPLE_COUNT_MAX` or more. */
export function samplesOf(start: string, patterns: readonly string[]): Sample[] {
  const usable = [...new Set(patterns)].filter((pattern) => !pattern.includes(NO_MATCH));
  const found = new Set([`${patternOf(start)}*`]);
  const add = (stem: string, among: readonly string[]): void => {
    for (const pattern of among) for (const each of narrowed(stem, pattern)) found.add(each);
  };
  add(patternOf(start), usable);
  // A kept object is also judged by its former name.
  const at = start.indexOf(`/${KEPT_FOLDER}`) + 1;
  if (at > 0)
    for (const { where } of samplesOf(start.replace(`/${KEPT_FOLDER}`, "/"), usable))
      found.add(where.slice(0, at) + KEPT_FOLDER + where.slice(at));
  // Two prefixes overlap only if one has the other. Other patterns can overlap anything.
  const inner = usable.filter((pattern) => /\?|\*./s.test(pattern));
  for (const each of inner.length === 0 ? [] : [...found])
    if (each.endsWith("*") && found.size < SAMPLE_COUNT_MAX) add(each.slice(0, -1), inner);
  return Array.from(found, (pattern) => ({ path: textOf(pattern), where: plainTextOf(pattern) }))
    .sort((a, b) => a.where.length - b.where.length)
    .slice(0, SAMPLE_COUNT_MAX);
}
