/**
 * The runtime loads this file into a compiled node, by `BUN_OPTIONS=--preload`. A timer that is due in
 * every turn of the event loop appends the CPU time of each long turn of the main thread to a file.
 */
import { appendFileSync } from "node:fs";
import { isMainThread } from "node:worker_threads";

const NOTED_MS_MIN = 2;

function threadMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}

if (isMainThread) {
  const path = String(process.env["TURNS_FILE"]);
  let lastMs = threadMs();
  appendFileSync(path, "");
  setInterval(() => {
    const nowMs = threadMs();
    if (nowMs - lastMs >= NOTED_MS_MIN) appendFileSync(path, `${nowMs - lastMs}\n`);
    lastMs = nowMs;
  }, 1).unref();
}
