/**
 * The patterns of a bucket policy: text with the wildcards `*` and `?`.
 */

export type Matcher = (text: string) => boolean;

/** An escaped wildcard is a lone surrogate in a pattern, since no request can contain one. */
export const literalOf = (char: string): string => ({ "*": "\udc2a", "?": "\udc3f" })[char] ?? char;

/** Stands for a variable that has no value. It is a lone surrogate too, and so matches nothing. */
export const NO_MATCH = "\udc00";

/** Turns the escaped wildcards of a pattern into the characters that they match. */
export const plainTextOf = (pattern: string): string =>
  pattern.isWellFormed() ? pattern : pattern.replace(/\u{dc2a}/gu, "*").replace(/\u{dc3f}/gu, "?");

/** The text with which all matches begin, if the pattern's only wildcard is a final star. */
export const prefixOf = (pattern: string): string | null =>
  /^[^*?]*\*$/.test(pattern) ? plainTextOf(pattern.slice(0, -1)) : null;

/** Compiles a pattern that never backtracks: each piece between stars is taken where it first fits. */
export function wildcard(pattern: string): Matcher {
  const plain = plainTextOf(pattern);
  if (!/[*?]/.test(pattern)) return (text) => text === plain;
  const start = prefixOf(pattern);
  if (start !== null) return (text) => text.startsWith(start);
  const pieces = pattern.split(/\*+/).map((piece, at, all) => {
    const source = piece
      .split("?")
      .map((part) => plainTextOf(part).replace(/[\\^$.*?+()[\]{}|/]/g, "\\$&"))
      .join(".");
    const isLast = at === all.length - 1;
    if (at === 0) return new RegExp(isLast ? `${source}$` : source, "suy");
    return new RegExp(isLast && source !== "" ? `${source}$` : source, "sug");
  });
  return (text) => {
    let from = 0;
    for (const piece of pieces) {
      piece.lastIndex = from;
      if (!piece.test(text)) return false;
      from = piece.lastIndex;
    }
    return true;
  };
}

/** Counts a pattern's characters after its first star. They determine the cost of a match. */
export const lengthAfterStar = (pattern: string): number =>
  pattern.replace(/^[^*]*/, "").replaceAll("*", "").length;
