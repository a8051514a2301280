/**
 * Rules for code that neither the compiler nor the linter checks (ARCHITECTURE.md): which folder may import which, which
 * names only the drivers may use, and what every file needs. Each rule maps sources to findings. `test/tidy.test.ts` runs
 * them on the repository and on planted mistakes.
 */

import { basename, dirname, join } from "node:path";
import { codeOnly } from "./code-only.ts";
import { droppedTasks } from "./dropped-tasks.ts";
import type { Finding, Source } from "./source.ts";

type Import = {
  readonly from: Source;
  readonly line: number;
  readonly wanted: string;
  /** Path in the tree, or null for a package. */
  readonly to: string | null;
};

/** Lower may not import higher, and folders of one row never import each other. */
type Layers = readonly (readonly string[])[];

const LAYERS: Layers = [
  ["base"],
  ["store", "wire"],
  ["paxos", "sync", "host", "http"],
  ["log", "requests"],
  ["kv", "volume", "s3"],
  ["assembly", "admin"],
  ["health"],
  ["operations"],
  ["csi"],
  ["os"],
  ["config"],
  ["calls"],
  ["node", "client"],
  ["backup", "capture", "sim", "page"],
  ["console", "debugger"],
  ["repl"],
  ["cmd"],
];
/** These folders of the engine order their own folders by the same rule. */
const INNER_LAYERS: Readonly<Record<string, Layers>> = {
  s3: [
    ["metadata"],
    ["chunks"],
    ["protocol"],
    ["feed"],
    ["service", "policy"],
    ["identity", "audit"],
    ["api"],
    ["admin"],
  ],
  sim: [
    ["world"],
    ["host", "seeds", "waiting"],
    ["paxos"],
    ["log", "sync", "volume"],
    ["assignment", "founding", "s3"],
    ["access", "operations", "probes"],
    ["node"],
    ["slow"],
  ],
  debugger: [
    ["grammar", "topics"],
    ["steps"],
    ["subjects"],
    ["verbs"],
    ["blame", "waiting", "seeds"],
    ["inspect"],
    ["diagram"],
    ["stage"],
    ["paxos", "log", "s3", "volume"],
    ["kv", "assignment"],
    ["sync"],
    ["rehearse", "search", "founding"],
    ["whatif", "why-not", "operations"],
    ["node"],
    ["life", "real"],
    ["scenario", "areas.ts"],
  ],
};
/** The simulator and the debugger run the shipping cores without ever touching what performs effects for real. */
const SIMULATED = /^src\/engine\/(sim|debugger)\//;
const NOT_FOR_SIM = /^src\/engine\/(os|config|calls|node|client|backup|capture)\//;
/** The other services know the log's formats, and nothing of how it is merged or served. */
const OTHER_SERVICES = /^src\/engine\/(kv|volume|s3)\//;
const INSIDE_OF_LOG = /^src\/engine\/log\/(?!format\/)/;
/** Computation only: these built-ins know no clock, socket, file or process. */
const PURE_BUILTINS: readonly string[] = ["node:crypto", "node:zlib", "node:path"];
/** The store on disk is LMDB, its data file and their bytes, and the system's calls for them; all else in store/ is computation. */
const STORE_ON_DISK = /^src\/engine\/store\/(lmdb|os)\//;
const PAGE = /^src\/engine\/(page|console)\//;
/** Files, the calls for them that node:fs lacks, and the system's error numbers. */
const FOR_STORE_ON_DISK: readonly string[] = ["node:fs", "node:fs/promises", "bun:ffi", "node:os"];
const PACKAGES: Readonly<Record<string, RegExp>> = {
  lmdb: STORE_ON_DISK,
  tweetnacl: /^src\/engine\/(wire|config|node)\//,
  "hash-wasm": /^src\/engine\/(s3\/protocol|console)\//,
  jose: /^src\/engine\/s3\/api\/sign-in\//,
  oauth4webapi: /^src\/engine\/s3\/api\/sign-in\//,
  protobufjs: /^src\/engine\/(kv\/etcd|csi)\//,
  "protobufjs/ext/protojson.js": /^src\/engine\/kv\/etcd\//,
  "@noble/curves/nist.js": /^src\/engine\/(node\/tls|log\/rekor)\//,
  "@peculiar/asn1-schema": /^src\/engine\/node\/tls\//,
  "@peculiar/asn1-x509": /^src\/engine\/node\/tls\//,
  preact: PAGE,
  "preact/hooks": PAGE,
  uplot: PAGE,
  "uplot/dist/uPlot.min.css": PAGE,
  cac: /^src\/cmd\//,
  "@clack/prompts": /^src\/(cmd|repl)\//,
};
const ENTRY_POINTS: readonly string[] = [
  "src/cmd/main.ts",
  "src/engine/node/lane/thread.ts",
  "src/engine/node/store/flush-thread.ts",
  "src/engine/node/host/allocate-thread.ts",
  "src/engine/page/main.tsx",
  "src/engine/page/run/main.tsx",
  "src/engine/console/main.tsx",
];
const TOP = /^src\/(cmd|repl)\//;
const WORLD =
  /^src\/(engine\/(os|config|calls|node|client|backup|capture|page|console)|cmd|repl)\//;
