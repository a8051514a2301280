/**
 * The commands of a session that changed its world, and travel between them: `undo`, `redo` and
 * `goto`. A world is determined by its commands, so an earlier state is reached by replaying them,
 * from the nearest checkpoint if there is one. Commands that were undone stay until a new command takes their place.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { Checkpoint } from "../world/checkpoint.ts";
import type { Area } from "./area.ts";
import { Checkpoints } from "./checkpoints.ts";
import type { DiagramFiles } from "./diagram.ts";
import { printCalls, type VerbCall } from "./grammar.ts";
import { type ShouldStop, type VerbOutcome, VerbRunner } from "./stage.ts";
import type { VerbInfo } from "./verb-info.ts";
import { VerbArgs } from "./words.ts";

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
    usages: ["NUMBER"],
    example: "goto 1",
    summary: "go back or forward to the state after a command of `commands`; `world` is number 1",
  },
];

export class Timeline {
  stage: VerbRunner;
  /** The session's commands, of which the first is the `world` line. */
  private readonly calls: VerbCall[];
  /** How many of the commands the world has run. */
  private position = 1;
  /** The part of the next command that has run, if `undo`, `redo` or `goto` was interrupted inside it. */
  private partial: VerbCall | null = null;

  private readonly checkpoints: Checkpoints | null;

  /** `call` is the whole `world` line. */
  constructor(area: Area, call: VerbCall, keepsCheckpoints: boolean) {
    this.checkpoints = keepsCheckpoints ? new Checkpoints() : null;
    this.stage = new VerbRunner(area, call.slice(2));
    this.calls = [call];
  }

  /** The commands that lead to the current state. */
  get done(): VerbCall[] {
    return [...this.calls.slice(0, this.position), ...(this.partial ? [this.partial] : [])];
  }

  /** Runs a verb of the timeline or of the world. */
  perform(
    call: VerbCall,
    shouldStop: ShouldStop,
    files: DiagramFiles["files"],
  ): Pick<VerbOutcome, "answer" | "failure"> {
    const name = call[0]?.value ?? "";
    if (timelineVerbs.some((verb) => verb.name === name))
      return {
        answer: this.own(name, new VerbArgs(name, call.slice(1)), shouldStop),
        failure: null,
      };
    if (!this.stage.isReading(call)) this.offerCheckpoint();
    const outcome = this.stage.perform(call, shouldStop, files);
    if (outcome.kept !== null) this.append(outcome.kept);
    return outcome;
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
    const differing = calls.findIndex((call, at) => call !== this.calls[at]);
    const shared = differing < 0 ? calls.length : differing;
    invariant(shared > 0, "the commands begin with this world's line");
    if (!this.travel(shared, shouldStop)) return false;
    this.checkpoints?.forgetAfter(shared);
    this.calls.splice(0, this.calls.length, ...calls);
    return this.travel(calls.length, shouldStop);
  }

  private append(call: VerbCall): void {
    this.calls.length = this.position;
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
    const number = name === "goto" ? words.count("number") : Number(words.next(/^\d{1,9}$/) ?? 1);
    words.done();
    const { target, answer } = this.plan(name, number);
    if (this.travel(target, shouldStop)) return [answer];
    const where = this.partial === null ? "after" : "inside";
    return [`interrupted ${where} command ${this.done.length}; \`goto ${target}\` continues`];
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
    this.approach(target);
    const progress = (): string => `replaying command ${this.position + 1} of ${target}`;
    while (this.position < target) {
      if (shouldStop(progress)) return false;
      this.offerCheckpoint();
      const call = this.calls[this.position] as VerbCall;
      const outcome = this.stage.perform(call, () => shouldStop(progress));
      if (outcome.isInterrupted) {
        this.partial = outcome.kept;
        return false;
      }
      this.position++;
    }
    return true;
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
