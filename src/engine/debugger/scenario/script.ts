/**
 * Runs scenarios, the same way for files, the REPL, pipes and tests. A stanza's verbs run in order
 * and produce one output. The first verb creates the world. An error is printed as output and the
 * scenario continues. A verb that is not understood ends its line, and bad syntax ends the scenario.
 */

import { EngineError, withoutSubject } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { VerbFailure } from "../../sim/world/trace.ts";
import { inlineFileArgs, stripProgramName } from "../grammar/commands.ts";
import {
  answerLine,
  callGroupsOf,
  isBreakLine,
  linesIn,
  parseCalls,
  parseScenario,
  printCalls,
  printScenario,
  type Stanza,
  skippedLine,
  type VerbCall,
  withoutCorrections,
} from "../grammar/grammar.ts";
import type { VerbInfo } from "../grammar/verb-info.ts";
import { VerbArgs } from "../grammar/words.ts";
import { type PlanStepReader, RehearsalRunner, rehearseVerb } from "../rehearse/director.ts";
import { answerSearch, searchVerb } from "../search/verb.ts";
import {
  failureLine,
  generalVerbs,
  type ShouldStop,
  toVerbFailure,
  type VerbOutcome,
} from "../stage/stage.ts";
import { Timeline, timelineVerbs } from "../stage/timeline.ts";
import { DESIGNS } from "../steps/designs.ts";
import type { Area, RunningSim } from "../verbs/area.ts";
import { filePaths } from "../verbs/file-verbs.ts";
import { COLUMNS_MIN, type SessionAccess } from "../verbs/session-access.ts";
import { WhatIfRunner, whatIfVerb } from "../whatif/whatif.ts";
import { answerWhyNot, whyNotVerb } from "../why-not/verb.ts";
import { agrees, type Comparison } from "./compare.ts";
import { completionsOf } from "./completion.ts";
import { correctionLines, isMisread, isRefusal } from "./corrections.ts";
import { explainBadCall, type HelpContext, helpOn, isVerb } from "./help.ts";
import { openFixture } from "./open-verb.ts";
import { savedStanza } from "./saved.ts";

/** Watches one command, and may end it between two events. */
export type CommandMonitor = Disposable & {
  /** Why the command must stop, or null. It is never cleared once set. */
  readonly stop:
    | { readonly kind: "user" }
    | { readonly kind: "timeout"; readonly afterMs: number }
    | null;
  shouldStop(progress: () => string): boolean;
};

/** The facilities that the REPL gives a scenario. A checked or loaded scenario has no file access. */
export type ScenarioHost = {
  readonly files?: {
    isFile(path: string): boolean;
    read(path: string): string;
    readBytes?(path: string): Uint8Array;
    write(path: string, text: string): void;
  };
  /** The script and styles of the page that `diagram` writes. */
  readonly page?: SessionAccess["page"];
  /** The width of the terminal, if the output goes to one. */
  columns?(): number;
  watch?(): CommandMonitor;
  /** Makes `undo` fast. Without checkpoints, it replays everything. */
  readonly keepsCheckpoints?: boolean;
  /** Whether a refusal is followed by a line that works. */
  readonly corrects?: boolean;
  /** Whether a verb that fails skips the rest of its stanza. */
  readonly bails?: boolean;
};

const UNWATCHED: CommandMonitor = {
  stop: null,
  shouldStop: () => false,
  [Symbol.dispose]: () => {},
};

/** The verbs that act on the session and not on its world. */
const scenarioVerbs: readonly VerbInfo[] = [
  {
    name: "open",
    usages: ["[FIXTURE]"],
    example: "open",
    summary: "replace this session by a ready-made cluster; alone, list them",
  },
  {
    name: "world",
    usages: ["AREA key=value…", "off"],
    example: "world merge storage=a primary=p",
    summary: "create the world (must be the first verb); `world off` discards it",
  },
  ...timelineVerbs,
  rehearseVerb,
  whatIfVerb,
  searchVerb,
  whyNotVerb,
  {
    name: "save",
    usages: ["FILE [force]"],
    example: "save session.txt",
    summary:
      "write the commands so far and their output as a scenario, for `load` or `cairn debug sim run`; `force` replaces a file that holds something else",
    isReading: true,
  },
  {
    name: "load",
    usages: ["FILE"],
    example: "load session.txt",
    summary:
      "replace this session by a scenario, played to its end; `undo` and `goto` go back in it",
  },
  {
    name: "help",
    usages: ["[TOPIC]"],
    example: "help run",
    summary:
      "list the verbs, or explain a verb, a group, a kind of world or any word that Tab offers",
    isReading: true,
  },
];

