/**
 * The interactive REPL loop: history, completion, continuation lines, Ctrl-C to clear, and Ctrl-D
 * or `exit` to quit. A pasted scenario is read as in a file: after `----`, lines are skipped until
 * an empty one, or the end of the paste. Pipes use pipe.ts instead.
 */

import { readdirSync } from "node:fs";
import { createInterface, emitKeypressEvents, type Interface } from "node:readline";
import { PassThrough } from "node:stream";
import { EngineError } from "../engine/base/errors.ts";
import { escapeText } from "../engine/base/text.ts";
import {
  GrammarError,
  isContinuedLine,
  OUTPUT_SEPARATOR,
  parseCalls,
  type VerbCall,
  withoutComment,
} from "../engine/debugger/grammar/grammar.ts";
import { errorLine } from "../engine/sim/world/error-line.ts";
import { appendHistory, HISTORY_COUNT_MAX, historyFile, openHistory } from "./history.ts";
import { HistorySearch } from "./history-search.ts";
import { isControl, Keyboard, type Keystroke } from "./keyboard.ts";
import { beforeExit } from "./session.ts";
import { wrapped } from "./wrap.ts";

/** A line of output. Its text is escaped, so it cannot style itself. */
export type OutputLine = string | { readonly bold: string };

/** A command that runs with the terminal out of raw mode, and prints its own output. */
type Job = () => Promise<void>;

/** What the prompt talks to: a simulated session, a tour or a running cluster. */
export type PromptBackend = {
  /** The name shown in the prompt. */
  readonly name: string;
  /** Whether the session's commands change real data. */
  readonly isLive?: boolean;
  /** Runs a line's commands. Returns the lines to print, or a job that needs the terminal for itself. */
  answer(calls: readonly VerbCall[], typed: string): readonly OutputLine[] | Job;
  completions(words: readonly string[]): readonly string[];
  /** The answer to an empty line. */
  enter?(): readonly OutputLine[];
};

const SKIPPING_PROMPT = "(skipped until an empty line) ";

export const isOnTerminal = (): boolean =>
  process.stdin.isTTY === true && process.stdout.isTTY === true;

/** Runs the REPL on the process's terminal, and resolves when the input ends. */
export async function repl(session: PromptBackend, greeting: readonly OutputLine[]): Promise<void> {
  const file = historyFile(session.isLive === true);
  const history = await openHistory(file);
  print(greeting);
  using loop = new LineLoop(session, history, (line) => appendHistory(file, line));
  await loop.ended.promise;
}

class LineLoop implements Disposable {
  readonly ended = Promise.withResolvers<void>();
  private readonly session: PromptBackend;
  private readonly keyboard: Keyboard;
  /** The line editor has no input of its own, and gets the keys that this loop leaves to it. */
  private readonly editor: Interface;
  private history: readonly string[];
  private search: HistorySearch | null = null;
  /** The text so far of a command that continues over several lines. */
  private begun = "";
  /** True after a pasted `----`, while the scenario's expected output is being skipped. */
  private isSkipping = false;
  private isOver = false;

  constructor(session: PromptBackend, history: string[], save: (line: string) => void) {
    this.session = session;
    this.history = history;
    this.editor = createInterface({
      input: new PassThrough(),
      output: process.stdout,
      terminal: true,
      history,
      historySize: HISTORY_COUNT_MAX,
      removeHistoryDuplicates: true,
      completer: (typed: string) => complete(session, typed),
    });
    this.editor.on("history", (all: string[]) => {
      const [newest = ""] = all;
      if (this.isSkipping || newest.trim() === OUTPUT_SEPARATOR) all.shift();
      else save(newest);
      this.history = all;
    });
    this.editor.on("close", () => {
      if (!this.isOver) print([""]);
      this.end();
    });
    this.editor.on("line", (line) => this.takeLine(line));
    this.editor.on("SIGINT", () => this.clear());
    emitKeypressEvents(process.stdin, this.editor);
    this.keyboard = new Keyboard({
      take: (stroke) => this.takeKey(stroke),
      redraw: () => this.prompt(),
      end: () => this.end(),
    });
    this.prompt();
  }

  [Symbol.dispose](): void {
    this.keyboard[Symbol.dispose]();
    this.editor.close();
  }

  private end(): void {
    this.isOver = true;
    this.ended.resolve();
  }

  private prompt(): void {
    if (this.isOver) return;
    const { name } = this.session;
    const usual = this.begun === "" ? `${name}> ` : `${" ".repeat(name.length)}… `;
    this.editor.setPrompt(this.search?.prompt ?? (this.isSkipping ? SKIPPING_PROMPT : usual));
    this.editor.prompt(true);
  }

  private replaceTyped(line: string): void {
    this.editor.write(null, { ctrl: true, name: "e" });
    this.editor.write(null, { ctrl: true, name: "u" });
    this.editor.write(line);
    this.prompt();
  }

