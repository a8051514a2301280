/** Chunk files that are written past the page cache, on a real disk, and the buffers for that. */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { WRITE_BUFFER_BYTES } from "../../src/engine/host/files.ts";
import { Future, toPromise } from "../../src/engine/host/task.ts";
import { WriteBuffers } from "../../src/engine/node/host/write-buffers.ts";
import { CHECKSUM_BYTES } from "../../src/engine/s3/chunks/blocks.ts";
import { DEFAULT_SETTINGS } from "../../src/engine/s3/chunks/deps.ts";
import { chunkPath } from "../../src/engine/s3/chunks/storage/chunks.ts";
import { chunkIdOf } from "../../src/engine/s3/metadata/schema.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { openChunks } from "./disk-chunks.ts";

const ID = chunkIdOf(1, 0);
const STRIDE = DEFAULT_SETTINGS.blockBytes + CHECKSUM_BYTES;
const DATA = randomBytes(14 * STRIDE);
const blockAt = (index: number): Buffer => DATA.subarray(index * STRIDE, (index + 1) * STRIDE);
const onLinux = test.skipIf(process.platform !== "linux");

afterEach(() => void mock.restore());

/** Opens chunks whose borrowed buffers are counted. `isRefused` says when none is free, and `pause` ends their time. */
async function openCounted(isRefused = (): boolean => false) {
  const closers = new AsyncDisposableStack();
  const folder = closers.use(await emptyFolder());
  const { chunks, files } = closers.use(await openChunks(folder.path));
  const lent = new Set<object>();
  const borrow = files.borrowBuffer.bind(files);
  files.borrowBuffer = (bytes) => {
    const buffer = isRefused() ? null : borrow(bytes);
    if (buffer === null) return null;
    lent.add(buffer);
    const release = (): void => {
      lent.delete(buffer);
      buffer.bytes.fill(0xa5);
      buffer.release();
    };
    return { bytes: buffer.bytes, release };
  };
  const timers = new Set<() => void>();
  const { timer } = chunks.deps;
  chunks.deps.timer = (ms, name, work) => {
    if (name !== "buffer") return timer(ms, name, work);
    timers.add(work);
    return () => void timers.delete(work);
  };
  const pause = (): void => timers.forEach((work) => void work());
  return Object.assign(closers, { chunks, files, lent, pause, dir: join(folder.path, "chunks") });
}

test("a file has its blocks whatever their order and pace, and whenever buffers run out", async () => {
  let refusals: boolean[] = [];
  await using opened = await openCounted(() => refusals.pop() ?? false);
  const story = fc.record({
    waits: fc.array(fc.boolean(), { minLength: 1, maxLength: 13 }),
    late: fc.option(fc.nat(12), { freq: 2 }),
    lastBytes: fc.oneof(fc.constantFrom(0, 4_064, STRIDE), fc.nat(STRIDE)),
    refused: fc.array(fc.boolean(), { maxLength: 4 }),
    pauses: fc.array(fc.nat(12), { maxLength: 4 }),
  });
  const holds = fc.asyncProperty(story, async ({ waits, late, lastBytes, refused, pauses }) => {
    refusals = [...refused];
    const draft = opened.chunks.stage(ID);
    const order = [...waits.keys()].sort((a, b) => Number(a === late) - Number(b === late));
    for (const index of order) {
      // The sender reuses a block as soon as it is acknowledged.
      const block = Buffer.from(blockAt(index));
      const written = draft.write(index, block);
      written.onDone(() => block.fill(0));
      if (waits[index]) await toPromise(written);
      if (pauses.includes(index)) opened.pause();
    }
    await toPromise(draft.seal(waits.length, blockAt(waits.length).subarray(0, lastBytes)));
    const stored = readFileSync(join(opened.dir, chunkPath(ID)));
    expect(stored.equals(DATA.subarray(0, waits.length * STRIDE + lastBytes))).toBe(true);
    expect(opened.lent.size).toBe(0);
  });
  await fc.assert(holds, { seed: 1, numRuns: 40 });
});

onLinux("blocks in order are written in whole buffers, past the cache", async () => {
  await using opened = await openCounted();
  const direct = spyOn(opened.files, "writeUncached");
  const draft = opened.chunks.stage(ID);
  for (let index = 0; index < 9; index++) await toPromise(draft.write(index, blockAt(index)));
  await toPromise(draft.seal(9, blockAt(9)));
  expect(direct.mock.calls.map(([, at, bytes]) => [at, bytes!.length])).toEqual([
    [0, WRITE_BUFFER_BYTES],
    [WRITE_BUFFER_BYTES, WRITE_BUFFER_BYTES],
    [2 * WRITE_BUFFER_BYTES, 10 * STRIDE - 2 * WRITE_BUFFER_BYTES],
  ]);
});

onLinux("a sender that pauses keeps no buffer", async () => {
  await using opened = await openCounted();
  const draft = opened.chunks.stage(ID);
  await toPromise(draft.write(0, blockAt(0)));
  opened.pause();
  await toPromise(draft.write(1, blockAt(1)));
  expect(opened.lent.size).toBe(0);
  draft.discard();
});

onLinux("a draft has a file from its first block, and a discarded one keeps nothing", async () => {
  await using opened = await openCounted();
  const draft = opened.chunks.stage(ID);
  const held = () => [readdirSync(join(opened.dir, "tmp")).length, opened.lent.size];
  await toPromise(draft.write(0, blockAt(0)));
  expect(held()).toEqual([1, 1]);
  draft.discard();
  expect(held()).toEqual([0, 0]);
});

onLinux(
  "acknowledgements wait for the disk, and a buffer that did not fit fails the draft",
  async () => {
    await using opened = await openCounted();
    const stalled = new Future<boolean>();
    spyOn(opened.files, "writeUncached").mockReturnValueOnce(stalled);
    const draft = opened.chunks.stage(ID);
    for (const index of [0, 1, 2]) await toPromise(draft.write(index, blockAt(index)));
    const later = [3, 4].map((index) => draft.write(index, blockAt(index)));
    expect(later.map(({ isDone }) => isDone)).toEqual([false, false]);
    stalled.resolve(false);
    await expect(toPromise(draft.seal(5, blockAt(5)))).rejects.toMatchObject({
      code: "CHUNK_FULL",
    });
    expect([opened.chunks.bytesOf(ID), opened.lent.size]).toEqual([0, 0]);
  },
);

onLinux("buffers are bounded, and idle ones go back to the system while lent ones stay", () => {
  const buffers = new WriteBuffers(4 * WRITE_BUFFER_BYTES);
  const all = [1, 2, 3, 4].map((fill) => {
    const buffer = buffers.borrow(WRITE_BUFFER_BYTES)!;
    buffer.bytes.fill(fill);
    return buffer;
  });
  expect(buffers.borrow(1)).toBeNull();
  for (const buffer of all.slice(1)) buffer.release();
  const lastBytes = () => all.map(({ bytes }) => bytes.at(-1));
  buffers.giveBackIdle();
  expect(lastBytes()).toEqual([1, 2, 3, 4]);
  buffers.giveBackIdle();
  // A page that was given back reads as zeros.
  expect(lastBytes()).toEqual([1, 2, 0, 0]);
  all[0]!.release();
});
