/** What an entry of the table of deliberate bugs looks like, and how its edits are found in the source. */
import { readFileSync } from "node:fs";
import { join } from "node:path";

export const ROOT = join(import.meta.dir, "..", "..");

/**
 * `file` is below `src/engine`, without `.ts`. `find` must occur in it exactly once; spacing and
 * trailing commas do not matter. If `find` has a part in «», only that part is replaced, and the
 * rest says where it is. In `replacement`, `$&` stands for the replaced text.
 *
 * A bug is switched on while the code runs. So replace a whole expression, or whole statements with
 * their `;`, in code that runs after its module is loaded.
 */
export type Edit = readonly [file: string, find: string, replacement: string];

export type Mutant = {
  readonly name: string;
  readonly edits: readonly Edit[];
  /** The area whose seeds must catch it. `npm run mutants` records a seed in `fixtures/mutants.txt`. */
  readonly area?: string;
  /** A test that must fail: its file below `test`, and a part of its title. It must run the code in its own process. */
  readonly test?: readonly [file: string, title: string];
};

/** The text `[from, to)` of the file at `path` becomes `text`. */
export type Change = {
  readonly path: string;
  readonly from: number;
  readonly to: number;
  readonly text: string;
};

/** Throws unless every edit applies exactly once. */
export function changesOf({ name, edits }: Mutant): Change[] {
  return edits.map(([file, find, replacement]) => {
    const path = join(ROOT, "src", "engine", `${file}.ts`);
    const matches = [...readFileSync(path, "utf8").matchAll(patternOf(find))];
    const span = matches[0]?.indices?.[1];
    if (span === undefined || matches.length > 1)
      throw new Error(`${name}: ${file}.ts has ${matches.length} matches of: ${find}`);
    const [from, to] = span;
    return { path, from, to, text: replacement.replaceAll("$&", () => matches[0]?.[1] ?? "") };
  });
}

function patternOf(find: string): RegExp {
  const tokens = (find.includes("«") ? find : `«${find}»`).match(/\w+|\S/g) ?? [];
  const parts = tokens.map((token, at) => {
    if (token === "«") return "\\s*(";
    if (token === "»") return ")";
    const gap = at === 0 || tokens[at - 1] === "«" ? "" : "\\s*";
    if (/\w/.test(token)) return `${gap}\\b${token}\\b`;
    return `${")]}".includes(token) ? ",?" : ""}${gap}\\${token}`;
  });
  return new RegExp(parts.join(""), "dg");
}

/** Changes must not overlap. Of those at one position, the first in the list comes first. */
export function applyChanges(source: string, changes: readonly Change[]): string {
  let [result, at] = ["", 0];
  for (const { from, to, text } of changes.toSorted((a, b) => a.from - b.from)) {
    result += source.slice(at, from) + text;
    at = to;
  }
  return result + source.slice(at);
}

/** A plugin for Bun's loader or bundler that makes these changes in the files as they are read. */
export const changing = (changes: readonly Change[]): Bun.BunPlugin => ({
  name: "mutants",
  setup(build) {
    for (const [path, ofFile] of Map.groupBy(changes, (change) => change.path))
      build.onLoad({ filter: new RegExp(`^${RegExp.escape(path)}$`) }, () => ({
        contents: applyChanges(readFileSync(path, "utf8"), ofFile),
        loader: "ts",
      }));
  },
});
