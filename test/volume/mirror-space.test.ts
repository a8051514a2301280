/** The disk space and memory of a node's mirrors, on simulated files and with the real limits. */
import { expect, test } from "bun:test";
import { prng } from "../../src/engine/base/prng.ts";
import { type Task, TaskScope } from "../../src/engine/host/task.ts";
import { SimFiles } from "../../src/engine/sim/host/files.ts";
import { VOLUME_LIMITS, type VolumeHost, type VolumeLimits } from "../../src/engine/volume/host.ts";
import { LaneContext } from "../../src/engine/volume/lanes.ts";
import { MirrorBudget } from "../../src/engine/volume/mirror/budget.ts";
import { CheckpointScheduler } from "../../src/engine/volume/mirror/checkpoint-scheduler.ts";
import { openStore } from "../../src/engine/volume/mirror/open-store.ts";
import type { PutStatus } from "../../src/engine/volume/mirror/store.ts";
import { PAGE_BLOCKS } from "../../src/engine/volume/mirror/table-page.ts";
import { WriteQueue } from "../../src/engine/volume/mirror/write-queue.ts";
import { fillSums } from "../../src/engine/volume/runs.ts";
import { bodyBytes, DATA, HOLE, ZERO } from "../../src/engine/wire/volume-messages.ts";
import { BLOCK, MIB } from "./raw-nbd.ts";

const { reserveBytes, checkpointIdleMs, tickMs } = VOLUME_LIMITS;

/** A node whose timers and syncs end at once. */
function newNode(change: Partial<VolumeLimits> = {}) {
  const files = new SimFiles();
  files.process.later = (_name, _ms, work) => work();
  const clock = { nowMs: 0 };
  const parts: Pick<VolumeHost, "files" | "limits" | "timer" | "mark" | "monotonicMs" | "random"> =
    {
      files,
      limits: { ...VOLUME_LIMITS, ...change },
      timer: (_ms, _name, work) => {
        work();
        return () => {};
      },
      mark() {},
      monotonicMs: () => clock.nowMs,
      random: () => 7,
    };
  const host = { ...parts, lane: new LaneContext() } as VolumeHost;
  const budget = new MirrorBudget(host);
  const capacityBytes = files.space().freeBytes;
  let seq = 0;
  const finish = <T>(task: Task<T>): T => {
    const results: T[] = [];
    new TaskScope().run(task, (value) => results.push(value));
    expect(results).toHaveLength(1);
    return results[0]!;
  };
  const open = (name: string) => {
    const writes = new WriteQueue(files, (error) => expect(error).toBeNull());
    const { store, isDamaged } = finish(
      openStore({ host, budget, writes, folder: name }, { id: 1, name, sizeBytes: 2 ** 40 }),
    );
    expect(isDamaged).toBe(false);
    const upkeep = new CheckpointScheduler(store, new TaskScope());
    return {
      store,
      checkpoints: upkeep,
      put(kind: number, first: number, count: number): PutStatus {
        const body = new Uint8Array(bodyBytes(kind, count)).fill(++seq);
        const run = { kind, first, count, epoch: 1, seq, body };
        if (kind === DATA) fillSums(1, run);
        const status = store.put(run, "newer", seq);
        store.journal.commit();
        return status;
      },
      flush: () => store.journal.sync(() => {}),
      checkpoint: () => finish(upkeep.checkpoint()),
      tick(ms = tickMs): void {
        clock.nowMs += ms;
        upkeep.tick(clock.nowMs, () => {});
      },
    };
  };
  return { files, budget, open, usedBytes: () => capacityBytes - files.space().freeBytes };
}

test("mirrors that take whatever they are sent leave the reserve, also after their checkpoints", () => {
  const { files, open } = newNode();
  const mirrors = ["a", "b", "c", "d"].map(open);
  files.leaveFree(reserveBytes + 8 * MIB);
  let applied = 0;
  for (let first = 0; first < 1_024; first += 32)
    for (const { put } of mirrors) if (put(DATA, first, 32) === "applied") applied += 32 * BLOCK;
  for (const { checkpoint } of mirrors) checkpoint();
  expect(applied).toBeGreaterThan(2 * MIB);
  expect(mirrors.map(({ store }) => store.table.dirty.size)).toEqual([0, 0, 0, 0]);
  expect(files.space().freeBytes).toBeGreaterThanOrEqual(reserveBytes);
});

