/**
 * The merge loop. Each step runs once, and this caller repeats it (docs/design/log.md). Every step
 * is a separate process. A warm one waits for `go` on its stdin, and answers each `go` with one run
 * and one result line. The loop holds no merge state: it knows only which step reads another's
 * output.
 */
import type { NodeId } from "../../base/ids.ts";
import type { MergeConfig, StepResult } from "../../merge/config.ts";
import { pause } from "../os/pause.ts";
import { nodeEnvironment, selfCommand, stepEnvironment, tellChild } from "../os/self.ts";
import { LONG_RUN_MS } from "./loop-trouble.ts";

export type LoopStep = { readonly key: string; readonly words: readonly string[] };

/** Delay before a failed step is retried. It doubles up to `RETRY_MS_MAX`. */
const RETRY_MS = 200;
const RETRY_MS_MAX = 2_000;
/**
 * An idle storage node is polled after the interval, then twice that, up to this limit. It sends a
 * hint when it has new entries.
 */
const IDLE_MS_MAX = 1_000;
/**
 * At shutdown, a run in progress gets this long to finish. One that waits for a dead peer would
 * take many seconds.
 */
const FINISH_MS = 300;
/** How often to retry frontends that lack the newest head. */
const OWED_MS = 1_000;
/** Secondaries are polled even when nothing is new, since one may have lost its log. */
const ASKED_AGAIN_MS = 10_000;

export const fetchStep = (storage: NodeId): LoopStep => ({
  key: `fetch.${storage}`,
  words: ["fetch", "--storage", storage],
});
export const queueStep: LoopStep = { key: "queue", words: ["queue"] };
export const backupStep = (secondary: NodeId): LoopStep => ({
  key: `backup.${secondary}`,
  words: ["backup", "--secondary", secondary],
});
export const distStep: LoopStep = { key: "dist", words: ["dist"] };

