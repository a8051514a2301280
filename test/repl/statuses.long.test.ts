/** A verb has the status of its real command however it words its failure, and `--bail` goes by that. */
import { expect, test } from "bun:test";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { areas } from "../../src/repl/areas.ts";
import { LiveSession } from "../../src/repl/live.ts";

test.each([
  ["table; put x 2500; get x", "s3 bucket delete docs", "S3_CONFLICT"],
  ["table", "get absent", "NOT_FOUND"],
  ["table; crash b", "put x 10 via=b", "UNAVAILABLE"],
  ["table; get absent start", "run 1s", "NOT_FOUND"],
  ["sync; kv put k 'error[FAILED]: text'; kv get k", "kv get absent", "NOT_FOUND"],
  ["sync; kv put k v", "kv put k w if=absent", "KV_CONDITION"],
  ["sync; crash b c; run 5s", "kv put k v", "PAXOS_NO_QUORUM"],
  ["node; status; doctor; stop b", "doctor; start b; wait healthy", "DIFFERENCES"],
  [
    "node; node remove c --yes; stop c; lose-disk c; node add d --host delta --dir ./d; wait healthy",
    "start c",
    "FAILED",
  ],
  ["sync", "crash nobody", "UNKNOWN_NODE"],
  ["merge; add a x; round; crash a", "add a y", "UNAVAILABLE"],
  ["merge", "run 1s until=signed(5)", "TIMEOUT"],
])("a verb has a status: in world %s, `%s` is %s", (before, line, code) => {
  const scenario = new Scenario(areas);
  scenario.answer(parseCalls(`world ${before}`));
  expect(scenario.failures).toEqual([]);
  scenario.answer(parseCalls(`${line}; status`));
  expect(scenario.failures.map((each) => each.code)).toEqual([code]);
});

test.each([true, false])(
  "a simulated script ends at its first failure only if it bails (%p)",
  (bails) => {
    const scenario = new Scenario(areas, { bails });
    scenario.answer(parseCalls("world table; put x 10; copy absent y; rm x"));
    expect(scenario.answer(parseCalls("get x")).join()).toContain(bails ? "200" : "404");
  },
);

test.each([true, false])("so does a live one (%p)", async (bails) => {
  const ran = [];
  const run = async ([, word]) => ({ lines: [], status: ran.push(word) === 2 ? 3 : 0 });
  const session = new LiveSession({ names: ["kv"], nodes: [], run }, bails);
  await session.answer(
    ["kv 1; kv 2; kv 3", "kv 4"].map((text) => ({ text, calls: parseCalls(text) })),
  );
  expect([ran.length, session.status, session.hasBailed]).toEqual([bails ? 2 : 4, 3, bails]);
});
