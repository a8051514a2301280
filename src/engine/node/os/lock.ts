/**
 * Exclusive locks between processes: flock, called through libc, on a file that holds the owner's
 * pid. The kernel releases the lock however the process dies. The file is never deleted, since
 * another process may already have it open. A waiter polls, so the event loop never blocks.
 */
import { mkdirSync } from "node:fs";
import { type FileHandle, open } from "node:fs/promises";
import { dirname } from "node:path";
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import { flock } from "../../store/libc.ts";
import { isNoSpace } from "../../store/lmdb-file.ts";

export type Lock = {
  readonly path: string;
  /** Lets the next one in. Harmless when repeated. */
  release(): Promise<void>;
} & AsyncDisposable;

export type LockOptions = {
  /** Wait for the owner instead of refusing. */
  readonly wait?: boolean;
  /** The longest wait, after which it is refused as well. */
  readonly waitMs?: number;
  /** Ends the wait. */
  readonly signal?: AbortSignal | undefined;
  /** What a refusal says: a code, to which path and owner are added, or the whole error. */
  readonly busy: ErrorCode | (() => EngineError);
};

/** A step of a loop ends within this; a person who waits longer asks again. */
const WAIT_MS = 10 * 60_000;
/** Short enough that a waiter is not noticed, long enough to cost nothing. */
const RETRY_MS = 25;
/** A process id and its line end. */
const OWNER_BYTES_MAX = 32;

export async function lockFile(path: string, options: LockOptions): Promise<Lock> {
  mkdirSync(dirname(path), { recursive: true });
  const file = await open(path, "a+", 0o644);
  try {
    const untilMs = performance.now() + (options.wait === true ? (options.waitMs ?? WAIT_MS) : 0);
    while (!flock(file.fd, "exclusive")) {
      if (performance.now() >= untilMs) throw await busy(path, file, options.busy);
      if (options.signal?.aborted === true)
        throw new EngineError("NOT_READY", `${path}: the process is stopping`);
      await Bun.sleep(RETRY_MS);
    }
    await nameOwner(file);
  } catch (error) {
    await file.close();
    throw error;
  }
  return held(path, file);
}

function held(path: string, file: FileHandle): Lock {
  let released: Promise<void> | null = null;
  const release = (): Promise<void> => {
    released ??= file.close();
    return released;
  };
  return { path, release, [Symbol.asyncDispose]: release };
}

/** For whoever is refused. A full disk has no room for it, and the lock is held all the same: what runs there may free some. */
async function nameOwner(file: FileHandle): Promise<void> {
  try {
    await file.truncate(0);
    await file.write(`${process.pid}\n`);
  } catch (error) {
    if (!isNoSpace(error)) throw error;
  }
}

async function busy(
  path: string,
  file: FileHandle,
  say: LockOptions["busy"],
): Promise<EngineError> {
  if (typeof say === "function") return say();
  const { bytesRead, buffer } = await file.read(
    new Uint8Array(OWNER_BYTES_MAX),
    0,
    OWNER_BYTES_MAX,
    0,
  );
  const owner = new TextDecoder().decode(buffer.subarray(0, bytesRead)).trim();
  return new EngineError(say, `${path} is locked by process ${owner === "" ? "unknown" : owner}`);
}
