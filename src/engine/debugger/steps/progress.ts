/**
 * Follows the steps of a world's designs, for `step(8)`, the verb `steps`, the prompt and `whatif`. It
 * only watches effects, and changes nothing in the world.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { didYouMean } from "../grammar/words.ts";
import type { Design, DesignStep } from "./designs.ts";

/** How far the latest round of one design has come. */
export class DesignProgress {
  readonly design: Design;
  /** The numbers of the steps of this round, in the order in which they were taken. */
  taken: number[] = [];
  /** When each step was last taken in any round, by its number. The time counts steps, from 1. */
  readonly takenAt = new Map<number, number>();
  /** The node that has each role. */
  readonly cast = new Map<string, NodeId>();
  /** The virtual time at which the last step was last taken, or null if it never was. */
  endedMs: number | null = null;
  /** The last step, if its cue has come and the design has yet to confirm it. */
  private unconfirmed: { readonly node: NodeId; readonly holds: () => boolean } | null = null;
  /** Matches any cue, since nearly all effects are none. */
  private readonly cues: RegExp;

  constructor(design: Design) {
    this.design = design;
    this.cues = new RegExp(design.steps.map(({ cue }) => cue.source).join("|"));
  }

  get isUnderWay(): boolean {
    const { begunAt = 1, steps } = this.design;
    return this.taken.some((number) => number >= begunAt) && !this.taken.includes(steps.length);
  }

  /** The roles that the steps of a round under way have cast. */
  get presentCast(): [string, NodeId][] {
    const roles = this.taken.map((number) => this.design.steps[number - 1]?.casts);
    return this.isUnderWay ? [...this.cast].filter(([role]) => roles.includes(role)) : [];
  }

  timeOf(number: number): number {
    return this.takenAt.get(number) ?? 0;
  }

  notice(node: NodeId, effect: string, nowMs: number): void {
    const { steps, confirmLast } = this.design;
    if (this.cues.test(effect))
      for (const [at, step] of steps.entries()) {
        if (!step.cue.test(effect) || !this.admits(step, node)) continue;
        if (step.opens) this.unconfirmed = null;
        if (at + 1 < steps.length) this.take(at + 1, step, node);
        else this.unconfirmed = { node, holds: confirmLast?.(node) ?? (() => true) };
      }
    if (this.unconfirmed?.node !== node || !this.unconfirmed.holds()) return;
    this.unconfirmed = null;
    this.take(steps.length, steps.at(-1) as DesignStep, node);
    this.endedMs = nowMs;
  }

  private admits({ by, notBy, needs, opens }: DesignStep, node: NodeId): boolean {
    if (needs !== undefined && !this.taken.includes(needs)) return false;
    if (!this.isUnderWay) return opens ?? this.design.isLoose ?? false;
    if (notBy !== undefined && this.cast.get(notBy) === node) return false;
    return by === undefined || this.cast.get(by) === node;
  }

  private take(number: number, { opens, casts }: DesignStep, node: NodeId): void {
    if (this.taken.includes(this.design.steps.length)) this.taken = [];
    if (opens) this.taken = this.taken.filter((earlier) => earlier < number);
    if (this.taken.includes(number)) return;
    this.taken.push(number);
    this.takenAt.set(number, Math.max(0, ...this.takenAt.values()) + 1);
    if (casts !== undefined) this.cast.set(casts, node);
  }
}

export class StepWatcher {
  /** The world's designs. One that includes the steps of another comes before it. */
  readonly designs: readonly DesignProgress[];

  constructor(world: AnyWorld, designs: readonly Design[]) {
    this.designs = designs.map((design) => new DesignProgress(design));
    world.afterEffect = (node, effect) => {
      for (const each of this.designs) each.notice(node, effect, world.nowMs);
    };
  }

  get underWay(): DesignProgress | undefined {
    return this.designs.find(({ isUnderWay }) => isUnderWay);
  }

  /** The latest step of the design that is under way, as in `sync step 8`, or null. */
  get current(): string | null {
    const { underWay } = this;
    return underWay === undefined ? null : `${underWay.design.name} step ${underWay.taken.at(-1)}`;
  }

  /**
   * A test for `8`, `snapshot` or `sync,8`. It holds once the step is taken anew, or, with
   * `countsTaken`, if the present round has taken it.
   */
  condition(argument: string, { countsTaken }: { countsTaken: boolean }): () => boolean {
    const meant = this.meantBy(argument).map(({ progress, number }) => ({
      progress,
      number,
      before: progress.timeOf(number),
      isTaken: countsTaken && isInRound(progress, number),
    }));
    return () =>
      meant.some(({ progress, number, before, isTaken }) => {
        // A number means a step of the design that is under way, and not of one that it includes.
        const { underWay = progress } = this;
        const isAmbiguous = underWay !== progress && meant.some((m) => m.progress === underWay);
        return !isAmbiguous && (isTaken || progress.timeOf(number) > before);
      });
  }

  /** Lists the steps of every design, and marks those of its latest round. */
  lines(): string[] {
    return this.designs.flatMap(({ design, taken }) => stepLines(design, taken));
  }

  private meantBy(argument: string): { progress: DesignProgress; number: number }[] {
    const [word = "", name] = argument.split(",").reverse();
    const designs = this.designs.filter(({ design }) => name === undefined || design.name === name);
    const meant = designs.flatMap((progress) => {
      const { steps } = progress.design;
      const at = steps.findIndex((step, at) => step.name === word || String(at + 1) === word);
      return at < 0 ? [] : [{ progress, number: at + 1 }];
    });
    if (meant.length > 0) return meant;
    const known = this.designs.map(
      ({ design }) => `${design.name} has 1 to ${design.steps.length}`,
    );
    const names = designs.flatMap(({ design }) => design.steps.map((step) => step.name));
    throw new EngineError(
      "PARSE",
      `unknown step "${argument}": ${known.join(", ")}, and \`steps\` lists their names${didYouMean(word, names)}`,
    );
  }
}

const isInRound = ({ taken, design }: DesignProgress, number: number): boolean =>
  taken.includes(number) && !taken.includes(design.steps.length);

export function stepLines({ name, title, steps }: Design, taken: readonly number[] = []): string[] {
  const line = (step: DesignStep, at: number): string =>
    `${taken.includes(at + 1) ? "*" : " "} ${String(at + 1).padStart(2)}  ${step.name.padEnd(11)}  ${step.text}`;
  return [`${name}: ${title}`, ...steps.map(line)];
}
