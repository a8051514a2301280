/**
 * What a file of tests reads. If neither it nor anything that it imports can open a file or start a
 * program, that is its imports. Otherwise it is the whole source. The pages and the other tests count
 * too, if the test's own code may name them.
 */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { codeOnly } from "../../test/tidy/code-only.ts";

/** These decide how every test runs, and with which packages. */
const FOR_EVERY_TEST = /^([^/]+\.(json|toml)|\.env[^/]*|scripts\/tests\/.*)$/;
const NOT_SOURCE = /\.test\.ts$|\.md$|^fixtures\/test-times\.txt$/;
const NOT_IN_TREE = /^(\.git|node_modules|dist)$|\.log$/;
const CODE = /\.(tsx?|mjs)$/;

const ENVIRONMENT_NAME = /\benv(?:\["|\.)([A-Z][A-Z\d_]+)/g;
const DESTRUCTURED_ENVIRONMENT = /\{[^{}]*\} = (?:process|Bun)\.env\b/g;
/** The runtime's modules and the packages that can open files. */
const OPENS_FILES = /^(node:(?!(assert|crypto|os|path|util|zlib)\b)|bun(?!:test|:wrap)|lmdb$)/;
const READING_CALL =
  /\bBun\.(\$|(file|mmap|spawn|spawnSync|build|plugin)\b)|\bBun\.Glob\b[\s\S]*\.scan|\bnew Worker\b|\bimport\.meta\b|\btoMatchSnapshot\b/;
/** The simulator imports these for their error numbers. They open only what a caller names, as with such a path. */
const SYSTEM_CALLS = /^src\/engine\/store\/os\//;
const PATH_FROM_ROOT = /["'`](\.\/)?(fixtures|scripts|src|test)\//;
/** A call that loads a module. The declaration of a method of that name has a body after it. */
const LATE_IMPORT = /(?<![\w.*])(import|require)\((?![^()]*\) \{)/g;
/** A test that lists files, or names a page, a test or a program that reads the tree. */
const READS_ANYWHERE = /\bGlob\b|\.md\b|\.test\.ts\b|(["']|\$`)(git|npm)\b/;

type Module = {
  readonly imports: readonly string[];
  readonly variables: readonly string[];
  readonly readsFiles: boolean;
  readonly readsAnywhere: boolean;
};

export type Inputs = {
  readonly extent: "imports" | "source" | "tree";
  /** The test itself, and all that it imports, directly or not. */
  readonly imports: ReadonlySet<string>;
  /** The variables of the environment that its code names. */
  readonly variables: readonly string[];
};

export const WHOLE_TREE: Inputs = { extent: "tree", imports: new Set(), variables: [] };

export function isInput({ extent, imports }: Inputs, path: string): boolean {
  if (extent === "tree" || imports.has(path) || FOR_EVERY_TEST.test(path)) return true;
  return extent === "source" && !NOT_SOURCE.test(path);
}

/** The files of a working tree, as they were when it was read. */
export class SourceTree {
  private readonly root: string;
  private readonly files = new Map<string, { readonly hash: string; readonly stamp: string }>();
  private readonly modules = new Map<string, Module>();

  constructor(root: string) {
    this.root = root;
    for (const path of this.list()) {
      const stamp = this.stampOf(path);
      const bytes = readFileSync(join(root, path));
      const mode = statSync(join(root, path)).mode;
      this.files.set(path, { stamp, hash: `${mode} ${Bun.SHA256.hash(bytes, "hex")}` });
      if (CODE.test(path)) this.modules.set(path, moduleOf(path, bytes.toString()));
    }
  }

  get paths(): string[] {
    return [...this.files.keys()];
  }

  importsOf(path: string): readonly string[] {
    return this.modules.get(path)?.imports ?? [];
  }

  inputsOf(file: string): Inputs {
    const imports = new Set([file]);
    for (const path of imports) for (const next of this.importsOf(path)) imports.add(next);
    const modules = [...imports].flatMap((path) => this.modules.get(path) ?? []);
    const variables = [...new Set(modules.flatMap((module) => module.variables))].sort();
    if (!modules.some(({ readsFiles }) => readsFiles))
      return { extent: "imports", imports, variables };
    const extent = modules.some(({ readsAnywhere }) => readsAnywhere) ? "tree" : "source";
    return { extent, imports, variables };
  }

  /** A hash of the names and contents of these inputs, and of the runtime's version. */
  keyOf(inputs: Inputs, env: Readonly<Record<string, string | undefined>>): string {
    const hasher = new Bun.SHA256();
    hasher.update(`${Bun.version} ${Bun.revision} ${process.platform} ${process.arch}\n`);
    hasher.update(JSON.stringify(inputs.variables.map((name) => [name, env[name]])));
    for (const [path, { hash }] of this.files)
      if (isInput(inputs, path)) hasher.update(`${path}\0${hash}\n`);
    return hasher.digest("hex");
  }

  /** Whether one of these inputs was written since the tree was read, even if it is now as before. */
  wasTouched(inputs: Inputs): boolean {
    return [...this.files].some(
      ([path, { stamp }]) => isInput(inputs, path) && this.stampOf(path) !== stamp,
    );
  }

  private stampOf(path: string): string {
    const found = statSync(join(this.root, path), { bigint: true, throwIfNoEntry: false });
    return `${found?.ino} ${found?.ctimeNs} ${found?.size}`;
  }

  private list(folder = ""): string[] {
    const entries = readdirSync(join(this.root, folder), { withFileTypes: true });
    return entries
      .flatMap((entry) => {
        const path = join(folder, entry.name);
        if (NOT_IN_TREE.test(path)) return [];
        if (entry.isDirectory()) return this.list(path);
        return entry.isFile() ? [path] : [];
      })
      .sort();
  }
}

const transpilers = {
  ts: new Bun.Transpiler({ loader: "ts", trimUnusedImports: false }),
  tsx: new Bun.Transpiler({ loader: "tsx", trimUnusedImports: false }),
};

function moduleOf(path: string, text: string): Module {
  let code: string;
  try {
    // Comments and imports of types are gone afterwards.
    code = transpilers[path.endsWith(".tsx") ? "tsx" : "ts"].transformSync(text);
  } catch {
    return { imports: [], variables: [], readsFiles: true, readsAnywhere: true };
  }
  const imports = transpilers.ts.scanImports(code);
  const withoutStrings = codeOnly(code);
  const lateCount = imports.filter(({ kind }) => kind !== "import-statement").length;
  const hasComputedImport = (withoutStrings.match(LATE_IMPORT)?.length ?? 0) > lateCount;
  const names = imports.map((each) => each.path);
  return {
    imports: names.filter((name) => name.startsWith(".")).map((name) => join(dirname(path), name)),
    variables: [
      ...Array.from(code.matchAll(ENVIRONMENT_NAME), ([, name = ""]) => name),
      ...(code
        .match(DESTRUCTURED_ENVIRONMENT)
        ?.join()
        .match(/\b[A-Z][A-Z\d_]+/g) ?? []),
    ],
    readsFiles:
      hasComputedImport ||
      READING_CALL.test(withoutStrings) ||
      (path.startsWith("test/") && PATH_FROM_ROOT.test(code)) ||
      (!SYSTEM_CALLS.test(path) && names.some((name) => OPENS_FILES.test(name))),
    readsAnywhere: !path.startsWith("src/") && READS_ANYWHERE.test(code),
  };
}
