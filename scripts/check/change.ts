/** Which files a developer has changed, by git's account. */

const MAIN_BRANCHES = ["origin/main", "main"];
/** A landing has the commits of up to this long. */
const LANDING_SECONDS = 3 * 3_600;

async function git(root: string, ...words: string[]): Promise<string | null> {
  const { exitCode, stdout } = await Bun.$`git ${words}`.cwd(root).quiet().nothrow();
  return exitCode === 0 ? stdout.toString().trim() : null;
}

/** The commit's full hash, or null if git does not know it. */
export const commitOf = (root: string, name: string): Promise<string | null> =>
  git(root, "rev-parse", "--verify", "--end-of-options", `${name}^{commit}`);

/**
 * The commit that the change began at, which is where it left the main branch. If the main branch has
 * every commit, it is the one that was last checked. It is null outside a repository.
 */
export async function baseOf(root: string, checked: string | undefined): Promise<string | null> {
  const head = await commitOf(root, "HEAD");
  const current = await git(root, "branch", "--show-current");
  const mains: string[] = [];
  for (const name of MAIN_BRANCHES)
    if (name !== current && (await commitOf(root, name)) !== null) mains.push(name);
  const base = mains.length === 0 ? head : await git(root, "merge-base", "HEAD", ...mains);
  if (base !== null && base !== head) return base;
  return (checked === undefined ? null : await commitOf(root, checked)) ?? base;
}

/**
 * The commit that a landing is taken to begin at. CI's clone has the landing on its main branch, and no
 * remote, so this is the newest ancestor that was committed over three hours before HEAD. It is null if
 * the history does not reach that far.
 */
export async function landingBaseOf(root: string): Promise<string | null> {
  const headSeconds = await git(root, "log", "-1", "--format=%ct");
  if (headSeconds === null) return null;
  const before = `--min-age=${Number(headSeconds) - LANDING_SECONDS - 1}`;
  return (await git(root, "rev-list", "-1", "--first-parent", before, "HEAD")) || null;
}

/** The files that are new, gone or different since the commit, whether committed or not. */
export async function pathsChangedSince(root: string, commit: string): Promise<string[]> {
  const lists = [
    await Bun.$`git diff -z --name-only --no-renames ${commit} --`.cwd(root).text(),
    await Bun.$`git ls-files -z --others --exclude-standard`.cwd(root).text(),
  ];
  return lists.flatMap((list) => list.split("\0")).filter((path) => path !== "");
}
