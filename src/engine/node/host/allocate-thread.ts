/**
 * The entry point of the thread of an `FallocateThread`. It makes one call at a time, and answers each.
 */
import { parentPort } from "node:worker_threads";
import { beginWriteback, fallocateError } from "../../store/os/file-system.ts";
import type { FallocateThread } from "./allocator.ts";

parentPort?.on("message", ([fd, mode, at, bytes]: Parameters<FallocateThread["run"]>) =>
  parentPort?.postMessage(
    mode === "writeback" ? beginWriteback(fd) : fallocateError(fd, mode, at, bytes),
  ),
);
