/**
 * The tree keeps its own rules (test/tidy/rules.ts), and each rule can fail: a planted mistake is found, at its line, and
 * the nearest innocent text is not.
 */
import { describe, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { codeOnly } from "./tidy/code-only.ts";
import { documentRules } from "./tidy/documents.ts";
import { formatFinding, tidy } from "./tidy/rules.ts";
import type { Finding, Source } from "./tidy/source.ts";

const root = join(import.meta.dir, "..");
const paths = ["*", "{src,test,scripts,fixtures,docs,.ci}/**/*"]
  .flatMap((pattern) => [...new Bun.Glob(pattern).scanSync({ cwd: root, dot: true })])
  .sort();
const TEXT_FILE = /\.(tsx?|css|mjs|go|md|txt|toml)$|^[^/]*\.json$|^(\.ci|scripts)\//;
const readTree = (): Source[] =>
  paths
    .filter((path) => TEXT_FILE.test(path))
    .map((path) => ({ path, text: readFileSync(join(root, path), "utf8") }));

test("no reference to a document is dead, and no page is too long", () => {
  expect(documentRules(readTree(), paths).map(formatFinding).join("\n")).toBe("");
});

test("the tree is tidy", () => {
  expect(tidy(readTree()).map(formatFinding).join("\n")).toBe("");
}, 60_000);

const HEADER = "/**\n * What this is.\n */\n";
const file = (path: string, body: string): Source => ({ path, text: HEADER + body });
const main = (...imports: string[]): Source =>
  file("src/cmd/main.ts", imports.map((path) => `import "${path}";\n`).join(""));
const lines = (found: readonly Finding[]): string[] =>
  found.map(({ path, line, what }) => `${path}:${line}: ${what}`);

describe("each rule finds a planted mistake", () => {
  const reach = (path: string): Source => main(path.replace("src/", "../"));
  const cases: readonly (readonly [string, readonly Source[], readonly string[]])[] = [
    [
      "an import that goes up",
      [
        main("../engine/log/a.ts", "../engine/s3/b.ts"),
        file("src/engine/log/a.ts", 'import type { B } from "../s3/b.ts";\n'),
        file("src/engine/s3/b.ts", ""),
      ],
      ["src/engine/log/a.ts:4: log imports s3, which lies above it"],
    ],
    [
      "an import that goes up inside a service",
      [
        main("../engine/s3/policy/a.ts", "../engine/s3/api/b.ts"),
        file("src/engine/s3/policy/a.ts", 'import type { B } from "../api/b.ts";\n'),
        file("src/engine/s3/api/b.ts", ""),
      ],
      ["src/engine/s3/policy/a.ts:4: policy imports api, which lies above it"],
    ],
    [
      "an import of a neighbour, spread over lines",
      [
        main("../engine/paxos/a.ts", "../engine/sync/b.ts"),
        file("src/engine/paxos/a.ts", 'export {\n  b,\n} from "../sync/b.ts";\n'),
        file("src/engine/sync/b.ts", ""),
      ],
      ["src/engine/paxos/a.ts:6: paxos imports sync of the same layer"],
    ],
    [
      "the real driver in the simulator, even asked for late",
      [
        main("../engine/sim/a.ts"),
        file("src/engine/sim/a.ts", 'const driver = await import("../node/driver.ts");\n'),
        file("src/engine/node/driver.ts", ""),
      ],
      ["src/engine/sim/a.ts:4: the simulator imports src/engine/node/driver.ts"],
    ],
    [
      "a client of real clusters in the debugger",
      [
        main("../engine/debugger/a.ts"),
        file("src/engine/debugger/a.ts", 'import "../client/b.ts";\n'),
        file("src/engine/client/b.ts", ""),
      ],
      ["src/engine/debugger/a.ts:4: the simulator imports src/engine/client/b.ts"],
    ],
    [
      "the log's merge in another service",
      [
        main("../engine/s3/a.ts"),
        file("src/engine/s3/a.ts", 'import "../log/format/b.ts";\nimport "../log/merge/c.ts";\n'),
        file("src/engine/log/format/b.ts", ""),
        file("src/engine/log/merge/c.ts", ""),
      ],
      ["src/engine/s3/a.ts:5: s3 imports src/engine/log/merge/c.ts"],
    ],
    [
      "tuning state in the core of Paxos",
      [
        main("../engine/paxos/core/a.ts"),
        file(
          "src/engine/paxos/core/a.ts",
          'import "../ballot.ts";\nimport type { P } from "../state.ts";\n',
        ),
        file("src/engine/paxos/ballot.ts", ""),
        file("src/engine/paxos/state.ts", ""),
      ],
      ["src/engine/paxos/core/a.ts:5: the core of Paxos imports src/engine/paxos/state.ts"],
    ],
    [
      "a vote that is changed outside the core of Paxos",
      [
        main("../engine/paxos/a.ts", "../engine/paxos/core/b.ts"),
        file("src/engine/paxos/a.ts", "votes.accepted.get(1);\nvotes.accepted.delete(1);\n"),
        file("src/engine/paxos/core/b.ts", "votes.accepted.delete(1);\n"),
      ],
      ["src/engine/paxos/a.ts:5: changes votes or leases outside the core of Paxos"],
    ],
    [
      "a cycle",
      [
        main("../engine/log/a.ts"),
        file("src/engine/log/a.ts", 'import "./b.ts";\n'),
        file("src/engine/log/b.ts", 'import { type A, a } from "./a.ts";\n'),
      ],
      [
        "src/engine/log/b.ts:4: import cycle: src/engine/log/a.ts → src/engine/log/b.ts → src/engine/log/a.ts",
      ],
    ],
    [
      "a cycle through a type import",
      [
        main("../engine/log/a.ts"),
        file("src/engine/log/a.ts", 'import "./b.ts";\n'),
        file("src/engine/log/b.ts", 'import type { A } from "./a.ts";\n'),
      ],
      [
        "src/engine/log/b.ts:4: import cycle: src/engine/log/a.ts → src/engine/log/b.ts → src/engine/log/a.ts",
      ],
    ],
    [
      "a task that is called without yield*",
      [
        main("../engine/log/a.ts"),
        file("src/engine/log/b.ts", "export const pause = (ms: number): Task => until(ms);\n"),
        file(
          "src/engine/log/a.ts",
          [
            'import { pause } from "./b.ts";',
            "class A {",
            "  *work(): Task {",
            "    yield* pause(1);",
            "    pause(f(1));",
            "    if (isLate(1)) this.work();",
            "    spawn(this.work());",
            "    const later = pause(2);",
            "    return this.work();",
            "  }",
            "}",
          ].join("\n"),
        ),
      ],
      [
        "src/engine/log/a.ts:8: drops the task pause, which therefore never runs",
        "src/engine/log/a.ts:9: drops the task work, which therefore never runs",
      ],
    ],
    [
      "a file that only a test reaches",
      [
        main(),
        file("src/engine/log/a.ts", ""),
        file("test/a.test.ts", 'import "../src/engine/log/a.ts";\n'),
      ],
      ["src/engine/log/a.ts:1: neither the binary nor a script imports this file"],
    ],
    [
      "a file of the tests that none imports",
      [file("test/contract/a.ts", "")],
      ["test/contract/a.ts:1: no test imports this file"],
    ],
    [
      "a built-in with I/O in a core",
      [
        reach("src/engine/log/a.ts"),
        file("src/engine/log/a.ts", 'import { readFileSync } from "node:fs";\n'),
      ],
      ["src/engine/log/a.ts:4: imports node:fs"],
    ],
    [
      "lmdb outside its file",
      [reach("src/engine/log/a.ts"), file("src/engine/log/a.ts", 'import { open } from "lmdb";\n')],
      ["src/engine/log/a.ts:4: imports the package lmdb"],
    ],
    [
      "a package nobody decided on",
      [reach("src/engine/node/a.ts"), file("src/engine/node/a.ts", 'import x from "left-pad";\n')],
      ["src/engine/node/a.ts:4: imports the package left-pad"],
    ],
    [
      "a header that is missing",
      [{ path: "src/cmd/main.ts", text: "// main\n" }],
      ["src/cmd/main.ts:1: has no header"],
    ],
    [
      "a default export",
      [file("src/cmd/main.ts", "const a = 1;\nexport default a;\n")],
      ["src/cmd/main.ts:5: has a default export"],
    ],
    [
      "a test that hides the others",
      [file("test/a.test.ts", 'test.only("a", () => {});\n')],
      ["test/a.test.ts:4: has a test marked only"],
    ],
    [
      "a test that is skipped",
      [file("test/a.test.ts", 'describe.skip("a", () => {});\n')],
      ["test/a.test.ts:4: has a test marked skip"],
    ],
    [
      "a vague name",
      [
        file("src/cmd/main.ts", 'import "./string-utils.ts";\n'),
        file("src/cmd/string-utils.ts", ""),
      ],
      ["src/cmd/string-utils.ts:1: is named after nothing in particular"],
    ],
    [
      "a note to self",
      [file("src/cmd/main.ts", `// ${"TO"}${"DO"}: later\n`)],
      [`src/cmd/main.ts:4: says ${"TO"}${"DO"}`],
    ],
    [
      "a path of one machine",
      [file("src/cmd/main.ts", `const a = "/${"home"}/ada/cairn";\n`)],
      [`src/cmd/main.ts:4: names a path of one machine: /${"home"}/ada/c…`],
    ],
  ];
  for (const [title, sources, expected] of cases)
    test(title, () => expect(lines(tidy(sources))).toEqual([...expected]));

  for (const name of [
    "Date.now()",
    "Math.random()",
    "setTimeout(f, 1)",
    "setInterval(f, 1)",
    "fetch(url)",
    "process.env",
    "process.exit(1)",
    "performance.now()",
    "Bun.sleep(1)",
    "console.log(1)",
    "Buffer.alloc(1)",
  ])
    test(`${name} in a core`, () => {
      const found = tidy([
        reach("src/engine/log/a.ts"),
        file("src/engine/log/a.ts", `const text = \`a \${${name}} b\`;\n`),
      ]);
      expect(lines(found)).toEqual([
        `src/engine/log/a.ts:4: says ${name.replace(/\(\d?\)$|\((?:f, 1|url)\)$/, "")}${name.startsWith("fetch") ? "(" : ""}`.replace(
          "Buffer.alloc",
          "Buffer",
        ),
      ]);
    });
});

test("code that only resembles a mistake is accepted", () => {
  // biome-ignore-start lint/suspicious/noTemplateCurlyInString: it is source text
  const body = [
    "// Date.now() in a comment, Buffer too",
    'const a = "Math.random()", b = /fetch\\(["\'`]/, c = `process.env ${"}"} setTimeout`;',
    "const d = b.test(a) ? 1 / 2 / 3 : x.fetch(c), ArrayBuffer_ = ArrayBuffer, node = it.process.env;",
    "/* import './nothing.ts' */",
  ].join("\n");
  // biome-ignore-end lint/suspicious/noTemplateCurlyInString: it is source text
  expect(lines(tidy([main("../engine/log/a.ts"), file("src/engine/log/a.ts", body)]))).toEqual([]);
});

describe("the document rules", () => {
  const guide = { path: "docs/guide.md", text: "# Guide\n\n## A node's `disk`\n" };
  const check = (path: string, text: string): string[] =>
    lines(documentRules([guide, { path, text }], [guide.path, path, "src/a/b.ts"]));
  for (const [path, text, reference] of [
    ["src/a.ts", "// see sync.md section 4", "sync.md"],
    ["src/a.ts", "// see docs/gone.md.", "docs/gone.md"],
    ["src/a.ts", "// see guide.md", "guide.md"],
    ["src/a.ts", "// see docs/guide.md#gone", "docs/guide.md#gone"],
    ["fixtures/a.txt", "# as in seed 002", "seed 002"],
    ["docs/a.md", "[a](gone.md)", "gone.md"],
    ["docs/a.md", "[a](docs/guide.md)", "docs/guide.md"],
    ["docs/a.md", "[a](#gone)", "#gone"],
    ["README.md", "see `src/a/gone.ts`", "src/a/gone.ts"],
  ] as const)
    test(`find ${text} in ${path}`, () =>
      expect(check(path, `\n${text}\n`)).toEqual([
        `${path}:2: refers to ${reference}, which is not in the repository`,
      ]));

  test("accept live references and URLs", () => {
    expect(check("src/a.ts", "// docs/guide.md, https://example.org/x/spec.md, seed 2")).toEqual(
      [],
    );
    expect(check("docs/a.md", "# A\n[a](guide.md#a-nodes-disk) [b](#a) `src/a/`")).toEqual([]);
  });

  test("find a page that is too long", () => {
    expect(check("a.md", "x".repeat(25_000))).toEqual([]);
    expect(check("a.md", "x".repeat(25_001))).toEqual([
      "a.md:1: a.md has 25001 bytes, more than 25000",
    ]);
  });
});

test("blanking keeps every character's place", () => {
  for (const { text } of readTree().filter(({ path }) => path.endsWith(".ts"))) {
    const code = codeOnly(text);
    expect(code.length).toBe(text.length);
    expect(code.split("\n").length).toBe(text.split("\n").length);
  }
});
