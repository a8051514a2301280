/** A small repository for the tests of the short check. */
import { join } from "node:path";
import { emptyFolder } from "../cli/run-cairn.ts";

export async function folderWith(
  files: Readonly<Record<string, string>>,
): ReturnType<typeof emptyFolder> {
  const folder = await emptyFolder();
  for (const [name, text] of Object.entries(files)) await Bun.write(join(folder.path, name), text);
  return folder;
}
