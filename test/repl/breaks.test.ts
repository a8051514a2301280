/** Breakpoints are listed and deleted one by one, and a misspelt name is refused. */
import { expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { markNames } from "../../src/engine/debugger/topics/mark-names.ts";
import { marksInSources } from "../sim/marks-in-sources.ts";
import { InMemory } from "./in-memory.ts";

test("the table in topics/marks.ts has exactly the marks of the sources, and each is in some world", () => {
  expect(markNames().sort()).toEqual(marksInSources());
  expect([...new Set(areas.flatMap(({ marks }) => marks ?? []))].sort()).toEqual(marksInSources());
});

test("a breakpoint keeps its number, and a deleted one stops nothing", () => {
  const session = new InMemory("world sync; break mark paxos.won; break LEADING(b); crash a");
  expect(session.say("break delete 1; break delete 1; break list; run 5s show=none")).toEqual([
    "deleted break mark paxos.won",
    "error[NOT_FOUND]: no breakpoint 1: there are 2",
    "2  break LEADING(b)",
    "break: LEADING(b)",
  ]);
  expect(session.say("undo 2; break; run 5s show=none").slice(1)).toEqual([
    "1  break mark paxos.won",
    "2  break LEADING(b)",
    "break: mark paxos.won",
  ]);
});

test.each([
  ["sync", "mark paxos.wno", "paxos.won"],
  ["sync", "message paxos.begn", "paxos.begin"],
  ["sync", "mesage paxos.begin", "message"],
  ["sync", "leading(a)", "LEADING"],
  ["sync", "PHASE(a,folowing)", "following"],
  ["sync", "commit a db=locl", "local"],
  ["merge", "mark sign.singed", "sign.signed"],
  ["merge", "commit s11", "s1"],
  ["volume", "mark volume.resent", "volume.resend"],
  ["table", "mark table.repared", "table.repaired"],
])("world %s: `break %s` is refused with %s", (world, what, meant) => {
  const session = new InMemory(`world ${world}`);
  const [refusal, ...list] = [...session.say(`break ${what}`), ...session.say("break")];
  expect(refusal).toStartWith("error[");
  expect(refusal).toEndWith(`; did you mean ${meant}?`);
  expect(list).toEqual(["no breaks"]);
});
