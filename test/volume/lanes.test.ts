/** Which lane a volume's message goes to, and the limits that the lanes of a node share. */
import { expect, test } from "bun:test";
import { SimFiles } from "../../src/engine/sim/host/files.ts";
import { VOLUME_LIMITS } from "../../src/engine/volume/host.ts";
import { CALLS_PER_LANE, LaneContext, newSharedCounters } from "../../src/engine/volume/lanes.ts";
import { MirrorBudget } from "../../src/engine/volume/mirror/budget.ts";
import { BLOCK_BYTES } from "../../src/engine/wire/volume-messages.ts";

const unknown = () => undefined;

test("a message goes to the lane of its volume's name, which an attach tells before the map does", () => {
  const lane = new LaneContext(0, newSharedCounters(3));
  const release = { kind: "volume.release", volume: 7, link: 1 } as const;
  const beat = { epoch: 1, sentMs: 0, hasQuorum: true };
  const attach = { volume: 7, name: "one", sizeBytes: 0, session: 1, attempt: 1, ...beat };
  expect(lane.destinationOf(release, () => "six")).toBe(1);
  expect(lane.destinationOf(release, unknown)).toBe(0);
  expect(lane.destinationOf({ kind: "volume.attach", ...attach }, unknown)).toBe(2);
  expect(lane.destinationOf(release, unknown)).toBe(2);
});

test("without a map, a read that has no link finds its mirror through the first lane", () => {
  const tallies = newSharedCounters(3);
  const first = new LaneContext(0, tallies);
  const second = new LaneContext(1, tallies);
  const attach = { kind: "volume.attach", volume: 7, name: "one" } as const;
  const read = { kind: "volume.read", call: 1, volume: 7, link: 0, ranges: [] } as const;
  expect(second.destinationOf(read, unknown)).toBe(0);
  expect(second.destinationOf(attach, unknown)).toBe(0);
  expect(first.destinationOf(attach, unknown)).toBe(2);
  expect(first.destinationOf(read, unknown)).toBe(2);
  expect(second.destinationOf({ ...read, volume: 8, link: 3 }, unknown)).toBe(1);
});

test("a reply goes to the lane that made the call", () => {
  const lane = new LaneContext(0, newSharedCounters(32));
  const reply = { kind: "volume.done", call: 31 * CALLS_PER_LANE + 5 } as const;
  expect(lane.destinationOf(reply, unknown)).toBe(31);
});

function twoBudgets(): [MirrorBudget, MirrorBudget] {
  const tallies = newSharedCounters(2);
  const node = {
    files: new SimFiles(),
    limits: { ...VOLUME_LIMITS, cachedPages: 8 },
    monotonicMs: () => 0,
  };
  const budgetOf = (lane: number) =>
    new MirrorBudget({ ...node, lane: new LaneContext(lane, tallies) });
  return [budgetOf(0), budgetOf(1)];
}

test("the blocks that one lane's checkpoints owe take room from the other", () => {
  const [first, second] = twoBudgets();
  const before = second.roomBytes();
  first.pendingBlocks = 10;
  first.publishTallies();
  expect(second.roomBytes()).toBe(before - 10 * BLOCK_BYTES);
});

test("one lane may use the node's whole cache, and gives half of it back to a second", () => {
  const budgets = twoBudgets();
  const fill = (budget: MirrorBudget) => {
    const table = {
      ...{ pendingBlocks: 0, dirty: { size: 0 }, spare: { size: 0 }, cachedCount: 0 },
      evict() {
        table.cachedCount--;
        budget.cachedPages--;
      },
    };
    budget.add("v", table);
    for (let page = 0; page < 20; page++) {
      budget.makeCacheRoom();
      table.cachedCount++;
      budget.cachedPages++;
    }
    for (const each of budgets.toReversed()) each.publishTallies();
    return budgets.map(({ cachedPages }) => cachedPages);
  };
  expect(budgets.map(fill)).toEqual([
    [8, 0],
    [4, 4],
  ]);
});
