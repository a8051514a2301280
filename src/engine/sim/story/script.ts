/**
 * Runs scenarios, the same way for files, the REPL, pipes and tests. A stanza's verbs run in order
 * and produce one output. The first verb creates the world. An error is printed as output and the
 * scenario continues; only a line that cannot be parsed stops it.
 */
import { EngineError } from "../../base/errors.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { type Area, type OpenScene, runVerb, type VerbInfo } from "./area.ts";
import { BREAK_FORMS, breakOf } from "./breaks.ts";
import { completionsOf } from "./completion.ts";
import {
  answerLine,
  type Call,
  linesIn,
  parseCalls,
  parseStory,
  printCalls,
  printStory,
  type Stanza,
} from "./grammar.ts";
import { helpOn, type Offered, whatIsWrong } from "./help.ts";
import { errorLine, type StoryScene, worldVerbs } from "./verbs.ts";
import { Words } from "./words.ts";

/** Verbs of the story itself. */
const storyVerbs: readonly VerbInfo[] = [
  {
    name: "world",
    forms: ["AREA key=value…", "off"],
    example: "world merge storage=a primary=p",
    summary: "create the world (must be the first verb); `world off` discards it",
  },
  {
    name: "break",
    forms: BREAK_FORMS,
    example: "break message backup.verify p→s1",
    summary:
      "make `run` stop when a condition becomes true, before a message arrives, at a mark, or after a commit (of KEY or KEY*); off clears all breakpoints. Only `run` stops, so start clients first, as in `kv put k v start`",
  },
  {
    name: "story",
    forms: [""],
    example: "story",
    summary: "print the verbs so far that changed something, as a scenario to replay",
    isReading: true,
  },
  {
    name: "undo",
    forms: ["[COUNT]"],
    example: "undo",
    summary: "undo the last verb, or the last N, by replaying the rest from the start",
  },
  {
    name: "help",
    forms: ["[TOPIC]"],
    example: "help run",
    summary:
      "list the verbs, or explain a verb, a group, a kind of world or any word that Tab offers",
    isReading: true,
  },
];

/** One world and what was done to it. */
export class Story {
  private readonly areas: readonly Area[];
  private area: Area | null = null;
  private scene: StoryScene | null = null;
  /** The calls that `undo` replays. */
  private done: Call[] = [];

  constructor(areas: readonly Area[]) {
    this.areas = areas;
  }

  /** The answer to all verbs of a stanza, as lines that are never empty. */
  answer(calls: readonly Call[]): string[] {
    return calls.flatMap((call) => this.answerOne(call)).map(answerLine);
  }

  answerStanza(stanza: Stanza): string[] {
    return this.answer(callsOf([stanza]));
  }

  get open(): OpenScene | null {
    return this.scene?.open ?? null;
  }

  /** Every verb that can be called now. */
  verbs(): readonly VerbInfo[] {
    const general = [...storyVerbs, ...worldVerbs].map((verb) => ({
      ...verb,
      example: this.area?.examples?.[verb.name] ?? verb.example,
    }));
    return [...general, ...(this.area?.verbs ?? [])];
  }

  /** Completions for the last word. */
  completions(words: readonly string[]): string[] {
    return completionsOf(this.offered, words);
  }

  private get offered(): Offered {
    const nodes = this.scene?.world.nodeIds() ?? [];
    return { verbs: this.verbs(), areas: this.areas, area: this.area, nodes };
  }

  private answerOne(call: Call): readonly string[] {
    const before = this.happenedCount;
    try {
      const answer = this.perform(call);
      if (this.scene !== null && call[0]?.value !== "undo" && !this.isReading(call))
        this.done.push(call);
      return answer;
    } catch (error) {
      if (!(error instanceof EngineError || error instanceof BrokenInvariant)) throw error;
      // It failed partway, and its effects so far remain.
      if (this.happenedCount !== before) this.done.push(call);
      return [errorLine(error instanceof EngineError ? error.code : "VIOLATION", error.message)];
    }
  }

  /**
   * Grows with everything that happens in the world. Shows whether a failed verb had already done
   * something.
   */
  private get happenedCount(): number {
    const world = this.scene?.world;
    return world === undefined ? 0 : world.eventCount + world.trace.position;
  }

  private isReading([first, second]: Call): boolean {
    const named = (name: string): readonly VerbInfo[] =>
      this.verbs().filter((verb) => verb.name === name);
    const long = named(`${first?.value} ${second?.value}`);
    return (long.length > 0 ? long : named(first?.value ?? "")).every(
      (verb) => verb.isReading === true,
    );
  }

  private perform(call: Call): readonly string[] {
    const [{ value: name = "" } = { value: "" }, ...rest] = call;
    if (name === "help") return helpOn(this.offered, rest);
    if (name === "world") return this.makeWorld(rest);
    if (this.scene === null)
      throw new EngineError(
        "PARSE",
        `${name}: no world yet; begin with \`${this.exampleFor(name)}\``,
      );
    if (name === "undo") return this.undo(rest);
    if (name === "story" && rest.length === 0) return this.done.map((each) => printCalls([each]));
    if (name === "break") return this.setBreak(this.scene, rest);
    return this.runInWorld(this.scene, call);
  }

  /** An example `world` line for an area that has this verb. */
  private exampleFor(name: string): string {
    const knows = ({ verbs }: Area): boolean =>
      verbs.some((verb) => verb.name.split(" ", 1)[0] === name);
    return (this.areas.find(knows) ?? this.areas[0])?.example ?? "world AREA";
  }

