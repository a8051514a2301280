/** Flushes by the kernel: each ends, as many as there are, the system's errors come through, and nobody else waits meanwhile. */
import { expect, test } from "bun:test";
import { closeSync, existsSync, mkdtempSync, openSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { flush } from "../../src/engine/node/disk/flush.ts";
import { atTurnsEnd } from "../../src/engine/node/os/turn.ts";

test("flushes of many files at once all end, again and again", async () => {
  const folder = mkdtempSync(join(tmpdir(), "cairn-flush-"));
  const files = Array.from({ length: 20 }, (_, at) => openSync(join(folder, String(at)), "w"));
  let ended = 0;
  for (let round = 0; round < 5; round++)
    await Promise.all(
      files.map(async (fd) => {
        writeSync(fd, `round ${round}`);
        await flush(fd);
        ended++;
      }),
    );
  expect(ended).toBe(100);
  for (const fd of files) closeSync(fd);
  rmSync(folder, { recursive: true });
});

test("what cannot be flushed is refused with the system's error", async () => {
  await expect(flush(1_000_000)).rejects.toMatchObject({ code: "EBADF" });
  const terminal = openSync("/dev/null", "r+");
  await expect(flush(terminal)).rejects.toMatchObject({ code: "EINVAL" });
  closeSync(terminal);
});

/** A thread keeps nobody waiting, and its flush may end first. */
const byKernel = test.skipIf(!existsSync("/proc/sys/fs/aio-max-nr"));

/** What is heard first, of the turn's work and a flush that has had the time to end. */
async function heardFirst(flushing: typeof flush): Promise<string[]> {
  const folder = mkdtempSync(join(tmpdir(), "cairn-flush-"));
  const fd = openSync(join(folder, "file"), "w");
  writeSync(fd, "bytes");
  const order: string[] = [];
  const flushed = flushing(fd).then(() => order.push("flushed"));
  atTurnsEnd(() => order.push("first"));
  atTurnsEnd(() => {
    order.push("second");
    atTurnsEnd(() => order.push("next turn"));
  });
  Bun.sleepSync(20);
  await flushed;
  closeSync(fd);
  rmSync(folder, { recursive: true });
  return order.slice(0, 2);
}

byKernel("what came in a turn is heard before the loop waits for a flush", async () => {
  expect(await heardFirst(flush)).toEqual(["first", "second"]);
});

byKernel(
  "so it is however often a process has loaded the module, as one does that runs many files of tests",
  async () => {
    for (let load = 0; load < 8; load++) {
      const loaded: { flush: typeof flush } = await import(
        `../../src/engine/node/disk/flush.ts?${load}`
      );
      expect([load, ...(await heardFirst(loaded.flush))]).toEqual([load, "first", "second"]);
    }
  },
);
