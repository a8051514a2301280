/** Writes past the kernel's cache, beside an array that is written plainly: at the edges of pages, longer than what is kept, and by threads. */
import { afterAll, expect, test } from "bun:test";
import {
  constants,
  existsSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statfsSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import fc from "fast-check";
import {
  closeDirect,
  makeDurable,
  openDirect,
  PAGE_BYTES,
  writeAt,
} from "../../src/engine/node/disk/direct.ts";

/** ext4 and XFS. Elsewhere, as on tmpfs, the usual calls are made. */
const isDirect = (path: string): boolean =>
  existsSync(path) && [0xef53, 0x5846_5342].includes(statfsSync(path).type);
const folder = mkdtempSync(
  join([tmpdir(), "/var/tmp"].find(isDirect) ?? tmpdir(), "cairn-direct-"),
);
afterAll(() => rmSync(folder, { recursive: true }));

type Write = { readonly length: number; readonly backBytes: number; readonly reopens: boolean };

/** Each write goes behind the last one, or over its end, as a record does over one that found no room. */
async function compare(name: string, writes: readonly Write[]): Promise<void> {
  const path = join(folder, name);
  const pageCount = Math.ceil(writes.reduce((sum, { length }) => sum + length, 1) / PAGE_BYTES);
  const wanted = Buffer.alloc(pageCount * PAGE_BYTES, 0xee);
  writeFileSync(path, wanted);
  let fd = openDirect(path);
  let end = 0;
  for (const [number, { length, backBytes, reopens }] of writes.entries()) {
    if (reopens) {
      closeDirect(fd);
      fd = openDirect(path);
    }
    const at = Math.max(0, end - backBytes);
    const bytes = new Uint8Array(length).map((_, i) => 1 + ((number + i) % 251));
    writeAt(fd, bytes, at);
    await makeDurable(fd);
    wanted.set(bytes, at);
    end = at + length;
    const found = readFileSync(path);
    expect([found.length, found.subarray(0, end).equals(wanted.subarray(0, end))]).toEqual([
      wanted.length,
      true,
    ]);
  }
  closeDirect(fd);
}

test("a file is opened past the cache where its file system does that, and only there", () => {
  const path = join(folder, "flags");
  writeFileSync(path, "");
  const fd = openDirect(path);
  const [, octal] = /^flags:\s+(\d+)$/m.exec(readFileSync(`/proc/self/fdinfo/${fd}`, "utf8")) ?? [];
  closeDirect(fd);
  const wanted = constants.O_DIRECT | constants.O_DSYNC;
  expect(Number.parseInt(octal!, 8) & wanted).toBe(isDirect(folder) ? wanted : 0);
});

test("a file has all that was written up to the last write's end, and is as long as it was", async () => {
  const length = fc.oneof(
    fc.integer({ min: 1, max: 9_000 }),
    fc.constantFrom(1, PAGE_BYTES - 1, PAGE_BYTES, PAGE_BYTES + 1, 64 * PAGE_BYTES, 300_000),
  );
  const write = fc.record({
    length,
    backBytes: fc.constantFrom(0, 0, 0, 8, 5_000),
    reopens: fc.constantFrom(false, false, false, true),
  });
  await fc.assert(
    fc.asyncProperty(fc.array(write, { maxLength: 10 }), (writes) => compare("one", writes)),
    { numRuns: 60 },
  );
}, 60_000);

test("so do more files at once than the kernel is asked for: threads write the others", async () => {
  const writes = [100, 5_000, 300_000, 7].map((length) => ({
    length,
    backBytes: 0,
    reopens: false,
  }));
  await Promise.all(Array.from({ length: 20 }, (_, at) => compare(`many-${at}`, writes)));
}, 60_000);
