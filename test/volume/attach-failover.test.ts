/** The decisions of `cairn volume attach`, against nodes that a test answers by hand. */
import { expect, test } from "bun:test";
import { VOLUME_TAKEN } from "../../src/engine/volume/attach/resume.ts";
import { BLOCK_BYTES } from "../../src/engine/wire/volume-messages.ts";
import { Bench, type FakeLink } from "./failover-bench.ts";

const GONE = { refused: "gone", isTemporary: true };

/** Write 1 is flushed, and write 2 is answered. */
function begun() {
  const bench = new Bench();
  const a = bench.open("a");
  bench.write(1, 1);
  bench.flush();
  bench.write(2, 2);
  a.answer();
  bench.told.length = 0;
  return { bench, a };
}

test("the next node gets the unflushed writes in their first order, and other requests only after them", () => {
  const { bench, a } = begun();
  bench.write(3, 3);
  bench.write(3, 4);
  a.answer(null, 1);
  bench.flush();
  a.hooks.ended(GONE);
  const b = bench.open("b");
  expect([b.answer(), b.answer(), b.answer()]).toEqual([
    ["read"],
    ["write 2", "write 3", "write 4"],
    ["flush"],
  ]);
  expect(bench.told).toEqual(["write 4 ok", "write 3 ok", "flush ok"]);
  expect([a.closed, b.generation > a.generation]).toEqual(["reset", true]);
});

test("a volume that has lost a flushed write gets no write, and fails its client until that has left", () => {
  const { bench, a } = begun();
  a.hooks.ended(GONE);
  bench.blocks.clear();
  bench.flush();
  const b = bench.open("b");
  expect([b.answer(), b.answer()]).toEqual([["read"], []]);
  bench.write(5, 5);
  expect(bench.told).toEqual(["flush EIO", "write 5 EIO"]);
  expect(bench.failover.failure).toContain(`flushed write at ${BLOCK_BYTES}`);
  bench.granted.connection.close();
  bench.pass(50);
  expect([bench.failover.failure, bench.failover.isIdle]).toEqual([null, true]);
});

const began = (epoch: number, seq: number, from = epoch - 1) => ({
  epoch,
  from: { epoch: from, seq },
});
test.each([
  ["a later epoch that has it", "v", [began(2, 0), began(3, 9)], [3, 0], null],
  ["a history that has forgotten its epoch", "v", [began(70, 0, 0)], [70, 5], null],
  ["another identity", "w", [began(2, 0)], [2, 9], "restored, rolled back"],
  ["a later epoch without it", "v", [began(2, 0), began(3, 8)], [3, 0], "lost flushed"],
  ["the same epoch without it", "v", [began(2, 0)], [2, 8], "lost flushed"],
])(
  "a flush is vouched for by its stamp, whatever it wrote: %s",
  (_, identity, history, [epoch, seq], why) => {
    const bench = new Bench();
    const a = bench.open("a", { lineage: { identity: "v", history: [began(2, 0)] } });
    for (const stamp of [
      { epoch: 2, seq: 9 },
      { epoch: 3, seq: 0 },
    ]) {
      bench.flush();
      Object.assign(a, { stamp }).answer();
    }
    a.hooks.ended(GONE);
    bench
      .open("b", { lineage: { identity, history }, stamp: { epoch: epoch!, seq: seq! } })
      .answer();
    expect(bench.failover.failure).toEqual(why && expect.stringContaining(why));
  },
);

test("a block that was written again since its flush proves nothing", () => {
  const { bench, a } = begun();
  bench.write(1, 6);
  bench.write(2, 7);
  bench.flush();
  bench.write(2, 8);
  a.answer();
  bench.write(1, 9);
  bench.blocks.set(1, 9);
  a.hooks.ended(GONE);
  expect(bench.open("b").answer()).toEqual(["write 8", "write 9"]);
});

test.each([
  ["EPERM", "an answered write was refused with EPERM"],
  ["ENOSPC", null],
  ["ESHUTDOWN", null],
] as const)(
  "a kept write that is refused with %s fails the client only if that is final",
  (error, failure) => {
    const { bench, a } = begun();
    a.hooks.ended(GONE);
    const b = bench.open("b");
    b.answer();
    b.answer(error);
    expect([bench.failover.failure, bench.failover.requests.heldBytes > 0]).toEqual([
      failure,
      failure === null,
    ]);
  },
);

test("an EIO reaches the client only if the next connection gives it too", () => {
  const bench = new Bench();
  const a = bench.open("a");
  bench.write(1, 1);
  a.answer("EIO");
  expect(bench.told).toEqual([]);
  bench.open("b").answer("EIO");
  expect(bench.told).toEqual(["write 1 EIO"]);
});