test("mirrors that are being written each report their share of the room", () => {
  const { files, budget, open } = newNode();
  const { checkpoints: upkeep } = open("a");
  files.leaveFree(1.5 * reserveBytes + 40 * MIB);
  expect(upkeep.pressure().roomBytes).toBe(40 * MIB);
  for (const name of "abcd") budget.noteWriter(name);
  expect(upkeep.pressure().roomBytes).toBe(10 * MIB);
});

test("zeros take their space, and can all be overwritten after other data has filled the disk", () => {
  const { files, open } = newNode();
  const [zeroed, other] = [open("zeroed"), open("other")];
  files.leaveFree(reserveBytes + 14 * MIB);
  expect(zeroed.put(ZERO, 0, 4_096)).toBe("nospace");
  expect(zeroed.put(ZERO, 0, 2_048)).toBe("applied");
  expect(other.put(ZERO, 0, 2_048)).toBe("nospace");
  zeroed.tick();
  files.leaveFree(reserveBytes + 3 * MIB);
  for (let first = 0; first < 2_048; first += 64) {
    expect(zeroed.checkpoints.pressure()).toMatchObject({ roomBytes: 1, isBehind: false });
    expect(zeroed.put(DATA, first, 64)).toBe("applied");
    zeroed.tick();
  }
});

test("a trim of one block gives its space back, also while the mirror is never idle", () => {
  const { open, usedBytes } = newNode();
  const { put, checkpoint, tick } = open("v");
  put(DATA, 0, 8);
  checkpoint();
  const before = usedBytes();
  put(HOLE, 3, 1);
  for (let ms = 0; ms < checkpointIdleMs; ms += 1_000) {
    put(DATA, 0, 1);
    tick(1_000);
  }
  expect(before - usedBytes()).toBe(BLOCK);
});

test("the journal of an idle mirror shrinks to 1 MiB, and opens after a power cut", () => {
  const { files, open, usedBytes } = newNode();
  const { put, tick } = open("v");
  expect(usedBytes()).toBeLessThan(1.1 * MIB);
  for (let round = 0; round < 20; round++) put(DATA, 0, 256);
  expect(usedBytes()).toBeGreaterThan(20 * MIB);
  for (const ms of [tickMs, checkpointIdleMs, tickMs, tickMs]) tick(ms);
  expect(usedBytes()).toBeLessThan(2.1 * MIB);
  files.cutPower("none", prng(1));
  const data = new Uint8Array(MIB);
  expect(open("v").store.read(0, 256, data, 0)).toBeNull();
  expect(data.every((byte) => byte === 20)).toBe(true);
});

test("the limits on table pages hold for all mirrors together", () => {
  const { budget, open } = newNode({ cachedPages: 20, dirtyPages: 16 });
  const mirrors = ["a", "b", "c", "d"].map(open);
  const quiet = open("quiet");
  quiet.put(DATA, 0, 1);
  const waits = (): boolean[] =>
    [...mirrors, quiet].map(({ checkpoints: upkeep }) => upkeep.pressure().isBehind);
  for (let page = 0; page < 12; page++) {
    expect(waits()).not.toContain(true);
    for (const { put } of mirrors) put(DATA, page * PAGE_BLOCKS, 1);
  }
  expect(waits()).toEqual([true, true, true, true, false]);
  for (const { tick } of mirrors) tick();
  expect(budget.dirtyPages).toBeLessThan(16);
  for (const { store } of mirrors)
    for (let page = 0; page < 12; page++)
      expect(store.read(page * PAGE_BLOCKS, 1, new Uint8Array(BLOCK), 0)).toBeNull();
  expect(mirrors.reduce((sum, { store }) => sum + store.table.cachedCount, 0)).toBe(20);
});

