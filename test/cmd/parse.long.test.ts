/**
 * Words to a call: every string option of every command keeps hostile values as they were typed, forms are checked,
 * and what cannot be understood says what was meant.
 */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { parseCommandLine } from "../../src/cmd/cli/parse.ts";
import { Refusal } from "../../src/cmd/cli/refusal.ts";
import { type CommandSpec, command, commonOptions } from "../../src/cmd/cli/spec.ts";
import { registry } from "../../src/cmd/registry.ts";
import { hostileWords } from "./hostile-words.ts";

const none = async (): Promise<void> => {};
const sample = command({
  name: "merge fetch",
  summary: "Fetch",
  args: [
    { name: "first", description: "one" },
    { name: "rest", optional: true, many: true, description: "more" },
  ],
  options: [
    { name: "storage", short: "s", type: "string", description: "which" },
    { name: "count", type: "count", default: "3", description: "how many" },
    { name: "size", type: "size", default: "64K", description: "how large" },
    { name: "old", type: "string", many: true, description: "several" },
    { name: "wait", type: ["sequenced", "signed"], description: "until" },
    { name: "no-merge", type: "flag", description: "without" },
  ],
  errors: [],
  examples: [],
  run: none,
});
const merge = command({
  name: "merge",
  summary: "Merge",
  args: [],
  options: [],
  errors: [],
  examples: [],
  run: none,
});
const up = command({
  name: "up",
  summary: "Up",
  args: [],
  options: [],
  errors: [],
  examples: [],
  run: none,
});
const specs: readonly CommandSpec[] = [merge, sample, up];

function parsed(...words: string[]): {
  options: Record<string, unknown>;
  args: Record<string, unknown>;
  name: string;
} {
  const call = parseCommandLine(words, specs);
  if (call.kind !== "run") throw new Error(`a ${call.kind} call`);
  return { options: call.options, args: call.args, name: call.spec.name };
}

/** The code and text of what is thrown. */
function refusal(...words: string[]): string {
  try {
    parseCommandLine(words, specs);
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    const corrections = error.corrections.map((each) => ` → ${each.join(" ")}`);
    return `${error.code}: ${error.message}${corrections.join("")}`;
  }
  return "accepted";
}

describe("every string option of every command keeps hostile values", () => {
  for (const spec of [...registry, sample])
    for (const option of [...spec.options, ...commonOptions].filter(
      ({ type }) => type === "string",
    ))
      test(`cairn ${spec.name} --${option.name}`, () => {
        const required = spec.args.filter((arg) => arg.optional !== true).map(() => "word");
        for (const { name, isRequired } of spec.options)
          if (isRequired && name !== option.name) required.push(`--${name}=1`);
        for (const value of hostileWords) {
          const ways = [
            [`--${option.name}=${value}`],
            ...(/^-./.test(value) ? [] : [[`--${option.name}`, value]]),
          ];
          for (const way of ways) {
            const call = parseCommandLine(
              [...spec.name.split(" "), ...way, ...required],
              spec === sample ? specs : registry,
            );
            expect(call).toMatchObject({
              kind: "run",
              options: { [option.name]: option.many === true ? [value] : value },
            });
          }
        }
      });
});

test("any text survives as a value and as an argument", async () => {
  await fc.assert(
    fc.property(fc.string({ unit: "binary" }), fc.string({ unit: "binary" }), (value, word) => {
      const { options, args } = parsed("merge", "fetch", `--storage=${value}`, "--", word);
      expect([options["storage"], args["first"]]).toEqual([value, word]);
    }),
  );
});

test("the longest command name wins, and common options may precede it", () => {
  expect(parsed("merge").name).toBe("merge");
  expect(parsed("merge", "fetch", "a").name).toBe("merge fetch");
  expect(parsed("--json", "--timeout", "2s", "merge", "fetch", "a").options).toMatchObject({
    json: true,
    timeout: 2_000,
  });
});

