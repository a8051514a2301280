/**
 * What follows from the table of settings in the manual and in the REPL's help.
 */
import type { SettingEntry } from "../../src/engine/config/settings/entry.ts";
import { SETTINGS } from "../../src/engine/config/settings/table.ts";

export const SETTINGS_PAGE = "docs/configuration.md";
export const CONFIG_KEYS_FILE = "src/engine/debugger/topics/config-keys.ts";

const DOCUMENTED = SETTINGS.filter(
  ({ owner, key }) => owner !== "identity" || key === "cluster.origin",
);

function defaultOf({ defaultText, isRequired, default: value }: SettingEntry): string {
  if (isRequired) return "required";
  if (defaultText !== undefined || value === undefined) return defaultText ?? "none";
  return typeof value === "number" ? String(value) : `\`${JSON.stringify(value)}\``;
}

function rowOf(entry: SettingEntry): string {
  const scope = `${entry.owner === "cluster" ? "cluster" : "node"}${entry.isLive ? ", live" : ""}`;
  const name = entry.name.replace("*", "NAME");
  return `| \`${name}\` | ${defaultOf(entry)} | ${scope} | ${entry.help.replaceAll("](docs/", "](")} |`;
}

/** Writes each section's table into the page, below that section's heading. Throws if the page lacks one. */
export function withSettingTables(page: string): string {
  let text = page;
  for (const [section, entries] of Map.groupBy(DOCUMENTED, (entry) => entry.section)) {
    const table = new RegExp(
      `(^## \`\\[+${section}\\]+\`\\n(?:(?!##|\\|).*\\n)*)(?:\\|.*\\n)+`,
      "m",
    );
    if (!table.test(text)) throw new Error(`${SETTINGS_PAGE} has no table for [${section}]`);
    const rows = [
      "| Key | Default | Scope | Meaning |",
      "|---|---|---|---|",
      ...entries.map(rowOf),
    ];
    text = text.replace(table, (_, before: string) => `${before}${rows.join("\n")}\n`);
  }
  return text;
}

/** The simulator may not import the table, so the REPL's help gets a copy of its keys. */
export const configKeysSource = (): string =>
  [
    "/**",
    " * The settings that docs/configuration.md explains. `npm run docs` writes this file from the table of settings.",
    " */",
    "export const CONFIG_KEYS: readonly string[] = [",
    ...DOCUMENTED.flatMap(({ section, key }) => (section === "webhook" ? [] : `  "${key}",`)),
    "];",
    "",
  ].join("\n");
