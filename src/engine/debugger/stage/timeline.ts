/**
 * The commands of a session that changed its world, and travel between them and their events:
 * `undo`, `redo`, `goto`, `back` and `forward`. A world is determined by its commands, so an earlier state is reached by replaying them,
 * from the nearest checkpoint if there is one. Commands that were undone stay until a new command takes their place.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { type CausalLog, NO_CAUSE } from "../../sim/world/causes.ts";
import { Checkpoint } from "../../sim/world/checkpoint.ts";
import { isRequest } from "../blame/faults.ts";
import { printCalls, type VerbCall } from "../grammar/grammar.ts";
import type { VerbInfo } from "../grammar/verb-info.ts";
import { VerbArgs } from "../grammar/words.ts";
import { eventLines } from "../inspect/why.ts";
import type { Area } from "../verbs/area.ts";
import type { Replay, SessionAccess } from "../verbs/session-access.ts";
import { Checkpoints } from "./checkpoints.ts";
import { type ShouldStop, type VerbOutcome, VerbRunner } from "./stage.ts";

export const timelineVerbs: readonly VerbInfo[] = [
  {
    name: "story",
    usages: [""],
    example: "story",
    summary: "print the verbs so far that changed something, as a scenario to replay",
    isReading: true,
  },
  {
    name: "commands",
    usages: [""],
    example: "commands",
    summary: "list the commands that changed something, with their numbers for `goto`",
    isReading: true,
  },
  {
    name: "undo",
    usages: ["[COUNT]"],
    example: "undo",
    summary: "take back the last command that changed something, or the last COUNT",
  },
  {
    name: "redo",
    usages: ["[COUNT]"],
    example: "redo",
    summary: "repeat the next command that was taken back, or the next COUNT",
  },
  {
    name: "goto",
    usages: ["NUMBER", "event NUMBER"],
    example: "goto 1",
    summary:
      "go back or forward to the state after a command of `commands`, where `world` is number 1, or after one of `events`",
  },
  {
    name: "back",
    usages: ["[COUNT]"],
    example: "back",
    summary: "take back the last event, or the last COUNT, also inside a command",
  },
  {
    name: "forward",
    usages: ["[COUNT]"],
    example: "forward",
    summary: "repeat the next event that was taken back, or the next COUNT; `step` runs a new one",
  },
];

const GROUP_LINES_MAX = 8;
const REFUSED_IN_A_ROW_MAX = 8;

export class Timeline {
  stage: VerbRunner;
  /** The session's commands, of which the first is the `world` line. */
  private readonly calls: VerbCall[];
  /** How many of the commands the world has run. */
  private position = 1;
  /** The part of the next command that has run, if a travel ended inside it. */
  private partial: VerbCall | null = null;
  /** The number of the last event of each command that has run, also if it was undone since. */
  private readonly ends: number[];
  /** The requests that were refused right after a command. They changed nothing, but would have without a fault. */
  private readonly refused = new WeakMap<VerbCall, readonly VerbCall[]>();
  /** A second world, in which `replay` runs the session's commands again. */
  private replica: Timeline | null = null;
  private readonly checkpoints: Checkpoints | null;
  /** This is no part of the world, so that a look changes no checkpoint. */
  private readonly lookedAt = { number: NO_CAUSE };

  /** `call` is the whole `world` line. */
  constructor(area: Area, call: VerbCall, keepsCheckpoints: boolean) {
    this.checkpoints = keepsCheckpoints ? new Checkpoints() : null;
    this.stage = new VerbRunner(area, call.slice(2));
    this.calls = [call];
    this.ends = [this.causes.last];
  }

  private get causes(): CausalLog {
    return this.stage.sim.world.trace.causes;
  }

  /** The commands that lead to the current state. */
  get done(): VerbCall[] {
    return [...this.calls.slice(0, this.position), ...(this.partial ? [this.partial] : [])];
  }

  /** Runs a verb of the timeline or of the world. */
  perform(
    call: VerbCall,
    shouldStop: ShouldStop,
    host: Omit<SessionAccess, "history">,
  ): Pick<VerbOutcome, "answer" | "failure"> {
    const name = call[0]?.value ?? "";
    if (timelineVerbs.some((verb) => verb.name === name))
      return {
        answer: this.own(name, new VerbArgs(name, call.slice(1)), shouldStop),
        failure: null,
      };
    const isReading = this.stage.isReading(call);
    if (!isReading) this.offerCheckpoint();
    const lastBefore = this.causes.last;
    const history = {
      first: (this.ends[0] ?? 0) + 1,
      worldLine: printCalls(this.calls.slice(0, 1)),
      lookedAt: this.lookedAt,
      replay: ((first, attach) => this.replay(first, attach, shouldStop)) satisfies Replay,
      commands: () => this.done.flatMap((each) => [each, ...(this.refused.get(each) ?? [])]),
      open: (worldLine: VerbCall) => new VerbRunner(this.stage.area, worldLine.slice(2)),
      shouldStop,
    };
    const outcome = this.stage.perform(call, shouldStop, { session: { ...host, history } });
    if (outcome.kept !== null) this.append(outcome.kept, lastBefore);
    else if (!isReading && outcome.failure !== null && isRequest(call)) this.noteRefused(call);
    return outcome;
  }

  private noteRefused(call: VerbCall): void {
    const last = this.done.at(-1) as VerbCall;
    this.refused.set(last, [...(this.refused.get(last) ?? []), call].slice(-REFUSED_IN_A_ROW_MAX));
  }

  /** Replays the session in its replica, so that nothing can happen to its own world. */
  private replay(first: number, attach: Parameters<Replay>[1], shouldStop: ShouldStop): boolean {
    const { done } = this;
    const start = this.ends.slice(0, this.position).filter((end) => end < first).length;
    this.replica ??= new Timeline(this.stage.area, done[0] as VerbCall, this.checkpoints !== null);
    const { replica } = this;
    replica.replaceCalls(done);
    // The replica ends anywhere, so its next travel must start from a checkpoint.
    using _ = { [Symbol.dispose]: () => (replica.position = Number.POSITIVE_INFINITY) };
    if (!replica.travel(start, shouldStop)) return false;
    replica.offerCheckpoint();
    const { stage } = replica;
    const watcher = attach(stage.sim);
    stage.sim.world.trace.watcher = watcher;
    const isFarEnough = (): boolean => watcher.isDone;
    for (const call of done.slice(start)) {
      const isStopped =
        shouldStop(() => `replaying ${call[0]?.value}`) ||
        stage.perform(call, shouldStop, { isFarEnough }).isInterrupted;
      if (isStopped || watcher.isDone) return watcher.isDone;
    }
    return true;
  }

  /**
   * Runs `work` on the present state without changing the session: it restores a checkpoint afterwards,
   * or else uses a replayed copy. Returns null if the replay was interrupted.
   */
  aside<T>(work: (stage: VerbRunner) => T, shouldStop: ShouldStop): T | null {
    const { stage } = this;
    if (this.checkpoints !== null && stage.isPlain) {
      const checkpoint = new Checkpoint(stage.sim);
      using _ = { [Symbol.dispose]: () => checkpoint.restore() };
      return work(stage);
    }
    const [worldLine = [], ...calls] = this.done;
    const replayed = new VerbRunner(stage.area, worldLine.slice(2));
    for (const call of calls) if (replayed.perform(call, shouldStop).isInterrupted) return null;
    return work(replayed);
  }

  /** Goes to the state after `calls`, which replace the commands so far. False if that was interrupted. */
  become(calls: readonly VerbCall[], shouldStop: ShouldStop): boolean {
    if (!this.travel(this.sharedCount(calls), shouldStop)) return false;
    this.replaceCalls(calls);
    return this.travel(calls.length, shouldStop);
  }

  /** How many commands at the start of `calls` are those of this timeline. */
  private sharedCount(calls: readonly VerbCall[]): number {
    const differing = calls.findIndex((call, at) => call !== this.calls[at]);
    invariant(differing !== 0, "the commands begin with this world's line");
    return differing < 0 ? calls.length : differing;
  }

  private replaceCalls(calls: readonly VerbCall[]): void {
    const shared = this.sharedCount(calls);
    this.checkpoints?.forgetAfter(shared);
    this.ends.splice(shared);
    this.calls.splice(0, this.calls.length, ...calls);
  }

  /** Adds a command that has just run. `lastBefore` is the last event before it. */
  private append(call: VerbCall, lastBefore: number): void {
    this.lookedAt.number = NO_CAUSE;
    this.calls.length = this.position;
    this.ends.length = this.position;
    this.ends.push(...(this.partial ? [lastBefore] : []), this.causes.last);
    this.checkpoints?.forgetAfter(this.position);
    this.calls.push(...(this.partial ? [this.partial] : []), call);
    this.partial = null;
    this.position = this.calls.length;
  }

  private own(name: string, words: VerbArgs, shouldStop: ShouldStop): readonly string[] {
    if (name === "story" || name === "commands") {
      words.done();
      return name === "story" ? this.done.map((call) => printCalls([call])) : this.numbered();
    }
    if (name === "back" || name === "forward" || (name === "goto" && words.flag("event")))
      return this.travelByEvents(name, words, shouldStop);
    const number = name === "goto" ? words.count("number") : Number(words.next(/^\d{1,9}$/) ?? 1);
    words.done();
    const { target, answer } = this.plan(name, number);
    if (this.travel(target, shouldStop)) return [answer];
    const where = this.partial === null ? "after" : "inside";
    return [`interrupted ${where} command ${this.done.length}; \`goto ${target}\` continues`];
  }

  private travelByEvents(name: string, words: VerbArgs, shouldStop: ShouldStop): string[] {
    const number = words.count("number", name === "goto" || !words.isEmpty ? undefined : 1);
    words.done();
    if (name !== "goto" && number === 0) throw words.refuse("0: expected a count from 1");
    const target = this.eventMeant(name, number);
    if (!this.travelToEvent(target, shouldStop))
      return [`interrupted after event ${this.causes.last}; \`goto event ${target}\` continues`];
    const { causes, done } = this;
    const group = causes.at(causes.last)?.group ?? 0;
    const events = done.length === 1 ? [] : causes.newestFirst().take(causes.last - group + 1);
    causes.inFocus = name === "goto" ? target : group;
    const where = `${this.partial === null ? "at the end of" : "inside"} command ${done.length}`;
    return [
      `after event ${causes.last}, ${where}: ${printCalls([this.calls[done.length - 1] ?? []])}`,
      ...eventLines([...events].reverse().slice(0, GROUP_LINES_MAX)),
    ];
  }

  /** The event that `goto event`, `back` or `forward` leads to. Throws NOT_FOUND if there is none. */
  private eventMeant(name: string, number: number): number {
    const { causes, ends } = this;
    const [earliest = 0, latest = 0] = [ends[0], ends.at(-1)];
    const refuse = (why: string): EngineError => new EngineError("NOT_FOUND", why);
    if (name === "back") {
      if (this.done.length === 1) throw refuse("no event to take back: this is the world's start");
      const undone = causes.last - number + 1;
      return Math.max(earliest, (causes.at(undone)?.group ?? undone) - 1);
    }
    if (name === "forward") {
      if (this.position === this.calls.length)
        throw refuse("no event was taken back; `step` runs a new one");
      return Math.min(latest, causes.last + number);
    }
    if (number >= earliest && number <= latest) return number;
    throw refuse(`cannot go to event ${number}: the commands lead from ${earliest} to ${latest}`);
  }

  /** Goes to the first place at which a command can stop after this event, or to the end of a command that has no more. */
  private travelToEvent(number: number, shouldStop: ShouldStop): boolean {
    const before = this.ends.findIndex((end) => end >= number);
    if (before === 0) return this.travel(1, shouldStop);
    if (!this.travel(before, shouldStop)) return false;
    const { causes } = this;
    const end = this.ends[before] ?? 0;
    const isThere = (): boolean => causes.last >= number && causes.last < end;
    return this.runNext(shouldStop, isThere) || isThere();
  }

  private plan(name: string, number: number): { target: number; answer: string } {
    const { calls, position, done } = this;
    const refuse = (why: string) => new EngineError("PARSE", `${name} ${number}: ${why}`);
    if (name === "undo") {
      if (number < 1 || number >= done.length)
        throw refuse(`only ${done.length - 1} verbs can be undone`);
      const answer = `took back ${printCalls(done.slice(-number))}`;
      return { target: done.length - number, answer };
    }
    if (name === "redo") {
      const target = position + number;
      if (number < 1 || target > calls.length) {
        const left = calls.length - position;
        throw new EngineError(
          "NOT_FOUND",
          left === 0 ? "nothing to redo" : `redo ${number}: only ${left} verbs can be redone`,
        );
      }
      return { target, answer: `redid ${printCalls(calls.slice(position, target))}` };
    }
    const last = calls[number - 1];
    if (last === undefined) throw refuse(`expected 1 to ${calls.length}; \`commands\` lists them`);
    return { target: number, answer: `after command ${number}: ${printCalls([last])}` };
  }

  private numbered(): string[] {
    const width = String(this.calls.length).length;
    return this.calls.map((call, at) => {
      const isPartial = at === this.position && this.partial !== null;
      const note = at < this.position ? "" : isPartial ? "  (partly done)" : "  (undone)";
      return `${String(at + 1).padEnd(width)}  ${printCalls([call])}${note}`;
    });
  }

  /** Brings the world to the state after command `target`. False if that was interrupted. */
  private travel(target: number, shouldStop: ShouldStop): boolean {
    this.lookedAt.number = NO_CAUSE;
    this.approach(target);
    const progress = (): string => `replaying command ${this.position + 1} of ${target}`;
    while (this.position < target) {
      if (shouldStop(progress)) return false;
      if (!this.runNext(() => shouldStop(progress))) return false;
    }
    return true;
  }

  /** Runs the next command again. False if it stopped before its end. */
  private runNext(shouldStop: ShouldStop, isFarEnough = (): boolean => false): boolean {
    this.offerCheckpoint();
    const call = this.calls[this.position] as VerbCall;
    const { isInterrupted, kept } = this.stage.perform(call, shouldStop, { isFarEnough });
    if (isInterrupted) this.partial = kept;
    else this.ends[this.position++] = this.causes.last;
    return !isInterrupted;
  }

  private offerCheckpoint(): void {
    if (this.partial === null) this.checkpoints?.offer(this.stage, this.position);
  }

  /** Goes to the latest state at or before `target` that needs no replay. */
  private approach(target: number): void {
    const nearest = this.checkpoints?.nearest(target);
    const canContinue = this.partial === null && this.position <= target;
    if (canContinue && this.position >= (nearest?.position ?? 0)) return;
    nearest?.checkpoint.restore();
    this.stage =
      nearest?.stage ?? new VerbRunner(this.stage.area, (this.calls[0] as VerbCall).slice(2));
    this.position = nearest?.position ?? 1;
    this.partial = null;
  }
}
