/** The node's memory budget for its clients, with its checks run by hand. */
import { afterEach, expect, test } from "bun:test";
import { Semaphore } from "../../src/engine/base/semaphore.ts";
import { inClientTurn } from "../../src/engine/http/turns.ts";
import { UnreadAnswers } from "../../src/engine/node/http/client-memory.ts";

const MIB = 2 ** 20;
const cleanups: (() => void)[] = [];
afterEach(() => {
  for (const cleanUp of cleanups.splice(0)) cleanUp();
});
const newPort = (): UnreadAnswers => new UnreadAnswers(64 * MIB);

/** A connection that holds `bytes`, of which its client reads `readBytes` whenever it is polled. */
function reader(port: UnreadAnswers, bytes: number, readBytes = 0) {
  const self = {
    isCut: false,
    drain() {
      bytes -= readBytes;
      port.hold(self, bytes);
    },
    cut() {
      self.isCut = true;
      port.hold(self, 0);
    },
  };
  port.hold(self, bytes);
  cleanups.push(self.cut);
  return self;
}

function check(port: UnreadAnswers, count: number): void {
  for (let at = 0; at < count; at++) port.check();
}

test("a client that has stopped reading is disconnected only when memory is short, and a slow one never", () => {
  const port = newPort();
  const [stalled, slow] = [reader(port, MIB), reader(port, MIB, 1)];
  check(port, 100);
  expect(stalled.isCut).toBe(false);
  const late = reader(port, 40 * MIB);
  check(port, 9);
  expect([stalled.isCut, slow.isCut, late.isCut]).toEqual([true, false, false]);
  check(port, 100);
  expect([slow.isCut, late.isCut]).toEqual([false, true]);
});

test("far above the limit, clients get less time", () => {
  const port = newPort();
  const stalled = reader(port, 200 * MIB);
  check(port, 2);
  expect([stalled.isCut, port.nodeBytes]).toEqual([true, 0]);
});

test("the ports share one limit, and a crowd on one leaves a part to each of the others", () => {
  const [crowded, other] = [newPort(), newPort()];
  reader(crowded, 64 * MIB);
  const paused = reader(other, MIB);
  check(other, 100);
  expect([paused.isCut, other.hasRoom(MIB), other.hasRoom(8 * MIB)]).toEqual([false, true, false]);
});

test("work that has paused for memory is resumed once, when there is room", () => {
  const port = newPort();
  let count = 0;
  const resume = (): void => void count++;
  expect(port.mustPause(resume)).toBe(false);
  reader(port, 65 * MIB);
  expect([port.mustPause(resume), port.mustPause(resume)]).toEqual([true, true]);
  check(port, 9);
  expect(count).toBe(0);
  check(port, 9);
  expect(count).toBe(1);
});

test("turns at costly work go to both ends of the queue, and not to clients that have left", async () => {
  const slots = new Semaphore(1, "both ends");
  const order: number[] = [];
  const turns = Array.from({ length: 7 }, (_, at) => {
    const signal = at === 2 ? AbortSignal.abort() : new AbortController().signal;
    const isHalfClosed = (): boolean => at === 0 || at === 5;
    return inClientTurn(slots, { signal, isHalfClosed }, async () => order.push(at));
  });
  await Promise.allSettled(turns);
  expect(order).toEqual([0, 1, 6, 3, 4]);
});

test("the newest request keeps its turn when older ones come to wait after it", async () => {
  const port = newPort();
  expect(port.tryReserve(32 * MIB)).toBe(true);
  const order: number[] = [];
  const all = [0, 4, 1, 3, 2].map(async (arrival) => {
    await port.reserve(32 * MIB, new AbortController().signal, arrival);
    order.push(arrival);
    port.release(32 * MIB);
  });
  port.release(32 * MIB);
  await Promise.all(all);
  expect(order).toEqual([0, 4, 1, 3, 2]);
});

test("the oldest and the newest reservation take turns, and one whose client has left is dropped", async () => {
  const port = newPort();
  expect([port.tryReserve(32 * MIB), port.tryReserve(32 * MIB)]).toEqual([true, false]);
  const clients = Array.from({ length: 5 }, () => new AbortController());
  const order: string[] = [];
  const all = clients.map(async ({ signal }, at) => {
    const has = await port.reserve(32 * MIB, signal, at);
    order.push(`${at} ${has}`);
    if (has) port.release(32 * MIB);
  });
  clients[2].abort();
  port.check();
  port.release(32 * MIB);
  await Promise.all(all);
  expect(order).toEqual(["2 false", "0 true", "4 true", "1 true", "3 true"]);
  expect(port.nodeBytes).toBe(0);
});
