/**
 * The entry point of the thread that makes a node's blocking calls for its store (`flusher.ts`). It
 * does one job at a time, and answers each.
 */
import { fdatasyncSync, writeSync } from "node:fs";
import {
  type MessagePort,
  parentPort,
  receiveMessageOnPort,
  workerData,
} from "node:worker_threads";
import { errnoOf, fallocate } from "../../store/os/file-system.ts";
import { type FlushJob, type FlushResult, JobSlot } from "./flush-jobs.ts";

function run(job: FlushJob): boolean {
  if (job[0] === "reserve") return fallocate(job[1], "reserve", job[2], job[3]);
  const [, fd, writes] = job;
  for (const [bytes, at] of writes)
    for (let done = 0; done < bytes.length;)
      done += writeSync(fd, bytes, done, bytes.length - done, at + done);
  fdatasyncSync(fd);
  return true;
}

const port = parentPort as MessagePort;
const slot = new JobSlot(workerData as SharedArrayBuffer);
for (;;) {
  const job = slot.next() ?? (receiveMessageOnPort(port)?.message as FlushJob);
  let result: FlushResult;
  try {
    result = run(job);
  } catch (error) {
    result = [errnoOf(error), error instanceof Error ? error.message : String(error)];
  }
  port.postMessage(result);
}
