/**
 * A step's choices. Each depends only on the step's seed and on the question, so a step still makes the
 * same choices when shrinking has taken earlier steps, and some of its candidates, away.
 */
import { hash } from "node:crypto";

export class Dice {
  readonly seed: number;

  constructor(seed: number) {
    this.seed = seed;
  }

  /** A number in [0, 1). */
  fraction(question: string): number {
    return hash("sha1", `${this.seed} ${question}`, "buffer").readUInt32BE() / 2 ** 32;
  }

  chance(question: string, probability: number): boolean {
    return this.fraction(question) < probability;
  }

  shuffled<T>(
    question: string,
    candidates: Iterable<T>,
    nameOf: (each: T) => string = String,
  ): T[] {
    const rank = (each: T): number => this.fraction(`${question} ${nameOf(each)}`);
    return [...candidates].sort((a, b) => rank(a) - rank(b));
  }

  /** Without a candidate, the step does not apply. */
  pick<T>(question: string, candidates: Iterable<T>, nameOf: (each: T) => string = String): T {
    const [first] = this.shuffled(question, candidates, nameOf);
    if (first === undefined) throw new DoesNotApply();
    return first;
  }

  /** A name that no other step makes. */
  name(prefix: string): string {
    return `${prefix}${this.seed.toString(36)}`;
  }
}

/** Thrown by a step before its first line. The life goes on with the next. */
export class DoesNotApply extends Error {}

export function needs(condition: unknown): asserts condition {
  if (!condition) throw new DoesNotApply();
}
