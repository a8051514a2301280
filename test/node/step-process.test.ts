/** A warm step's process: kept between runs, gone when idle, and started again by the next run. A script stands in for the step. */

import { afterEach, beforeEach, expect, test } from "bun:test";
import { chmod, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { WarmProcess } from "../../src/engine/node/log/step-process.ts";
import { eventually } from "../cluster/eventually.ts";
import { isAlive } from "./up-bench.ts";

const SCRIPT = `#!/bin/sh
while read -r _; do
  echo "not a result"
  echo "{\\"step\\":\\"queue\\",\\"counts\\":{\\"pid\\":$$}}"
done
`;
const HOUR_MS = 3_600_000;
const { execPath } = process;
let dir = "";

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "step-process-"));
  process.execPath = join(dir, "step");
  await writeFile(process.execPath, SCRIPT);
  await chmod(process.execPath, 0o755);
});
afterEach(async () => {
  process.execPath = execPath;
  await rm(dir, { recursive: true });
});

async function pidOfRun(step: WarmProcess): Promise<number> {
  const outcome = await step.run();
  if ("trouble" in outcome) throw new Error(outcome.trouble);
  return outcome.counts["pid"] as number;
}
const gone = (pid: number) =>
  eventually(
    async () => isAlive(pid),
    (alive) => !alive,
  );

test("one process serves run after run, and is gone once it is closed", async () => {
  const step = new WarmProcess(["queue"], { idleMs: HOUR_MS });
  const pid = await pidOfRun(step);
  expect(await pidOfRun(step)).toBe(pid);
  await step.close();
  expect(isAlive(pid)).toBeFalse();
});

test("an idle process exits, and the next run starts another", async () => {
  const step = new WarmProcess(["queue"], { idleMs: 1 });
  const pid = await pidOfRun(step);
  await gone(pid);
  expect(await pidOfRun(step)).not.toBe(pid);
  await step.close();
});

test("a process that was killed is reported once, and then replaced", async () => {
  const step = new WarmProcess(["queue"], { idleMs: HOUR_MS });
  const pid = await pidOfRun(step);
  process.kill(pid, "SIGKILL");
  await gone(pid);
  expect(await step.run()).toEqual({ trouble: "ended with status SIGKILL" });
  expect(await pidOfRun(step)).not.toBe(pid);
  await step.close();
});

test("a process that gives no result is killed and reported", async () => {
  await writeFile(process.execPath, "#!/bin/sh\nexec sleep 600\n");
  const step = new WarmProcess(["queue"], { hungMs: 1 });
  expect(await step.run()).toEqual({ trouble: "gave no result in 1 ms and was killed" });
  await step.close();
});
