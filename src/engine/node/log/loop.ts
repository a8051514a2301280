/**
 * The merge loop. Each step runs once, and this caller repeats it (docs/design/log.md). The loop
 * holds no merge state: it knows only which step reads another's output. Where a step runs is up to
 * the runner (`runner.ts`).
 */
import type { StepName } from "../../assembly/assemble.ts";
import type { NodeId } from "../../base/ids.ts";
import type { MergeConfig, StepResult } from "../../log/merge/config.ts";
import { pause } from "../os/pause.ts";
import { LONG_RUN_MS } from "./loop-trouble.ts";
import type { Outcome } from "./step-process.ts";

export type LoopStep = {
  readonly key: string;
  readonly name: StepName;
  /** As they follow `cairn merge`. */
  readonly words: readonly string[];
};

/** Delay before a failed step is retried. It doubles up to `RETRY_MS_MAX`. */
const RETRY_MS = 200;
const RETRY_MS_MAX = 2_000;
/**
 * An idle storage node is polled after the interval, then twice that, up to this limit. It sends a
 * hint when it has new entries.
 */
const IDLE_MS_MAX = 1_000;

/** How often to retry frontends and witnesses that lack the newest head. */
const OWED_MS = 1_000;
/** An idle log with witnesses looks this often for an edited policy, and for cosignatures that are old. */
const WITNESSED_MS = 15_000;
/** Secondaries are polled even when nothing is new, since one may have lost its log. */
const ASKED_AGAIN_MS = 10_000;

const fetchStep = (storage: NodeId): LoopStep => ({
  key: `fetch.${storage}`,
  name: { step: "fetch", storage },
  words: ["fetch", "--storage", storage],
});
export const queueStep: LoopStep = { key: "queue", name: { step: "queue" }, words: ["queue"] };
const backupStep = (secondary: NodeId): LoopStep => ({
  key: `backup.${secondary}`,
  name: { step: "backup", secondary },
  words: ["backup", "--secondary", secondary],
});
const distStep: LoopStep = { key: "dist", name: { step: "dist" }, words: ["dist"] };

export type LoopOptions = {
  readonly config: MergeConfig;
  /**
   * Runs a step once. Must end soon after `signal` aborts. `isPoll` means that only a timer asked
   * for the run.
   */
  readonly run: (step: LoopStep, isPoll?: boolean) => Promise<Outcome>;
  /** Called with every result line. */
  readonly onResult: (step: LoopStep, result: StepResult) => void;
  /** Called when a step process exits unexpectedly, with its last message. */
  readonly onTrouble: (step: LoopStep, text: string) => void;
  /** Called when a run has lasted for `LONG_RUN_MS`. */
  readonly onLong: (step: LoopStep) => void;
  readonly signal: AbortSignal;
  /** Subscribes to hints that a storage node has new entries. A lost hint only causes a delay. */
  readonly onHint?: (ready: (storage: string) => void) => void;
};

/**
 * Runs the steps in parallel, each when a file that it reads has changed, until the signal aborts.
 */
