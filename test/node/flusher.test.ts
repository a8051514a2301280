/** The thread that writes a node's journal: jobs in shared memory and in messages, and its failures. */
import { expect, test } from "bun:test";
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { IoActivity } from "../../src/engine/node/store/activity.ts";
import { SLOT_BYTES } from "../../src/engine/node/store/flush-jobs.ts";
import { Flusher } from "../../src/engine/node/store/flusher.ts";

function openFlusher(flags: string) {
  const stack = new AsyncDisposableStack();
  const folder = mkdtempSync(join(tmpdir(), "cairn-flusher-"));
  stack.defer(() => rmSync(folder, { recursive: true }));
  const path = join(folder, "file");
  closeSync(openSync(path, "w"));
  const fd = stack.adopt(openSync(path, flags), closeSync);
  const flusher = stack.adopt(new Flusher(new IoActivity()), (each) => each.close());
  return Object.assign(stack, { path, fd, flusher });
}

test("writes of any size reach the file in order, whether or not another job is open", async () => {
  await using opened = openFlusher("r+");
  const { path, fd, flusher } = opened;
  const sizes = [700, SLOT_BYTES, SLOT_BYTES + 1, 1];
  const wanted = new Uint8Array(2 * SLOT_BYTES);
  let count = 0;
  const write = (): void => {
    const bytes = new Uint8Array(sizes[++count % sizes.length]!).fill(count);
    wanted.set(bytes, count);
    flusher.write(fd, bytes, count);
  };
  for (const [jobCount, writeCount] of [
    [2, 3],
    [1, 1],
    [5, 1],
  ] as const)
    for (let round = 0; round < sizes.length; round++) {
      const jobs = Array.from({ length: jobCount }, () => {
        for (let left = writeCount; left > 0; left--) write();
        return flusher.datasync(fd);
      });
      await Promise.all(jobs);
      const found = readFileSync(path);
      expect(found.length).toBeGreaterThan(count);
      expect(found.equals(wanted.subarray(0, found.length))).toBe(true);
    }
});

test("a failed write is reported with the system's code, and a closed flusher fails every job", async () => {
  await using opened = openFlusher("r");
  const { fd, flusher } = opened;
  flusher.write(fd, Uint8Array.of(1), 0);
  await expect(flusher.datasync(fd)).rejects.toMatchObject({ code: "EBADF" });
  await flusher.close();
  await expect(flusher.datasync(fd)).rejects.toMatchObject({ code: "EIO" });
});
