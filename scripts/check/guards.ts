/** What the table of deliberate bugs knows about changed code: which tests and which seeds guard it. */
import { join, relative } from "node:path";
import { ENGINE, ROOT, testPathOf } from "../../test/mutants/files.ts";
import { changesOf, type Mutant } from "../../test/mutants/mutant.ts";
import { SAMPLES } from "../../test/sim/samples.ts";

export type Guard = {
  readonly bugName: string;
  /** The file of tests that catches the bug. */
  readonly file: string;
  /** Whether the very text that the bug edits has changed, and not only its file. */
  readonly isRewritten: boolean;
};

/** One guard for each bug that lies in a changed file. */
export function guardsOf(bugs: readonly Mutant[], changed: readonly string[]): Guard[] {
  if (!changed.some((path) => join(ROOT, path).startsWith(ENGINE))) return [];
  return bugs.flatMap((bug) => {
    const paths = editedPathsOf(bug);
    if (paths !== null && !paths.some((path) => changed.includes(path))) return [];
    return catchersOf(bug).map((file) => ({
      bugName: bug.name,
      file,
      isRewritten: paths === null,
    }));
  });
}

/** The files that the bug edits, or null if an edit no longer applies. */
function editedPathsOf(bug: Mutant): string[] | null {
  try {
    return changesOf(bug).map(({ path }) => relative(ROOT, path));
  } catch {
    return null;
  }
}

function catchersOf({ test, area = "" }: Mutant): string[] {
  if (test !== undefined) return [relative(ROOT, testPathOf(test))];
  const groups = Object.entries(SAMPLES).filter(([, counts]) => area in counts);
  return groups.map(([group]) => `test/sim/${group}-seeds.ci.test.ts`);
}
