/**
 * Runs a scenario from a pipe and prints its transcript as each stanza is read: the comments and
 * verbs unchanged, `----`, the actual output, and an empty line between stanzas. There is no
 * prompt, banner or colour, and expected output in the input is skipped. An invalid line, such as
 * one with an open quote, ends the run with PARSE after all earlier lines have been answered.
 * Nothing after `exit` is read.
 */

import {
  printStanza,
  type Stanza,
  StanzaReader,
  type VerbCall,
  withoutCorrections,
} from "../engine/debugger/grammar/grammar.ts";
import { SCENARIO_LIMIT, tooLarge } from "../engine/os/read-whole.ts";
import { beforeExit, type ReplSession } from "./session.ts";

/** An input line as it was typed, and its parsed commands up to any `exit`. */
export type TypedLine = { readonly text: string; readonly calls: readonly VerbCall[] };

export type AnsweredStanza = Stanza & {
  readonly text: string;
  /** The expected output, as the input script gives it below `----`. */
  readonly expected: readonly string[];
};

/** Runs a piped script, and yields each stanza (a block of commands) with its output and its transcript text. */
export async function* runPipedScript(
  input: AsyncIterable<Uint8Array>,
  session:
    | Pick<ReplSession, "answerLines">
    | { answer(lines: readonly TypedLine[]): Promise<readonly string[]> },
): AsyncIterable<AnsweredStanza> {
  const reader = new StanzaReader();
  let isFirst = true;
  const answered = async (stanza: Stanza): Promise<AnsweredStanza> => {
    const lines = stanza.lines.flatMap((line) =>
      line.kind === "verbs" ? { text: line.text, calls: beforeExit(line.calls) } : [],
    );
    const answer =
      "answerLines" in session
        ? session.answerLines(lines.map(({ calls }) => calls))
        : await session.answer(lines);
    // A scenario with recorded output must print itself.
    const isRecorded =
      stanza.answer.length > 0 && withoutCorrections(stanza.answer).length === stanza.answer.length;
    const answered = { ...stanza, answer: isRecorded ? withoutCorrections(answer) : answer };
    const text = `${isFirst ? "" : "\n"}${printStanza(answered)}`;
    isFirst = false;
    return { ...answered, text, expected: stanza.answer };
  };
  // A pipe may go on for ever, so the limit applies to each stanza.
  let stanzaBytes = 0;
  const count = (bytes: number): void => {
    stanzaBytes += bytes;
    if (stanzaBytes > SCENARIO_LIMIT.bytesMax) throw tooLarge("stdin", SCENARIO_LIMIT);
  };
  for await (const line of linesOf(input, count)) {
    const stanza = reader.take(line);
    if (beforeExit(reader.lastCalls).length < reader.lastCalls.length) break;
    if (stanza === null) continue;
    stanzaBytes = 0;
    yield answered(stanza);
  }
  const last = reader.end();
  if (last !== null) yield answered(last);
}

/** A CR at the end of a chunk waits for the next one, which may begin with its LF. */
const LINE_END = /\r?\n|\r(?!$)/;

async function* linesOf(
  input: AsyncIterable<Uint8Array>,
  count: (bytes: number) => void,
): AsyncIterable<string> {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of input) {
    count(chunk.length);
    const lines = (rest + decoder.decode(chunk, { stream: true })).split(LINE_END);
    rest = lines.pop() ?? "";
    yield* lines;
  }
  if (rest !== "") yield rest;
}
