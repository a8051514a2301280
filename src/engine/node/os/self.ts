/**
 * How this program starts another copy of itself. The compiled binary runs `process.execPath`. When
 * run from source, that path is the runtime, which is given `src/cmd/main.ts`.
 */
import { join } from "node:path";

/** A compiled program's own modules lie in a file system inside it. */
const isCompiled = (): boolean =>
  Bun.main.startsWith("/$bunfs/") || Bun.main.startsWith("B:/~BUN/");

/** Words of the command that runs `cairn` with these arguments. */
export function selfCommand(...args: readonly string[]): string[] {
  if (isCompiled()) return [process.execPath, ...args];
  return [process.execPath, join(import.meta.dir, "../../../cmd/main.ts"), ...args];
}

/**
 * The runtime decides by the size of the machine's memory how much garbage it lets lie; each of our processes is told
 * that there is this much. A hint, not a limit: with it memory hardly follows the length of a run.
 */
const HEAP_HINT_BYTES = 160 * 1_024 * 1_024;
/**
 * For a node's daemon: it collects half as often, which was a fifth of the CPU of a leader with 64 clients, and keeps some 20 MiB more.
 */
const DAEMON_HEAP_HINT_BYTES = 400 * 1_024 * 1_024;

/**
 * For a daemon alone, whose clients wait whenever it does: its code is compiled early, its heap lies in large pages, and no thread
 * of the runtime takes pages away or makes them ready. It keeps some 20 MiB more, and one client's puts are a tenth faster.
 * It runs for long, so it has the compiler's last tier too, sparingly: two seconds of CPU under its first load, then 7 % off a put.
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
  MIMALLOC_ALLOW_THP: "1", // asks for them, where the system gives them only to who does
  MIMALLOC_PURGE_HOLES: "0",
};

/** Our environment, less what would change how the child's runtime itself behaves, but for that hint. */
export function selfEnvironment(
  heapHintBytes = HEAP_HINT_BYTES,
): Record<string, string | undefined> {
  const { BUN_OPTIONS: _options, BUN_BE_BUN: _bun, ...rest } = process.env;
  for (const name in DAEMON_SETTINGS) delete rest[name];
  return { ...rest, BUN_JSC_forceRAMSize: String(heapHintBytes) }; // not the parent's, which may be of another kind
}

/** How long freed memory waits to be given back to the system: the next megabyte takes its place instead of being faulted in anew. */
const FREED_KEPT_MS = 3_000;
/** A thread of the allocator looks for pages to give back inside what is in use: it spent 4 % of all CPU on doing so all the time. */
const HOLES_EVERY_MS = 1_000;

/**
 * For the steps beside a daemon: up to a dozen processes, each of which compiles its own copy of the same code. The last tier of
 * the compiler would gain them some hundredths, and costs more than that for the first million entries.
 */
export function nodeEnvironment(
  freedKeptMs = FREED_KEPT_MS,
  heapHintBytes = HEAP_HINT_BYTES,
): Record<string, string | undefined> {
  const allocator = {
    MIMALLOC_PURGE_DELAY: String(freedKeptMs),
    MIMALLOC_PURGE_HOLES_MIN_INTERVAL: String(HOLES_EVERY_MS),
  };
  return { BUN_JSC_useFTLJIT: "0", ...allocator, ...selfEnvironment(heapHintBytes) };
}

export const daemonEnvironment = (): Record<string, string | undefined> => ({
  ...nodeEnvironment(FREED_KEPT_MS, DAEMON_HEAP_HINT_BYTES),
  ...DAEMON_SETTINGS,
});

/** The same for a process that needs little memory, and the same memory in each of its runs: it keeps it. */
export const stepEnvironment = (): Record<string, string | undefined> => nodeEnvironment(-1);

/** The runtime reads its settings when it begins: a node that was started without them begins again, as the same process. */
export function restartAsDaemon(words: readonly string[]): void {
  if (process.env["BUN_JSC_forceRAMSize"] === String(DAEMON_HEAP_HINT_BYTES)) return;
  process.execve?.(process.execPath, selfCommand(...words), daemonEnvironment());
}

/** A line for a child of ours. One that is ending may have closed its end already: whoever waits for the child hears of that. */
export async function tellChild(
  { stdin }: { readonly stdin: Bun.FileSink },
  line: string,
): Promise<void> {
  try {
    stdin.write(`${line}\n`);
    await stdin.flush();
  } catch {}
}
