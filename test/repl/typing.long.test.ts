/** What people type and save: the REPL accepts it, and help explains every word that Tab offers. */
import { describe, expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls, parseScenario } from "../../src/engine/debugger/grammar/grammar.ts";
import { checkScript, Scenario } from "../../src/engine/debugger/scenario/script.ts";

/** The output of the last line. */
function last(...lines: string[]): string[] {
  const scenario = new Scenario(areas);
  return (
    parseScenario(lines.join("\n\n"))
      .map((stanza) => scenario.answerStanza(stanza))
      .at(-1) ?? []
  );
}

describe("input", () => {
  test.each([
    ["'two words'", "two words"],
    [`'say "hi"; # \\'`, 'say "hi"; # \\'],
    [`"it's"`, "it's"],
    ["'it'\\''s'", "it's"],
    ["it's", "it's"],
    ["two\\ words", "two words"],
    ["C:\\dir", "C:\\dir"],
    ["a=b", "a=b"],
    ["'at=b'", "at=b"],
    ["a#b # a comment; that's all;", "a#b"],
    ["#1", "#1"],
  ])("kv put k %s stores %s", (typed, value) => {
    expect(last("world sync", `kv put k ${typed}`, "kv get k")).toEqual([
      `kv get k: ${value} of version 2, read at 2`,
    ]);
  });

  test.each([
    ["delay a -> b 1.5s", "a→b takes 1500ms"],
    ["delay a ->b .25s", "a→b takes 250ms"],
    ["hold paxos.begin a → *", "holding paxos.begin a→*"],
    ["pause b; # and then\nresume b", "b: goes on"],
    ["run 1.5", "error[PARSE]: run: 1.5 has no unit: 1.5ms, 1.5s, 1.5m or 1.5h"],
    ["run 0.5ms", "error[PARSE]: run: 0.5ms is not a whole number of milliseconds"],
    ["kv put k v att=b", "error[PARSE]: kv put: expected `kv put KEY VALUE"],
    ["kv scan limt=3", "error[PARSE]: kv scan: expected `kv scan"],
    ["stauts", "error[PARSE]: unknown verb stauts; did you mean `status`?"],
    ["kv", "error[PARSE]: kv: expected one of list, status, put, get, delete"],
    ["flush v", "error[PARSE]: unknown verb flush in this world; `world off; world volume`"],
  ])("%j: %s", (line, answer) => {
    expect(last("world sync", line).at(-1)).toStartWith(answer);
  });

  test("an arrow among log entries is an entry", () => {
    expect(last("world merge", "add a x -> y k=v")).toHaveLength(4);
  });

  const SCENARIO =
    "# Title\nworld sync\n----\na b c up at 1, leader a\n\ncrash c\n----\nc: crashed\n";

  test.each<[string, (text: string) => string]>([
    ["CRLF", (text) => text.replaceAll("\n", "\r\n")],
    ["CR", (text) => text.replaceAll("\n", "\r")],
    ["a byte order mark", (text) => `\uFEFF${text}`],
    ["no final newline", (text) => text.trimEnd()],
    ["trailing blanks", (text) => text.replaceAll("\n", " \t\n")],
    ["more empty lines", (text) => `\n${text.replaceAll("\n\n", "\n\n\n")}\n\n`],
  ])("a scenario with %s passes, and fails if its output is wrong", (_, saved) => {
    expect(checkScript("s", saved(SCENARIO), areas).differences).toEqual([]);
    const wrong = saved(SCENARIO.replace("c: crashed", "b: crashed"));
    expect(checkScript("s", wrong, areas).differences).toContain("  + c: crashed");
  });
});

describe("help", () => {
  test.each(["world off", ...areas.map(({ name }) => `world ${name}`)])(
    "after `%s`, it explains every word that Tab offers, and lists every verb",
    (line) => {
      const scenario = new Scenario(areas);
      scenario.answer(parseCalls(line));
      const verbs = scenario.verbs().map(({ name }) => name.split(" "));
      const typed = [[""], ["help", ""], ["run", "until="], ["crash", "at="], ["drop", "p"]];
      const topics = [
        ...[...typed, ...verbs.map((words) => [...words, ""])].flatMap((words) =>
          scenario.completions(words),
        ),
        ...areas.flatMap(({ name }) => scenario.completions(["world", name, ""])),
        ...scenario
          .completions([""])
          .flatMap((first) =>
            scenario.completions(["help", first, ""]).map((second) => `${first} ${second}`),
          ),
      ];
      expect(new Set(topics).size).toBeGreaterThan(80);
      const unexplained = [...new Set(topics)].filter((topic) =>
        /^(error\[|\.?$)/.test(scenario.answer(parseCalls(`help ${topic}`))[0] ?? ""),
      );
      expect(unexplained).toEqual([]);
      const overview = scenario.answer(parseCalls("help"));
      expect(overview.reduce((rows, each) => rows + Math.ceil(each.length / 80), 0)).toBeLessThan(
        24,
      );
      expect(overview.filter((each) => each.length > 80 && !each.startsWith("world"))).toEqual([]);
      const listed = scenario
        .answer(parseCalls("help verbs"))
        .flatMap((each) => each.slice(10).split(/, ?/))
        .flatMap((family) => {
          const start = family.slice(0, family.lastIndexOf(" ") + 1);
          return family
            .slice(start.length)
            .split("|")
            .map((end) => start + end);
        });
      // A command stands for the verb that does its work.
      listed.push(...scenario.verbs().flatMap(({ standsFor }) => standsFor ?? []));
      expect(scenario.verbs().filter(({ name }) => !listed.includes(name))).toEqual([]);
    },
  );

  test.each(["world off", "world merge", "world table"])(
    "after `%s`, `help merge` lists its steps",
    (line) => {
      const text = last(line, "help merge").join("\n");
      expect(text).toContain("world merge [storage=a,b]");
      expect(text).toContain("merge dist ");
    },
  );

  test("a misspelt topic gets the nearest one", () => {
    expect(last("help partiton")).toEqual([
      "error[NOT_FOUND]: no help on partiton; did you mean `help partition`?",
    ]);
  });
});
