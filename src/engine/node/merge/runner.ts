/**
 * Decides where the merge loop's steps run. Fetch, backup and dist mostly wait for other nodes, and
 * some of them poll even when the log is idle, so they share the loop's process. The queue step does
 * most of the work and holds the largest batches. It has its own process while there are entries.
 */
import type { NodeConfig } from "../config/config.ts";
import { type LoopStep, queueStep } from "./loop.ts";
import { FINISH_MS, type Outcome, runInProcess, WarmProcess } from "./step-process.ts";
import { openSteps } from "./steps.ts";

export type StepRunner = AsyncDisposable & { run(step: LoopStep): Promise<Outcome> };

const wordsOf = ({ words }: LoopStep, { dir, merge }: NodeConfig): string[] => [
  ...words,
  "--dir",
  dir,
  "--log",
  merge.logName,
];

/** Runs in progress end soon after `signal` aborts. */
export async function openRunner(node: NodeConfig, signal: AbortSignal): Promise<StepRunner> {
  const host = await openSteps(node);
  const queue = new WarmProcess(wordsOf(queueStep, node));
  const interrupt = new AbortController();
  signal.addEventListener("abort", () => {
    void queue.close();
    setTimeout(() => interrupt.abort(), FINISH_MS).unref();
  });
  return {
    run: (step) =>
      step === queueStep
        ? queue.run()
        : host.run(step.name, { wait: true, signal: interrupt.signal }),
    [Symbol.asyncDispose]: async () => {
      await queue.close();
      await host.close();
    },
  };
}

/** Starts a new process for every run. */
export const oneShotRunner = (node: NodeConfig): StepRunner => ({
  run: (step) => runInProcess(wordsOf(step, node)),
  [Symbol.asyncDispose]: async () => {},
});
