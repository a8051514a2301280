/**
 * The scenario format, shared by files, the REPL, pipes and tests (docs/repl.md). Each stanza has
 * comments and verbs, a `----` line, and the expected output. `parse(print(x))` equals x, and printing
 * preserves comments and verbs as they were read. A call is a list of words that the runner
 * interprets. The only verb known here is `whatif`, which takes the rest of its line.
 */
import { EngineError } from "../../base/errors.ts";

/** One argument, `word` or `key=value`, with its quotes removed. */
export type Word = { readonly key: string | null; readonly value: string };
/** One call of a scenario command: its name, followed by its arguments. */
export type VerbCall = readonly Word[];

export type ScenarioLine =
  | { readonly kind: "comment"; readonly text: string }
  | { readonly kind: "verbs"; readonly text: string; readonly calls: readonly VerbCall[] };
export type Stanza = {
  /** The number of the stanza's first line in the file, starting at 1. */
  readonly lineNumber: number;
  readonly lines: readonly ScenarioLine[];
  /** The expected or actual answer. No line is empty. */
  readonly answer: readonly string[];
};

export const OUTPUT_SEPARATOR = "----";
/** Stands for an empty line, which would end the answer. */
const EMPTY_ANSWER = ".";
const KEY = /^[A-Za-z][\w.-]*$/;
/** The most lines in a stanza: more than a trace holds, but a pipe with no empty line cannot fill memory. */
const STANZA_LINES_MAX = 200_000;

/** The lines of a file, whichever line ends it has. */
export const linesIn = (text: string): string[] => text.split(/\r\n|\n|\r/);

export function parseScenario(text: string): Stanza[] {
  const stanzas: Stanza[] = [];
  const reader = new StanzaReader();
  for (const line of linesIn(text)) {
    const stanza = reader.take(line);
    if (stanza !== null) stanzas.push(stanza);
  }
  const last = reader.end();
  return last === null ? stanzas : [...stanzas, last];
}

/** Reads a scenario line by line and returns each stanza as soon as it is complete, so a pipe need not end first. */
export class StanzaReader {
  private lineNumber = 0;
  private firstLine = 0;
  private lines: ScenarioLine[] = [];
  /** The raw lines so far of an unfinished call. */
  private begun: string[] = [];
  private begunLine = 0;
  private answer: string[] | null = null;

  /** The calls of the last complete line of the stanza that is being read. */
  get lastCalls(): readonly VerbCall[] {
    const last = this.lines.at(-1);
    return last?.kind === "verbs" ? last.calls : [];
  }

  take(raw: string): Stanza | null {
    this.lineNumber++;
    const line = raw.replace(/^\uFEFF|\r$/g, "");
    if (line.trim() === "") return this.end();
    if (this.lines.length + this.begun.length + (this.answer?.length ?? 0) >= STANZA_LINES_MAX)
      throw new GrammarError(
        this.lineNumber,
        `an empty line is missing: a stanza has at most ${STANZA_LINES_MAX} lines`,
      );
    if (this.answer !== null) this.answer.push(line.trimEnd());
    else if (line.trim() === OUTPUT_SEPARATOR) {
      this.endLine();
      if (this.lines.length === 0)
        throw new GrammarError(this.lineNumber, `${OUTPUT_SEPARATOR} with no verb before it`);
      this.answer = [];
    } else {
      if (this.lines.length + this.begun.length === 0) this.firstLine = this.lineNumber;
      if (this.begun.length === 0) this.begunLine = this.lineNumber;
      const isOpen = isComment(line) ? this.begun.length > 0 : isContinuedLine(line);
      this.begun.push(line);
      if (!isOpen) this.endLine();
    }
    return null;
  }

  private endLine(): void {
    const { begun, begunLine } = this;
    if (begun.length === 0) return;
    this.begun = [];
    this.lines.push(parseLine(begun.join("\n"), begunLine));
  }

  /** Ends the input, and returns the unfinished stanza, if any. */
  end(): Stanza | null {
    this.endLine();
    const { lines, answer } = this;
    this.lines = [];
    this.answer = null;
    return lines.length === 0 ? null : { lineNumber: this.firstLine, lines, answer: answer ?? [] };
  }
}