export async function runParallel(options: LoopOptions): Promise<void> {
  const { config, signal } = options;
  const backups = config.secondaries.map(backupStep);
  const fetchers = config.storages.map(fetchStep);

  const wanted = new Map<string, () => void>();
  const wants = new Set<string>();
  const want = (key: string): void => {
    wants.add(key);
    wanted.get(key)?.();
  };
  const idle = new Map<string, number>();
  /** The steps that read what a step writes. */
  const readersOf = (step: LoopStep): readonly LoopStep[] => {
    if (fetchers.includes(step)) return [queueStep];
    if (step === queueStep) return config.backupquorum === 0 ? [...backups, distStep] : backups;
    return step === distStep ? [] : [distStep];
  };
  /** The delay until this step runs again unprompted; null for never. */
  const after = (step: LoopStep, result: StepResult): number | null => {
    if (fetchers.includes(step)) {
      const idleMs = result.changed
        ? config.intervalMs
        : Math.min(2 * (idle.get(step.key) ?? config.intervalMs / 2), IDLE_MS_MAX);
      idle.set(step.key, idleMs);
      return idleMs;
    }
    if (step === queueStep) {
      // No new head, but the node that listed the repeats must get the old one.
      if (!result.changed && (result.counts["repeats"] ?? 0) > 0) want(distStep.key);
      return result.notes.length > 0 ? OWED_MS : null;
    }
    if (step === distStep && (result.counts["resumed"] ?? 0) > 0) want(distStep.key); // sign what was verified beyond the resumed head: nothing else may trigger that
    if (step !== distStep) return ASKED_AGAIN_MS;
    const { published = 0, owed = 0, witnessed = 0, witnesses, awaitsZone } = result.counts;
    if (awaitsZone !== undefined) return OWED_MS; // the daemon may give that zone up
    if (published < config.frontends.length || owed > 0 || witnessed < (witnesses ?? 0))
      return OWED_MS;
    return witnesses === undefined ? null : WITNESSED_MS;
  };
  const drive = async (step: LoopStep): Promise<void> => {
    const isFetcher = fetchers.includes(step);
    let retryMs = RETRY_MS;
    let ranMs = Number.NEGATIVE_INFINITY;

    want(step.key); // the first run finishes what an earlier one left
    for (let withinMs: number | null = null; ; ) {
      await wantedOf(step.key, { wants, wanted, signal, withinMs });
      // Batch entries that arrive close together.
      if (isFetcher) await pause(ranMs + config.intervalMs - performance.now(), signal);
      if (signal.aborted) break;
      const isPoll = !wants.delete(step.key);
      ranMs = performance.now();
      const long = setTimeout(() => options.onLong(step), LONG_RUN_MS);
      const result = await runAndReport(step, options, isPoll);
      clearTimeout(long);
      withinMs = result === null ? null : after(step, result);
      const failed = result === null || result.error !== undefined;
      // a step that failed or died may have written first, and will find nothing new when it reruns
      if (failed || result.changed) for (const reader of readersOf(step)) want(reader.key);
      if (failed) {
        await pause(retryMs, signal);
        want(step.key);
      }
      retryMs = failed ? Math.min(retryMs * 2, RETRY_MS_MAX) : RETRY_MS;
    }
  };
  options.onHint?.(
    (storage) => fetchers.some(({ key }) => key === `fetch.${storage}`) && want(`fetch.${storage}`),
  );
  await Promise.all([...fetchers, queueStep, ...backups, distStep].map(drive));
}

type Wish = {
  readonly wants: ReadonlySet<string>;
  readonly wanted: Map<string, () => void>;
  readonly signal: AbortSignal;
  /** Run again after this time even if not triggered; null for never. */
  readonly withinMs: number | null;
};

function wantedOf(key: string, { wants, wanted, signal, withinMs }: Wish): Promise<void> {
  if (wants.has(key) || signal.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const wake = (): void => {
      clearTimeout(timer);
      wanted.delete(key);
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const timer = withinMs === null ? undefined : setTimeout(wake, withinMs);
    wanted.set(key, wake);
    signal.addEventListener("abort", wake);
  });
}

/** One round, step after step. */
export async function runSequential(options: LoopOptions): Promise<void> {
  const { config } = options;
  for (const step of [
    ...config.storages.map(fetchStep),
    queueStep,
    ...config.secondaries.map(backupStep),
    distStep,
  ])
    if (!options.signal.aborted) await runAndReport(step, options);
}

/** Null if the step's process ended without a result. */
async function runAndReport(
  step: LoopStep,
  { run, signal, onResult, onTrouble }: LoopOptions,
  isPoll = false,
): Promise<StepResult | null> {
  const outcome = await run(step, isPoll);
  // A run that we interrupted has nothing to report.
  if ("trouble" in outcome) {
    if (!signal.aborted) onTrouble(step, outcome.trouble);
    return null;
  }
  if (!(signal.aborted && outcome.error?.code === "NOT_READY")) onResult(step, outcome);
  return outcome;
}
