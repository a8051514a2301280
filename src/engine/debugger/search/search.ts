/**
 * Searches for a plan that reaches a state (docs/design/simulator.md). Half of the work goes into trying
 * every plan, shortest first, and half into longer plans that are drawn at random.
 */
import { pickRandom, prng } from "../../base/prng.ts";
import type { ShouldStop } from "../stage/stage.ts";
import { isFault, type MoveKind } from "./moves.ts";
import type { Extension, Plan, Played, Player } from "./player.ts";

export type SearchLimits = {
  readonly faultCount: number;
  /** The most lines of a plan. */
  readonly depth: number;
  readonly stateCount: number;
};

type Reached = Extract<Played, { kind: "reached" }>;
/** Yields the result of each plan that it has played. */
type Strategy = Generator<Played, void>;

/** After a random plan has reached the state, this many further states go into looking for a shorter one. */
const SHORTER_STATE_COUNT = 100_000;

/** How often a random plan gets each kind of line, among the kinds that are possible. */
const WEIGHTS: Readonly<Record<MoveKind, number>> = {
  work: 6,
  repair: 4,
  wait: 4,
  order: 1,
  "node-fault": 2,
  "message-fault": 2,
  "crash-point": 2,
};

const extended = (plan: Plan, { move, at }: Extension): Plan => plan.toSpliced(at, 0, move);

export class Search {
  found: Reached | null = null;
  /** Every plan of at most this many lines was tried, and missed the state. */
  coveredDepth = -1;
  isInterrupted = false;
  readonly player: Player;
  readonly limits: SearchLimits;
  private readonly stops: () => boolean;

  constructor(player: Player, limits: SearchLimits, shouldStop: ShouldStop) {
    this.player = player;
    this.limits = limits;
    const progress = (): string =>
      `${player.stateCount} states in ${player.planCount} runs; now trying every way of ${this.coveredDepth + 1} lines`;
    this.stops = () => {
      this.isInterrupted ||= shouldStop(progress);
      return this.isInterrupted;
    };
  }

  run(): void {
    const { player, limits } = this;
    const [every, random] = [this.everyPlan(), this.randomPlans()];
    let stateCountMax = limits.stateCount;
    let randomStateCount = 0;
    while (player.stateCount < stateCountMax && this.coveredDepth < this.depthWanted) {
      const before = player.stateCount;
      const isRandom =
        this.found === null && this.coveredDepth > 0 && 2 * randomStateCount < before;
      const { value: played } = (isRandom ? random : every).next();
      if (this.isInterrupted) return;
      if (isRandom) randomStateCount += player.stateCount - before;
      if (played?.kind !== "reached") continue;
      this.found = this.shortened(played);
      stateCountMax = Math.min(stateCountMax, player.stateCount + SHORTER_STATE_COUNT);
      if (!isRandom) return;
    }
  }

  /** Whether no plan with fewer lines than the one that was found, or within the limits, reaches the state. */
  get isComplete(): boolean {
    return this.coveredDepth >= this.depthWanted;
  }

  private get depthWanted(): number {
    return this.found === null ? this.limits.depth : this.found.plan.length - 1;
  }

  private *everyPlan(): Strategy {
    for (let depth = 0; ; depth++) {
      yield* this.everyExtension([], depth);
      this.coveredDepth = depth;
    }
  }

  private *everyExtension(plan: Plan, lineCount: number): Strategy {
    const played = this.player.play(plan, this.stops);
    yield played;
    for (const extension of lineCount === 0 ? [] : this.extensionsOf(plan, played))
      yield* this.everyExtension(extended(plan, extension), lineCount - 1);
  }

  private *randomPlans(): Strategy {
    const rng = prng(1);
    const first = this.extensionsOf([], this.player.play([], this.stops));
    for (let plan: Plan = [], extensions = first; ;) {
      if (extensions.length === 0 || plan.length === this.limits.depth)
        [plan, extensions] = [[], first];
      const groups = [...Map.groupBy(extensions, ({ move }) => move.kind)];
      const lots = groups.flatMap(([kind, group]) =>
        Array.from({ length: WEIGHTS[kind] }, () => group),
      );
      const longer = extended(plan, pickRandom(rng, pickRandom(rng, lots)));
      const played = this.player.play(longer, this.stops);
      yield played;
      [plan, extensions] = [longer, this.extensionsOf(longer, played)];
    }
  }

  private extensionsOf(plan: Plan, played: Played): readonly Extension[] {
    const mayFail = plan.filter(isFault).length < this.limits.faultCount;
    return played.kind === "missed"
      ? played.extensions.filter(({ move }) => mayFail || !isFault(move))
      : [];
  }

  /** Leaves out one line or two, for as long as the rest still reaches the state. A pair may be a crash and its start. */
  private shortened(reached: Reached): Reached {
    const { plan } = reached;
    for (const first of plan.keys())
      for (let second = first; second < plan.length; second++) {
        const rest = plan.filter((_, at) => at !== first && at !== second);
        const played = this.player.play(rest, this.stops);
        if (played.kind === "reached") return this.shortened(played);
        if (played.kind === "stopped") return reached;
      }
    return reached;
  }
}
