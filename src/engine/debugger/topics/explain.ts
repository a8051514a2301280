/**
 * Looks a word up among the messages, marks, terms and settings. It may be several of these.
 */
import { CONFIG_KEYS } from "./config-keys.ts";
import { MARKS } from "./marks.ts";
import { MESSAGES } from "./messages.ts";
import { SETTINGS } from "./settings.ts";
import { TERMS } from "./terms.ts";

export const explainedWords = (): string[] => [
  ...[MESSAGES, MARKS, TERMS, SETTINGS].flatMap((table) => Object.keys(table)),
  ...Object.values(CONFIG_KEYS).flat(),
];

/** Explains a word, which may be written as in the output: `[sync.cleared]`, `keep=5`, `merge/position.b`. */
export function explainWord(typed: string): string[] {
  const word = typed.replace(/^\[|\]$|=.*/g, "");
  const term = word.replace(/^merge\//, "").replace(/^position\..*/, "position");
  return [
    ...lookUp(MESSAGES, word).flatMap((sentence) => [
      sentence,
      `${word} is a kind of message; \`break message ${word}\` stops a run before one arrives`,
      "`help messages` lists the verbs that act on one",
    ]),
    ...lookUp(MARKS, word).flatMap((sentence) => [
      sentence,
      `${word} is a mark; \`break mark ${word}\` stops a run there`,
    ]),
    ...(typed.includes("=") ? [] : lookUp(TERMS, term)),
    ...lookUp(SETTINGS, word),
    ...(typed.includes("=") ? [] : configLines(word)),
  ];
}

function lookUp(table: Readonly<Record<string, string>>, word: string): string[] {
  const sentence = Object.hasOwn(table, word) ? table[word] : undefined;
  return sentence === undefined ? [] : [sentence];
}

const configLines = (word: string): string[] =>
  CONFIG_KEYS.flatMap((whole) => {
    const [section, key] = whole.split(".");
    return word === key || word === whole
      ? `A real node has \`${key}\` under [${section}] in config.toml: see docs/configuration.md.`
      : [];
  });
