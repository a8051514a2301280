/** The key of a remembered pass changes with everything that the test may read, and with little else. */
import { expect, test } from "bun:test";
import { renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { SourceTree } from "../../scripts/check/inputs.ts";
import { folderWith } from "./toy-tree.ts";

const TEST = "test/a.test.ts";
const FILES = {
  "src/used.ts":
    'import type { T } from "./types.ts"; export const late = () => import("./late.ts");',
  "src/late.ts": 'export * from "./deep.ts";',
  "src/deep.ts": 'import text from "../fixtures/imported.txt"; export { text };',
  "src/types.ts": "export type T = 1;",
  "src/other.ts": "",
  "fixtures/imported.txt": "",
  "fixtures/read.txt": "",
  "test/helper.ts": "",
  "test/b.test.ts": "",
  "docs/repl.md": "",
  "package-lock.json": "",
  "scripts/tests/runtime.ts": "",
};
const IMPORTED = [
  "src/used.ts",
  "src/late.ts",
  "src/deep.ts",
  "fixtures/imported.txt",
  "package-lock.json",
  "scripts/tests/runtime.ts",
];
const WHOLE = Object.keys(FILES);
const SOURCE = WHOLE.filter((path) => !["test/b.test.ts", "docs/repl.md"].includes(path));
const SPAWNS = 'Bun.spawn(["dist/cairn"]);';

function keyIn(root: string, env = {}): string {
  const tree = new SourceTree(root);
  return tree.keyOf(tree.inputsOf(TEST), env);
}

test.each([
  ["only imports", "", IMPORTED],
  ["only speaks of files", 'const a = "Bun.file(a)"; // readFileSync, import(a)', IMPORTED],
  ["imports the file system", 'import { readFileSync } from "node:fs";', SOURCE],
  ["starts a program", SPAWNS, SOURCE],
  ["starts a thread", 'new Worker("x");', SOURCE],
  ["computes an import", "await import(name);", SOURCE],
  ["hands a path to the product", 'open("fixtures/read.txt");', SOURCE],
  ["names a page", 'Bun.file("docs/repl.md");', WHOLE],
  ["lists files", "new Bun.Glob(pattern).scanSync();", WHOLE],
  ["runs git", "Bun.$`git status`;", WHOLE],
  ["does not parse", "const (", WHOLE],
])("the files that change the key of a test that %s", async (_, code, expected) => {
  await using folder = await folderWith({ ...FILES, [TEST]: `import "../src/used.ts"; ${code}` });
  const changing = Object.entries(FILES).filter(([path, text]) => {
    const before = keyIn(folder.path);
    writeFileSync(join(folder.path, path), `${text}\n`);
    return keyIn(folder.path) !== before;
  });
  expect(changing.map(([path]) => path)).toEqual(expected);
});

test("a new, a renamed and a removed file of the source each change the key", async () => {
  await using folder = await folderWith({ ...FILES, [TEST]: SPAWNS });
  const at = (path: string): string => join(folder.path, path);
  const keys = [
    () => {},
    () => writeFileSync(at("src/other2.ts"), ""),
    () => renameSync(at("src/other2.ts"), at("src/other3.ts")),
    () => rmSync(at("src/types.ts")),
  ].map((change) => {
    change();
    return keyIn(folder.path);
  });
  expect(new Set(keys).size).toBe(4);
});

test("a variable changes the key if the code names it", async () => {
  await using folder = await folderWith({ [TEST]: 'console.log(process.env["SEEDS"]);' });
  expect(keyIn(folder.path, { SEEDS: "1" })).not.toBe(keyIn(folder.path));
  expect(keyIn(folder.path, { OTHER: "1" })).toBe(keyIn(folder.path));
});

test("so does a variable that the code takes out of the environment with others", async () => {
  const code = 'const { SEED = "1", BINARY } = process.env; console.log(SEED, BINARY);';
  await using folder = await folderWith({ [TEST]: code });
  expect(keyIn(folder.path, { BINARY: "other" })).not.toBe(keyIn(folder.path));
});