/** A scenario or REPL session: one simulated world, and the commands that ran in it. */
export class Scenario {
  /** The statuses of the verbs that failed in the last answer, in order. */
  failures: VerbFailure[] = [];
  private readonly areas: readonly Area[];
  private readonly host: ScenarioHost;
  private timeline: Timeline | null = null;
  private director: RehearsalRunner | null = null;
  private asker: WhatIfRunner | null = null;
  /** A hash of what `save` last wrote to each path. */
  private readonly saved = new Map<string, number | bigint>();

  constructor(areas: readonly Area[], host: ScenarioHost = {}) {
    this.areas = areas;
    this.host = host;
  }

  /** The answer to the verbs of one line. */
  answer(calls: readonly VerbCall[]): string[] {
    return this.answerLines([calls]);
  }

  /** The answer to several lines of verbs, as lines that are never empty. Ctrl-C skips the rest. */
  answerLines(lines: readonly (readonly VerbCall[])[]): string[] {
    const answers: (readonly string[])[] = [];
    this.failures = [];
    for (const [call, rest] of callsInTurn(lines)) {
      using watch = this.host.watch?.() ?? UNWATCHED;
      answers.push(this.answerOne(call, watch, rest));
      const { stop } = watch;
      if (stop?.kind === "user") break;
      if (stop?.kind === "timeout") {
        const message = `${call[0]?.value}: --timeout of ${stop.afterMs} ms has passed`;
        answers.push(this.fail({ code: "TIMEOUT", message }));
      }
      if (this.host.bails === true && this.failures.length > 0) break;
    }
    return answers.flat().map(answerLine);
  }

  /** Replaces the session by replaying a scenario file. An error or an interruption leaves the session unchanged. */
  private load(path: string, watch: CommandMonitor): readonly string[] {
    const stanzas = parseScenarioFile(path, this.filesFor("load").read(path));
    const loaded = new Scenario(this.areas, {
      keepsCheckpoints: this.host.keepsCheckpoints === true,
    });
    const differing: number[] = [];
    for (const stanza of stanzas) {
      const answer = loaded.replay(callGroupsOf(stanza), watch);
      if (answer === null) return [`interrupted; ${path} is not loaded`];
      if (stanza.answer.length > 0 && !agrees("answers", stanza, answer))
        differing.push(stanza.lineNumber);
    }
    const { timeline } = loaded;
    if (timeline === null)
      throw new EngineError(
        "PARSE",
        `${path}: not a scenario, since no \`world\` line makes a world`,
      );
    this.timeline = timeline;
    const warning = `the output differs from the file's, first in the step at line ${differing[0]}`;
    return [
      `loaded ${path}: ${commandsText(timeline.done.length)}`,
      ...(differing.length === 0 ? [] : [warning]),
      ...timeline.stage.open.status(),
    ];
  }

  /** Runs one verb, and throws its error instead of printing it. */
  mustPerform(call: VerbCall): readonly string[] {
    return this.perform(call, UNWATCHED);
  }

  /** Returns the object that rehearses plans in the current world, and remembers the last rehearsal. */
  directorOfWorld(): RehearsalRunner {
    const { timeline } = this;
    invariant(timeline !== null, "a rehearsal has a world");
    if (this.director?.timeline !== timeline)
      this.director = new RehearsalRunner(timeline, this.planReader);
    return this.director;
  }

  private askerOf(timeline: Timeline): WhatIfRunner {
    if (this.asker?.timeline !== timeline) this.asker = new WhatIfRunner(timeline, this.planReader);
    return this.asker;
  }

  private get planReader(): PlanStepReader {
    return {
      prepared: (call) => this.prepared(call),
      whatIsWrong: (call) =>
        scenarioVerbs.some(({ name }) => name === call[0]?.value)
          ? `${call[0]?.value} acts on the session, and cannot be a step of a plan`
          : explainBadCall(this.offered, call),
    };
  }

  /** The latest step of the design that is under way, as in `sync step 8`, or null. */
  get currentStep(): string | null {
    return this.timeline?.stage.sim.steps.current ?? null;
  }

  answerStanza(stanza: Stanza): string[] {
    return this.answerLines(callGroupsOf(stanza));
  }

  get open(): RunningSim | null {
    return this.timeline?.stage.open ?? null;
  }

  private get area(): Area | null {
    return this.timeline?.stage.area ?? null;
  }

