import { expect, test } from "bun:test";
import type { Failure } from "./life.ts";
import { type Plan, planOf } from "./plan.ts";
import type { LifeRecord } from "./run.ts";
import { shrink } from "./shrink.ts";

const plan = {
  ...planOf(1),
  steps: Array.from({ length: 30 }, (_, seed) => ({ name: `step ${seed}`, seed })),
};

/** Step 25 breaks a promise after steps 3 and 17. Without step 17, it breaks another one. */
async function pretend({ steps }: Plan): Promise<LifeRecord> {
  const seeds = steps.map(({ seed }) => seed);
  const at = seeds.indexOf(25) + 1;
  const promise = seeds.includes(17) ? "access" : "heals";
  const failure: Failure = {
    promise,
    step: "step 25",
    at,
    kind: "it breaks",
    detail: "",
    names: [],
    lineCount: at,
  };
  const failures = at > 0 && seeds.includes(3) ? [failure] : [];
  return {
    steps: steps.map((step) => ({ ...step, text: step.name })),
    failures,
    script: steps.map(({ name }) => name),
    logs: "",
    cpuSeconds: 0,
  };
}

async function shrunk(triesMax: number): Promise<{ script: string[]; tries: number }> {
  const record = await pretend(plan);
  let tries = 0;
  const failed = await shrink(
    { founding: plan.founding, record, failure: record.failures[0]! },
    triesMax,
    (each) => {
      tries++;
      return pretend(each);
    },
  );
  return { script: failed.record.script.slice(0, failed.failure.lineCount), tries };
}

test("a failing life shrinks to the steps that its failure needs", async () => {
  expect((await shrunk(100)).script).toEqual(["step 3", "step 17", "step 25"]);
});

test("shrinking lives no more often than it is allowed to", async () => {
  expect((await shrunk(4)).tries).toBe(4);
});
