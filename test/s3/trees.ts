/** Directory trees as records from path to text, for the tests of the copier. */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";

export type Tree = Record<string, string>;

export function writeTree(dir: string, files: Tree): string {
  mkdirSync(dir, { recursive: true });
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), text);
  }
  return dir;
}

/** The regular files. Links are not followed. */
export function treeOf(root: string, dir = root): Tree {
  const entries = readdirSync(dir, { withFileTypes: true }).flatMap((entry) => {
    const path = join(dir, entry.name);
    if (entry.isDirectory()) return Object.entries(treeOf(root, path));
    return entry.isFile() ? [[relative(root, path), readFileSync(path, "utf8")]] : [];
  });
  return Object.fromEntries(entries);
}
