/**
 * The top-level help and the manual page, both made from the command table.
 */
import { expect, test } from "bun:test";
import { helpText } from "../../src/cmd/cli/help.ts";
import { manPage } from "../../src/cmd/cli/man.ts";
import { type CommandSpec, command } from "../../src/cmd/cli/spec.ts";
import { registry } from "../../src/cmd/registry.ts";

const shown = registry.filter(({ hidden }) => hidden !== true);
const toy = (name: string, summary = "Do it"): CommandSpec =>
  command({ name, summary, args: [], options: [], errors: [], examples: [], run: async () => {} });

test("the first screen has a dozen commands, and leads to the rest", () => {
  const help = helpText("", registry);
  expect(help.match(/^ {2}\w+ /gm)).toHaveLength(12);
  expect(help.split("\n").length).toBeLessThanOrEqual(24);
  expect(help).toContain("cairn help all");
});

test("a command's help begins with its examples, and has one line each for shared options and errors", () => {
  const [, examples, ...rest] = helpText("kv put", registry).split("\n\n");
  expect(examples).toStartWith("Examples:\n  cairn kv put ");
  expect(rest.at(-1)?.split("\n")).toEqual([
    expect.stringContaining("--json, --cluster, --timeout, --yes"),
    expect.stringContaining("KV_CONDITION"),
  ]);
});

test("the list of all commands fits on a screen and has every group", () => {
  const help = helpText("all", registry);
  expect(help.split("\n").length).toBeLessThanOrEqual(32);
  expect(help.split("\n").filter((line) => line.length > 100)).toEqual([]);
  const listed = help.match(/(?<=^ {2})\w+(, \w+)*/gm).flatMap((names) => names.split(", "));
  for (const { name } of shown) expect(listed).toContain(name.split(" ")[0]);
  expect(help).not.toContain("complete ");
});

test("an unknown group is listed, and a long list of verbs is cut", () => {
  const specs = Array.from({ length: 30 }, (_, index) => toy(`toy verb${index}`));
  expect(helpText("all", specs)).toMatch(
    /\nOther:\n {2}toy {2}toy commands: verb0, verb1, .*, …\n/,
  );
});

test("the topics that the top-level help names exist", () => {
  expect(helpText("options", registry)).toContain("--timeout TIME");
  expect(helpText("exit-status", registry)).toMatch(/\n {2}3 +not found\n/);
});

test("text in the manual page is never read as roff", () => {
  expect(manPage([toy("toy", ".so \\n 'a' --b →")])).toContain(
    "\n\\&.so \\en \\(aqa\\(aq \\-\\-b \\[u2192].\n",
  );
});
