/**
 * The share of the processor that a node wants: little while its store is replaced by another one's, when it serves nobody and
 * has no vote. Processes on the same machine go first then, the copy's provider among them. Niceness belongs to a thread on
 * Linux, and lowering it again is a privilege: where the process lacks it, nothing changes.
 */
import { readdirSync } from "node:fs";
import { getPriority, setPriority } from "node:os";

/** A tenth of the share of one that wants as much: it always goes on. */
const BACKGROUND_BY = 10;
const THIS_THREAD = 0;
const THREADS = "/proc/self/task";

let isBackground = false;
/** The niceness to come back to; null while the process has it. */
let usual: number | null = null;

export function setBackground(isWanted: boolean): void {
  if (isWanted === isBackground) return;
  isBackground = isWanted;
  if (usual !== null) {
    setEach(usual);
    usual = null;
    return;
  }
  const now = getPriority(THIS_THREAD);
  if (!mayReturnTo(now)) return;
  setEach(now + BACKGROUND_BY);
  usual = now;
}

/** For a process that is started meanwhile and has work of its own: it begins with the niceness of the thread that starts it. */
export function atUsualPriority<T>(start: () => T): T {
  if (usual === null) return start();
  const now = getPriority(THIS_THREAD);
  setPriority(THIS_THREAD, usual);
  try {
    return start();
  } finally {
    setPriority(THIS_THREAD, now);
  }
}

/** Whoever may go above a niceness may come back to it. */
function mayReturnTo(niceness: number): boolean {
  try {
    setPriority(THIS_THREAD, niceness - 1);
  } catch {
    return false;
  }
  setPriority(THIS_THREAD, niceness);
  return true;
}

function setEach(niceness: number): void {
  const threads = process.platform === "linux" ? readdirSync(THREADS).map(Number) : [THIS_THREAD];
  for (const thread of threads) {
    try {
      setPriority(thread, niceness);
    } catch {
      // it ended since it was listed
    }
  }
}
