/** `npm run experiment -- lives`: many lives, and a summary of their distinct failures. */
import { randomInt } from "node:crypto";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { BINARY } from "../cli/run-cairn.ts";
import { planOf } from "./plan.ts";
import { canLive, type Failed, runLife, scriptOf, shrink, signatureOf, TOOLS } from "./run.ts";

const OPTIONS = {
  first: { type: "string" },
  count: { type: "string", default: "20" },
  binary: { type: "string", default: process.env["CAIRN"] ?? BINARY },
  last: { type: "string" },
  jobs: { type: "string", default: "1" },
  tries: { type: "string", default: "30" },
  out: { type: "string", default: "dist/lives" },
} as const;

const say = (line: string): void => void process.stdout.write(`${line}\n`);

async function run(args: readonly string[]): Promise<{ isOk: boolean; says: string[] }> {
  if (!canLive()) return { isOk: false, says: [`lives need namespaces, and ${TOOLS.join(", ")}`] };
  const { values } = parseArgs({ args: [...args], options: OPTIONS });
  const [first, count] = [Number(values.first ?? randomInt(1e6, 1e9)), Number(values.count)];
  const seeds = Array.from({ length: count }, (_, at) => first + at);
  const bySignature = new Map<string, (Failed & { seed: number })[]>();
  const brokenOff: string[] = [];
  let [cpuSeconds, stepCount] = [0, 0];
  mkdirSync(values.out, { recursive: true });
  const save = (name: string, failed: Failed): string => {
    const path = join(values.out, name);
    writeFileSync(`${path}.sh`, scriptOf(failed));
    writeFileSync(`${path}.log`, failed.record.logs);
    return `${path}.sh`;
  };
  const inParallel = async <T>(all: T[], each: (item: T) => Promise<void>): Promise<void> => {
    const queue = all.values();
    const work = async (): Promise<void> => {
      for (const item of queue)
        await each(item).catch((error) => say(`${brokenOff[brokenOff.push(String(error)) - 1]}`));
    };
    await Promise.all(Array.from({ length: Number(values.jobs) }, work));
  };

  await inParallel(seeds, async (seed) => {
    const plan = planOf(seed);
    const record = await runLife(plan, values);
    cpuSeconds += record.cpuSeconds;
    stepCount += record.steps.length;
    const { style, nodeCount } = plan.founding;
    say(
      `seed ${seed}: ${style} of ${nodeCount}, ${record.steps.length} steps, ${record.cpuSeconds} s of CPU time`,
    );
    for (const [at, failure] of record.failures.entries()) {
      const signature = signatureOf(failure);
      bySignature.set(signature, [
        ...(bySignature.get(signature) ?? []),
        { seed, record, failure },
      ]);
      say(
        `  step ${failure.at}, ${signature}: ${failure.detail} (${save(`${seed}-${at + 1}`, { record, failure })})`,
      );
    }
  });

  const says = [
    `seeds ${first} to ${first + count - 1}: ${stepCount} steps, ${(cpuSeconds / count).toFixed(0)} s of CPU time a life`,
  ];
  await inParallel([...bySignature], async ([signature, all]) => {
    const shortest = all.reduce((a, b) => (b.failure.at < a.failure.at ? b : a));
    const shrunk = await shrink(planOf(shortest.seed), shortest, Number(values.tries), (plan) =>
      runLife(plan, values),
    );
    const steps = shrunk.record.steps.slice(0, shrunk.failure.at).map(({ name }) => name);
    const path = save(
      `${shortest.seed}-${shortest.record.failures.indexOf(shortest.failure) + 1}`,
      shrunk,
    );
    const seedList = [...new Set(all.map(({ seed }) => seed))].join(", ");
    says.push(
      `${signature}, with seeds ${seedList}. ${path} has ${steps.length} steps: ${steps.join("; ")}`,
    );
  });
  return { isOk: bySignature.size + brokenOff.length === 0, says: [...says, ...brokenOff] };
}

export const livesExperiment = {
  name: "lives",
  description:
    "20 generated lives of real clusters, from a random seed on (or: lives --first SEED --count N --binary PATH --last PATH --jobs N --tries N --out DIR)",
  run,
};