export function printScenario(stanzas: readonly Stanza[]): string {
  return stanzas.map(printStanza).join("\n");
}

/** Prints one stanza, each line with its LF. A scenario has an empty line between stanzas. */
export function printStanza({ lines, answer }: Stanza): string {
  return [...lines.map(({ text }) => text), OUTPUT_SEPARATOR, ...answer.map(answerLine)]
    .map((line) => `${line}\n`)
    .join("");
}

/** An answer as it is printed: one line, never empty. */
export const answerLine = (text: string): string =>
  text.trim() === "" ? EMPTY_ANSWER : text.replaceAll(/\s*\n\s*/g, " ").trimEnd();

/** Whether a line continues on the next: apart from a comment, it ends with `;` or `\`. */
export const isContinuedLine = (line: string): boolean => /[;\\]$/.test(withoutComment(line));

/** The line without its trailing comment and blanks. */
export function withoutComment(line: string): string {
  for (let at = 0; at < line.length; at++) {
    if (startsComment(line, at)) return line.slice(0, at).trimEnd();
    if (isEscape(line, at)) at++;
    else if (line[at] === '"' || line[at] === "'") at = (readQuoted(line, at)?.end ?? at + 1) - 1;
  }
  return line.trimEnd();
}

/** As in a shell, `#` at the start of a word begins a comment. A number such as `#3` stays a word. */
const startsComment = (line: string, at: number): boolean =>
  line[at] === "#" && /^\s?$/.test(line[at - 1] ?? "") && !/\d/.test(line[at + 1] ?? "");

