/** `npm run experiment -- lives`: many lives, and a summary of their distinct failures. */
import { randomInt } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { parseArgs } from "node:util";
import { BINARY } from "../cli/run-cairn.ts";
import { planOf } from "./plan.ts";
import { canLive, type Failed, runLife, scriptOf, signatureOf, TOOLS } from "./run.ts";
import { shrink } from "./shrink.ts";

const OPTIONS = {
  first: { type: "string" },
  count: { type: "string", default: "20" },
  binary: { type: "string", default: process.env["CAIRN"] ?? BINARY },
  last: { type: "string" },
  "nodes-max": { type: "string", default: "7" },
  jobs: { type: "string", default: "1" },
  tries: { type: "string", default: "30" },
  out: { type: "string", default: "dist/lives" },
} as const;
const parse = (args: readonly string[]) =>
  parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true });
type Options = ReturnType<typeof parse>["values"];

/** A failure, under the name of its files: the seed, and its number in that life. */
type Saved = { readonly name: string; readonly failed: Failed };

const say = (line: string): void => void process.stdout.write(`${line}\n`);

/** Writes the script, the nodes' output and the record, and returns the script's path. */
function save({ out }: Options, { name, failed }: Saved): string {
  const { record, failure } = failed;
  writeFileSync(
    join(out, `${name}.sh`),
    scriptOf(signatureOf(failure), record.script.slice(0, failure.lineCount)),
  );
  writeFileSync(join(out, `${name}.log`), record.logs);
  writeFileSync(join(out, `${name}.json`), JSON.stringify(failed));
  return join(out, `${name}.sh`);
}

/** Returns the errors, each of which is a fault of the generator. */
async function inParallel<T>(
  { jobs }: Options,
  all: T[],
  each: (item: T) => Promise<void>,
): Promise<string[]> {
  const [queue, errors] = [all.values(), [] as string[]];
  const work = async (): Promise<void> => {
    for (const item of queue)
      await each(item).catch((error) => {
        errors.push(String(error));
        say(String(error));
      });
  };
  await Promise.all(Array.from({ length: Number(jobs) }, work));
  return errors;
}

async function liveAll(
  options: Options,
  found: Saved[],
): Promise<{ summary: string; errors: string[] }> {
  const [first, count] = [Number(options.first ?? randomInt(1e6, 1e9)), Number(options.count)];
  let [cpuSeconds, stepCount] = [0, 0];
  const seeds = Array.from({ length: count }, (_, at) => first + at).filter(
    (seed) => planOf(seed).founding.nodeCount <= Number(options["nodes-max"]),
  );
  const errors = await inParallel(options, seeds, async (seed) => {
    const plan = planOf(seed);
    const { founding } = plan;
    const record = await runLife(plan, options);
    writeFileSync(
      join(options.out, `${seed}.sh`),
      scriptOf(`The life of seed ${seed}`, record.script),
    );
    cpuSeconds += record.cpuSeconds;
    stepCount += record.steps.length;
    say(
      `seed ${seed}: ${founding.style} of ${founding.nodeCount}${founding.hasTls ? " with TLS" : ""}, ${record.steps.length} steps, ${record.cpuSeconds} s of CPU time`,
    );
    for (const [at, failure] of record.failures.entries()) {
      const saved = { name: `${seed}-${at + 1}`, failed: { founding, record, failure } };
      found.push(saved);
      say(
        `  step ${failure.at}, ${signatureOf(failure)}: ${failure.detail} (${save(options, saved)})`,
      );
    }
  });
  const cost = `${(cpuSeconds / seeds.length).toFixed(0)} s of CPU time a life`;
  return {
    summary: `seeds ${first} to ${first + count - 1}: ${seeds.length} lives, ${stepCount} steps, ${cost}`,
    errors,
  };
}

async function run(args: readonly string[]): Promise<{ isOk: boolean; says: string[] }> {
  if (!canLive()) return { isOk: false, says: [`lives need namespaces, and ${TOOLS.join(", ")}`] };
  const { values: options, positionals: files } = parse(args);
  mkdirSync(options.out, { recursive: true });
  const found: Saved[] = files.map((file) => ({
    name: basename(file, ".json"),
    failed: JSON.parse(readFileSync(file, "utf8")) as Failed,
  }));
  const { summary, errors } =
    files.length > 0 ? { summary: "saved failures", errors: [] } : await liveAll(options, found);
  const says = [summary];
  const distinct = Map.groupBy(found, ({ failed }) => signatureOf(failed.failure));
  const laterErrors = await inParallel(options, [...distinct], async ([signature, all]) => {
    const shortest = all.reduce((a, b) => (b.failed.failure.at < a.failed.failure.at ? b : a));
    const failed = await shrink(shortest.failed, Number(options.tries), (plan) =>
      runLife(plan, options),
    );
    const { founding, record, failure } = failed;
    const steps = record.steps.slice(0, failure.at).map(({ name }) => name);
    const seeds = [...new Set(all.map((each) => each.failed.founding.seed))].join(", ");
    const path = save(options, { name: shortest.name, failed });
    const line = `${signature}, with seeds ${seeds}. ${path}: ${founding.style} of ${founding.nodeCount}; ${steps.join("; ")}`;
    say(line);
    says.push(line);
  });
  return { isOk: found.length + errors.length === 0, says: [...says, ...errors, ...laterErrors] };
}

export const livesExperiment = {
  name: "lives",
  description:
    "20 generated lives of real clusters, from a random seed on (or: lives --first SEED --count N --binary PATH --last PATH --nodes-max N --jobs N --tries N --out DIR; lives FILE.json… shrinks saved failures)",
  run,
};
