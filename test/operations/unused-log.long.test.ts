/** An unused log runs no merge loop, and gets one as soon as there is work. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import type { NodeSim } from "../../src/engine/debugger/node/area.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { Future } from "../../src/engine/host/task.ts";
import type { LogStatus, MergeStatus } from "../../src/engine/log/api/status.ts";
import { LogUseWatch } from "../../src/engine/operations/log/use-watch.ts";
import { assessWorld } from "../../src/engine/sim/operations/assessment.ts";
import { type Answer, refused } from "../../src/engine/wire/messages.ts";
import { areas } from "../../src/repl/areas.ts";

/** Whole nodes whose log has come to rest. The primary stores no entries itself. */
function restingWorld(settings = "") {
  const scenario = new Scenario(areas, {});
  const type = (text: string): void =>
    expect(scenario.answer(parseCalls(text)).join("\n")).not.toContain("error[");
  type(`world node storage=b,c ${settings}; volume delete v; auto on; run 2s`);
  const { operations, world } = scenario.open!.memory as NodeSim;
  const { log } = operations.services;
  let startCount = 0;
  world.onStart.push(() => startCount++);
  const expectRest = (): void => {
    startCount = 0;
    type("run 2s");
    expect(startCount).toBe(0);
  };
  expectRest();
  const statusOf = (id: string): LogStatus => log.statusOf(nodeId(id))!;
  return { type, expectRest, statusOf, operations, config: log.config(nodeId("a")) };
}

test("a resting log is healthy, keeps its primary, and signs its first entry", () => {
  const { type, statusOf, operations } = restingWorld("failover=auto");
  type("run 25s");
  expect(assessWorld(operations).overview.state).toBe("healthy");
  type("log add text=one; run 400ms");
  expect(statusOf("c")).toMatchObject({ epoch: 1, publishedSize: 1 });
});

test("the first entry is signed although its hints are lost", () => {
  const { type, statusOf } = restingWorld();
  type("hold storage.ready; log add text=one; run 2s");
  expect(statusOf("c").publishedSize).toBe(1);
});

test("an entry that came while the primary was down is signed", () => {
  const { type, statusOf } = restingWorld();
  type("crash a; run 3s; log add text=one; run 1s; start a; run 4s");
  expect(statusOf("c").publishedSize).toBe(1);
});

test("a log rests while a node is down, and signs the entry that the node brings back", () => {
  const { type, expectRest, statusOf } = restingWorld("storagequorum=1");
  type("auto off; hold storage.ready; log add text=one; crash b; auto on; run 1s");
  expectRest();
  type("start b; run 3s");
  expect(statusOf("c").publishedSize).toBe(1);
});

test.each([
  ["restarted", "a", "crash a; start a"],
  ["promoted", "b", "merge promote b"],
])("a %s primary opens its gate, rests, and signs the first entry", (_, primary, line) => {
  const { type, expectRest, statusOf } = restingWorld();
  type(`${line}; run 6s`);
  expectRest();
  const idle = { gate: { open: true }, currentSize: 0, signedSize: 0, notes: [] };
  expect(statusOf(primary).merge).toMatchObject(idle);
  type("log add text=one; run 1s");
  expect(statusOf("c").publishedSize).toBe(1);
});

test("a replaced frontend gets the first checkpoint, and the log rests again", () => {
  const { type, expectRest, statusOf } = restingWorld();
  type("crash c; node replace c; run 6s");
  expect(statusOf("c").publishedSize).toBe(0);
  expectRest();
});

test("the primary's own state keeps the loop, whatever the members answer", () => {
  const { statusOf, config } = restingWorld();
  const idle = statusOf("a");
  const call = () => new Future<Answer>().resolve(refused("UNAVAILABLE", "down"));
  const needsLoop = (status: LogStatus | null, hasOutsiders = false): boolean => {
    const watch = new LogUseWatch({ call }, () => status);
    watch.needsLoop(config, hasOutsiders);
    return watch.needsLoop(config, hasOutsiders);
  };
  const merging = (merge: Partial<MergeStatus>) => ({
    ...idle,
    merge: { ...idle.merge!, ...merge },
  });
  expect(needsLoop(idle)).toBe(false);
  expect(needsLoop(idle, true)).toBe(true);
  for (const status of [
    null,
    { ...idle, orderSize: 1 },
    { ...idle, needsWitnesses: true },
    merging({ gate: { open: false, floor: 0 } }),
    merging({ currentSize: null }),
    merging({ signedSize: null }),
  ])
    expect(needsLoop(status)).toBe(true);
});

test("a member has one poll in flight, and the loop stays until the first has ended", () => {
  const { statusOf, config } = restingWorld();
  let callCount = 0;
  const call = (): Future<Answer> => {
    callCount++;
    return new Future();
  };
  const watch = new LogUseWatch({ call }, () => statusOf("a"));
  expect([1, 2, 3].map(() => watch.needsLoop(config, false))).toEqual([true, true, true]);
  expect(callCount).toBe(config.storages.length + config.frontends.length);
});
