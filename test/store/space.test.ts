/** Free space and reservations on systems whose blocks and pages are not 4 KiB. */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "lmdb";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { reservedBytesOf } from "../../src/engine/store/lmdb/space.ts";
import { openEnvironment } from "../../src/engine/store/lmdb/store.ts";
import { spaceFromStatfs } from "../../src/engine/store/os/file-system.ts";

test("blocks are counted in fragments, not in the preferred size of a transfer", () => {
  const counts = { bavail: 10, blocks: 100 };
  const wanted = { freeBytes: 40_960, totalBytes: 409_600 };
  expect(spaceFromStatfs({ ...counts, bsize: 2 ** 20, frsize: 4_096 })).toEqual(wanted);
  expect(spaceFromStatfs({ ...counts, bsize: 4_096 })).toEqual(wanted);
});

test("a file system that reports no size is not full, and one without a free block is", () => {
  const freeOf = (blocks) => spaceFromStatfs({ bavail: 0, blocks, bsize: 4_096 }).freeBytes;
  expect([freeOf(0), freeOf(100)]).toEqual([2 ** 40, 0]);
});

test("a file with 16 KiB pages reserves as many pages as one with 4 KiB", async () => {
  const dir = mkdtempSync(join(tmpdir(), "cairn-space-"));
  try {
    await open({ path: dir, noSubdir: false, pageSize: 16_384 }).close();
    const environment = await openEnvironment(dir, ["rows"], { create: true });
    await environment.stores.rows.commit([{ op: "put", key: utf8("k"), value: utf8("v") }]);
    expect(environment.stat().pageBytes).toBe(16_384);
    await environment.close();
    expect(reservedBytesOf(join(dir, "data.mdb"))).toBeGreaterThanOrEqual(1_024 * 16_384);
  } finally {
    rmSync(dir, { recursive: true });
  }
});
