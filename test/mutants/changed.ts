/**
 * Chooses the deliberate bugs that CI runs: those that the landing's change may affect, as far as a
 * budget of CPU time goes. The choice depends only on the commit. The campaign tier runs all of them.
 */
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { landingBaseOf, pathsChangedSince } from "../../scripts/check/change.ts";
import { mutants } from "./all.ts";
import { ROOT, testPathOf } from "./files.ts";
import { changesOf, type Mutant } from "./mutant.ts";
import { type Catch, recordedSeeds } from "./recorded.ts";

/** The CPU time for the chosen bugs of both kinds together. */
export const BUDGET_SECONDS = 250;
/** The usual CPU time of a bug's test, and of one seed. */
const [TEST_SECONDS, SEED_SECONDS] = [0.3, 0.5];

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

export type Changes = {
  /** The files whose code is new or different, relative to the repository. */
  readonly paths: readonly string[];
  /** The table of bugs before the change. */
  readonly earlierBugs: readonly Mutant[];
};

/** The bugs for the ci tier. `MUTANTS=PART` chooses by name instead, and `MUTANTS_SINCE` names where the change began. */
export async function chosenMutants(): Promise<readonly Mutant[]> {
  const part = process.env["MUTANTS"];
  if (part !== undefined) return mutantsNamed(part);
  const commit = process.env["MUTANTS_SINCE"] ?? (await landingBaseOf(ROOT));
  const changes = commit === null ? null : await changesSince(commit, ROOT);
  const groups = affectedBy(changes, mutants);
  const chosen = withinBudget(groups, recordedSeeds());
  const change = changes === null ? "an unknown change" : `the change since ${commit?.slice(0, 9)}`;
  process.stderr.write(
    `note: ${change} may affect ${groups.flat().length} bugs, of which the budget allows ${chosen.length}\n`,
  );
  return chosen;
}

function mutantsNamed(part: string): Mutant[] {
  const named = mutants.filter(({ name }) => name.includes(part));
  if (named.length === 0) throw new Error(`no bug has ${part} in its name`);
  return named;
}

/**
 * The bugs that these changes may affect, in groups of which the likeliest comes first: the new and
 * edited bugs, those whose source or test has changed, and those whose simulator has. If the changes are
 * unknown, every bug is in one group.
 */
export function affectedBy(changes: Changes | null, bugs: readonly Mutant[]): Mutant[][] {
  if (changes === null) return [[...bugs]];
  const earlier = new Map(changes.earlierBugs.map((bug) => [bug.name, withoutFiles(bug)]));
  const hasChanged = (prefix: string): boolean =>
    changes.paths.some((path) => path.startsWith(prefix));
  const reasons = [
    (bug: Mutant) => !Bun.deepEquals(withoutFiles(bug), earlier.get(bug.name)),
    (bug: Mutant) => filesOf(bug).some(hasChanged),
    (bug: Mutant) => simulatorOf(bug).some(hasChanged),
  ];
  const byReason = Map.groupBy(bugs, (bug) => reasons.find((applies) => applies(bug)));
  return reasons.map((reason) => byReason.get(reason) ?? []);
}

/** A bug stays the same when its file moves. */
const withoutFiles = (bug: Mutant): object => ({
  ...bug,
  edits: bug.edits.map((edit) => edit.slice(-2)),
});

function filesOf(bug: Mutant): string[] {
  const edited = changesOf(bug).map(({ path }) => path);
  const tests = bug.test === undefined ? [] : [testPathOf(bug.test)];
  return [...edited, ...tests].map((path) => relative(ROOT, path));
}

function simulatorOf({ name, area }: Mutant): string[] {
  const folders = area === undefined ? [] : SIMULATOR_FOLDERS[area];
  if (folders === undefined) throw new Error(`${name}: SIMULATOR_FOLDERS lacks the area ${area}`);
  return folders.map((folder) => `src/engine/sim/${folder}/`);
}

/**
 * Takes the groups in order, and the cheapest bugs of each first. A change of the traces makes a bug's
 * seeds run again from 1, and its recorded seed says how many that took the last time.
 */
export function withinBudget(
  groups: readonly (readonly Mutant[])[],
  recorded: ReadonlyMap<string, Catch>,
): Mutant[] {
  const secondsOf = ({ name, area, test }: Mutant): number =>
    (test === undefined ? 0 : TEST_SECONDS) +
    (area === undefined ? 0 : SEED_SECONDS * (1 + (recorded.get(name)?.seed ?? 1)));
  const chosen: Mutant[] = [];
  let leftSeconds = BUDGET_SECONDS;
  for (const group of groups)
    for (const bug of group.toSorted((a, b) => secondsOf(a) - secondsOf(b))) {
      if (secondsOf(bug) > leftSeconds) break;
      leftSeconds -= secondsOf(bug);
      chosen.push(bug);
    }
  return chosen;
}

/**
 * How the tree in `root` differs from a commit, or null if git cannot read that commit. A file counts as
 * unchanged if it has only moved, or differs only in its imports, types and comments.
 */
export async function changesSince(commit: string, root: string): Promise<Changes | null> {
  const archive = await Bun.$`git archive ${commit} src test`.cwd(root).quiet().nothrow();
  if (archive.exitCode !== 0) return null;
  const folder = mkdtempSync(join(tmpdir(), "cairn-earlier-bugs-"));
  try {
    await Bun.$`tar -x -C ${folder} < ${archive.stdout}`;
    const touched = (await pathsChangedSince(root, commit)).filter((path) => path.endsWith(".ts"));
    const earlierCode = new Set(touched.map((path) => codeAt(join(folder, path))));
    const paths = touched.filter((path) => {
      const code = codeAt(join(root, path));
      return code !== null && !earlierCode.has(code);
    });
    const table: { mutants: readonly Mutant[] } = await import(join(folder, "test/mutants/all.ts"));
    return { paths, earlierBugs: table.mutants };
  } finally {
    rmSync(folder, { recursive: true });
  }
}

const transpiler = new Bun.Transpiler({ loader: "ts", target: "bun" });

/** What a file does when it runs, or null if it does not exist. */
function codeAt(path: string): string | null {
  if (!existsSync(path)) return null;
  return transpiler.transformSync(readFileSync(path, "utf8")).replaceAll(/^import [^;]*;\n/gm, "");
}