export type LoopOptions = {
  readonly dir: string;
  readonly config: MergeConfig;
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

/** A step process that is kept running between runs, and restarted if it dies. */
class Worker {
  private readonly step: LoopStep;
  private readonly options: LoopOptions;
  private child: Bun.Subprocess<"pipe", "pipe", "pipe"> | null = null;
  private resolve: ((result: StepResult | null) => void) | null = null;

  constructor(step: LoopStep, options: LoopOptions) {
    this.step = step;
    this.options = options;
  }

  /** Runs the step once. Null if the process died instead of answering. */
  run(): Promise<StepResult | null> {
    const child = this.child ?? this.spawn();
    const { promise, resolve } = Promise.withResolvers<StepResult | null>();
    this.resolve = resolve;
    void tellChild(child, "go");
    return promise;
  }

  private spawn(): Bun.Subprocess<"pipe", "pipe", "pipe"> {
    const command = selfCommand(
      "merge",
      ...this.step.words,
      "--dir",
      this.options.dir,
      "--log",
      this.options.config.logName,
      "--warm",
      "--wait",
      "--json",
    );
    // The queue step holds the largest batches.
    const env = this.step === queueStep ? nodeEnvironment() : stepEnvironment();
    const child = Bun.spawn(command, { stdin: "pipe", stdout: "pipe", stderr: "pipe", env });
    this.child = child;
    const said = lastLine(child.stderr);
    void this.read(child, said);
    return child;
  }

  private async read(
    child: Bun.Subprocess<"pipe", "pipe", "pipe">,
    said: Promise<string>,
  ): Promise<void> {
    for await (const line of lines(child.stdout)) {
      const result = parseResult(line);
      if (result === null) continue;
      // We told it to stop: nothing to report.
      const isCut = this.options.signal.aborted && result.error?.code === "NOT_READY";
      if (!isCut) this.options.onResult(this.step, result);
      this.settle(result);
    }
    await child.exited;
    this.child = null;
    const text = await said;
    if (!this.options.signal.aborted)
      this.options.onTrouble(
        this.step,
        text || `ended with status ${child.exitCode ?? child.signalCode}`,
      );
    this.settle(null);
  }

  private settle(result: StepResult | null): void {
    this.resolve?.(result);
    this.resolve = null;
  }

  /**
   * The process exits at the end of its stdin, after the current run. If that takes too long, it is
   * interrupted.
   */
  async close(): Promise<void> {
    const { child } = this;
    if (child === null) return;
    child.stdin.end();
    const stopper = setTimeout(() => child.kill("SIGTERM"), FINISH_MS);
    await child.exited;
    clearTimeout(stopper);
  }
}

/**
 * Runs the steps in parallel, each when a file that it reads has changed, until the signal aborts.
 */
export async function runParallel(options: LoopOptions): Promise<void> {
  const { config, signal } = options;
  const backups = config.secondaries.map(backupStep);
  const fetchers = config.storages.map(fetchStep);
  const workers = new Map(
    [...fetchers, queueStep, ...backups, distStep].map((step) => [
      step.key,
      new Worker(step, options),
    ]),
  );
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
    if (step === distStep)
      return (result.counts["published"] ?? 0) < config.frontends.length ||
        (result.counts["owed"] ?? 0) > 0
        ? OWED_MS
        : null;
    return ASKED_AGAIN_MS;
  };
  const drive = async (step: LoopStep, worker: Worker): Promise<void> => {
    const isFetcher = fetchers.includes(step);
    let retryMs = RETRY_MS;
    let ranMs = Number.NEGATIVE_INFINITY;
    const closed = aborted(signal).then(() => worker.close()); // perhaps in the middle of a run, which then ends early
    want(step.key); // the first run finishes what an earlier one left
    for (let withinMs: number | null = null; ; ) {
      await wantedOf(step.key, { wants, wanted, signal, withinMs });
      // Batch entries that arrive close together.
      if (isFetcher) await pause(ranMs + config.intervalMs - performance.now(), signal);
      if (signal.aborted) break;
      wants.delete(step.key);
      ranMs = performance.now();
      const long = setTimeout(() => options.onLong(step), LONG_RUN_MS);
      const result = await worker.run();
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
    await closed;
  };
  options.onHint?.(
    (storage) => fetchers.some(({ key }) => key === `fetch.${storage}`) && want(`fetch.${storage}`),
  );
  await Promise.all(
    [...fetchers, queueStep, ...backups, distStep].map((step) =>
      drive(step, workers.get(step.key) as Worker),
    ),
  );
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

const aborted = (signal: AbortSignal): Promise<void> =>
  new Promise((resolve) => {
    if (signal.aborted) resolve();
    signal.addEventListener("abort", () => resolve(), { once: true });
  });

/** One round, step after step, each a process that runs once. */
export async function runSequential(options: LoopOptions): Promise<void> {
  const { config } = options;
  for (const step of [
    ...config.storages.map(fetchStep),
    queueStep,
    ...config.secondaries.map(backupStep),
    distStep,
  ]) {
    if (options.signal.aborted) return;
    const command = selfCommand(
      "merge",
      ...step.words,
      "--dir",
      options.dir,
      "--log",
      config.logName,
      "--wait",
      "--json",
    );
    const child = Bun.spawn(command, {
      stdin: "ignore",
      stdout: "pipe",
      stderr: "pipe",
      env: nodeEnvironment(),
    });
    const said = lastLine(child.stderr);
    let answered = false;
    for await (const line of lines(child.stdout)) {
      const result = parseResult(line);
      if (result === null) continue;
      answered = true;
      options.onResult(step, result);
    }
    await child.exited;
    if (!answered)
      options.onTrouble(
        step,
        (await said) || `ended with status ${child.exitCode ?? child.signalCode}`,
      );
  }
}

function parseResult(line: string): StepResult | null {
  try {
    const value: unknown = JSON.parse(line);
    return typeof value === "object" && value !== null && "step" in value && "counts" in value
      ? (value as StepResult)
      : null;
  } catch {
    return null; // not a result line: the process reports its own trouble on stderr
  }
}

/** A result line is a few hundred bytes; a longer one is cut. */
const LINE_CHARS_MAX = 1_048_576;

export async function* lines(stream: ReadableStream<Uint8Array>): AsyncIterable<string> {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of stream) {
    rest = (rest + decoder.decode(chunk, { stream: true })).slice(-LINE_CHARS_MAX);
    const whole = rest.split("\n");
    rest = whole.pop() ?? "";
    yield* whole;
  }
  if (rest !== "") yield rest;
}

async function lastLine(stream: ReadableStream<Uint8Array>): Promise<string> {
  let last = "";
  for await (const line of lines(stream))
    if (line.trim() !== "" && !line.startsWith("hint:")) last = line;
  return last;
}
