/**
 * The entry point of the thread of an `FallocateThread`. It makes one call at a time, and answers each.
 */
import { parentPort } from "node:worker_threads";
import { fallocateError } from "../../store/os/file-system.ts";

parentPort?.on("message", (words: Parameters<typeof fallocateError>) =>
  parentPort?.postMessage(fallocateError(...words)),
);
