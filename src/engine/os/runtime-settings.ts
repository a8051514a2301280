/**
 * The settings of the pinned runtime for a node and its merge, with their reasons. Together they
 * save a fifth of the CPU time of a 1 MiB PUT and 6% of an etcd put's, for about 30 MiB more memory a
 * node. The runtime reads them from the environment when it starts, and a variable that the user has
 * set wins. A node works without them.
 */
import { CString, FFIType, ptr } from "bun:ffi";
import { constants, fstatSync, readdirSync, readFileSync, realpathSync } from "node:fs";
import { fromLibc } from "../store/os/libc.ts";
import { memoryLimit } from "./memory-limit.ts";

const MIB = 1_024 * 1_024;

const FAST_SETTINGS: Readonly<Record<string, string>> = {
  // The collector otherwise sizes the heap by the machine's memory. This is a hint, not a limit.
  BUN_JSC_forceRAMSize: String(400 * MIB),
  // Buffers count as allocations, so the default of 8 MiB means a collection for every few blocks.
  BUN_JSC_largeHeapSize: String(64 * MIB),
  // The compiler's top tier costs more than it gains, except in the hottest loops. The default is 64,000.
  // Without that tier, a long range takes a quarter more CPU time.
  BUN_JSC_thresholdForFTLOptimizeAfterWarmUp: "1000000",
  // Delay, in ms, the return of freed memory to the system: it is soon needed again, at the cost of a
  // page fault.
  MIMALLOC_PURGE_DELAY: "10000",
  MIMALLOC_PURGE_HOLES_MIN_INTERVAL: "5000",
};

/** Below this much memory, a node cannot afford the garbage that each of its threads would keep. */
const ROOMY_BYTES = 1_024 * MIB;
const FRUGAL_SETTINGS = {
  BUN_JSC_forceRAMSize: String(128 * MIB),
  BUN_JSC_largeHeapSize: String(16 * MIB),
  MIMALLOC_PURGE_DELAY: "100",
  MIMALLOC_PURGE_HOLES_MIN_INTERVAL: "100",
};

export const runtimeSettings = (): Readonly<Record<string, string>> => ({
  ...FAST_SETTINGS,
  ...(memoryLimit().bytes < ROOMY_BYTES ? FRUGAL_SETTINGS : {}),
});

/** The request of ioctl(2) that keeps a descriptor open across an exec. */
const FIONCLEX = 0x5450;
/** The entry of getauxval(3) with the path that started this process. */
const AT_EXECFN = 31;

/**
 * Re-executes this program if its environment lacks one of its settings. Returns if that is
 * unnecessary or impossible, as outside Linux. Call it before reading input or opening files.
 */
export function restartWithSettings(): void {
  const missing = Object.entries(runtimeSettings()).filter(([name]) => !(name in process.env));
  if (missing.length === 0 || process.platform !== "linux") return;
  const { i32, u64, ptr: pointer } = FFIType;
  // `process.execve` would close inherited descriptors, such as that of `--config <(…)`.
  const libc = fromLibc({
    setenv: { args: [pointer, pointer, i32], returns: i32 },
    ioctl: { args: [i32, u64], returns: i32 },
    getauxval: { args: [u64], returns: pointer },
    execv: { args: [pointer, pointer], returns: i32 },
  });
  const own = ownProcess();
  if (libc === null || own === null) return;
  for (const [name, value] of missing)
    if (libc.setenv(Buffer.from(`${name}\0`), Buffer.from(`${value}\0`), 0) !== 0) return;
  for (const fd of own.descriptors) libc.ioctl(fd, FIONCLEX);
  const started = libc.getauxval(AT_EXECFN);
  const path = ownPath(started === null ? "" : String(new CString(started)));
  libc.execv(Buffer.from(`${path}\0`), addressesIn(own.words));
}

/** Returns the path to re-execute. The symlink that started this process is kept, since it gives the process name. */
function ownPath(started: string): string {
  try {
    return realpathSync(started) === process.execPath ? started : process.execPath;
  } catch {
    return process.execPath;
  }
}

/** Reads this process's NUL-separated command line and its inherited descriptors. Returns null without /proc. */
function ownProcess(): { words: Buffer; descriptors: number[] } | null {
  try {
    const descriptors = readdirSync("/proc/self/fd").map(Number).filter(mayBeInherited);
    return { words: readFileSync("/proc/self/cmdline"), descriptors };
  } catch {
    return null;
  }
}

/** Whether a descriptor may have been inherited. Those of the runtime's event loop have no file type. */
function mayBeInherited(fd: number): boolean {
  try {
    return (fstatSync(fd).mode & constants.S_IFMT) !== 0;
  } catch {
    return false; // this was the descriptor of the directory listing, now closed
  }
}

/** Builds a C `argv` array of pointers into the NUL-separated `words`. */
function addressesIn(words: Buffer): BigUint64Array {
  const addresses: bigint[] = [];
  for (let at = 0; at < words.length; at = words.indexOf(0, at) + 1 || words.length)
    addresses.push(BigInt(ptr(words, at)));
  return BigUint64Array.from([...addresses, 0n]);
}
