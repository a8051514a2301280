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

/**
 * The line of the first error in invalid JSON, which the runtime's parser does not report. Its
 * streaming parser distinguishes an invalid prefix from an incomplete one, and treats a tab like a line
 * break.
 */
export function jsonErrorLine(json: string): number {
  const lines = json.trimEnd().split(/\r\n?|\n/);
  let [right, wrong] = [0, lines.length];
  while (wrong - right > 1) {
    const count = (right + wrong) >> 1;
    if (Bun.JSONL.parseChunk(`${lines.slice(0, count).join("\t")}\t`).error) wrong = count;
    else right = count;
  }
  return wrong;
}

const nameCountIn = (json: string): number =>
  json.match(/"(?:[^"\\]|\\.)*"\s*:?/g)?.filter((token) => token.endsWith(":")).length ?? 0;

/** Whether an object has two members with one name, of which `JSON.parse` has kept only the last. */
export const hasDuplicateKey = (json: string, parsed: unknown): boolean =>
  nameCountIn(json) !== nameCountIn(JSON.stringify(parsed));