  /** Every verb that can be called now. */
  verbs(): readonly VerbInfo[] {
    const general = [...scenarioVerbs, ...generalVerbs].map((verb) => ({
      ...verb,
      example: this.area?.examples?.[verb.name] ?? verb.example,
    }));
    return [...general, ...(this.area?.verbs ?? [])];
  }

  /** Completions for the last word. */
  completions(words: readonly string[]): string[] {
    return completionsOf(this.offered, words);
  }

  private get offered(): HelpContext {
    const nodes = this.open?.world.nodeIds() ?? [];
    const filesOf = (name: string): string[] =>
      nodes.flatMap((id) =>
        id === name && this.open ? filePaths(this.open.world.diskOf(id)) : [],
      );
    const designs = this.open?.subjects.map(({ design }) => design) ?? DESIGNS;
    return { verbs: this.verbs(), areas: this.areas, area: this.area, nodes, designs, filesOf };
  }

  /** Runs one verb. If it is not understood, `rest` is emptied, since it would answer another question. */
  private answerOne(call: VerbCall, watch: CommandMonitor, rest: VerbCall[]): readonly string[] {
    const [failureCount, doneCount] = [this.failures.length, this.timeline?.done.length];
    let answer: readonly string[];
    try {
      answer = this.perform(call, watch);
    } catch (error) {
      answer = this.fail(toVerbFailure(error));
    }
    const { timeline } = this;
    const failure = this.failures[failureCount];
    // A verb that has changed the world was understood.
    if (timeline?.done.length !== doneCount) return answer;
    if (failure === undefined || !isRefusal(failure) || answer.at(-1) !== failureLine(failure))
      return answer;
    const skipped = isMisread(failure) ? rest.splice(0) : [];
    const refused = { call: stripProgramName(call), failure, skipped };
    const shouldStop = (progress: () => string): boolean => watch.shouldStop(progress);
    return [
      ...answer,
      ...(skipped.length === 0 ? [] : [skippedLine(printCalls(skipped))]),
      ...(this.host.corrects === true && timeline !== null
        ? correctionLines(this.offered, timeline, refused, shouldStop)
        : []),
    ];
  }

  private fail(failure: VerbFailure): readonly string[] {
    this.failures.push(failure);
    return [failureLine(failure)];
  }

  /** Runs calls on behalf of another command. Returns null if that command is interrupted. */
  private replay(lines: readonly (readonly VerbCall[])[], watch: CommandMonitor): string[] | null {
    const answers: (readonly string[])[] = [];
    for (const [call, rest] of callsInTurn(lines)) {
      if (watch.shouldStop(() => `replaying ${call[0]?.value}`)) return null;
      answers.push(this.answerOne(call, watch, rest));
    }
    return watch.stop === null ? answers.flat().map(answerLine) : null;
  }

  /** The call as a replay needs it: without the program's name, and with its files read. */
  private prepared(typed: VerbCall): VerbCall {
    const { files } = this.host;
    return inlineFileArgs(stripProgramName(typed), this.area?.verbs ?? [], (path) =>
      files?.isFile(path) === true ? (files.readBytes?.(path) ?? null) : null,
    );
  }

  private perform(typed: VerbCall, watch: CommandMonitor): readonly string[] {
    const call = this.prepared(typed);
    const [{ value: name = "" } = { value: "" }, ...rest] = call;
    if (name === "help") return helpOn(this.offered, rest);
    const opened = openFixture(this.areas, call, (line) => this.replaceWorld(line));
    if (opened !== null) return opened;
    if (name === "world") return this.makeWorld(call);
    // An area may have a `load` of its own, which begins with a count.
    const isAreas =
      this.area?.verbs.some((verb) => verb.name === name) === true &&
      (rest.length !== 1 || /^\d+$/.test(rest[0]?.value ?? ""));
    if (name === "load" && !isAreas) return this.load(pathOf(name, rest), watch);
    if (this.timeline === null && !isVerb(this.offered, name))
      throw new EngineError("PARSE", explainBadCall(this.offered, call));
    if (this.timeline === null)
      throw new EngineError(
        "PARSE",
        `${name}: no world yet; begin with \`${this.exampleFor(name)}\``,
      );
    if (name === "save") return this.save(new VerbArgs(name, rest), this.timeline.done, watch);
    const shouldStop = (progress: () => string): boolean => watch.shouldStop(progress);
    const { answer, failure } = this.performIn(this.timeline, call, shouldStop);
    if (failure !== null) this.failures.push(failure);
    if (answer !== null) return answer;
    throw new EngineError("PARSE", explainBadCall(this.offered, call));
  }

