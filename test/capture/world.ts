/** What the world of a capture of the marked cluster must do. In that cluster, c was stopped and has missed writes. */
import { expect } from "bun:test";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { areas, realWorldLine } from "../../src/repl/areas.ts";
import { simulatedSession } from "../../src/repl/session.ts";

export function worldOf(path: string): (line: string) => string {
  const { session } = simulatedSession(areas, realWorldLine([path]));
  return (line) => session.answer(parseCalls(line)).join("\n");
}

export const problemsIn = (status: string): string[] => status.match(/(?<=^problem: ).*/gm) ?? [];

export const unreproducedIn = (status: string): string[] =>
  status.match(/(?<=^not reproduced from the real cluster: ).*/gm) ?? [];

export function expectTroubleAndRepair(path: string): void {
  const type = worldOf(path);
  const problems = problemsIn(type("status"));
  expect(problemsIn(type("run 3s; status"))).toEqual(problems);
  expect(problems).toEqual([
    "node c is down: it does not run",
    "volume vol0 is degraded: the mirror on c is stale",
    "S3 has 1 chunk with too few copies",
  ]);
  expect(type("event-log a")).toContain("mirror stale volume=vol0 detail=");
  const repair = type("start c; run 20s; merge run");
  // It replays the versions, and copies only the block and the entries that it has missed.
  expect(repair).toContain("c is clean again, 4096 bytes copied");
  expect(repair).toMatch(/position\.c [1-9]\d* -> /);
  expect(repair).not.toMatch(/error\[|sync\.(cleared|flag)|halts/);
  expect(problemsIn(type("status"))).toEqual([]);
  expect(type("diff a c")).toContain("replicated: equal");
  expect(type("scrub").match(/ [1-9] read, 0 damaged, 0 repaired/g)).toHaveLength(3);
  expect(type("volume verify vol0 --deep")).toContain("equal");
  expect(type("sync force c; run 20s; diff a c")).toMatch(/\[sync\.verified\].*replicated: equal/s);
}
