/**
 * Compares a recorded output with today's, so that new wording is told from new behaviour
 * (docs/design/simulator.md). Saved scenarios hold only text, so this goes by the shape of a line.
 */
import { type Stanza, withoutCorrections } from "../grammar/grammar.ts";

/** What must be equal. With `text` it is every letter. With `answers`, the sentences of marks and errors may differ. */
export type Comparison = "text" | "answers";

/** The part of a line that is compared as an answer, and the sentence that explains a mark or an error. */
type LineParts = { readonly answer: string; readonly sentence: string; readonly mark: string };

const MARKED = /^(.*?) +\[([\w-]+\.[\w-]+)\]$/;
/** A marked line begins with its process, as in `2: p dist: `, or with a route, as in `b → a  `. */
const SUBJECT = /^.*?(?:→ \S+ {2}|[^\d\s]\d*: )/;
const ERROR = /^.*?error\[\w+\]/;
/** What a client is told is an answer, even if it has a mark. */
const TO_CLIENT = /^client\b/;
/** Numbers, codes, the single letters that name nodes, and an empty list. */
const VALUE = /\d+|\b[A-Z][A-Z_]+\b|(?<![\w'])[a-z]\b|\bnone\b/g;
/** A change from one number to another has a direction, and so is a value too. */
const CHANGE = /\d+ (?:->|→) \d+/g;

/** Whether a step's answer agrees with its recording. */
export function agrees(comparison: Comparison, stanza: Stanza, answer: readonly string[]): boolean {
  const recorded = withoutCorrections(stanza.answer);
  const isAlike = (line: string, now = ""): boolean =>
    line === now || (comparison === "answers" && isReworded(partsOf(line), partsOf(now)));
  return (
    recorded.length === answer.length && recorded.every((line, at) => isAlike(line, answer[at]))
  );
}

const isReworded = (one: LineParts, other: LineParts): boolean =>
  one.mark === other.mark &&
  one.answer === other.answer &&
  !contradict(one.sentence, other.sentence);

function partsOf(line: string): LineParts {
  const [, text = line, mark = ""] = MARKED.exec(line) ?? [];
  const isExplained = mark !== "" && !TO_CLIENT.test(text);
  const answer = ERROR.exec(text)?.[0] ?? (isExplained ? (SUBJECT.exec(text)?.[0] ?? "") : text);
  return { answer, sentence: text.slice(answer.length), mark };
}

/** New wording may reorder the values of a sentence, and drop or add some. If each has one that the other lacks, one has changed. */
function contradict(sentence: string, other: string): boolean {
  const countsOf = (text: string): Map<string, string[]> =>
    Map.groupBy(
      [VALUE, CHANGE].flatMap((kind) => text.match(kind) ?? []),
      (value) => value,
    );
  const exceeds = (one: Map<string, string[]>, two: Map<string, string[]>): boolean =>
    [...one].some(([value, { length }]) => length > (two.get(value)?.length ?? 0));
  const [one, two] = [countsOf(sentence), countsOf(other)];
  return exceeds(one, two) && exceeds(two, one);
}
