/**
 * A node in the background: every thread wants less of the processor, what it starts meanwhile does not, and all of it is as it was
 * afterwards. In a process without the privilege nothing may change at all, for it could not come back.
 */
import { afterEach, expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { getPriority, setPriority } from "node:os";
import { atUsualPriority, setBackground } from "../../src/engine/node/os/priority.ts";

afterEach(() => setBackground(false));

test("a process in the background yields with every thread, and comes back", () => {
  const usual = getPriority();
  const low = isPrivileged(usual) ? usual + 10 : usual;
  setBackground(true);
  setBackground(true);
  expect(new Set(nicenessOfThreads())).toEqual(new Set([low]));
  setBackground(false);
  expect(new Set(nicenessOfThreads())).toEqual(new Set([usual]));
});

test("a process that is started meanwhile does not yield", () => {
  const usual = getPriority();
  setBackground(true);
  const before = getPriority();
  const { stdout } = atUsualPriority(() => Bun.spawnSync(["nice"]));
  expect(Number(stdout.toString())).toBe(usual);
  expect(getPriority()).toBe(before);
});

/** Field 19 of `stat`, counted behind the name, which may hold spaces. */
const nicenessOfThreads = (): number[] =>
  readdirSync("/proc/self/task").flatMap((thread) => {
    try {
      return Number(
        readFileSync(`/proc/self/task/${thread}/stat`, "utf8").split(") ").at(-1)?.split(" ")[16],
      );
    } catch {
      return []; // one that just ended
    }
  });

function isPrivileged(usual: number): boolean {
  try {
    setPriority(usual - 1);
  } catch {
    return false;
  }
  setPriority(usual);
  return true;
}
