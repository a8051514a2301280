/** A node stops at a misuse of an owner's window or map, or of a mirror's journal. */
import { expect, test } from "bun:test";
import { immediateTask } from "../../src/engine/host/task.ts";
import { BufferPool } from "../../src/engine/volume/buffer-pool.ts";
import { VOLUME_LIMITS, type VolumeHost } from "../../src/engine/volume/host.ts";
import { Checkpointer } from "../../src/engine/volume/mirror/checkpoint.ts";
import { BlockStore } from "../../src/engine/volume/mirror/store.ts";
import type { OwnerState } from "../../src/engine/volume/owner/state.ts";
import { swapMap } from "../../src/engine/volume/owner/swap.ts";
import { Window, type WindowShare } from "../../src/engine/volume/owner/window.ts";
import { type BlockRun, ZERO } from "../../src/engine/wire/volume-messages.ts";

function add(window: Window, seq: number): void {
  const run: BlockRun = { kind: ZERO, first: 0, count: 1, epoch: 1, seq, body: new Uint8Array() };
  window.add(run, { bytes: 0 } as WindowShare, 0);
}

/** Returns a window that has released transaction 1 and holds transaction 2. */
function usedWindow(): Window {
  const host = { limits: VOLUME_LIMITS, bufferPool: new BufferPool(false) } as VolumeHost;
  const window = new Window(host, { bytes: 0 });
  add(window, 1);
  add(window, 2);
  window.release(1);
  return window;
}

test("a window rejects a repeated or skipped sequence number", () => {
  for (const seq of [2, 4]) expect(() => add(usedWindow(), seq)).toThrow("in order");
});

test("a window neither returns nor releases a transaction that it does not hold", () => {
  const window = usedWindow();
  for (const seq of [1, 3]) expect(() => window.at(seq)).toThrow("is in the window");
  expect(() => window.release(3)).toThrow("only transactions that it has");
  expect(window.at(2).run.seq).toBe(2);
});

test("a window detects leaked bytes when it becomes empty", () => {
  const window = usedWindow();
  window.bytes++;
  expect(() => window.release(2)).toThrow("an empty window has no bytes");
});

test("an owner proposes no map while another is in flight", () => {
  const owner = { proposed: { version: 2 } } as OwnerState;
  expect(() => swapMap(owner, {}).next()).toThrow("one change of its map at a time");
});

test("a checkpoint moves nothing if the journal settles without a sync", () => {
  const journal = { end: 2, synced: 1, settle: () => immediateTask(() => true) };
  const store = { journal, trail: { encode: () => new Uint8Array() } };
  const checkpointer = new Checkpointer(store as never, {} as never);
  expect(() => checkpointer.run().next()).toThrow("only durable records");
});

test("a mirror does not go back to an earlier epoch", () => {
  const store = { position: { epoch: 2 } } as BlockStore;
  expect(() => BlockStore.prototype.setPosition.call(store, { epoch: 1 })).toThrow("never falls");
});
