/** The budget for data in transit, in virtual time: its rules, and its bounds under seeded clients. */
import { expect, test } from "bun:test";
import { nextBelow, nextChance, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { defaultChunkLanes } from "../../src/engine/config/lanes-config.ts";
import { defaultTransitBytes } from "../../src/engine/config/s3-config.ts";
import {
  divideTransitBudget,
  SEATLESS_MS,
  SLOW_CLIENT_MS,
  TransitBudget,
  TURN_MS,
  WAITING_COUNT_MAX,
} from "../../src/engine/s3/api/data/transit.ts";

const MIB = 2 ** 20;
const BLOCK = MIB / 4;

function budgetWith(places: number, seats: number) {
  let nowMs = 0;
  let timers: { readonly atMs: number; fire(): void }[] = [];
  const timer = (afterMs: number, _name: string, fire: () => void) => {
    timers.push({ atMs: nowMs + afterMs, fire });
    return () => {};
  };
  const deps = { monotonicMs: () => nowMs, timer, settings: { blockBytes: BLOCK } };
  const seen = { waiting: 0, refused: 0 };
  const observer = {
    addWaiting(count: number) {
      seen.waiting += count;
    },
    refused: () => void seen.refused++,
  };
  const budget = new TransitBudget(
    deps,
    { placeBytes: places * MIB, seatBytes: seats * BLOCK },
    observer,
  );
  const pass = async (ms: number, stepMs = 5): Promise<void> => {
    for (const endMs = nowMs + ms; nowMs < endMs;) {
      nowMs += Math.min(stepMs, endMs - nowMs);
      const due = timers.filter(({ atMs }) => atMs <= nowMs);
      timers = timers.filter(({ atMs }) => atMs > nowMs);
      for (const { fire } of due) fire();
    }
    await Promise.resolve();
  };
  const start = (size = 64 * MIB, canResume = false) => {
    const client = {
      evictions: 0,
      isQueued: false,
      isStalled: false,
      transfer: budget.begin({
        size,
        placeBytes: MIB,
        seatBytes: BLOCK,
        canResume,
        evict: () => client.evictions++,
      }),
      get hasPlace(): boolean {
        return client.transfer.placedMs !== null;
      },
      proceed(movedBytes = 0, heldBytes = 0): void {
        const placed = budget.proceed(client.transfer, movedBytes, heldBytes);
        client.isStalled = false;
        client.isQueued = placed !== null;
        placed?.onDone(() => {
          client.isQueued = false;
        });
      },
      stall(): void {
        client.isStalled = true;
        budget.awaitClient(client.transfer);
      },
      end: () => budget.end(client.transfer),
    };
    client.proceed();
    return client;
  };
  return { budget, seen, pass, start, timerCount: () => timers.length };
}

test("transfers beyond the places wait in order, and short ones take every second place", () => {
  const { start } = budgetWith(1, 0);
  const waiting = { a: start(), b: start(), c: start(), x: start(MIB), y: start(MIB) };
  let order = "";
  for (let left = 5; left > 0; left--) {
    const placed = Object.entries(waiting).filter(([, { hasPlace }]) => hasPlace);
    expect(placed).toHaveLength(1);
    order += placed[0]![0];
    placed[0]![1].end();
  }
  expect(order).toBe("axbyc");
});

test("a slow client keeps its place while nobody waits, and then moves to a seat", async () => {
  const { start, pass, timerCount } = budgetWith(1, 1);
  const slow = start();
  slow.stall();
  await pass(10 * TURN_MS);
  expect([slow.hasPlace, timerCount()]).toEqual([true, 0]);
  const next = start();
  await pass(SLOW_CLIENT_MS);
  expect(next.hasPlace).toBe(true);
  expect([slow.hasPlace, slow.transfer.hasSeat, slow.evictions]).toEqual([false, true, 0]);
});

test("a client that sends a byte at a time is slow, and one that sends whole blocks is not", async () => {
  for (const [bytes, keepsPlace] of [
    [1, false],
    [BLOCK, true],
  ] as const) {
    const { start, pass } = budgetWith(1, 1);
    const [first, second] = [start(), start()];
    for (let round = 0; round < 20 && first.hasPlace; round++) {
      first.stall();
      await pass(SLOW_CLIENT_MS / 2);
      first.proceed(bytes);
    }
    expect([first.hasPlace, second.hasPlace]).toEqual([keepsPlace, !keepsPlace]);
  }
});

test("a long turn of the thread does not make a client slow", async () => {
  const { start, pass } = budgetWith(1, 1);
  const [first] = [start(), start()];
  first.stall();
  await pass(1_000, 1_000);
  expect(first.hasPlace).toBe(true);
});

test("without a seat, a slow download drops its block at once, and a slow upload is refused later", async () => {
  for (const [canResume, afterMs] of [
    [true, SLOW_CLIENT_MS],
    [false, SEATLESS_MS],
  ] as const) {
    const { start, pass } = budgetWith(1, 0);
    const [slow, next] = [start(64 * MIB, canResume), start()];
    slow.stall();
    await pass(afterMs - 5);
    expect([slow.evictions, next.hasPlace]).toEqual([0, false]);
    await pass(SLOW_CLIENT_MS);
    expect([slow.evictions, next.hasPlace]).toEqual([1, true]);
  }
});

test("slow uploads without a seat keep half of the places", async () => {
  const { start, pass, seen } = budgetWith(4, 0);
  const slow = [start(), start(), start(), start()];
  for (const each of slow) each.stall();
  const others = [start(), start(), start()];
  await pass(10 * SEATLESS_MS);
  expect(slow.map(({ evictions }) => evictions)).toEqual([0, 0, 1, 1]);
  expect(others.map(({ hasPlace }) => hasPlace)).toEqual([true, true, false]);
  expect(seen).toEqual({ waiting: 1, refused: 2 });
});

test("a long transfer takes turns with those that wait, but leaves half of the seats to slow clients", async () => {
  const { start, pass } = budgetWith(1, 2);
  const [first, second, third] = [start(), start(), start()];
  first.proceed(BLOCK);
  expect(first.hasPlace).toBe(true);
  await pass(TURN_MS);
  first.proceed(BLOCK);
  expect([first.hasPlace, second.hasPlace]).toEqual([false, true]);
  await pass(TURN_MS);
  second.proceed(BLOCK);
  expect([second.hasPlace, third.hasPlace]).toEqual([true, false]);
});

test("a download needs no seat to end its turn", async () => {
  const { start, pass } = budgetWith(1, 0);
  const [first, second] = [start(64 * MIB, true), start(64 * MIB, true)];
  await pass(TURN_MS);
  first.proceed(BLOCK);
  expect([first.evictions, second.hasPlace]).toEqual([1, true]);
});

test("a full queue answers SlowDown", () => {
  const { start } = budgetWith(1, 0);
  for (let count = 0; count <= WAITING_COUNT_MAX; count++) start();
  expect(start).toThrow(expect.objectContaining({ code: "SlowDown" }));
});

test.each([1, 2, 3, 4, 5, 6, 7, 8])(
  "with seed %d, fast, slow and lost clients stay within the budget, all end, and leave nothing",
  async (seed) => {
    const rng = prng(seed);
    const [places, seats] = [1 + nextBelow(rng, 6), nextBelow(rng, 12)];
    const { budget, start, pass } = budgetWith(places, seats);
    const open = new Map<ReturnType<typeof start>, { left: number; pace: number }>();
    let startedCount = 0;
    for (let step = 0; startedCount < 80 || open.size > 0; step++) {
      expect(step).toBeLessThan(20_000);
      if (startedCount < 80 && nextChance(rng, 0.5)) {
        const left = 1 + nextBelow(rng, 12);
        const pace = pickRandom(rng, [1, 1, 0.3, 0.02]);
        open.set(start(left * BLOCK, nextChance(rng, 0.5)), { left, pace });
        startedCount++;
      }
      for (const [client, state] of open) {
        if (client.isQueued) continue;
        const isRefused = client.evictions > 0 && !client.transfer.needs.canResume;
        if (isRefused) expect(state.pace).toBeLessThan(1);
        if (isRefused || state.left === 0 || nextChance(rng, 0.002)) {
          client.end();
          open.delete(client);
        } else if (!client.isStalled) client.stall();
        else if (nextChance(rng, state.pace)) {
          state.left--;
          client.proceed(BLOCK, nextBelow(rng, BLOCK));
        }
      }
      const clients = [...open.keys()];
      expect(clients.filter(({ hasPlace }) => hasPlace).length).toBeLessThanOrEqual(places);
      expect(clients.filter(({ transfer }) => transfer.hasSeat).length).toBeLessThanOrEqual(seats);
      if (budget.waitingCount > 0) expect(budget.usedPlaceBytes).toBe(places * MIB);
      await pass(20);
    }
    expect([budget.usedPlaceBytes, budget.usedSeatBytes, budget.waitingCount]).toEqual([0, 0, 0]);
  },
);

test("the default budget follows the memory limit, its parts add up, and lanes follow it", () => {
  const budgets = [32, 384, 64 * 1_024].map((mib) => defaultTransitBytes(mib * MIB) / MIB);
  expect(budgets).toEqual([16, 128, 640]);
  expect(budgets.map((mib) => defaultChunkLanes(mib * MIB, false, 16))).toEqual([1, 2, 8]);
  expect([false, true].map((shares) => defaultChunkLanes(512 * MIB, shares, 2))).toEqual([2, 1]);
  const { backlogBytes, uploads, downloads } = divideTransitBudget(128 * MIB, 2);
  const ofLane = [uploads, downloads].flatMap(Object.values).reduce((sum, each) => sum + each);
  expect(backlogBytes + 2 * ofLane).toBe(128 * MIB);
});
