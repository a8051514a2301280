/**
 * Edits a TOML file safely, whatever syntax it uses. The edit is given twice: as a change of lines,
 * which keeps the author's layout but knows only the usual spelling, and as a change of the parsed
 * values, which says what is meant. The result is always parsed back and compared.
 */
import { EngineError } from "../base/errors.ts";
import { parseToml, tomlHeaderIn, tomlKeyIn } from "./toml-section.ts";

export type TomlTable = Record<string, unknown>;
/** Config values by section and key. An undefined value removes the key. */
export type ConfigValues = Readonly<Record<string, TomlTable>>;

const FILE = "config.toml";
/** Matches comments, and TOML's four kinds of string, which may contain a `#`. */
export const STRING_OR_COMMENT =
  /"""(?:\\[\s\S]|[^\\])*?"{3,5}|'''[\s\S]*?'{3,5}|"(?:\\.|[^"\\\n])*"|'[^'\n]*'|#[^\r\n]*/g;

/**
 * Returns `edited` if it parses to the old values with `change` applied. Otherwise rewrites the file in
 * standard syntax, below all of the old comments. Throws BAD_CONFIG.
 */
export function checkedEdit(
  text: string,
  edited: string,
  change: (root: TomlTable) => void,
): string {
  const wanted = parseToml(FILE, text) as TomlTable;
  change(wanted);
  if (parsesTo(edited, wanted)) return edited;
  const comments = (text.match(STRING_OR_COMMENT) ?? []).filter((each) => each.startsWith("#"));
  const rewritten = [...comments, Bun.TOML.stringify(wanted)].join("\n");
  if (parsesTo(rewritten, wanted)) return rewritten;
  throw new EngineError("BAD_CONFIG", `${FILE} cannot be edited safely: make the change by hand`);
}

function parsesTo(text: string, wanted: TomlTable): boolean {
  try {
    return Bun.deepEquals(Bun.TOML.parse(text), wanted);
  } catch {
    return false; // the lines were changed in the wrong place
  }
}

/** The table under `key`, which is created if it is missing. */
export function ensureTable(root: TomlTable, key: string): TomlTable {
  if (typeof root[key] !== "object") root[key] = {};
  return root[key] as TomlTable;
}

export function withValues(text: string, values: ConfigValues): string {
  let lines = text.split("\n");
  for (const [section, table] of Object.entries(values))
    for (const [key, value] of Object.entries(table)) lines = withLine(lines, section, key, value);
  return checkedEdit(text, lines.join("\n"), (root) => {
    for (const [section, table] of Object.entries(values))
      for (const [key, value] of Object.entries(table))
        if (value !== undefined) ensureTable(root, section)[key] = value;
        else if (section in root) delete ensureTable(root, section)[key];
  });
}

function withLine(lines: string[], section: string, key: string, value: unknown): string[] {
  const line = value === undefined ? [] : [`${key} = ${JSON.stringify(value)}`];
  const header = lines.findIndex((each) => tomlHeaderIn(each) === section);
  if (header < 0) {
    const members = lines.findIndex((each) => tomlHeaderIn(each) === "member");
    const added = line.length === 0 ? [] : [`[${section}]`, ...line, ""];
    return lines.toSpliced(members < 0 ? lines.length : members, 0, ...added);
  }
  const next = lines.findIndex((each, at) => at > header && tomlHeaderIn(each) !== null);
  const own = lines.slice(header, next < 0 ? lines.length : next);
  const at = own.findIndex((each) => tomlKeyIn(each) === key);
  const comment = own[at]?.match(STRING_OR_COMMENT)?.find((each) => each.startsWith("#"));
  const before = comment && own[at]?.slice(0, -comment.length).match(/\s*$/)?.[0];
  if (at >= 0)
    return lines.toSpliced(
      header + at,
      1,
      ...line.map((each) => each + (before ?? "") + (comment ?? "")),
    );
  return lines.toSpliced(
    header +
      Math.max(
        0,
        own.findLastIndex((each) => tomlKeyIn(each) !== null),
      ) +
      1,
    0,
    ...line,
  );
}
