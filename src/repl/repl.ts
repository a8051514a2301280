/**
 * The interactive REPL loop: history, completion, continuation lines, Ctrl-C to clear, and Ctrl-D
 * or `exit` to quit. A pasted scenario is read as in a file: after `----`, lines are skipped until
 * an empty one. Pipes use pipe.ts instead.
 */
import { readdirSync } from "node:fs";
import { createInterface, type Interface } from "node:readline";
import { EngineError } from "../engine/base/errors.ts";
import { escapeText } from "../engine/base/text.ts";
import {
  ANSWER_MARK,
  type Call,
  goesOn,
  parseCalls,
  withoutComment,
} from "../engine/sim/story/grammar.ts";
import { errorLine } from "../engine/sim/story/verbs.ts";
import { HISTORY_COUNT_MAX, historyFile, readHistory, writeHistory } from "./history.ts";

/** A line of output. Its text is escaped, so it cannot style itself. */
export type Line = string | { readonly bold: string };

/** It runs with the terminal out of raw mode, and prints its own output. */
type Job = () => Promise<void>;

/** What the prompt talks to: a simulated session, a tour or a running cluster. */
export type Dialogue = {
  /** The name shown in the prompt. */
  readonly name: string;
  /** The lines to print, or a job that needs the terminal for itself. */
  answer(calls: readonly Call[]): readonly Line[] | Job;
  completions(words: readonly string[]): readonly string[];
  /** The answer to an empty line. */
  enter?(): readonly Line[];
};

const EXIT_WORDS = ["exit", "quit", "q"];

export const isOnTerminal = (): boolean =>
  process.stdin.isTTY === true && process.stdout.isTTY === true;

/** Talks on the process's terminal, and resolves when the input ends. */
export async function repl(session: Dialogue, greeting: readonly Line[]): Promise<void> {
  const { stdin: input, stdout: output } = process;
  const file = historyFile(process.env);
  const history = await readHistory(file);
  let remembered: readonly string[] = history;
  const lines = createInterface({
    input,
    output,
    terminal: true,
    history,
    historySize: HISTORY_COUNT_MAX,
    removeHistoryDuplicates: true,
    completer: (typed: string) => complete(session, typed),
  });
  lines.on("history", (all: string[]) => {
    remembered = [...all];
  });
  print(greeting);
  await new LineLoop(lines, session).done;
  await writeHistory(file, remembered);
}

class LineLoop {
  /** Resolves with the end of the input. */
  readonly done: Promise<void>;
  private readonly ended = Promise.withResolvers<void>();
  private readonly lines: Interface;
  private readonly session: Dialogue;
  /** The lines so far of an unfinished call. */
  private begun = "";
  /** True between `----` and an empty line, where pasted text is an earlier answer. */
  private isSkipping = false;
  /** Lines that were typed ahead of a command that has the terminal. Null if none has it. */
  private waiting: string[] | null = null;
  private isClosed = false;
  private hasExited = false;

  constructor(lines: Interface, session: Dialogue) {
    this.lines = lines;
    this.session = session;
    this.done = this.ended.promise;
    lines.on("close", () => {
      this.isClosed = true;
      this.prompt();
    });
    lines.on("line", (line) => this.take(line));
    lines.on("SIGINT", () => this.clear());
    this.prompt();
  }

  /** Asks for the next line, or ends the loop if none will come. */
  private prompt(): void {
    if (this.waiting !== null) return;
    if (this.isClosed) {
      if (!this.hasExited) print([""]);
      this.ended.resolve();
      return;
    }
    const { name } = this.session;
    this.lines.setPrompt(this.begun === "" ? `${name}> ` : `${" ".repeat(name.length)}… `);
    this.lines.prompt(true);
  }

  /** Ctrl-C: discards what was typed. */
  private clear(): void {
    const isEmpty = this.begun === "" && this.lines.line === "";
    this.begun = "";
    this.isSkipping = false;
    this.waiting &&= [];
    print([isEmpty ? "^C (`exit` or Ctrl-D quits)" : "^C"]);
    this.lines.write(null, { ctrl: true, name: "e" });
    this.lines.write(null, { ctrl: true, name: "u" });
    this.prompt();
  }

  private take(line: string): void {
    if (this.hasExited) return;
    if (this.waiting !== null) {
      this.waiting.push(line);
      return;
    }
    const isEnter = line.trim() === "" && this.begun === "" && !this.isSkipping;
    const call = this.callOf(line);
    if (call !== null && EXIT_WORDS.includes(call)) {
      this.hasExited = true;
      this.lines.close();
    } else {
      const answer = call !== null ? this.answer(call) : isEnter ? this.session.enter?.() : [];
      if (typeof answer === "function") this.lend(answer).catch(this.ended.reject);
      else print(answer ?? []);
    }
    this.prompt();
  }

  /** Leaves the terminal to a command, as a shell does. */
  private async lend(job: Job): Promise<void> {
    this.waiting = [];
    this.lines.pause();
    process.stdin.setRawMode(false);
    await job();
    // If the output did not end its line, this wraps, so that the prompt does not erase it.
    process.stdout.write(`${" ".repeat(process.stdout.columns)}\r`);
    const typed = this.waiting;
    this.waiting = null;
    if (!this.isClosed) process.stdin.setRawMode(true);
    for (const line of typed) this.take(line);
    this.prompt();
  }

  /** The complete call that this line ends; null if it continues or the line is not a call. */
  private callOf(line: string): string | null {
    const typed = withoutComment(line).trim();
    if (typed === ANSWER_MARK) this.isSkipping = true;
    else if (line.trim() === "") this.isSkipping = false;
    if (this.isSkipping || typed === "") return null;
    const text = `${this.begun}${typed}`;
    this.begun = goesOn(text) ? `${text.replace(/\\$/, "")} ` : "";
    return this.begun === "" ? text : null;
  }

  private answer(text: string): ReturnType<Dialogue["answer"]> {
    try {
      return this.session.answer(parseCalls(text === "?" ? "help" : text));
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return [errorLine(error.code, error.message.replace(/^line 1: /, ""))];
    }
  }
}

export function print(lines: readonly Line[]): void {
  const isStyled = !process.env["NO_COLOR"] && process.env["TERM"] !== "dumb";
  for (const line of lines) {
    const text = escapeText(typeof line === "string" ? line : line.bold);
    const isBold = isStyled && typeof line !== "string";
    process.stdout.write(isBold ? `\u001b[1m${text}\u001b[0m\n` : `${text}\n`);
  }
}

/** Verbs whose argument is a file. */
const FILE_VERBS = ["save", "load"];

/** Completes the last word of the verb that is being typed. */
function complete(session: Dialogue, typed: string): [string[], string] {
  const call = typed.slice(typed.lastIndexOf(";") + 1).trimStart();
  const words = call.split(/\s+/);
  const word = words.at(-1) ?? "";
  const isFile = words.length === 2 && FILE_VERBS.includes(words[0] ?? "");
  const found = isFile ? pathsLike(word) : session.completions(words);
  return [found.map((each) => (/[=(/]$/.test(each) ? each : `${each} `)), word];
}

/** Files and directories whose path begins like this. Names that need quotes are left out. */
export function pathsLike(typed: string): string[] {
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