test("a silent node is left only for one that serves, and the next one gets more time until it has flushed", () => {
  const { bench, a } = begun();
  bench.write(3, 3);
  bench.pass(600_000);
  expect([a.closed, bench.told, bench.links.length]).toEqual([null, [], 4]);
  const b = bench.open("b");
  const dialledCount = bench.links.length;
  bench.pass(3_900);
  expect([a.closed, bench.links.length]).toEqual(["reset", dialledCount]);
  bench.pass(200);
  expect([b.closed, bench.links.length]).toEqual([null, dialledCount + 2]);
  const next = bench.open("a");
  for (let round = 0; round < 4; round++) next.answer();
  bench.flush();
  next.answer();
  bench.write(4, 4);
  bench.pass(2_000);
  expect(bench.links.at(-1)?.node).toBe("b");
});

test("a volume that is deleted or smaller fails the client, and a refused certificate does not", () => {
  const failureAfter = (step: (link: FakeLink) => void): string | null => {
    const { bench, a } = begun();
    a.hooks.ended(GONE);
    bench.pass(100);
    for (const link of bench.links.slice(-2)) step(link);
    return bench.failover.failure;
  };
  expect(failureAfter(({ hooks }) => hooks.ended({ refused: "deleted", isTemporary: false }))).toBe(
    "deleted",
  );
  expect(failureAfter(({ hooks }) => hooks.ended({ ...GONE, isMisconfigured: true }))).toBeNull();
  const shrink = (link: FakeLink): void => {
    link.sizeBytes /= 2;
    if (link.closed === null) link.hooks.opened();
  };
  expect(failureAfter(shrink)).toContain("smaller");
});

test("a client that never flushes is held to a limit, and the last one's leave is flushed and orderly", () => {
  const bench = new Bench({ keptBytes: 16 * BLOCK_BYTES });
  const a = bench.open("a");
  let count = 0;
  while (bench.write(count, 1) && count++ < 100) expect(a.answer()).toEqual(["write 1"]);
  expect(count).toBeLessThan(16);
  expect([a.answer(), a.answer()]).toEqual([["write 1"], ["flush"]]);
  bench.granted.connection.close(true);
  expect([a.answer(), a.closed]).toEqual([["flush"], null]);
  bench.pass(50);
  expect(a.closed).toBe("orderly");
});

const lineage = (isHolder: boolean, identity = "1.1.0"): Partial<FakeLink> => ({
  lineage: { identity, history: [], isHolder },
});

test("the unanswered write of a client that has died ends with its link", () => {
  const { bench, a } = begun();
  bench.write(3, 3);
  bench.granted.connection.close(true);
  expect(a.closed).toBe("reset");
  const b = bench.open("b", lineage(true));
  expect([b.answer(), b.answer(), b.answer()]).toEqual([["read"], ["write 2"], ["flush"]]);
  bench.pass(50);
  expect(b.closed).toBe("orderly");
});

test.each([
  [2, ["flush"], null],
  [9, [], "an unflushed write"],
])(
  "without the hold, the writes of a client that has left are only looked for: %d",
  (fill, sent, why) => {
    const { bench, a } = begun();
    a.hooks.ended(GONE);
    const b = bench.open("b", lineage(false));
    bench.granted.connection.close(true);
    expect(b.closed).toBe("reset");
    bench.blocks.set(2, fill);
    const next = bench.open("a", lineage(false));
    expect([next.answer(), next.answer()]).toEqual([["read", "read"], sent]);
    expect(bench.failover.failure).toEqual(why && expect.stringContaining(why));
  },
);

test("the next client waits for the last one's flush, and gets the volume as it is then", () => {
  const bench = new Bench();
  const a = bench.open("a", lineage(false));
  const first = bench.granted;
  bench.write(1, 1);
  a.answer();
  first.connection.close(true);
  const { length } = bench.links;
  bench.join();
  expect([bench.granted === first, bench.links.length]).toEqual([true, length]);
  a.answer();
  bench.open("a", { ...lineage(false, "1.1.77"), sizeBytes: 1 << 19 });
  expect([a.closed, bench.granted.sizeBytes]).toEqual(["orderly", 1 << 19]);
});

test("a further client gets the present size, and a node that does not know it is passed over", () => {
  const bench = new Bench();
  const a = bench.open("a");
  bench.join();
  expect([bench.open("a").generation, a.closed]).toEqual([a.generation, null]);
  bench.join();
  bench.open("a", { sizeBytes: 1 << 21 });
  expect(a.closed).toBe("reset");
  bench.open("b", { sizeBytes: 1 << 21 }).hooks.ended(GONE);
  expect(bench.granted.sizeBytes).toBe(1 << 21);
  expect([bench.open("a", lineage(false)).closed, bench.failover.failure]).toEqual(["reset", null]);
});

