/**
 * The manual matches the code: generated pages are current, REPL examples give the output shown, and every command in a
 * `sh` block or in a command's help parses. test/docs/examples.long.test.ts runs the `console` blocks.
 */

import { describe, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { DIAGRAM_PATH, readmeDiagram } from "../scripts/docs/diagram.ts";
import { checkExample } from "../scripts/docs/example.ts";
import { commandsIn, ROOT, readPages, scenariosIn, wordsOf } from "../scripts/docs/pages.ts";
import { referencePages } from "../scripts/docs/reference.ts";
import {
  CONFIG_KEYS_FILE,
  configKeysSource,
  SETTINGS_PAGE,
  withSettingTables,
} from "../scripts/docs/settings.ts";
import { parseCommandLine } from "../src/cmd/cli/parse.ts";
import { registry } from "../src/cmd/registry.ts";
import { isErrorCode } from "../src/engine/base/errors.ts";

const pages = readPages();
const generated = referencePages(registry);

test("the generated pages are current (`npm run docs` writes them)", () => {
  const found = pages.filter(
    ({ path }) => generated.has(path) || path.startsWith("docs/commands/"),
  );
  expect(Object.fromEntries(found.map(({ path, text }) => [path, text]))).toEqual(
    Object.fromEntries(generated),
  );
});

test("the tables of settings are current (`npm run docs` writes them)", () => {
  const page = readFileSync(join(ROOT, SETTINGS_PAGE), "utf8");
  expect(page).toBe(withSettingTables(page));
  expect(readFileSync(join(ROOT, CONFIG_KEYS_FILE), "utf8")).toBe(configKeysSource());
});

test("REPL examples give the output shown (`npm run docs` records it)", () => {
  const results = pages.flatMap(({ path, text }) =>
    scenariosIn(text).map((scenario) => checkExample(path, scenario)),
  );
  expect(results.length).toBeGreaterThan(0);
  expect(results.flatMap(({ differences }) => differences)).toEqual([]);
});

test("each of the README's four lines runs on its fixture without an error", () => {
  const rows = [
    ...readFileSync(join(ROOT, "README.md"), "utf8").matchAll(/\| `(cairn repl .*)` \| `(.*)` \|/g),
  ];
  expect(rows.length).toBe(4);
  for (const [, opening, line] of rows)
    expect(checkExample("README.md", `# ${opening}\n${line}`).transcript).not.toContain("error[");
});

test("the README's diagram is current (`npm run docs` draws it)", () => {
  expect(readFileSync(join(ROOT, DIAGRAM_PATH), "utf8")).toBe(readmeDiagram());
  expect(readFileSync(join(ROOT, "README.md"), "utf8")).toContain(`](${DIAGRAM_PATH})`);
});

describe("commands in `sh` blocks parse", () => {
  for (const { path, text } of pages.filter(({ path }) => !generated.has(path)))
    for (const line of commandsIn(text))
      test(`${path}: cairn ${line}`, () => {
        expect(parseCommandLine(wordsOf(line), registry).kind).toBe("run");
      });
});

describe("every command", () => {
  for (const spec of registry)
    test(`cairn ${spec.name}: examples parse, errors are in the table, names are unique`, () => {
      for (const example of spec.examples) {
        const line = /(?:^|<\(|\| )cairn ([^)|]*)/.exec(example)?.[1];
        expect(parseCommandLine(wordsOf(line ?? ""), registry)).toMatchObject({
          kind: "run",
          spec: { name: spec.name },
        });
      }
      expect(spec.examples.length).toBeGreaterThan(0);
      expect(spec.errors.filter((code) => !isErrorCode(code))).toEqual([]);
      expect(spec.summary).not.toEndWith(".");
      expect(registry.filter(({ name }) => name === spec.name).length).toBe(1);
      expect(new Set(spec.options.map(({ name }) => name)).size).toBe(spec.options.length);
    });
});

test("the manual has at most 24 topics", () => {
  const topics = pages.filter(({ path }) => dirname(path) === "docs" && !generated.has(path));
  expect(topics.length).toBeLessThanOrEqual(24);
});

test("the changelog has a short line for each change, under the usual headings", () => {
  const [, ...releases] = readFileSync(join(ROOT, "CHANGELOG.md"), "utf8").split(/^## (?=\d)/m);
  for (const release of releases) {
    const [, ...sections] = release.split(/^### /m);
    const headings = sections.map((section) => section.split("\n")[0]);
    expect(headings).toEqual(["Upgrading", "Added", "Changed", "Fixed"]);
    const lines = sections.slice(1).flatMap((section) => section.split("\n"));
    expect(lines.filter((line) => line.replace(/\]\(.*?\)/g, "").length > 200)).toEqual([]);
  }
});
