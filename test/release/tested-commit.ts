/** Decides whether a run of CI elsewhere stands for the tree that is about to be released. */

/** Throws unless the tree in `folder` is exactly the commit with this hash. */
export async function checkTreeIs(hash: string, folder: string): Promise<void> {
  // A name such as HEAD would match whatever CI has tested.
  if (!/^[0-9a-f]{7,}$/.test(hash))
    throw new Error(`${JSON.stringify(hash)} is not a commit's hash of at least 7 digits`);
  const head = (await Bun.$`git rev-parse HEAD`.cwd(folder).text()).trim();
  if (!head.startsWith(hash)) throw new Error(`CI passed on ${hash}, but this tree is at ${head}`);
  const changes = await Bun.$`git status --porcelain --untracked-files=normal`.cwd(folder).text();
  if (changes !== "") throw new Error(`CI has not seen these changes:\n${changes.trimEnd()}`);
}
