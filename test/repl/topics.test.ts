/** `help` has a sentence for every message, mark and setting, and for common terms. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { areas } from "../../src/engine/debugger/areas.ts";
import { messageKinds } from "../../src/engine/debugger/grammar/words.ts";
import { MARKS } from "../../src/engine/debugger/topics/marks.ts";
import { MESSAGES } from "../../src/engine/debugger/topics/messages.ts";
import { SETTINGS } from "../../src/engine/debugger/topics/settings.ts";
import { TERMS } from "../../src/engine/debugger/topics/terms.ts";
import { verbKeysOf } from "../../src/engine/debugger/verbs/area.ts";
import { InMemory } from "./in-memory.ts";

const session = new InMemory();
const help = (topic: string): string => session.say(`help ${topic}`).join("\n");

test("the table of messages has exactly the kinds that exist", () => {
  expect(Object.keys(MESSAGES).sort()).toEqual([...new Set(messageKinds())].sort());
});

test("every key of a `world` line and of `knob` has a sentence", () => {
  const knobs = areas.flatMap(({ verbs }) => verbs).filter(({ name }) => name === "knob");
  expect(knobs).not.toEqual([]);
  expect([...areas, ...knobs].flatMap(verbKeysOf).filter((key) => !(key in SETTINGS))).toEqual([]);
});

test("`help` prints each sentence, so no verb or group hides one", () => {
  const topics = [
    ...[MESSAGES, MARKS, TERMS].flatMap((table) => Object.entries(table)),
    ...Object.entries(SETTINGS).map(([key, sentence]) => [`${key}=`, sentence] as const),
  ];
  expect(topics.filter(([, sentence]) => !/^[A-Z`].* .*\.$/.test(sentence))).toEqual([]);
  expect(topics.filter(([word, sentence]) => !help(word).includes(sentence))).toEqual([]);
});

test("`help` knows every setting in the manual's tables", () => {
  const page = readFileSync(join(import.meta.dir, "../../docs/configuration.md"), "utf8");
  const settings = page.split("\n## ").flatMap((text) => {
    const section = /^`\[(\w+)\]`/.exec(text)?.[1];
    const keys = text.match(/^\| `.*? \|/gm)?.flatMap((cell) => cell.match(/\w+/g) ?? []) ?? [];
    return section === undefined ? [] : keys.map((key) => `${section}.${key}`);
  });
  expect(settings).toContain("s3.gcGraceMs");
  expect(settings.filter((name) => !help(name).includes("docs/configuration.md"))).toEqual([]);
});

test("a word may be typed as the output shows it, and a misspelt one gets advice", () => {
  expect(help("[sync.cleared]")).toContain("break mark sync.cleared");
  expect(help("merge/position.n2")).toContain("has verified");
  expect(help("backupquorum")).toContain("how many secondaries");
  expect(help("garbge")).toContain("did you mean `help garbage`?");
  expect(help("constructor")).toStartWith("error[NOT_FOUND]");
});

test("Tab offers these topics only once something is typed", () => {
  expect(session.scenario.completions(["help", "sync.cl"])).toEqual(["sync.cleared"]);
  expect(session.scenario.completions(["help", ""])).not.toContain("sync.cleared");
});
