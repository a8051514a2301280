/** Sends one seeded stream of requests to an earlier binary and to this one, and compares them. */
import { COMPILED } from "../node/up-bench.ts";
import { STREAMS } from "../requests/streams.ts";
import { isWrong, type Step, Target } from "../requests/target.ts";

const SEED = 100;
/** The stream is this many times as long as CI's. */
const LENGTH_FACTOR = 2;

async function stepsOf(program: readonly string[]): Promise<Step[]> {
  const steps: Step[] = [];
  for (const hasTls of [false, true]) {
    await using target = await Target.start(program, hasTls);
    for (const { stream, count } of STREAMS)
      steps.push(...(await target.play(stream, SEED + Number(hasTls), LENGTH_FACTOR * count)));
  }
  return steps;
}

/** Null if the new step is right, and equals the earlier one or corrects it. */
function faultOf(earlier: Step, now: Step): string | null {
  if (isWrong(now)) return `${now.request}: expected ${now.wanted}, got ${now.stored}`;
  if (isWrong(earlier) || Bun.deepEquals(earlier, now)) return null;
  const at = now.answers.findIndex(
    (answer, index) => !Bun.deepEquals(answer, earlier.answers[index]),
  );
  const [was, is] = [earlier, now].map((step) => JSON.stringify(step.answers[at] ?? step));
  return `${now.request}\n  was ${was}\n  is  ${is}`;
}

export async function compareRequests(earlierBinary: string): Promise<string[]> {
  const [earlier, now] = [await stepsOf([earlierBinary]), await stepsOf(COMPILED)];
  const faults = now.flatMap((step, at) => faultOf(earlier[at]!, step) ?? []);
  if (faults.length > 0) throw new Error(faults.join("\n"));
  const corrected = earlier.filter(isWrong);
  return [
    ...corrected.map(({ request, stored }) => `corrected: ${request} gave ${stored}`),
    `${now.length - corrected.length} requests agree, and the last release got ${corrected.length} wrong`,
  ];
}
