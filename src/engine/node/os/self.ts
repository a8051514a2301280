/**
 * How this program starts another copy of itself. The compiled binary runs `process.execPath`. When
 * run from source, that path is the runtime, which is given `src/cmd/main.ts`.
 */
import { join } from "node:path";

/** A compiled program's modules are in a virtual file system inside the binary. */
const isCompiled = (): boolean =>
  Bun.main.startsWith("/$bunfs/") || Bun.main.startsWith("B:/~BUN/");

/** The command line that runs `cairn` with these arguments. */
export function selfCommand(...args: readonly string[]): string[] {
  if (isCompiled()) return [process.execPath, ...args];
  return [process.execPath, join(import.meta.dir, "../../../cmd/main.ts"), ...args];
}

/**
 * The runtime decides how much garbage to tolerate from the machine's memory size, so each of our
 * processes is told that there is this much. It is a hint, not a limit; with it, memory barely
 * grows with the length of a run.
 */
const HEAP_HINT_BYTES = 160 * 1_024 * 1_024;
/**
 * The hint for a daemon. It collects half as often and uses about 20 MiB more. Collection was a
 * fifth of the CPU time of a leader with 64 clients.
 */
const DAEMON_HEAP_HINT_BYTES = 400 * 1_024 * 1_024;

/**
 * Settings for the daemon only, since its clients wait whenever it does. Code is compiled early,
 * the heap uses large pages, and no runtime thread releases or prepares pages. This costs about 20
 * MiB and makes a single client's puts a tenth faster. A daemon runs for a long time, so it also
 * uses the compiler's top tier, sparingly: two seconds of CPU under its first load, then 7 % less
 * per put.
 */
const DAEMON_SETTINGS = {
  BUN_JSC_thresholdForJITAfterWarmUp: "50",
  BUN_JSC_thresholdForOptimizeAfterWarmUp: "200",
  BUN_JSC_thresholdForOptimizeAfterLongWarmUp: "200",
  BUN_JSC_useFTLJIT: "1",
  BUN_JSC_thresholdForFTLOptimizeAfterWarmUp: "15000",
  BUN_JSC_maximumFunctionForCallInlineCandidateBytecodeCostForFTL: "80",
  BUN_JSC_useLoopUnrolling: "0",
  BUN_JSC_useWarmUpMarkedBlocks: "0",
  MIMALLOC_ALLOW_LARGE_OS_PAGES: "1",
  MIMALLOC_ALLOW_THP: "1", // request them on systems that grant them only on request
  MIMALLOC_PURGE_HOLES: "0",
};

/**
 * Our environment without the variables that would change the child's runtime, plus the heap hint.
 */
export function selfEnvironment(
  heapHintBytes = HEAP_HINT_BYTES,
): Record<string, string | undefined> {
  const { BUN_OPTIONS: _options, BUN_BE_BUN: _bun, ...rest } = process.env;
  for (const name in DAEMON_SETTINGS) delete rest[name];
  // Not inherited: the parent may be another kind of process.
  return { ...rest, BUN_JSC_forceRAMSize: String(heapHintBytes) };
}

/**
 * How long freed memory is kept before it is returned to the system, so that new allocations reuse
 * it without page faults.
 */
const FREED_KEPT_MS = 3_000;
/**
 * How often an allocator thread looks for free pages inside used regions. Doing so continuously
 * took 4 % of all CPU time.
 */
const HOLES_EVERY_MS = 1_000;

/**
 * The environment for a daemon's step processes. There are up to a dozen, and each compiles its own
 * copy of the same code. The compiler's top tier would gain a few percent, and costs more than that
 * over the first million entries.
 */
export function nodeEnvironment(
  freedKeptMs = FREED_KEPT_MS,
  heapHintBytes = HEAP_HINT_BYTES,
): Record<string, string | undefined> {
  const allocator = {
    MIMALLOC_PURGE_DELAY: String(freedKeptMs),
    MIMALLOC_PURGE_HOLES_MIN_INTERVAL: String(HOLES_EVERY_MS),
  };
  // The runtime would keep an address for 30 s, and miss a member that returns at another one.
  const names = { BUN_CONFIG_DNS_TIME_TO_LIVE_SECONDS: "1" };
  return { BUN_JSC_useFTLJIT: "0", ...allocator, ...names, ...selfEnvironment(heapHintBytes) };
}

export const daemonEnvironment = (): Record<string, string | undefined> => ({
  ...nodeEnvironment(FREED_KEPT_MS, DAEMON_HEAP_HINT_BYTES),
  ...DAEMON_SETTINGS,
});

/**
 * The same for a process that needs little memory and reuses it in every run. Freed memory is never
 * returned.
 */
export const stepEnvironment = (): Record<string, string | undefined> => nodeEnvironment(-1);

/**
 * The runtime reads its settings at startup, so a node that was started without them re-executes
 * itself.
 */
export function restartAsDaemon(words: readonly string[]): void {
  if (process.env["BUN_JSC_forceRAMSize"] === String(DAEMON_HEAP_HINT_BYTES)) return;
  process.execve?.(process.execPath, selfCommand(...words), daemonEnvironment());
}

/**
 * Writes a line to a child's stdin. An exiting child may have closed it already; whoever awaits the
 * child handles that.
 */
export async function tellChild(
  { stdin }: { readonly stdin: Bun.FileSink },
  line: string,
): Promise<void> {
  try {
    stdin.write(`${line}\n`);
    await stdin.flush();
  } catch {}
}
