/** Shrinks a failing life. Each try is a life on real processes, so the likeliest big cuts come first. */
import type { Plan } from "./plan.ts";
import { type Failed, type LifeRecord, signatureOf, type TakenStep } from "./run.ts";
import type { Founding } from "./steps/founding.ts";
import { STEPS } from "./steps/table.ts";

const stepsOf = ({ record, failure }: Failed): TakenStep[] => record.steps.slice(0, failure.at);

/** Leaves out nodes, settings and steps as long as the same failure comes, in at most `triesMax` lives. */
export async function shrink(
  failed: Failed,
  triesMax: number,
  run: (plan: Plan) => Promise<LifeRecord>,
): Promise<Failed> {
  let best = failed;
  const tried = new Set<string>();
  const attempt = async (
    isKept: (step: TakenStep) => boolean,
    change: Partial<Founding> = {},
  ): Promise<boolean> => {
    const all = stepsOf(best);
    const last = best.failure.step === all.at(-1)?.name ? all.at(-1) : undefined;
    const steps = all
      .filter((step) => step === last || isKept(step))
      .map(({ name, seed }) => ({ name, seed }));
    const founding = { ...best.founding, ...change };
    const plan = { founding, steps, stepCount: steps.length };
    const isSame = steps.length === all.length && Bun.deepEquals(founding, best.founding);
    if (isSame || tried.size >= triesMax || tried.has(JSON.stringify(plan))) return false;
    tried.add(JSON.stringify(plan));
    const record = await run(plan);
    const failure = record.failures.find(
      (each) => signatureOf(each) === signatureOf(failed.failure),
    );
    if (failure !== undefined) best = { founding, record, failure };
    return failure !== undefined;
  };

  // A failure seldom needs a step that names nothing of it, unless that step only prepares others.
  const { names } = failed.failure;
  const prepares = new Set(STEPS.filter((step) => step.prepares).map(({ name }) => name));
  const isRelated = ({ name, text }: TakenStep): boolean =>
    name === failed.failure.step || prepares.has(name) || names.some((word) => text.includes(word));
  const alone = { style: "single", nodeCount: 1, hasZones: false, hasTls: false } as const;
  const smaller = failed.founding.nodeCount > 1 ? alone : {};
  if (!(await attempt(isRelated, smaller))) await attempt(isRelated);
  await attempt(() => true, smaller);

  for (let size = Math.ceil(stepsOf(best).length / 4); ; size = Math.ceil(size / 2)) {
    const seeds = stepsOf(best).map(({ seed }) => seed);
    for (let end = seeds.length; end > 0; end -= size) {
      const omitted = seeds.slice(Math.max(0, end - size), end);
      await attempt(({ seed }) => !omitted.includes(seed));
    }
    if (size <= 1) break;
  }
  await attempt(() => true, { declares: false });
  return best;
}
