/**
 * How this program starts another copy of itself, or a thread. The compiled binary runs `process.execPath`. When
 * run from source, that path is the runtime, which is given `src/cmd/main.ts`.
 */
import { join } from "node:path";
import { Worker } from "node:worker_threads";
import { runtimeSettings } from "./runtime-settings.ts";

/** Whether this is the compiled binary, whose modules are in a virtual file system. */
const isCompiled = (): boolean =>
  Bun.main.startsWith("/$bunfs/") || Bun.main.startsWith("B:/~BUN/");

/** The command line that runs `cairn` with these arguments. */
export function selfCommand(...args: readonly string[]): string[] {
  if (isCompiled()) return [process.execPath, ...args];
  return [process.execPath, join(import.meta.dir, "../../cmd/main.ts"), ...args];
}

/** Starts a worker thread. `entry` is a path below `node/` without its extension, and a build entry point. */
export function startThread(entry: string, name: string, workerData?: unknown): Worker {
  const path = isCompiled()
    ? `/$bunfs/root/engine/node/${entry}.js`
    : join(import.meta.dir, "../node", `${entry}.ts`);
  return new Worker(path, { name, workerData });
}

/** The RAM size reported to a helper process's runtime, which sizes its heap by it. */
const HEAP_HINT_BYTES = 160 * 1_024 * 1_024;

type Environment = Record<string, string | undefined>;

/** Returns this process's environment without the Bun variables that would change what a child runs. */
export function plainEnvironment(): Environment {
  const { BUN_OPTIONS: _options, BUN_BE_BUN: _bun, ...rest } = process.env;
  return rest;
}

/** The environment for a helper process that neither is a node nor starts one. */
export const helperEnvironment = (heapHintBytes = HEAP_HINT_BYTES): Environment => ({
  ...plainEnvironment(),
  BUN_JSC_forceRAMSize: String(heapHintBytes),
});

/**
 * The environment for the merge's processes. The runtime has the system kill each of them when its
 * parent dies, also one that is stopped or in the middle of a long run.
 */
export const mergeEnvironment = (): Environment => ({
  ...runtimeSettings(),
  ...plainEnvironment(),
  BUN_FEATURE_FLAG_NO_ORPHANS: "1",
});

/**
 * Writes a line to a child's stdin. An exiting child may have closed it already; whoever awaits the
 * child handles that.
 */
export async function writeToChild(
  { stdin }: { readonly stdin: Bun.FileSink },
  line: string,
): Promise<void> {
  try {
    stdin.write(`${line}\n`);
    await stdin.flush();
  } catch {}
}
