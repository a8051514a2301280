/** The text of scenarios: what is read is what is printed. */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import {
  parseCalls,
  parseScenario,
  printCalls,
  printScenario,
  type Stanza,
  StanzaReader,
  type VerbCall,
} from "../../src/engine/debugger/grammar/grammar.ts";

const value = fc.oneof(
  fc.constantFrom(
    "b→a",
    "50ms",
    "64M",
    "1.2",
    "a;b",
    "x=y",
    "a:60,b:40",
    "",
    "#",
    ";",
    "\\",
    '"',
    "two words",
    "tab\there",
    "ünïcode",
  ),
  fc.string({ maxLength: 8 }).filter((text) => !/[\n\r]/.test(text)),
);
const key = fc.constantFrom("until", "adds", "at.x", "K9");
const verb = fc
  .constantFrom("run", "deliver", "ask-hold", "world")
  .map((name) => ({ key: null, value: name }));
const call: fc.Arbitrary<VerbCall> = fc
  .tuple(verb, fc.array(fc.record({ key: fc.option(key), value }), { maxLength: 4 }))
  .map(([first, rest]) => [first, ...rest]);
const calls = fc.array(call, { minLength: 1, maxLength: 3 });
const line = fc.oneof(
  calls.map((each) => ({ kind: "verbs" as const, text: printCalls(each), calls: each })),
  fc
    .constantFrom("# a comment", "#", "# ---- is no mark here")
    .map((text) => ({ kind: "comment" as const, text })),
);
const stanza = fc.record({
  lines: fc.array(line, { minLength: 1, maxLength: 3 }),
  answer: fc.array(
    fc.constantFrom(
      "b → a  kind x=1",
      ".",
      "----",
      "# no comment here",
      "a: text        [area.name]",
    ),
    { maxLength: 3 },
  ),
});
const scenario: fc.Arbitrary<Stanza[]> = fc.array(stanza, { maxLength: 4 }).map((stanzas) => {
  let lineNumber = 1;
  return stanzas.map((each) => {
    const numbered = { ...each, lineNumber };
    lineNumber += each.lines.length + 1 + each.answer.length + 1;
    return numbered;
  });
});

describe("round trips", () => {
  test("calls: parse(print(x)) is x", async () => {
    await fc.assert(
      fc.property(calls, (each) =>
        expect(parseCalls(printCalls(each))).toEqual(each as VerbCall[]),
      ),
      { numRuns: 2_000 },
    );
  });

  test("scenarios: parse(print(x)) is x, and print(parse(text)) is text", async () => {
    await fc.assert(
      fc.property(scenario, (each) => {
        const text = printScenario(each);
        expect(parseScenario(text)).toEqual(each);
        expect(printScenario(parseScenario(text))).toBe(text);
      }),
      { numRuns: 500 },
    );
  });
});

describe("reading", () => {
  test("verbs, words and keys", () => {
    expect(parseCalls('run 50ms until=verified(s1); say "two words" note="a=b \\"c\\""')).toEqual([
      [
        { key: null, value: "run" },
        { key: null, value: "50ms" },
        { key: "until", value: "verified(s1)" },
      ],
      [
        { key: null, value: "say" },
        { key: null, value: "two words" },
        { key: "note", value: 'a=b "c"' },
      ],
    ]);
  });

  test("a call goes on after `;` or `\\` at the end of a line, with comments between, and is printed as it came", () => {
    const text = "  # indented\nkv put k v;\n  # why\n  kv get \\\n  k\n----\nx\n";
    const [stanza] = parseScenario(text);
    expect(
      stanza?.lines.map((line) => (line.kind === "verbs" ? printCalls(line.calls) : line.kind)),
    ).toEqual(["comment", "kv put k v; kv get k"]);
    expect(printScenario(parseScenario(text))).toBe(text);
  });

  test("verbs without a separator end at an empty line, and nothing after the separator is a verb", () => {
    const read = parseScenario("run\n# why\nstep\n\n\nstatus\n----\nrun\n# no comment\n");
    expect(
      read.map(({ lines, answer, lineNumber }) => [
        lineNumber,
        lines.map(({ text }) => text),
        answer,
      ]),
    ).toEqual([
      [1, ["run", "# why", "step"], []],
      [6, ["status"], ["run", "# no comment"]],
    ]);
  });

  test.each([
    ["----\nx\n", "line 1: ---- with no verb before it"],
    ['run\n----\n\nsay "x\n', "line 4: a quote that begins at column 5 does not end"],
    ["run; ; step\n", "line 1: a verb is missing beside `;`"],
    ["run;\n", "line 1: a verb is missing beside `;`"],
    ["until=x run\n", "line 1: until=x: a verb comes first"],
  ])("%j is refused", (text, message) => {
    expect(() => parseScenario(text)).toThrow(message);
  });

  test("an endless step is refused, since a pipe could fill the memory with it", () => {
    const reader = new StanzaReader();
    const endless = (line: string) => () => {
      for (let count = 0; count < 300_000; count++) reader.take(line);
    };
    expect(endless("status")).toThrow("line 200001: an empty line is missing");
    reader.end();
    reader.take("status");
    reader.take("----");
    expect(endless("an answer")).toThrow("an empty line is missing");
  });
});