  /** Runs a verb that needs a world. */
  private performIn(
    timeline: Timeline,
    call: VerbCall,
    shouldStop: ShouldStop,
  ): Pick<VerbOutcome, "answer" | "failure"> {
    const [name, rest] = [call[0]?.value, call.slice(1)];
    if (name === "rehearse") return this.directorOfWorld().answer(rest, shouldStop);
    if (name === "whatif") return this.askerOf(timeline).answer(rest, shouldStop);
    if (name === "search") return answerSearch(timeline, rest, shouldStop);
    if (name === "why" && rest[0]?.value === "not")
      return answerWhyNot(timeline, rest.slice(1), shouldStop);
    return timeline.perform(call, shouldStop, {
      files: this.host.files ?? null,
      page: this.host.page ?? null,
      columns: Math.max(COLUMNS_MIN, this.host.columns?.() ?? 0),
    });
  }

  /** Saves the session. Its output is regenerated in a new world, as `cairn debug sim run` will do. */
  private save(
    words: VerbArgs,
    calls: readonly VerbCall[],
    watch: CommandMonitor,
  ): readonly string[] {
    const path = words.text("file");
    const isForced = words.flag("force");
    words.done();
    const files = this.filesFor("save");
    const fresh = new Scenario(this.areas);
    const stanzas: Stanza[] = [];
    for (const call of calls) {
      const answer = fresh.replay([[call]], watch);
      if (answer === null) return [`interrupted; ${path} is not written`];
      stanzas.push(savedStanza(call, answer, fresh.failures.splice(0).map(failureLine)));
    }
    const text = `# A session saved from \`cairn repl\`.\n${printScenario(stanzas)}`;
    if (!isForced && !this.mayReplace(path, text))
      throw new EngineError(
        "NOT_ALLOWED",
        `save: ${path} exists and holds something else; choose another name, or add \`force\` to replace it`,
      );
    files.write(path, text);
    this.saved.set(path, Bun.hash(text));
    return [`saved ${path}: ${commandsText(calls.length)}`];
  }

  /** True if the file is new, is as this session saved it, or is only extended by `text`. */
  private mayReplace(path: string, text: string): boolean {
    const files = this.filesFor("save");
    if (!files.isFile(path)) return true;
    try {
      const old = files.read(path);
      return text.startsWith(old) || Bun.hash(old) === this.saved.get(path);
    } catch (error) {
      if (error instanceof EngineError) return false;
      throw error;
    }
  }

  private filesFor(verb: string): NonNullable<ScenarioHost["files"]> {
    if (this.host.files !== undefined) return this.host.files;
    throw new EngineError("NOT_ALLOWED", `${verb}: a scenario cannot read or write files`);
  }

  /** An example `world` line for an area that has this verb. */
  private exampleFor(name: string): string {
    const wanted = name === "rehearse" ? "verdict" : name;
    const knows = ({ verbs }: Area): boolean =>
      verbs.some((verb) => verb.name.split(" ", 1)[0] === wanted);
    return (this.areas.find(knows) ?? this.areas[0])?.example ?? "world AREA";
  }

  private replaceWorld(worldLine: VerbCall): readonly string[] {
    this.timeline = null;
    return this.makeWorld(worldLine);
  }

  private makeWorld(call: VerbCall): readonly string[] {
    const [, area, ...words] = call;
    if (area?.value === "off" && words.length === 0) {
      this.timeline = null;
      return ["no world"];
    }
    if (this.timeline !== null)
      throw new EngineError(
        "PARSE",
        "world: one already exists; `world off` discards it, `undo` undoes verbs",
      );
    const found = this.areas.find(({ name }) => name === area?.value);
    if (found === undefined) throw new EngineError("PARSE", this.noSuchArea(area?.value ?? ""));
    this.timeline = new Timeline(found, call, this.host.keepsCheckpoints === true);
    return this.timeline.stage.open.status();
  }

  /** The error text for an unknown area. If the name is that of a core, it names the area that runs the core. */
  private noSuchArea(requested: string): string {
    const home = this.areas.find(({ transitions }) => Object.hasOwn(transitions ?? {}, requested));
    const where = home === undefined ? "" : `; ${requested} runs in \`world ${home.name}\``;
    return `world ${requested}: expected one of ${this.areas.map(({ name }) => name).join(", ")}${where}; \`help world\` shows their keys`;
  }
}