const MAY_USE_BUFFER = /^src\/engine\/(os|calls|node)\//;
const BANNED_NAMES =
  /(?<![\w.])(Date\.now|new Date\(\)|Math\.random|setTimeout|setInterval|setImmediate|fetch\(|process\.(?:env|exit|exitCode|argv|execPath|hrtime|pid|stdout|stderr|stdin|cwd|chdir|kill|uptime|nextTick|memoryUsage|cpuUsage)\b|performance\.now|Bun\.(?:sleep|nanoseconds|serve|listen|connect|spawn|spawnSync|file|write|env)|crypto\.getRandomValues|randomBytes|randomUUID|console\.\w+)/g;
const PAXOS_CORE = /^src\/engine\/paxos\/core\//;
/** None of these files has or imports the state of pacing, applying or clients. */
const FOR_PAXOS_CORE =
  /^src\/engine\/(base\/(bytes|effects|ids|invariant)|store\/keys|wire\/messages|paxos\/(core\/[\w-]+|ballot|cluster\/cluster-map|services\/(command|overlay)))\.ts$/;
/** The compiler guards the core's other fields, but cannot keep a map or an entry from being changed. */
const PAXOS_CORE_WRITE =
  /\b(?:accepted|lasts|accepts|maps|leases|heldUntilMs)\.(?:set|delete|clear|push|shift)\(|\.stored = /g;
const HEADER = /^\/\*\*\n( \*.*\n)+? \*\/\n/;
const ANY_COMMENT = /^\/(\*\*|\/) \S|^\/\*\*\n/;
const VAGUE_NAME = /(^|[/-])(utils?|helpers?|managers?|common|misc|shared)([-./]|$)/;

export function tidy(sources: readonly Source[]): Finding[] {
  const code = sources.filter(({ path }) => /\.(tsx?|mjs)$/.test(path));
  const imports = code.flatMap(importsOf);
  const found = [
    ...layerRules(imports),
    ...cycles(imports),
    ...unreached(code, imports),
    ...droppedTasks(code),
    ...paxosCoreImports(imports),
  ];
  for (const source of code)
    found.push(
      ...bannedNames(source),
      ...headers(source),
      ...defaultExports(source),
      ...testMarks(source),
      ...paxosCoreWrites(source),
    );
  for (const source of sources) found.push(...fileNames(source), ...leftovers(source));
  return found.sort((a, b) => (a.path === b.path ? a.line - b.line : a.path < b.path ? -1 : 1));
}

export const formatFinding = ({ path, line, what, remedy }: Finding): string =>
  `${path}:${line}: ${what}\n    ${remedy}`;

function importsOf(from: Source): Import[] {
  const text = codeOnly(from.text, { keepStrings: true });
  const found = text.matchAll(
    /(?:^\s*(?:import|export)\b[^;"'`]*?from\s*|^\s*import\s*|\bimport\(\s*)["']([^"'\n]+)["']/gm,
  );
  return [...found].map((match) => {
    const wanted = match[1] ?? "";
    const at = match.index + match[0].lastIndexOf(wanted);
    return {
      from,
      line: lineAt(text, at),
      wanted,
      to: wanted.startsWith(".") ? join(dirname(from.path), wanted) : null,
    };
  });
}

function layerRules(imports: readonly Import[]): Finding[] {
  return imports.flatMap((each) => {
    const { from, line, wanted, to } = each;
    const finding = (what: string, remedy: string): Finding[] => [
      { path: from.path, line, what, remedy },
    ];
    if (!from.path.startsWith("src/")) return [];
    if (to === null) return packageRule(each, finding);
    if (to.startsWith("fixtures/") && TOP.test(from.path)) return []; // fixture clusters are embedded in the binary
    if (!to.startsWith("src/"))
      return finding(`imports ${wanted}, outside src`, "what ships lives in src");
    if (SIMULATED.test(from.path) && NOT_FOR_SIM.test(to))
      return finding(
        `the simulator imports ${to}`,
        "build nodes through assembly/; effects are performed by sim/world/world.ts",
      );
    if (OTHER_SERVICES.test(from.path) && INSIDE_OF_LOG.test(to))
      return finding(
        `${folderOf(from.path)} imports ${to}`,
        "another service may import only log/format: pass the rest in from node/",
      );
    const inner = folderOf(from.path) === folderOf(to) ? INNER_LAYERS[folderOf(to)] : undefined;
    return inner === undefined
      ? orderRule(from.path, to, { layers: LAYERS, nameOf: folderOf, finding })
      : orderRule(from.path, to, { layers: inner, nameOf: innerFolderOf, finding });
  });
}

type Order = {
  readonly layers: Layers;
  readonly nameOf: (path: string) => string;
  readonly finding: (what: string, remedy: string) => Finding[];
};

function orderRule(from: string, to: string, { layers, nameOf, finding }: Order): Finding[] {
  const rankOf = (path: string): number => layers.findIndex((row) => row.includes(nameOf(path)));
  const [mine, theirs] = [rankOf(from), rankOf(to)];
  if (mine === -1 || theirs === -1)
    return finding(
      `${mine === -1 ? from : to} is in no layer`,
      "put it in a folder of ARCHITECTURE.md, or add the folder to the layers here",
    );
  if (nameOf(from) === nameOf(to)) return [];
  if (theirs > mine)
    return finding(
      `${nameOf(from)} imports ${nameOf(to)}, which lies above it`,
      "imports go down only: move what is shared to the lower layer, or pass it in from above",
    );
  if (theirs === mine)
    return finding(
      `${nameOf(from)} imports ${nameOf(to)} of the same layer`,
      "neighbours never import each other: move what is shared down",
    );
  return [];
}

function packageRule(
  { from, wanted }: Import,
  finding: (what: string, remedy: string) => Finding[],
): Finding[] {
  if (wanted.startsWith("node:") || wanted.startsWith("bun:"))
    return PURE_BUILTINS.includes(wanted) ||
      WORLD.test(from.path) ||
      (FOR_STORE_ON_DISK.includes(wanted) && STORE_ON_DISK.test(from.path))
      ? []
      : finding(
          `imports ${wanted}`,
          "files, sockets, clocks and processes belong to src/engine/node: ask for an effect instead",
        );
  const allowed = PACKAGES[wanted];
  if (allowed === undefined)
    return finding(
      `imports the package ${wanted}`,
      "a new dependency is a decision: add it to ARCHITECTURE.md and to PACKAGES here",
    );
  return allowed.test(from.path)
    ? []
    : finding(`imports the package ${wanted}`, `only ${allowed.source} may`);
}

function paxosCoreImports(imports: readonly Import[]): Finding[] {
  return imports
    .filter(({ from, to }) => PAXOS_CORE.test(from.path) && !FOR_PAXOS_CORE.test(to ?? ""))
    .map(({ from, line, wanted, to }) => ({
      path: from.path,
      line,
      what: `the core of Paxos imports ${to ?? wanted}`,
      remedy: "what decides a vote, a commit or a read sees only CoreState: pass a plain value in",
    }));
}

function paxosCoreWrites({ path, text }: Source): Finding[] {
  if (!path.startsWith("src/engine/paxos/") || PAXOS_CORE.test(path)) return [];
  return Array.from(codeOnly(text).matchAll(PAXOS_CORE_WRITE), (match) => ({
    path,
    line: lineAt(text, match.index),
    what: "changes votes or leases outside the core of Paxos",
    remedy: "call a function of src/engine/paxos/core, which asserts the rule",
  }));
}

function cycles(imports: readonly Import[]): Finding[] {
  const edges = Map.groupBy(
    imports.filter(({ to }) => to !== null),
    ({ from }) => from.path,
  );
  const done = new Set<string>();
  const found: Finding[] = [];
  const walk = (path: string, trail: readonly string[]): void => {
    if (done.has(path)) return;
    for (const { to, line } of edges.get(path) ?? []) {
      if (to === null) continue;
      const start = [...trail, path].indexOf(to);
      if (start !== -1)
        found.push({
          path,
          line,
          what: `import cycle: ${[...[...trail, path].slice(start), to].join(" → ")}`,
          remedy: "move what both need into a third file below them",
        });
      else walk(to, [...trail, path]);
    }
    done.add(path);
  };
  for (const path of edges.keys()) walk(path, []);
  return found;
}

/** What neither the binary nor a script reaches does not ship: tests alone keep nothing alive. */
function unreached(sources: readonly Source[], imports: readonly Import[]): Finding[] {
  const reached = new Set(
    sources
      .filter(({ path }) => ENTRY_POINTS.includes(path) || path.startsWith("scripts/"))
      .map(({ path }) => path),
  );
  for (const path of reached)
    for (const { from, to } of imports) if (from.path === path && to !== null) reached.add(to);
  const imported = new Set(imports.map(({ to }) => to));
  const started = (path: string): boolean =>
    sources.some(({ text }) => text.includes(`"${basename(path)}"`)); // a program that a test runs
  return sources.flatMap(({ path }) => {
    if (path.startsWith("src/") && !reached.has(path))
      return [
        {
          path,
          line: 1,
          what: "neither the binary nor a script imports this file",
          remedy: "delete it, or import it where it is needed",
        },
      ];
    if (
      path.startsWith("test/") &&
      !/(\.test|bench)\.ts$/.test(path) &&
      !imported.has(path) &&
      !started(path)
    )
      return [
        {
          path,
          line: 1,
          what: "no test imports this file",
          remedy: "delete it, or name it *.test.ts, or bench.ts if it is run by hand",
        },
      ];
    return [];
  });
}

function bannedNames(source: Source): Finding[] {
  if (!source.path.startsWith("src/")) return [];
  const code = codeOnly(source.text);
  const found: Finding[] = [];
  const report = (match: RegExpExecArray, remedy: string): void =>
    void found.push({
      path: source.path,
      line: lineAt(code, match.index),
      what: `says ${match[0]}`,
      remedy,
    });
  if (!WORLD.test(source.path))
    for (const match of code.matchAll(BANNED_NAMES))
      report(
        match,
        "a core has no clock, randomness, environment or I/O: take it from the event, or ask the driver with an effect",
      );
  if (!MAY_USE_BUFFER.test(source.path) && !STORE_ON_DISK.test(source.path))
    for (const match of code.matchAll(/(?<![\w.])Buffer\b/g))
      report(
        match,
        "signatures say Uint8Array; Buffer stays inside node/, os/, calls/ and store/lmdb/",
      );
  return found;
}

function headers({ path, text }: Source): Finding[] {
  if (path.endsWith(".test.ts")) return []; // its tests' names say what it is
  const header = path.startsWith("src/") ? HEADER : ANY_COMMENT;
  if (header.test(text)) return [];
  return [
    {
      path,
      line: 1,
      what: "has no header",
      remedy: "begin with a short comment that says what the file is for",
    },
  ];
}

function defaultExports({ path, text }: Source): Finding[] {
  const code = codeOnly(text);
  return [...code.matchAll(/^[ \t]*export\s+default\b|\bas\s+default\b/gm)].flatMap(({ index }) => {
    const line = lineAt(code, index);
    const before = text.split("\n")[line - 2] ?? "";
    return /biome-ignore lint\/style\/noDefaultExport: \S/.test(before)
      ? []
      : [{ path, line, what: "has a default export", remedy: "export it by name" }];
  });
}

function testMarks({ path, text }: Source): Finding[] {
  if (!path.startsWith("test/")) return [];
  const code = codeOnly(text);
  return [...code.matchAll(/\b(?:test|it|describe)(?:\.\w+)*\.(only|skip|todo)\b/g)].map(
    ({ index, 1: mark }) => ({
      path,
      line: lineAt(code, index),
      what: `has a test marked ${mark}`,
      remedy:
        mark === "only"
          ? "remove the mark: it hides every other test"
          : "fix it or delete it; a missing tool is test.skipIf(…) with its name in the title",
    }),
  );
}

const fileNames = ({ path }: Source): Finding[] =>
  VAGUE_NAME.test(path)
    ? [
        {
          path,
          line: 1,
          what: "is named after nothing in particular",
          remedy: "name it after its main export",
        },
      ]
    : [];

/** Notes to self, and paths of somebody's machine. */
function leftovers({ path, text }: Source): Finding[] {
  const found: Finding[] = [];
  for (const [index, line] of text.split("\n").entries()) {
    const note = /\b(?:TODO|FIXME|XXX|HACK)\b/.exec(line);
    if (note !== null && !path.endsWith("tidy/rules.ts"))
      found.push({
        path,
        line: index + 1,
        what: `says ${note[0]}`,
        remedy: "do it, or state the gap as `Gap: …`",
      });
    const home = /(?<![\w$.])\/(?:root|work|home\/\w+|Users\/\w+)\/\w/.exec(line);
    if (home !== null)
      found.push({
        path,
        line: index + 1,
        what: `names a path of one machine: ${home[0]}…`,
        remedy: "make it relative to the repository",
      });
  }
  return found;
}

const folderOf = (path: string): string => /^src\/(?:engine\/)?([^/]+)\//.exec(path)?.[1] ?? path;

/** The folder or file right below a folder of the engine. */
const innerFolderOf = (path: string): string => path.split("/")[3] ?? path;

const lineAt = (text: string, index: number): number => text.slice(0, index).split("\n").length;