test("a reader that leaves last lets go of the volume, also after a move", () => {
  const bench = new Bench();
  const a = bench.open("a");
  const writer = bench.granted.connection;
  bench.flush();
  bench.join();
  bench.open("a");
  writer.close(true);
  a.answer();
  a.hooks.ended(GONE);
  const b = bench.open("b");
  bench.granted.connection.close(true);
  expect(b.answer()).toEqual(["flush"]);
});

test("behind one address, a silent node is left for another, and for itself once its link counts as dead", () => {
  const bench = new Bench({}, ["balancer"]);
  const objections = () =>
    ["own.a", "own.b", "other.a"].map(
      (each) => bench.links.at(-1)!.hooks.whyRejected!(each) !== null,
    );
  bench.links[0]!.hooks.whyRejected!("own.a");
  bench.open("balancer");
  bench.write(1, 1);
  bench.pass(2_000);
  expect([bench.links.length, objections()]).toEqual([2, [true, false, true]]);
  bench.pass(7_000);
  expect(objections()).toEqual([true, false, true]);
  bench.pass(1_000);
  expect(objections()).toEqual([false, false, true]);
});

test("a server that speaks wrongly refuses no client once a node has served", () => {
  const bench = new Bench({}, ["a"]);
  bench.open("a");
  bench.granted.connection.close(true);
  bench.join();
  bench.links.at(-1)!.hooks.ended({ ...GONE, isMisconfigured: true });
  expect(bench.granted).not.toHaveProperty("refused");
});

test("a node that is stopping gets a soft disconnect", () => {
  const { bench, a } = begun();
  bench.flush();
  a.answer("ESHUTDOWN");
  expect([a.closed, bench.told]).toEqual(["orderly", []]);
});

/** A writer has died with an answered write, and `bench.granted` is a client that stays. */
function outlived() {
  const bench = new Bench();
  const a = bench.open("a");
  const writer = bench.granted.connection;
  bench.write(2, 2);
  bench.join();
  bench.open("a");
  a.answer();
  writer.close(true);
  return { bench, a };
}

test.each([
  [2, ["flush"], null],
  [9, [], "an unflushed write"],
])("readers that stay or come do not keep a dead writer's writes alive: %d", (fill, sent, why) => {
  const { bench, a } = outlived();
  bench.join();
  bench.open("a");
  a.hooks.ended(GONE);
  bench.blocks.set(2, fill);
  const b = bench.open("b", lineage(false));
  expect([b.answer(), b.answer()]).toEqual([["read"], sent]);
  expect(bench.failover.failure).toEqual(why && expect.stringContaining(why));
});

test.each([
  [true, ["write 2", "write 3"]],
  [false, ["write 3"]],
])("a client that writes after a dead one keeps its own write: answered %p", (isAnswered, sent) => {
  const { bench, a } = outlived();
  bench.write(2, 3);
  if (isAnswered) a.answer(null, 1);
  a.hooks.ended(GONE);
  expect(bench.open("b", lineage(false)).answer()).toEqual(sent);
});

test.each([
  [2, ["write 2", "write 3"]],
  [9, []],
])("beside a busy writer, a dead one's write is sent again only over itself: %d", (fill, sent) => {
  const bench = new Bench();
  const a = bench.open("a");
  const dying = bench.granted.connection;
  bench.flush();
  bench.write(2, 2);
  bench.join();
  bench.open("a");
  bench.write(3, 3);
  a.answer(null, 1);
  dying.close(true);
  // Only the flush from before the writes succeeds.
  a.answer("ENOSPC", 1);
  a.answer();
  a.hooks.ended(GONE);
  bench.blocks.set(2, fill).delete(3);
  const b = bench.open("b", lineage(false));
  expect([b.answer(), b.answer()]).toEqual([["read"], sent]);
});

test("a further client may write once the volume is free", () => {
  const bench = new Bench();
  bench.open("a", { isReadOnly: true });
  bench.join();
  bench.open("a");
  bench.open("b");
  expect(bench.granted.isReadOnly).toBe(false);
});

test("a client whose volume comes back read-only fails, and no further client revives it", () => {
  const { bench, a } = begun();
  a.hooks.ended(GONE);
  expect(bench.open("b", { isReadOnly: true }).answer()).toEqual([]);
  const range = { first: 1, count: 1 };
  const { connection } = bench.granted;
  bench.join();
  connection.read(range, new Uint8Array(BLOCK_BYTES), 0, (error) =>
    bench.told.push(`read ${error}`),
  );
  expect([bench.failover.failure, bench.told.at(-1)]).toEqual([VOLUME_TAKEN, "read EIO"]);
  expect(bench.granted).toMatchObject({ refused: VOLUME_TAKEN });
});