/** Yields each call with the rest of its line. Whoever empties that rest skips it. */
function* callsInTurn(lines: readonly (readonly VerbCall[])[]): Iterable<[VerbCall, VerbCall[]]> {
  for (const rest of lines.map((calls) => [...calls]))
    for (let call = rest.shift(); call !== undefined; call = rest.shift()) yield [call, rest];
}

const commandsText = (count: number): string => `${count} command${count === 1 ? "" : "s"}`;

function pathOf(verb: string, call: VerbCall): string {
  const words = new VerbArgs(verb, call);
  const path = words.text("file");
  words.done();
  return path;
}

function parseScenarioFile(path: string, text: string): Stanza[] {
  try {
    return parseScenario(text);
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    throw new EngineError(cause.code, `${path}: ${cause.message}`, { cause });
  }
}

/** The scenario with its actual answers: what `--rewrite` writes and a pipe prints. */
export function runScript(text: string, areas: readonly Area[]): string {
  const scenario = new Scenario(areas);
  return printScenario(
    parseScenario(text).map((stanza) => ({ ...stanza, answer: scenario.answerStanza(stanza) })),
  );
}

export type ScriptResult = {
  readonly transcript: string;
  /**
   * The location, expected lines (-) and actual lines (+) of each mismatch. Empty if everything
   * matches.
   */
  readonly differences: readonly string[];
  /** The same for the steps that differ only in wording which the comparison lets pass. */
  readonly rewordings: readonly string[];
};

/**
 * Plays a scenario until a run first hits the breakpoint, and shows what is in flight there; null if
 * none does. `what` uses the syntax of the verb `break`.
 */
export function runToBreak(text: string, areas: readonly Area[], what: string): string | null {
  const scenario = new Scenario(areas);
  const [set = []] = parseCalls(`break ${what}`);
  const played: Stanza[] = [];
  for (const stanza of parseScenario(text)) {
    const answer: string[] = [];
    for (const call of callsOf([stanza])) {
      const printed = scenario.answer([call]);
      answer.push(...printed);
      if (call[0]?.value === "world") setBreak(scenario, what, set);
      if (!printed.some(isBreakLine)) continue;
      answer.push(...scenario.answer([[{ key: null, value: "queue" }]]));
      return printScenario([...played, { ...stanza, answer }]);
    }
    played.push({ ...stanza, answer });
  }
  return null;
}

const callsOf = (stanzas: readonly Stanza[]): readonly VerbCall[] =>
  stanzas.flatMap(({ lines }) =>
    lines.flatMap((line) => (line.kind === "verbs" ? line.calls : [])),
  );

/** Rejects an invalid breakpoint, which would never be hit. */
function setBreak(scenario: Scenario, what: string, call: VerbCall): void {
  scenario.answer([call]);
  const [failure] = scenario.failures;
  if (failure === undefined) return;
  const detail = withoutSubject("break", failure.message);
  throw new EngineError("BAD_OPTION", `--break ${JSON.stringify(what)}: ${detail}`);
}

/** Runs a scenario and compares each answer with the one that is written. */
export function checkScript(
  name: string,
  text: string,
  areas: readonly Area[],
  comparison: Comparison = "text",
): ScriptResult {
  const scenario = new Scenario(areas);
  const stanzas = parseScenario(text);
  const differences: string[] = [];
  const rewordings: string[] = [];
  const answered = stanzas.map((stanza): Stanza => {
    const answer = scenario.answerStanza(stanza);
    if (answer.join("\n") !== withoutCorrections(stanza.answer).join("\n"))
      (agrees(comparison, stanza, answer) ? rewordings : differences).push(
        ...difference(name, stanza, answer),
      );
    return { ...stanza, answer };
  });
  return { transcript: printScenario(answered), differences, rewordings };
}

function difference(name: string, stanza: Stanza, answer: readonly string[]): string[] {
  const lineNumber = stanza.lineNumber + stanza.lines.findIndex(({ kind }) => kind === "verbs");
  const head = stanza.lines.filter(({ kind }) => kind === "verbs").map(({ text }) => text);
  const gone = stanza.answer.filter((line) => !answer.includes(line)).map((line) => `  - ${line}`);
  const come = answer.filter((line) => !stanza.answer.includes(line)).map((line) => `  + ${line}`);
  const order =
    gone.length + come.length === 0 ? ["  the same lines, in another order or number"] : [];
  return [`${name}:${lineNumber}: ${head.join("; ")}`, ...gone, ...come, ...order];
}

/** A scenario's title, which is its first comment. */
export function titleOf(text: string): string | null {
  const first = linesIn(text.trimStart()).find((line) => line.startsWith("#"));
  return first === undefined ? null : first.slice(1).trim();
}
