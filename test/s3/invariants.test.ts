/** A node stops at a misuse of chunk IDs, which could leak a chunk or collect a live one. */
import { expect, test } from "bun:test";
import { immediateTask, toPromise } from "../../src/engine/host/task.ts";
import { ChunkIdAllocator } from "../../src/engine/s3/chunks/chunk-ids.ts";
import { PendingWrite } from "../../src/engine/s3/chunks/pending.ts";
import { chunkIdOf } from "../../src/engine/s3/metadata/schema.ts";

test("a write opens no second chunk", async () => {
  const id = chunkIdOf(1, 1);
  const chunkIds = { open: () => immediateTask(() => id) };
  const placement = {
    targets: () => ["n1"],
    standbys: () => [],
    ackCount: 1,
    vitalAmong: () => null,
    rules: () => ({ staying: ["n1"], places: [], coding: null }),
  };
  const write = new PendingWrite({ chunkIds, placement } as never);
  expect((await toPromise(write.open({ size: 1, isReduced: false }))).id).toBe(id);
  expect(() => write.open({ size: 1, isReduced: false }).next()).toThrow("a write opens one chunk");
});

test("an allocator detects an open chunk ID below its commit floor", async () => {
  const allocator = new ChunkIdAllocator({ read: () => true } as never);
  const boot = { number: 1, next: 3, floor: 2, open: new Set([2]) };
  Object.assign(allocator, { boot });
  await toPromise(allocator.raiseFloor());
  boot.open = new Set([1, 2]);
  expect(() => allocator.raiseFloor().next()).toThrow("below the floor");
});
