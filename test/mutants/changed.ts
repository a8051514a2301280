/**
 * Chooses the deliberate bugs that CI runs: those whose source or test has changed since the last
 * release. The campaign tier runs all of them.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { LAST_RELEASE } from "../../scripts/last-release.ts";
import { mutants } from "./all.ts";
import { ROOT, testPathOf } from "./files.ts";
import { changesOf, type Mutant } from "./mutant.ts";

/** The folders below `src/engine/sim` with the seeds and checkers of each area, which are the test of its bugs. */
const SIMULATOR_FOLDERS: Readonly<Record<string, readonly string[]>> = {
  merge: ["log"],
  promotion: ["log"],
  witness: ["log"],
  sync: ["sync", "paxos"],
  table: ["s3"],
  erasure: ["s3"],
  expiry: ["s3"],
  access: ["access", "s3"],
  healing: ["s3"],
  feed: ["s3"],
  volume: ["volume"],
  snapshot: ["volume"],
  attach: ["volume"],
  assign: ["assignment", "volume"],
  node: ["node", "operations"],
  intake: ["node", "log"],
  audit: ["node", "s3"],
  founding: ["founding"],
  slow: ["slow"],
};

export type ReleaseChanges = {
  /** The files that are new or differ from the release, relative to the repository. */
  readonly paths: readonly string[];
  /** The release's own table of bugs. */
  readonly releasedBugs: readonly Mutant[];
};

/** The bugs for the ci tier. `MUTANTS=PART` chooses by name instead, and `MUTANTS_SINCE` names another commit. */
export async function chosenMutants(): Promise<readonly Mutant[]> {
  const part = process.env["MUTANTS"];
  if (part !== undefined) return mutantsNamed(part);
  const commit = process.env["MUTANTS_SINCE"] ?? LAST_RELEASE;
  const changes = await changesSince(commit, ROOT);
  if (changes === null)
    process.stderr.write(`note: git cannot read commit ${commit}, so every bug runs\n`);
  return affectedBy(changes, mutants);
}

function mutantsNamed(part: string): Mutant[] {
  const named = mutants.filter(({ name }) => name.includes(part));
  if (named.length === 0) throw new Error(`no bug has ${part} in its name`);
  return named;
}

/** The bugs that these changes affect. If the changes are unknown, that is every bug. */
export function affectedBy(changes: ReleaseChanges | null, bugs: readonly Mutant[]): Mutant[] {
  if (changes === null) return [...bugs];
  const released = new Map(changes.releasedBugs.map((bug) => [bug.name, bug]));
  const hasChanged = (prefix: string): boolean =>
    changes.paths.some((path) => path.startsWith(prefix));
  return bugs.filter(
    (bug) => !Bun.deepEquals(bug, released.get(bug.name)) || dependenciesOf(bug).some(hasChanged),
  );
}

/** The files that the bug edits, and the file or the folders of its test. */
function dependenciesOf(bug: Mutant): string[] {
  const paths = changesOf(bug).map(({ path }) => relative(ROOT, path));
  if (bug.test !== undefined) paths.push(relative(ROOT, testPathOf(bug.test)));
  if (bug.area === undefined) return paths;
  const folders = SIMULATOR_FOLDERS[bug.area];
  if (folders === undefined)
    throw new Error(`${bug.name}: SIMULATOR_FOLDERS lacks the area ${bug.area}`);
  return [...paths, ...folders.map((folder) => `src/engine/sim/${folder}/`)];
}

/**
 * How the tree in `root` differs from a commit, or null if git cannot read that commit, as in a
 * shallow clone. A file that has only moved counts as unchanged.
 */
export async function changesSince(commit: string, root: string): Promise<ReleaseChanges | null> {
  const archive = await Bun.$`git archive ${commit} test/mutants`.cwd(root).quiet().nothrow();
  if (archive.exitCode !== 0) return null;
  const diff = await Bun.$`git diff -z --name-only -M100% --diff-filter=r ${commit}`
    .cwd(root)
    .text();
  const untracked = await Bun.$`git ls-files -z --others --exclude-standard`.cwd(root).text();
  const paths = `${diff}${untracked}`.split("\0").filter((path) => path !== "");
  const folder = mkdtempSync(join(tmpdir(), "cairn-released-bugs-"));
  try {
    await Bun.$`tar -x -C ${folder} < ${archive.stdout}`;
    const table: { mutants: readonly Mutant[] } = await import(join(folder, "test/mutants/all.ts"));
    return { paths, releasedBugs: table.mutants };
  } finally {
    rmSync(folder, { recursive: true });
  }
}
