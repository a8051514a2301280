/**
 * A file of variables, as systemd reads it for a unit's `EnvironmentFile`.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { byteOrderMarkOf, decodeText } from "../../engine/base/text.ts";
import type { Variables } from "../../engine/operations/install/choices.ts";

const ASSIGNMENT = /^\s*(\w+)\s*=\s*(["']?)(.*?)\2\s*$/;
const LINE_END = /\r\n?|\n/;
const QUOTED = /(["']).*\1/;
/** White space that systemd takes for text, such as the no-break space of a web page. */
const SPECIAL_SPACE = /[^\S \t]/;

/** Reads lines of the form NAME=VALUE. The last one of a name counts. */
export const variablesIn = (text: string): Variables =>
  Object.fromEntries(
    text.split(LINE_END).flatMap((line) => {
      const [, name, , value = ""] = ASSIGNMENT.exec(line) ?? [];
      return name === undefined ? [] : [[name, value]];
    }),
  );

/** Throws BAD_CONFIG for a line of an environment file that systemd would pass over, or read otherwise than a shell. */
export function checkVariableLines(path: string, bytes: Uint8Array): void {
  const mark = byteOrderMarkOf(bytes);
  if (mark !== undefined)
    throw new EngineError(
      "BAD_CONFIG",
      `${path} is ${mark.encoding} with a byte order mark, which systemd does not understand`,
      { hint: "save the file as UTF-8 without a byte order mark (BOM), and run this again" },
    );
  for (const [at, line] of decodeText(bytes).split(LINE_END).entries()) {
    const problem = problemOf(line);
    if (problem !== null)
      throw new EngineError("BAD_CONFIG", `${path}, line ${at + 1}: ${problem}`, {
        hint: "correct that line, and run this again",
      });
  }
}

/** The line itself is never quoted, since it may hold a secret. */
function problemOf(line: string): string | null {
  if (/^\s*([#;]|$)/.test(line)) return null;
  if (/^\s*export\s/.test(line)) return "systemd does not know `export`, so remove that word";
  if (SPECIAL_SPACE.test(line.replace(QUOTED, "")))
    return "systemd takes a no-break or other special space for text, so remove it";
  const [, name, quote, value = ""] = ASSIGNMENT.exec(line) ?? [];
  if (name === undefined) return "expected NAME=VALUE, or a comment that begins with #";
  if (/^cairn_/i.test(name) && name !== name.toUpperCase())
    return `${name} has no effect, so write it as ${name.toUpperCase()}`;
  if (/\s#/.test(value) && quote === "")
    return `systemd takes the comment for a part of ${name}, so give it a line of its own`;
  if (/^["']|\\$/.test(value) && quote === "") return `the value of ${name} must end on its line`;
  return null;
}

/** Sets variables in the text of an environment file, or removes those that are empty. Other lines stay. */
export function withVariables(text: string, changes: Variables): string {
  const stored = variablesIn(text);
  const changed = Object.entries(changes).filter(([name, value]) => value !== (stored[name] ?? ""));
  if (changed.length === 0) return text;
  const kept = (text.match(/^.*\n|^.+$/gm) ?? []).filter(
    (line) => !changed.some(([name]) => name === ASSIGNMENT.exec(line)?.[1]),
  );
  const added = changed.flatMap(([name, value]) => {
    if (/['\p{Cc}]/u.test(value))
      throw new EngineError("BAD_OPTION", `${name} cannot contain ' or a control character`);
    return value === "" ? [] : `${name}='${value}'`;
  });
  return [...kept, ...added].map((line) => line.replace(/\n?$/, "\n")).join("");
}