  /** Ctrl-C: discards what was typed. */
  private clear(): void {
    const isEmpty = this.begun === "" && this.editor.line === "";
    this.begun = "";
    this.isSkipping = false;
    print([isEmpty ? "^C (`exit` or Ctrl-D quits)" : "^C"]);
    this.replaceTyped("");
  }

  private takeKey(stroke: Keystroke): void {
    const { search } = this;
    const { text, key } = stroke;
    if (this.isOver || key.name === "paste-start") return;
    if (key.name === "paste-end") {
      this.endPaste();
      return;
    }
    if (search !== null) {
      if (!search.take(stroke)) this.search = null;
      this.replaceTyped(search.line);
    } else if (isControl(stroke, "r")) {
      this.search = new HistorySearch(this.history, this.editor.line);
      this.prompt();
    }
    if (this.search === null) this.editor.write(text ?? "", key);
  }

  /** Stops skipping a scenario's expected output when the paste ends, even in the middle of a line. */
  private endPaste(): void {
    if (!this.isSkipping) return;
    this.isSkipping = false;
    this.replaceTyped("");
  }

  private takeLine(line: string): void {
    const isEnter = line.trim() === "" && this.begun === "" && !this.isSkipping;
    const text = this.callOf(line);
    try {
      if (text !== null) this.run(text);
      else this.show(isEnter ? (this.session.enter?.() ?? []) : []);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      const message = error instanceof GrammarError ? error.atPrompt : error.message;
      this.show([errorLine(error.code, message)]);
    }
  }

  private run(text: string): void {
    const typed = parseCalls(text === "?" ? "help" : text);
    const calls = beforeExit(typed);
    const answer = calls.length === 0 ? [] : this.session.answer(calls, text);
    this.isOver = calls.length < typed.length;
    const endIfOver = this.isOver ? () => this.end() : () => {};
    if (typeof answer === "function") this.keyboard.lend(answer).then(endIfOver, this.ended.reject);
    else {
      this.show(answer);
      endIfOver();
    }
  }

  private show(lines: readonly OutputLine[]): void {
    print(lines);
    this.prompt();
  }

  /** The complete command that this input line ends. Null if the command continues, or the line has none. */
  private callOf(line: string): string | null {
    const typed = withoutComment(line).trim();
    if (typed === OUTPUT_SEPARATOR) this.isSkipping = true;
    else if (line.trim() === "") this.isSkipping = false;
    if (this.isSkipping || typed === "") return null;
    const text = `${this.begun}${typed}`;
    this.begun = isContinuedLine(text) ? `${text.replace(/\\$/, "")} ` : "";
    return this.begun === "" ? text : null;
  }
}

export function print(lines: readonly OutputLine[]): void {
  const isStyled = !process.env["NO_COLOR"] && process.env["TERM"] !== "dumb";
  for (const line of lines) {
    const text = wrapped(
      escapeText(typeof line === "string" ? line : line.bold),
      process.stdout.columns,
    );
    const isBold = isStyled && typeof line !== "string";
    process.stdout.write(isBold ? `\u001b[1m${text}\u001b[0m\n` : `${text}\n`);
  }
}

/** The REPL commands whose argument is a file. */
const FILE_VERBS = ["save", "load"];

/** Completes the last word of the REPL command that is being typed. */
function complete(session: PromptBackend, typed: string): [string[], string] {
  const verbs = typed.split(";").map((verb) => verb.trimStart());
  const last = verbs.pop() ?? "";
  // `whatif` takes the rest of its line, so a later verb is still one of its parts.
  const question = verbs.slice(verbs.findIndex((verb) => verb.startsWith("whatif "))).join(" ");
  const part = / during\b/.test(question) ? "whatif during " : "whatif ";
  const call = /^whatif (?!open )/.test(question) ? `${part}${last}` : last;
  const words = call.split(/\s+/);
  const word = words.at(-1) ?? "";
  const isFile = words.length === 2 && FILE_VERBS.includes(words[0] ?? "");
  const found = isFile ? completePath(word) : session.completions(words);
  return [found.map((each) => (/[=(/]$/.test(each) ? each : `${each} `)), word];
}

/** Files and directories whose path begins like this. Names that need quotes are left out. */
export function completePath(typed: string): string[] {
  const folder = typed.slice(0, typed.lastIndexOf("/") + 1);
  try {
    return readdirSync(folder || ".", { withFileTypes: true })
      .map((entry) => `${folder}${entry.name}${entry.isDirectory() ? "/" : ""}`)
      .filter((path) => path.startsWith(typed) && !/[\s\p{Cc}"'\\]/u.test(path))
      .sort();
  } catch {
    return []; // no such directory
  }
}
