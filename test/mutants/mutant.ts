/** What an entry of the table of deliberate bugs looks like, and how its edits are found in the source. */
import { readFileSync } from "node:fs";
import { join, relative } from "node:path";
import { ENGINE, sourcesWithWordsOf } from "./files.ts";

/**
 * `find` must occur exactly once in `src/engine`. If several files have it, `file` names one: a path
 * below `src/engine`, without `.ts`. Spacing and trailing commas do not matter. If `find` has a part
 * in «», only that part is replaced, and the rest says where it is. In `replacement`, `$&`
 * stands for the replaced text.
 *
 * A bug is switched on while the code runs. So replace a whole expression, or whole statements with
 * their `;`, in code that runs after its module is loaded.
 */
export type Edit = readonly [find: string, replacement: string] | EditInFile;
export type EditInFile = readonly [file: string, find: string, replacement: string];

export type Mutant = {
  readonly name: string;
  readonly edits: readonly Edit[];
  /** The area whose seeds must catch it. `npm run mutants` records a seed in `fixtures/mutants.txt`. */
  readonly area?: string;
  /**
   * A test that must fail: its file below `test`, without the tier and `.test.ts`, and a part of its
   * title. It must run the code in its own process.
   */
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
  return edits.map((edit) => {
    const [file, find, replacement] = edit.length === 3 ? edit : [null, ...edit];
    const paths = file === null ? sourcesWithWordsOf(find) : [join(ENGINE, `${file}.ts`)];
    const pattern = patternOf(find);
    const changes = paths.flatMap((path) =>
      Array.from(readFileSync(path, "utf8").matchAll(pattern), (match) => {
        const [from, to] = match.indices![1]!;
        return { path, from, to, text: replacement.replaceAll("$&", () => match[1] ?? "") };
      }),
    );
    if (changes.length === 1) return changes[0]!;
    const files = new Set(changes.map(({ path }) => relative(ENGINE, path)));
    const problem = `${name}: ${file ?? "the engine"} has ${changes.length} matches of: ${find}`;
    throw new Error([problem, ...files].join("\n  in "));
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
