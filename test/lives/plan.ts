/** From a seed to a life's founding and steps. Each life leaves out most kinds of step, and overdoes the rest. */
import { Dice } from "./dice.ts";
import { type Founding, upgrade } from "./steps/founding.ts";
import { OBJECTS, TOPICS, type Topic } from "./steps/table.ts";

const STEP_COUNT = 40;
/** Many of the drawn steps do not apply when their turn comes. */
const DRAWN_COUNT = 160;

export type PlannedStep = { readonly name: string; readonly seed: number };
export type Plan = {
  readonly founding: Founding;
  readonly steps: readonly PlannedStep[];
  /** The life ends when this many of the steps have applied. */
  readonly stepCount: number;
};

export function planOf(seed: number): Plan {
  const dice = new Dice(seed);
  const some = (side: Topic["side"], count: number): string[] =>
    dice
      .shuffled(
        side,
        Object.keys(TOPICS).filter((name) => TOPICS[name]?.side === side),
      )
      .slice(0, count);
  const names = [
    ...some("data", dice.pick("data", [0, 1])),
    ...some("access", dice.pick("access", [1, 2])),
    ...some("operation", dice.pick("operation", [2, 3])),
  ];
  const topics = [OBJECTS, ...names.flatMap((name) => TOPICS[name] ?? [])];
  const founding = foundingOf(dice, names);
  const first = topics.flatMap((topic) => topic.first ?? []);
  const drawn = Array.from({ length: DRAWN_COUNT }, (_, at) => drawStep(dice, topics, at));
  const steps = [...first, ...(founding.isUpgraded ? [upgrade.name] : []), ...drawn].map(
    (name, at) => ({
      name,
      seed: Math.floor(dice.fraction(`seed ${at}`) * 36 ** 5),
    }),
  );
  return { founding, steps, stepCount: STEP_COUNT };
}

function foundingOf(dice: Dice, topics: readonly string[]): Founding {
  const isCluster = dice.chance("cluster", topics.includes("accidents") ? 0.9 : 0.2);
  const nodeCount = isCluster
    ? ([3, 3, 3, 4, 4, 5, 5, 5, 6, 7][Math.floor(dice.fraction("nodes") * 10)] ?? 3)
    : 1;
  const manyStyle = dice.chance("prepared", 0.2)
    ? dice.pick("prepared by", ["prepared", "up"] as const)
    : "peers";
  // Gap: the clients of volumes and the copies of a second site speak no TLS here.
  const mayHaveTls =
    isCluster && manyStyle === "peers" && !topics.includes("volumes") && !topics.includes("sites");
  return {
    seed: dice.seed,
    style: isCluster ? manyStyle : dice.pick("style", ["server", "single"] as const),
    nodeCount,
    hasZones: isCluster && dice.chance("zones", 0.35),
    hasTls: mayHaveTls && dice.chance("tls", 0.5),
    declares: dice.chance("declares", topics.includes("restarts") ? 0.7 : 0.2),
    isUpgraded: dice.chance("upgraded", 0.15),
  };
}

function drawStep(dice: Dice, topics: readonly Topic[], at: number): string {
  // An operation costs as much as ten other steps.
  const shareOf = ({ side }: Topic): number => (side === "operation" ? 0.6 : 1);
  const { steps } = drawWeighted(dice.fraction(`topic ${at}`), topics, shareOf);
  // Each life has its own favourites.
  const weightOf = ({ name, weight = 1 }: Topic["steps"][number]): number =>
    weight * (0.1 + dice.fraction(`weight ${name}`));
  return drawWeighted(dice.fraction(`step ${at}`), steps, weightOf).name;
}

function drawWeighted<T>(fraction: number, all: readonly T[], weightOf: (each: T) => number): T {
  let left = fraction * all.reduce((sum, each) => sum + weightOf(each), 0);
  for (const each of all) {
    left -= weightOf(each);
    if (left < 0) return each;
  }
  return all.at(-1) as T;
}