  private makeWorld([area, ...words]: Call): readonly string[] {
    if (area?.value === "off" && words.length === 0) {
      this.scene = null;
      this.area = null;
      this.done = [];
      return ["no world"];
    }
    if (this.scene !== null)
      throw new EngineError(
        "PARSE",
        "world: one already exists; `world off` discards it, `undo` undoes verbs",
      );
    const found = this.areas.find(({ name }) => name === area?.value);
    if (found === undefined) throw new EngineError("PARSE", this.noSuchArea(area?.value ?? ""));
    const open = found.open(words);
    this.area = found;
    this.scene = { world: open.world, open, breaks: [] };
    return open.status();
  }

  /** If the name is that of a core, the message names the area that runs it. */
  private noSuchArea(asked: string): string {
    const home = this.areas.find(({ transitions }) => Object.hasOwn(transitions ?? {}, asked));
    const where = home === undefined ? "" : `; ${asked} runs in \`world ${home.name}\``;
    return `world ${asked}: expected one of ${this.areas.map(({ name }) => name).join(", ")}${where}; \`help world\` shows their keys`;
  }

  /**
   * Two-word area verbs take precedence over one-word verbs. An area may add forms to a general
   * verb.
   */
  private runInWorld(scene: StoryScene, call: Call): readonly string[] {
    const [first, second, ...rest] = call;
    const name = first?.value ?? "";
    const before = scene.world.violations.length;
    const long =
      second === undefined || second.key !== null
        ? null
        : scene.open.run(`${name} ${second.value}`, rest);
    const answer =
      long ??
      scene.open.run(name, call.slice(1)) ??
      runVerb(worldVerbs, scene, name, call.slice(1));
    if (answer === null)
      throw new EngineError("PARSE", whatIsWrong(this.offered, name, second?.value));
    return [
      ...answer,
      ...scene.world.violations
        .slice(before)
        .map(({ invariant }) => errorLine("VIOLATION", invariant)),
    ];
  }

  private setBreak({ breaks, open, world }: StoryScene, call: Call): readonly string[] {
    if (call.length === 0)
      return breaks.length === 0 ? ["no breaks"] : breaks.map(({ text }) => `break ${text}`);
    const words = new Words("break", call);
    if (words.flag("off")) {
      words.done();
      breaks.length = 0;
      return ["no breaks"];
    }
    const added = breakOf(world, words, (text) => open.condition(text));
    words.done();
    added.watch(); // reject an invalid condition now rather than at every run
    breaks.push(added);
    return [`break ${added.text}`];
  }

  /** A run is determined by its verbs, so undo replays all but the last ones. */
  private undo(call: Call): readonly string[] {
    const words = new Words("undo", call);
    const count = Number(words.next(/^\d{1,9}$/) ?? "1");
    words.done();
    if (count < 1 || count >= this.done.length)
      throw new EngineError(
        "PARSE",
        `undo ${count}: only ${this.done.length - 1} verbs can be undone`,
      );
    const kept = this.done.slice(0, -count);
    const undone = this.done.slice(-count);
    this.scene = null;
    this.done = [];
    this.answer(kept);
    return [`took back ${printCalls(undone)}`];
  }
}

/** The story with its actual answers: what `--rewrite` writes and a pipe prints. */
export function runScript(text: string, areas: readonly Area[]): string {
  const story = new Story(areas);
  return printStory(
    parseStory(text).map((stanza) => ({ ...stanza, answer: story.answerStanza(stanza) })),
  );
}

export type ScriptResult = {
  readonly transcript: string;
  /**
   * The location, expected lines (-) and actual lines (+) of each mismatch. Empty if everything
   * matches.
   */
  readonly differences: readonly string[];
};

/**
 * Plays a story until a run first hits the breakpoint, and shows what is in flight there; null if
 * none does. `what` uses the syntax of the verb `break`.
 */
export function runToBreak(text: string, areas: readonly Area[], what: string): string | null {
  const story = new Story(areas);
  const [set = []] = parseCalls(`break ${what}`);
  const played: Stanza[] = [];
  for (const stanza of parseStory(text)) {
    const answer: string[] = [];
    for (const call of callsOf([stanza])) {
      const said = story.answer([call]);
      answer.push(...said);
      if (call[0]?.value === "world") mustBeSet(what, story.answer([set]));
      if (!said.some((line) => line.startsWith("break: "))) continue;
      answer.push(...story.answer([[{ key: null, value: "queue" }]]));
      return printStory([...played, { ...stanza, answer }]);
    }
    played.push({ ...stanza, answer });
  }
  return null;
}

const callsOf = (stanzas: readonly Stanza[]): readonly Call[] =>
  stanzas.flatMap(({ lines }) =>
    lines.flatMap((line) => (line.kind === "verbs" ? line.calls : [])),
  );

/** Rejects an invalid breakpoint, which would never be hit. */
function mustBeSet(what: string, [said = ""]: readonly string[]): void {
  const [, detail] = /^error\[\w+\]: (?:break: )?(.*)$/.exec(said) ?? [];
  if (detail !== undefined)
    throw new EngineError("BAD_OPTION", `--break ${JSON.stringify(what)}: ${detail}`);
}

/** Runs a story and compares each answer with the one that is written. */
export function checkScript(name: string, text: string, areas: readonly Area[]): ScriptResult {
  const story = new Story(areas);
  const stanzas = parseStory(text);
  const differences: string[] = [];
  const answered = stanzas.map((stanza): Stanza => {
    const answer = story.answerStanza(stanza);
    if (answer.join("\n") !== stanza.answer.join("\n"))
      differences.push(...difference(name, stanza, answer));
    return { ...stanza, answer };
  });
  return { transcript: printStory(answered), differences };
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

/** The first comment names a story. */
export function titleOf(text: string): string | null {
  const first = linesIn(text.trimStart()).find((line) => line.startsWith("#"));
  return first === undefined ? null : first.slice(1).trim();
}
