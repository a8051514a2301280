/** The release check accepts a run of CI only for the very same tree. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { emptyFolder } from "../cli/run-cairn.ts";
import { lacksGit } from "../npm-user.ts";
import { checkTreeIs } from "./tested-commit.ts";

test.skipIf(lacksGit)(
  "another commit, a name and a changed tree are refused (needs git)",
  async () => {
    await using folder = await emptyFolder();
    const git = (...words: string[]): Promise<string> =>
      Bun.$`git -c user.name=test -c user.email=test@example.org ${words}`.cwd(folder.path).text();
    await git("init");
    for (const message of ["first", "second"])
      await git("commit", "--allow-empty", "--no-gpg-sign", "-m", message);
    const [head = "", earlier = ""] = (await git("log", "--format=%H")).split("\n");

    await checkTreeIs(head.slice(0, 8), folder.path);
    await expect(checkTreeIs(earlier, folder.path)).rejects.toThrow(`this tree is at ${head}`);
    for (const name of ["HEAD", ""])
      await expect(checkTreeIs(name, folder.path)).rejects.toThrow("not a commit's hash");
    await Bun.write(join(folder.path, "new.ts"), "");
    await expect(checkTreeIs(head, folder.path)).rejects.toThrow("new.ts");
  },
);
