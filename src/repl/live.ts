/**
 * The REPL on a running cluster. A line is one of the program's own commands, which the caller
 * passes in. Verbs of the simulator are recognised only to say that they need a simulated world.
 */
import { EngineError, errorTable } from "../engine/base/errors.ts";
import { nearestWord } from "../engine/base/nearest.ts";
import { areas } from "../engine/debugger/areas.ts";
import { COMMANDS } from "../engine/debugger/grammar/command-table.ts";
import { answerLine } from "../engine/debugger/grammar/grammar.ts";
import { wrapList } from "../engine/debugger/scenario/help.ts";
import { Scenario } from "../engine/debugger/scenario/script.ts";
import { errorLine } from "../engine/sim/world/error-line.ts";
import type { TypedLine } from "./pipe.ts";
import { shellSyntaxIn } from "./shell-syntax.ts";

export type LiveOutcome = {
  /** The command's output, unless it went straight to the terminal. */
  readonly lines: readonly string[];
  readonly status: number;
};

/** The commands that a live session offers. */
export type LiveCommands = {
  /** The commands' names, of one word or more, such as `status` and `kv put`. */
  readonly names: readonly string[];
  /** Other names that work, and are not listed. */
  readonly spellings?: readonly string[];
  readonly nodes: readonly string[];
  /** The help of a command, or of a group of them. */
  help(topic: string): string;
  completions(words: readonly string[]): readonly string[];
  /** Tells the user something that is not part of a command's output. */
  logLine(text: string): void;
  /** Runs one command line. Throws an EngineError if the words are not a valid command. */
  run(words: readonly string[]): Promise<LiveOutcome>;
};

/** The exit status of a command that Ctrl-C ended. */
const INTERRUPTED = 130;
const TRACE_COMMAND = ["sync", "trace"];
const OWN_HELP: Readonly<Record<string, string>> = {
  trace:
    "`trace [NODE]` follows the Paxos and sync messages and events of a node, by default the\nfirst, until Ctrl-C. It takes the options of `sync trace`, such as --limit 20.",
  help: "`help` lists the commands, and `help COMMAND` gives a command's arguments.",
  exit: "`exit`, `quit` and Ctrl-D leave the REPL. The cluster keeps running.",
};

export class LiveSession {
  readonly name = "live";
  /** The exit status of the last command that failed, or 0. */
  status = 0;
  private readonly commands: LiveCommands;
  /** The first words of the commands. */
  private readonly groups: readonly string[];
  private readonly bails: boolean;

  constructor(commands: LiveCommands, bails = false) {
    this.bails = bails;
    this.commands = commands;
    this.groups = [...new Set(commands.names.map(firstWord))];
  }

  /** Whether a command has failed under `--bail`, so that no other may run. */
  get hasBailed(): boolean {
    return this.bails && this.status !== 0;
  }

  /** Runs a line's commands in order, and passes the output of each to `show`. Ctrl-C skips the rest. */
  async play({ text, calls }: TypedLine, show: (lines: readonly string[]) => void): Promise<void> {
    const syntax = shellSyntaxIn(text);
    if (syntax?.isCertain) {
      const advice = "run the command in a shell, or put text in single quotes";
      show([
        errorLine("USAGE", `${syntax.text} needs a shell, so this line was not run: ${advice}`),
      ]);
      this.status = errorTable.USAGE.exit;
      return;
    }
    if (syntax !== null)
      this.commands.logLine(`${syntax.text} is taken as text: this prompt is not a shell`);
    for (const call of calls) {
      const words = call.map(({ key, value }) => (key === null ? value : `${key}=${value}`));
      const { lines, status } = await this.run(words).catch(failure);
      show(lines);
      if (status !== 0) this.status = status;
      if (status === INTERRUPTED || this.hasBailed) return;
    }
  }

  /** The output of all the calls, for a transcript. */
  async answer(typed: readonly TypedLine[]): Promise<string[]> {
    const parts: (readonly string[])[] = [];
    for (const line of typed)
      if (!this.hasBailed) await this.play(line, (lines) => parts.push(lines));
    return parts.flat().map(answerLine);
  }

  completions(words: readonly string[]): readonly string[] {
    const [first, ...rest] = words;
    const typed = words.at(-1) ?? "";
    if (words.length <= 1 || (first === "help" && words.length === 2))
      return [...this.groups, ...Object.keys(OWN_HELP)]
        .filter((word) => word.startsWith(typed))
        .sort();
    return this.commands.completions(first === "trace" ? [...TRACE_COMMAND, ...rest] : words);
  }