test("values and defaults are converted to their option's type", () => {
  expect(parsed("merge", "fetch", "a").options).toEqual({
    storage: undefined,
    count: 3,
    size: 65_536,
    old: [],
    wait: undefined,
    "no-merge": false,
    json: false,
    cluster: undefined,
    timeout: 10_000,
    yes: false,
    help: false,
  });
  expect(
    parsed(
      "merge",
      "fetch",
      "-s",
      "a",
      "--old",
      "1",
      "--old=2",
      "--no-merge",
      "--wait",
      "signed",
      "x",
      "y",
      "z",
    ),
  ).toMatchObject({
    options: { storage: "a", old: ["1", "2"], "no-merge": true, wait: "signed" },
    args: { first: "x", rest: ["y", "z"] },
  });
});

test("help and version are recognised at any position", () => {
  expect(parseCommandLine(["--version"], specs)).toEqual({ kind: "version" });
  expect(parseCommandLine(["help", "merge", "fetch"], specs)).toEqual({
    kind: "help",
    topic: "merge fetch",
  });
  expect(parseCommandLine(["merge", "fetch", "--help"], specs)).toEqual({
    kind: "help",
    topic: "merge fetch",
  });
  expect(parseCommandLine(["merge", "--help"], specs)).toEqual({ kind: "help", topic: "merge" });
  expect(parseCommandLine(["-h"], specs)).toEqual({ kind: "help", topic: "" });
});

test("an argument after -- may begin with a dash", () => {
  expect(parsed("merge", "fetch", "--", "a", "-5")).toMatchObject({
    args: { first: "a", rest: ["-5"] },
  });
});

const refusals: readonly (readonly [readonly string[], string])[] = [
  [[], "USAGE: no command given"],
  [["merg"], 'USAGE: unknown command "merg" → merge'],
  [
    ["merge", "fetsh", "a"],
    'USAGE: unknown command "merge fetsh": `cairn merge` has fetch → merge fetch a',
  ],
  [
    ["merge", "fet", "a"],
    'USAGE: unknown command "merge fet": `cairn merge` has fetch → merge fetch a',
  ],
  [["frobnicate"], 'USAGE: unknown command "frobnicate"'],
  [["--storage=a", "merge"], 'USAGE: `cairn merge` has no option "--storage"'],
  [
    ["merge", "fetch", "a", "--storge=a"],
    'USAGE: `cairn merge fetch` has no option "--storge" → merge fetch a --storage=a',
  ],
  [
    ["merge", "fetch", "a", "-5"],
    'USAGE: `cairn merge fetch` has no option "-5" → merge fetch a -- -5',
  ],
  [["merge", "fetch", "a", "--storage"], "BAD_OPTION: --storage needs a value: a string"],
  [
    ["merge", "fetch", "a", "--storage", "--json"],
    'BAD_OPTION: --storage needs a value, but "--json" follows; if that is the value, write --storage=--json',
  ],
  [
    ["merge", "fetch", "a", "--storage=a", "--storage=b"],
    'BAD_OPTION: --storage is given twice: "a" and "b"',
  ],
  [["merge", "fetch", "a", "--no-merge=yes"], 'BAD_OPTION: --no-merge takes no value, got "yes"'],
  [
    ["merge", "fetch", "a", "--count", "0012"],
    'BAD_OPTION: --count is "0012", expected a whole number',
  ],
  [
    ["merge", "fetch", "a", "--timeout=5x"],
    'BAD_OPTION: --timeout is "5x", expected a duration such as 500ms, 10s or 1h30m',
  ],
  [
    ["merge", "fetch", "a", "--timeout", "0"],
    'BAD_OPTION: --timeout is "0", which would expire at once: expected a duration such as 500ms, 10s or 1h30m',
  ],
  [
    ["merge", "fetch", "a", "--timeout=0.000s"],
    'BAD_OPTION: --timeout is "0.000s", which would expire at once: expected a duration such as 500ms, 10s or 1h30m',
  ],
  [
    ["merge", "fetch", "a", "--wait=never"],
    'BAD_OPTION: --wait is "never", expected one of sequenced, signed',
  ],
  [["merge", "fetch"], "USAGE: `cairn merge fetch` needs <first>: one"],
  [["up", "x"], 'USAGE: `cairn up` takes no arguments, so "x" is one too many'],
];
for (const [words, expected] of refusals)
  test(`refused: cairn ${words.join(" ")}`, () => expect(refusal(...words)).toBe(expected));
