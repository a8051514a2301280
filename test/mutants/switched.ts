/**
 * Loads a copy of a module with many bugs in it, each behind a switch. A copy for each bug would
 * be simpler, but the JIT would start afresh each time, and a seed would take seven times as long.
 */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { mutants } from "./all.ts";
import { ROOT } from "./files.ts";
import { type Change, changesOf, changing, type Mutant } from "./mutant.ts";

const switches = globalThis as { mutantsOn?: ReadonlySet<string> | null };

/** Turns these bugs on in every copy, until the result is disposed of. */
export function switchOn(...names: readonly string[]): Disposable {
  switches.mutantsOn = new Set(names);
  return {
    [Symbol.dispose]() {
      switches.mutantsOn = null;
    },
  };
}

/** The module at `path` in the repository, with the named bugs, or else with all that seeds must catch. */
export async function importSwitched<Module>(
  path: string,
  names?: readonly string[],
): Promise<Module> {
  const bugs = mutants.filter(({ name, area }) => names?.includes(name) ?? area !== undefined);
  const outdir = mkdtempSync(join(tmpdir(), "cairn-mutants-"));
  try {
    const { outputs } = await Bun.build({
      entrypoints: [join(ROOT, path)],
      outdir,
      target: "bun",
      plugins: [changing(switchesOf(bugs))],
    });
    return await import(outputs[0]?.path ?? "");
  } finally {
    rmSync(outdir, { recursive: true });
  }
}

/** The original text stays, as the other branch, so one edit may lie inside another. */
export function switchesOf(bugs: readonly Mutant[]): Change[] {
  const changes = bugs.flatMap((bug) =>
    changesOf(bug).map((change) => ({ ...change, name: bug.name })),
  );
  const [opening, closing]: [Change[], Change[]] = [[], []];
  for (const { name, path, from, to, text } of changes.toSorted(
    (a, b) => a.from - b.from || b.to - a.to,
  )) {
    const isOn = `globalThis.mutantsOn?.has("${name}")`;
    const isStatement = readFileSync(path, "utf8")[to - 1] === ";";
    const before = isStatement ? `if (${isOn}) { ${text} } else { ` : `(${isOn} ? (${text}) : (`;
    opening.push({ path, from, to: from, text: before });
    closing.unshift({ path, from: to, to, text: isStatement ? " }" : "))" });
  }
  return [...closing, ...opening];
}
