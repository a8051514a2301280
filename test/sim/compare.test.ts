/** Which changes of a scenario's output are wording, and which are behaviour. */
import { expect, test } from "bun:test";
import { parseScenario } from "../../src/engine/debugger/grammar/grammar.ts";
import { agrees, type Comparison } from "../../src/engine/debugger/scenario/compare.ts";

const COMPARISONS: readonly Comparison[] = ["text", "answers"];

/** The comparisons that let this change pass. */
function passing(recorded: string, now: string): Comparison[] {
  const stanzas = parseScenario(`kv put k apple; kv put k pear\n----\n${recorded}\n`);
  return COMPARISONS.filter((comparison) => agrees(comparison, stanzas[0]!, now.split("\n")));
}

const APPLIED = "b: transaction 1.1 [0, 4096) is written [volume.applied]";
const FOLLOWS = "c: follows b under ballot 2.2     [paxos.follows]";

test.each([
  [APPLIED, "b: has put [0, 4096) on a disk, for transaction 1.1 [volume.applied]"],
  [APPLIED, "b: done                           [volume.applied]"],
  [FOLLOWS, "c: now follows b, with ballot 2.2 in epoch 4 [paxos.follows]"],
  ["2: p dist: late: it is dropped [sign.late]", "2: p dist: ignores a late answer [sign.late]"],
  ["b → a  a member confirms [paxos.accept]", "b → a  a vote: it is on disk [paxos.accept]"],
  ["p queue: error[BUSY]: 3 wait", "p queue: error[BUSY]: there are 3 waiting entries"],
])("the sentence of a mark or an error may change: %s, %s", (recorded, now) => {
  expect(passing(recorded, now)).toEqual(["answers"]);
});

test.each([
  ["p: fetched 3 entries into queue.a", "p: a round took 3 new entries to queue.a"],
  ["c: starts", "c: is starting"],
  ["write [0, 4096): no answer yet", "write [0, 4096): not answered so far"],
  ["kv get k: apple of version 2, read at 3", "kv get k: apple of version 2, as of 3"],
  ["get x at b: 200", "get x on b: 200"],
])("every letter of an answer counts: %s, %s", (recorded, now) => {
  expect(passing(recorded, now)).toEqual([]);
});

test.each([
  [APPLIED, APPLIED.replace("b:", "c:")],
  [APPLIED, APPLIED.replace("1.1", "1.2")],
  [APPLIED, APPLIED.replace("applied", "nospace")],
  [APPLIED, APPLIED.replace(" [volume.applied]", "")],
  [APPLIED, `${APPLIED}\n${APPLIED}`],
  [`${APPLIED}\n${FOLLOWS}`, `${FOLLOWS}\n${APPLIED}`],
  [FOLLOWS, FOLLOWS.replace("follows b", "follows d")],
  ["b → a  confirms [paxos.accept]", "b → c  confirms [paxos.accept]"],
  ["client 1: write: ok [volume.answered]", "client 1: write: closed [volume.answered]"],
  ["error[BUSY]: later", "error[PARSE]: later"],
  ["flush: ok", "flush: EIO"],
  ["get x: 404 NoSuchKey", "get x: 404 NoSuchBucket"],
  ["  a: clean, prefix 1.1", "  a: stale, prefix 1.1"],
  ["a b c up at 5, leader a", "a b c up at 5, leader b"],
  ["a b c up", "b c up"],
  ["epoch 1, write quorum 2", "epoch 2, write quorum 1"],
  ["kv get k: apple", "kv get k: pear"],
  ["kv get k: -5 of version 2", "kv get k: 5 of version 2"],
  ["kv get k:  of version 2", "kv get k: garbage of version 2"],
  ["revision 2: put k=x<y", "revision 2: put k=x>y"],
  [FOLLOWS, FOLLOWS.replace("follows b", "follows a")],
  ["a up at 6", "up at 6"],
  ["p: signs size 0 -> 1 [sign.head]", "p: signs size 1 -> 0 [sign.head]"],
  ["b: stale mirrors: none [volume.epoch]", "b: stale mirrors: c [volume.epoch]"],
  ["e could provide", "e could not provide"],
  ['b: {"log":"one"}', 'b: {"log":"two"}'],
  ["everything derives", "something else"],
])("every comparison finds new behaviour: %s, %s", (recorded, now) => {
  expect(passing(recorded, now)).toEqual([]);
});