test("while a checkpoint waits for the disk, writes trickle on up to a limit", () => {
  const { files, open } = newNode({ dirtyPages: 128 });
  const { put, tick, checkpoints: upkeep, store } = open("v");
  files.process.later = () => {};
  let page = 0;
  const fill = (): number => {
    while (!upkeep.pressure().isBehind) put(HOLE, page++ * PAGE_BLOCKS, 1);
    return store.table.dirty.size;
  };
  expect(fill()).toBe(384);
  tick();
  expect(fill()).toBe(385);
  for (let count = 0; count < 200; count++) {
    tick();
    fill();
  }
  expect(fill()).toBe(512);
});

test("overwrites do not grow a journal into the reserve, and a trim still gets through", () => {
  const { files, open } = newNode();
  const { put } = open("v");
  files.leaveFree(reserveBytes + 2 * MIB);
  const statuses = Array.from({ length: 32 }, () => put(DATA, 0, 64));
  expect([statuses[0], statuses.at(-1)]).toEqual(["applied", "nospace"]);
  expect(files.space().freeBytes).toBeGreaterThanOrEqual(reserveBytes);
  files.leaveFree(0);
  expect(put(HOLE, 0, 64)).toBe("applied");
});

/** A mirror of format 2, and a function that overwrites its first MiB and flushes them. */
function layered(change: Partial<VolumeLimits> = {}) {
  const node = newNode(change);
  const mirror = node.open("v");
  mirror.checkpoints.upgrade();
  const overwrite = (pages: number): void => {
    for (let page = 0; page < pages; page++) mirror.put(DATA, page * PAGE_BLOCKS, PAGE_BLOCKS);
    mirror.flush();
  };
  return { ...node, ...mirror, overwrite };
}

test("large overwrites bypass the journal, and their spare places are freed when the mirror is idle", () => {
  const { store, overwrite, tick, usedBytes } = layered();
  overwrite(4);
  expect(usedBytes()).toBeLessThan(5.1 * MIB);
  for (let round = 0; round < 3; round++) overwrite(4);
  tick();
  expect(store.journal.end - store.journal.start).toBeLessThan(0.01 * 16 * MIB);
  expect(usedBytes()).toBeGreaterThan(9 * MIB);
  tick(checkpointIdleMs);
  expect(usedBytes()).toBeLessThan(5.1 * MIB);
  expect(store.read(0, PAGE_BLOCKS, new Uint8Array(MIB), 0)).toBeNull();
});

test("spare places are remembered across a restart", () => {
  const { overwrite, checkpoint, open, usedBytes } = layered();
  overwrite(4);
  overwrite(4);
  checkpoint();
  open("v").tick(checkpointIdleMs);
  expect(usedBytes()).toBeLessThan(5.1 * MIB);
});

test("spare places are limited while the mirror is written, and all go when space is short", () => {
  const { files, store, overwrite, tick } = layered({ sparePages: 2 });
  overwrite(8);
  overwrite(8);
  expect(store.table.spare.size).toBe(4);
  tick();
  expect(store.table.spare.size).toBe(2);
  files.leaveFree(512 * MIB);
  tick();
  overwrite(8);
  expect(store.table.spare.size).toBe(0);
});

test("a range that is split between the layers in short pieces is joined again", () => {
  const { store, put, flush, checkpoint } = layered();
  for (const [first, count] of [
    [0, 32],
    [2, 8],
    [12, 8],
    [0, 32],
  ] as const) {
    put(DATA, first, count);
    flush();
  }
  checkpoint();
  expect(store.stretchAt(0, 32)).toMatchObject({ count: 32, file: "v/extent.0" });
});

test("a read that misses the cache does not wait for the disk, until it is prefetched", () => {
  const { files, overwrite, checkpoint, open } = layered();
  overwrite(1);
  checkpoint();
  const { store } = open("v");
  const [range, data] = [{ first: 3, count: 2 }, new Uint8Array(2 * BLOCK)];
  files.dropCache();
  expect(store.table.isInCache(range)).toBe(false);
  new TaskScope().run(store.table.prefetch(range));
  expect([store.table.isInCache(range), store.readCached(range, data, 0)]).toEqual([true, false]);
  new TaskScope().run(store.prefetch([range]));
  expect([store.readCached(range, data, 0), data[0]]).toEqual([true, 1]);
});
