/**
 * Lays out details as indented lines, either whole or folded to fit one screen. A folded list keeps its
 * first items, each on one line. A `…` marks every place where something is left out.
 */
import type { Detail } from "../../base/run-page.ts";
import { plainText } from "./why.ts";

const INDENT = "  ";
/** The lengths of lists to try, longest first. At the first, items are not yet cut to one line. */
const OPEN_ITEMS_MAX = 17;
const LIST_LENGTHS = [OPEN_ITEMS_MAX, 16, 12, 10, 8, 6, 5, 4, 3, 2, 1, 0];
const LONG_HEX = /\b([\da-f]{8})[\da-f]{8,}\b/g;

type Layout = { readonly columns: number; readonly itemsMax: number; readonly isFolded: boolean };

/** Cuts a text to a length, between two characters. */
export function cutText(text: string, lengthMax: number): string {
  const characters = [...text];
  if (characters.length <= lengthMax) return text;
  return `${characters
    .slice(0, lengthMax - 1)
    .join("")
    .trimEnd()}…`;
}

export const wholeLines = (details: readonly Detail[], columns: number): string[] =>
  details.flatMap((detail) =>
    linesOf(detail, "", { columns, itemsMax: Number.POSITIVE_INFINITY, isFolded: false }),
  );

/** The details in at most `countMax` lines, with lists as long as that allows. */
export function foldedLines(
  details: readonly Detail[],
  columns: number,
  countMax: number,
): string[] {
  let lines: string[] = [];
  for (const itemsMax of LIST_LENGTHS) {
    lines = details.flatMap((detail) => linesOf(detail, "", { columns, itemsMax, isFolded: true }));
    if (lines.length <= countMax) return lines;
  }
  return [...lines.slice(0, countMax - 1), `… ${lines.length - countMax + 1} more lines`];
}

function linesOf(detail: Detail, indent: string, layout: Layout, isItem = false): string[] {
  const { items = [], isList = false } = detail;
  const isOneLine = isItem && layout.itemsMax < OPEN_ITEMS_MAX;
  const own = ownLines(
    isOneLine ? { text: flatText(detail, layout.columns) } : detail,
    indent,
    layout,
  );
  if (isOneLine) return own;
  // One item takes no more room than the line that would count it.
  const shown =
    isList && items.length > layout.itemsMax + 1 ? items.slice(0, layout.itemsMax) : items;
  const inner = indent + INDENT;
  return [
    ...own,
    ...shown.flatMap((item) => linesOf(item, inner, layout, isList)),
    ...(shown.length < items.length
      ? [restLine(items.slice(shown.length), inner, layout.columns)]
      : []),
  ];
}

/** Counts the items that are folded away, and names their keys. A key in the folder of the one before loses that folder. */
function restLine(rest: readonly Detail[], indent: string, columns: number): string {
  const keys = rest.flatMap(({ key }) => key ?? []);
  const folderOf = (key = ""): string => key.slice(0, key.lastIndexOf("/") + 1);
  const names = keys.map((key, at) =>
    folderOf(key) === folderOf(keys[at - 1]) ? key.slice(folderOf(key).length) : key,
  );
  const named = keys.length === rest.length ? `: ${plainText(names.join(" "))}` : "";
  return cutText(`${indent}… ${rest.length} more${named}`, columns);
}

/** A detail with its items in one line, of which `lengthMax` characters are needed. */
const flatText = ({ text, fields = [], items = [] }: Detail, lengthMax: number): string =>
  [text, ...fields, ...items.slice(0, lengthMax).map((item) => `{${flatText(item, lengthMax)}}`)]
    .join(" ")
    .trim();

/** A detail's text and fields, wrapped between two fields. */
function ownLines(
  { text, fields = [] }: Detail,
  indent: string,
  { columns, isFolded }: Layout,
): string[] {
  const lines: string[] = [];
  for (const whole of text === "" ? fields : [text, ...fields]) {
    const word = plainText(isFolded ? whole.replace(LONG_HEX, "$1…") : whole);
    const last = lines.at(-1);
    if (last !== undefined && last.length + 1 + word.length <= columns)
      lines[lines.length - 1] = `${last} ${word}`;
    else lines.push(`${indent}${last === undefined ? "" : INDENT + INDENT}${word}`);
  }
  return isFolded ? lines.map((line) => cutText(line, columns)) : lines;
}