  private async run(typed: readonly string[]): Promise<LiveOutcome> {
    // A leading `cairn` is dropped, so that a line from the manual works unchanged.
    const line = typed[0] === "cairn" ? typed.slice(1) : typed;
    const words = line[0] === "debug" ? line.slice(1) : line;
    const [first = "help", ...rest] = words;
    if (first === "help") return { lines: this.help(rest), status: 0 };
    if (first === "trace") return this.commands.run(this.traceWords(rest));
    const { names, spellings = [] } = this.commands;
    const isCommand = [...names, ...spellings].some((name) => startsWith(words, name));
    if (!isCommand && !first.startsWith("--")) this.mustBeGroup(words);
    return this.commands.run(words);
  }

  /** Translates `trace [NODE]` to a `sync trace` command line. Also accepts `trace on`, the simulator's syntax. */
  private traceWords(given: readonly string[]): string[] {
    if (given[0] === "off")
      throw new EngineError("USAGE", "trace off: a live trace runs in the foreground until Ctrl-C");
    const words = given[0] === "on" ? given.slice(1) : given;
    const node = words[0]?.startsWith("-") === false ? [] : this.commands.nodes.slice(0, 1);
    return [...TRACE_COMMAND, ...node, "--all", ...words];
  }

  /** Throws USAGE for a command that only the simulator has, or for an unknown first word. */
  private mustBeGroup(words: readonly string[]): void {
    const [first = ""] = words;
    const verbs = [...new Scenario(areas).verbs(), ...areas.flatMap((area) => area.verbs)];
    const simulated = verbs.find(({ name }) => startsWith(words, name));
    const real = COMMANDS.find(
      ({ name, verb = name }) =>
        startsWith(words, verb) && name.endsWith(` ${verb.split(" ").at(-1)}`) && this.offers(name),
    );
    if (real !== undefined)
      throw new EngineError(
        "USAGE",
        `unknown command ${real.verb}; did you mean \`${real.name}\`?`,
      );
    if (simulated !== undefined)
      throw new EngineError(
        "USAGE",
        `${simulated.name} needs a simulated world: run \`cairn repl\` without --live`,
      );
    if (this.groups.includes(first)) return;
    const guess = nearestWord(first, [...this.groups, ...Object.keys(OWN_HELP)]);
    const advice = guess === null ? ": `help` lists the commands" : `; did you mean \`${guess}\`?`;
    throw new EngineError("USAGE", `unknown command ${first}${advice}`);
  }

  private offers(name: string): boolean {
    return this.commands.names.includes(name);
  }

  private help(words: readonly string[]): string[] {
    const [first] = words;
    if (first === undefined) return this.overview();
    if (Object.hasOwn(OWN_HELP, first)) return OWN_HELP[first]?.split("\n") ?? [];
    const isKnown = this.groups.includes(first) || this.commands.spellings?.includes(first);
    if (isKnown !== true) this.mustBeGroup(words);
    return this.commands.help(words.join(" ")).split("\n");
  }

  private overview(): string[] {
    const { names } = this.commands;
    const single = names.filter((name) => !name.includes(" "));
    const groups = Map.groupBy(
      names.filter((name) => name.includes(" ")),
      firstWord,
    );
    return [
      ...wrapList("cluster", [...single, "trace"]),
      ...[...groups].flatMap(([group, members]) =>
        wrapList(`${group} …`, [...new Set(members.map((name) => name.split(" ")[1] ?? ""))]),
      ),
      "These are cairn's own commands, with the same options: try `help kv put`.",
      "Stepping, faults and undo need a simulated world: `cairn repl` without --live.",
    ];
  }
}

function failure(error: unknown): LiveOutcome {
  if (!(error instanceof EngineError)) throw error;
  // The program's name is not typed at this prompt.
  const message = error.message.replaceAll(/`cairn (?!repl)/g, "`");
  return { lines: [errorLine(error.code, message)], status: errorTable[error.code].exit };
}

const firstWord = (name: string): string => name.replace(/ .*/, "");

const startsWith = (words: readonly string[], name: string): boolean =>
  name.split(" ").every((word, at) => words[at] === word);