/** A backslash escapes a special character. Before any other character it is literal. */
const isEscape = (line: string, at: number): boolean =>
  line[at] === "\\" && /[ "'#;=\\]/.test(line[at + 1] ?? "");

export const isComment = (line: string): boolean => line.trimStart().startsWith("#");

/** Parses one line, or all lines of a continued call including the comments between them. */
export function parseLine(text: string, lineNumber = 1): ScenarioLine {
  if (isComment(text)) return { kind: "comment", text };
  const lines = text.split(/\r\n?|\n/).filter((line) => !isComment(line));
  const code = lines.map((line) => withoutComment(line).replace(/\\$/, ""));
  return {
    kind: "verbs",
    text,
    calls: parseCalls(code.join("\n"), lineNumber),
  };
}

/** Parses the commands of one line, which `; ` separates. Right after a verb's name, `;` needs no space. */
export function parseCalls(line: string, lineNumber = 1): VerbCall[] {
  const calls: Word[][] = [[]];
  let at = 0;
  let wordEnd = -1;
  while (at < line.length) {
    if (/\s/.test(line[at] as string)) at++;
    else if (line[at] === ";" && (at === wordEnd || endsWord(line, at + 1))) {
      if (takesRestOfLine(calls.at(-1) ?? [])) calls.at(-1)?.push(SEPARATOR);
      else calls.push([]);
      at++;
    } else {
      const { word, end } = readWord(line, at, lineNumber, calls.at(-1)?.length === 0);
      calls.at(-1)?.push(word);
      [at, wordEnd] = [end, end];
    }
  }
  for (const call of calls) {
    if (call[0] === undefined) throw new GrammarError(lineNumber, "a verb is missing beside `;`");
    if (call[0].key !== null)
      throw new GrammarError(lineNumber, `${call[0].key}=${call[0].value}: a verb comes first`);
  }
  return calls;
}

/** A `;` among the words of a call that takes other verbs. */
const SEPARATOR: Word = { key: null, value: ";" };

const takesRestOfLine = ([first, second]: VerbCall): boolean =>
  first?.value === "whatif" && second?.value !== "open";

/** The verbs among a call's arguments. They may also be given as one word in quotes. */
export function splitAtSeparators(words: VerbCall): VerbCall[] {
  const [only] = words;
  if (words.length === 1 && only?.key === null && /\S\s/.test(only.value))
    return parseCalls(only.value);
  const calls: Word[][] = [[]];
  for (const word of words)
    if (word === SEPARATOR) calls.push([]);
    else calls.at(-1)?.push(word);
  return calls.filter((call) => call.length > 0);
}

export function printCalls(calls: readonly VerbCall[]): string {
  return calls.map((call) => call.map(printSpaced).join("").trimStart()).join("; ");
}

const printSpaced = (word: Word): string => (word === SEPARATOR ? ";" : ` ${printWord(word)}`);

function printWord({ key, value }: Word): string {
  const plain = /^[^\s"';#\\]+$/.test(value) && (key !== null || !value.includes("="));
  const text = plain ? value : `"${value.replaceAll(/["\\]/g, "\\$&")}"`;
  return key === null ? text : `${key}=${text}`;
}

const endsWord = (line: string, at: number): boolean =>
  at >= line.length || /\s/.test(line[at] as string);

/**
 * A word ends at a space, or at a `;` before a space, and a verb's name at any `;`. Quoting hides these,
 * and `=`. A lone apostrophe inside a word is a letter, as in `it's`.
 */
function readWord(
  line: string,
  start: number,
  lineNumber: number,
  isVerb: boolean,
): { word: Word; end: number } {
  const isSeparator = (at: number): boolean =>
    line[at] === ";" && (isVerb || endsWord(line, at + 1));
  let key: string | null = null;
  let value = "";
  let isQuoted = false;
  let at = start;
  while (!endsWord(line, at) && !isSeparator(at)) {
    const isQuote = line[at] === '"' || line[at] === "'";
    const quoted = isQuote ? readQuoted(line, at) : null;
    if (quoted !== null) {
      value += quoted.text;
      at = quoted.end;
      isQuoted = true;
    } else if (isQuote && (line[at] === '"' || value === ""))
      throw new GrammarError(lineNumber, `a quote that begins at column ${at + 1} does not end`);
    else if (isEscape(line, at)) {
      value += line[at + 1];
      at += 2;
      isQuoted = true;
    } else if (line[at] === "=" && key === null && !isQuoted && KEY.test(value)) {
      key = value;
      value = "";
      at++;
    } else value += line[at++];
  }
  return { word: { key, value }, end: at };
}

/** Reads a quoted string, or returns null if it is unclosed. Only double quotes have the escapes `\"` and `\\`. */
function readQuoted(line: string, start: number): { text: string; end: number } | null {
  const quote = line[start];
  let text = "";
  for (let at = start + 1; at < line.length; at++) {
    if (line[at] === quote) return { text, end: at + 1 };
    if (quote === '"' && line[at] === "\\" && (line[at + 1] === '"' || line[at + 1] === "\\")) at++;
    text += line[at];
  }
  return null;
}

export class GrammarError extends EngineError {
  /** The message for the REPL, which omits the number of a first line. */
  readonly atPrompt: string;

  constructor(lineNumber: number, what: string) {
    super("PARSE", `line ${lineNumber}: ${what}`);
    this.atPrompt = lineNumber === 1 ? what : this.message;
  }
}

/** The line of an answer that reports a breakpoint which was hit. */
export const breakLine = (text: string): string => `break: ${text}`;
export const isBreakLine = (line: string): boolean => line.startsWith(breakLine(""));

/** The line that the REPL prints after a refusal. It is advice, and no part of a scenario's output. */
export const correctionLine = (meant: string): string => `try this: ${meant}`;
/** The advice that follows a refusal if no correction is known. */
export const usageLine = (text: string): string => `usage: ${text}`;
export const withoutCorrections = (lines: readonly string[]): string[] =>
  lines.filter((line) => !line.startsWith(correctionLine("")) && !line.startsWith(usageLine("")));

/** A line that adds a fact to an answer. */
export const noteLine = (text: string): string => `note: ${text}`;
export const isNoteLine = (line: string): boolean => line.startsWith(noteLine(""));

/** A line about something that the probes of `whatif` or `rehearse` wrote. */
export const probeLine = (text: string): string => `${text} (written by probes)`;
export const isProbeLine = (line: string): boolean => line.endsWith(probeLine(""));

/** The line that names the verbs which were skipped after one that was not understood. */
export const skippedLine = (skipped: string): string => `not run: ${skipped}`;

/** The calls of each line of a stanza. A line ends at a verb that is not understood. */
export const callGroupsOf = ({ lines }: Pick<Stanza, "lines">): (readonly VerbCall[])[] =>
  lines.flatMap((line) => (line.kind === "verbs" ? [line.calls] : []));
