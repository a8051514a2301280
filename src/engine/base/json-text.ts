/**
 * Parses JSON that may be invalid, and finds error lines and duplicate keys, which `JSON.parse` does
 * not report.
 */

/** Parses a JSON object, or returns null if the text is anything else. */
export function tryJsonObject(text: string): Readonly<Record<string, unknown>> | null {
  try {
    const value = JSON.parse(text);
    return typeof value === "object" && !Array.isArray(value) ? value : null;
  } catch {
    return null;
  }
}

const SPACE = /[ \t\r\n]*/y;
// biome-ignore lint/suspicious/noControlCharactersInRegex: JSON forbids them in a string
const STRING = /"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u[\da-fA-F]{4})*"/y;
const LITERAL = /true|false|null|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?/y;

/** Where the first token begins that JSON's grammar does not allow. */
function jsonErrorOffset(json: string): number {
  let at = 0;
  const skip = (pattern: RegExp): boolean => {
    pattern.lastIndex = at;
    if (!pattern.test(json)) return false;
    at = pattern.lastIndex;
    return true;
  };
  const take = (token: RegExp | string): boolean => {
    const isThere = typeof token === "string" ? json[at] === token : skip(token);
    if (isThere && typeof token === "string") at++;
    return isThere && skip(SPACE);
  };
  const closers: string[] = [];
  for (skip(SPACE); ;) {
    if (closers.at(-1) === "}" && !(take(STRING) && take(":"))) return at;
    const closer = take("{") ? "}" : take("[") ? "]" : null;
    if (closer === null && !take(STRING) && !take(LITERAL)) return at;
    if (closer !== null && !take(closer)) {
      closers.push(closer);
      continue;
    }
    while (take(closers.at(-1) ?? "")) closers.pop();
    if (closers.length === 0 || !take(",")) return at;
  }
}

/** The line of the first error in invalid JSON, which `JSON.parse` does not report. The console uses it too. */
export const jsonErrorLine = (json: string): number =>
  json.slice(0, jsonErrorOffset(json.trimEnd())).split(/\r\n?|\n/).length;

const nameCountIn = (json: string): number =>
  json.match(/"(?:[^"\\]|\\.)*"\s*:?/g)?.filter((token) => token.endsWith(":")).length ?? 0;

/** Whether an object has two members with one name, of which `JSON.parse` has kept only the last. */
export const hasDuplicateKey = (json: string, parsed: unknown): boolean =>
  nameCountIn(json) !== nameCountIn(JSON.stringify(parsed));
