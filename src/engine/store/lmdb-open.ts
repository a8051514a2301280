/**
 * Finds out beforehand why LMDB could not open an environment, because the `lmdb` package (3.5.6)
 * crashes with SIGSEGV whenever an open fails. None of these causes is damage. Never opens
 * `lock.mdb`: closing it again would drop the locks that LMDB holds on it in this process.
 */
import { FFIType } from "bun:ffi";
import { accessSync, closeSync, constants, existsSync, openSync, statSync } from "node:fs";
import { join } from "node:path";
import { EngineError } from "../base/errors.ts";
import { fromLibc } from "./libc.ts";

/** LMDB opens the data file twice and the lock file once, and Cairn keeps five more. */
const DESCRIPTORS = 8;
const MAP_PRIVATE_ANONYMOUS = process.platform === "darwin" ? 0x1002 : 0x22;

/** Throws NOT_ALLOWED, or FAILED if the process lacks descriptors or address space. */
export function mustBeOpenable(dir: string, mapBytes: number): void {
  for (const name of ["data.mdb", "lock.mdb"]) mustBeWritable(dir, join(dir, name));
  mustHaveDescriptors(dir);
  if (!canMap(mapBytes))
    throw new EngineError(
      "FAILED",
      `${dir}: cannot reserve ${Math.ceil(mapBytes / 2 ** 30)} GiB of address space to map it; raise the limit (\`ulimit -v\`, or LimitAS for systemd)`,
    );
}

function mustBeWritable(dir: string, path: string): void {
  const refused = (why: string): EngineError =>
    new EngineError(
      "NOT_ALLOWED",
      `${path}: ${why}; even a reader needs write access to data.mdb and lock.mdb, or a copy of the directory`,
    );
  const isThere = existsSync(path);
  if (isThere && !statSync(path).isFile()) throw refused("not a regular file");
  try {
    accessSync(isThere ? path : dir, constants.R_OK | constants.W_OK);
  } catch (cause) {
    const isReadOnly = cause instanceof Error && "code" in cause && cause.code === "EROFS";
    throw refused(isReadOnly ? "read-only file system" : "permission denied");
  }
}

function mustHaveDescriptors(dir: string): void {
  const taken: number[] = [];
  try {
    while (taken.length < DESCRIPTORS) taken.push(openSync(dir, "r"));
  } catch (cause) {
    const why = cause instanceof Error ? cause.message : String(cause);
    throw new EngineError("FAILED", `${dir}: cannot open its files: ${why}`, { cause });
  } finally {
    for (const fd of taken) closeSync(fd);
  }
}

const bindMaps = () =>
  fromLibc({
    mmap: {
      args: [FFIType.ptr, FFIType.u64, FFIType.i32, FFIType.i32, FFIType.i32, FFIType.i64],
      returns: FFIType.i64,
    },
    munmap: { args: [FFIType.i64, FFIType.u64], returns: FFIType.i32 },
  });
let maps: ReturnType<typeof bindMaps> | undefined;

/** An inaccessible mapping takes no memory, but counts against the limit on address space. */
function canMap(bytes: number): boolean {
  maps ??= bindMaps();
  if (maps === null) return true;
  const address = maps.mmap(null, bytes, 0, MAP_PRIVATE_ANONYMOUS, -1, 0);
  if (address === -1n) return false;
  maps.munmap(address, bytes);
  return true;
}
