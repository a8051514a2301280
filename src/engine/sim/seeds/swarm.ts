/**
 * Swarm testing: each seed switches off most kinds of fault and overdoes one. An even mix seldom
 * reaches a deep state, because one fault undoes what another has prepared.
 */
import { nextBelow, nextChance, type Prng, prng } from "../../base/prng.ts";

/** The shares of the kinds of fault that a seed may leave on. */
const KEPT_SHARES = [0.15, 0.4, 1];

export class Swarm {
  private readonly seed: number;

  constructor(seed: number) {
    this.seed = seed;
  }

  /**
   * Deals this seed one of the options, as from a deck that is shuffled whenever it runs out. So even a
   * short range of seeds has its share of each option. Decks of different names are independent.
   */
  deal<Option>(deck: string, options: readonly Option[]): Option {
    const rng = generatorFor(deck, Math.floor(this.seed / options.length));
    const left = [...options];
    for (let dealt = this.seed % options.length; dealt > 0; dealt--)
      left.splice(nextBelow(rng, left.length), 1);
    return left[nextBelow(rng, left.length)] as Option;
  }

  /** Whether this is the one seed of `count` that has the named feature. */
  isOneIn(feature: string, count: number): boolean {
    return this.deal(feature, [...Array(count).keys()]) === 0;
  }

  /** Returns the list from which this seed picks its faults. At least half of it is one kind. */
  mix<Kind>(deck: string, kinds: readonly Kind[]): Kind[] {
    const rng = generatorFor(deck, ~this.seed);
    const share = this.deal(`share of ${deck}`, KEPT_SHARES);
    const on = new Set([...new Set(kinds)].filter(() => nextChance(rng, share)));
    const kept = kinds.filter((kind) => on.has(kind));
    return [...kept, ...Array<Kind>(Math.max(1, kept.length)).fill(this.deal(deck, kinds))];
  }
}

const generatorFor = (deck: string, number: number): Prng =>
  prng(Bun.hash.xxHash32(`${deck} ${number}`));
