/**
 * The start after a failed write reads every row of every database, and only that one does. The scrub
 * of a running node follows its schedule.
 */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { ScrubSchedule } from "../../src/engine/host/scrub-schedule.ts";
import { toPromise } from "../../src/engine/host/task.ts";
import { type Disk, openDisk } from "../../src/engine/node/store/disk.ts";
import {
  markForRecheck,
  recheckStore,
  scrubStoreRows,
} from "../../src/engine/node/store/recheck.ts";
import { cursorStoreOn } from "../../src/engine/node/store/service-rows.ts";
import { syncRows } from "../../src/engine/sync/records.ts";

const ROWS = 10_000; // more than one page
let dir: string;
beforeEach(async () => {
  dir = mkdtempSync(join(tmpdir(), "cairn-recheck-"));
  await using disk = await opened();
  const batch = Array.from({ length: ROWS }, (_, at) => ({
    op: "put" as const,
    key: utf8(`row/${at}`),
    value: utf8(`value-${at}-`),
  }));
  await disk.write({ db: "replicated", batch });
  await disk.write({ db: "accepts", batch: batch.slice(0, 3) });
});
afterEach(() => rmSync(dir, { recursive: true, force: true }));

async function opened(): Promise<Awaited<ReturnType<typeof openDisk>> & AsyncDisposable> {
  const disk = await openDisk(dir);
  return Object.assign(disk, { [Symbol.asyncDispose]: () => disk.close() });
}

function damage(value: string): void {
  const file = join(dir, "store", "data.mdb");
  const bytes = readFileSync(file);
  const at = bytes.lastIndexOf(value);
  bytes[at] = (bytes[at] as number) ^ 1;
  writeFileSync(file, bytes);
}

const toNobody = (): void => {};
const PERIOD_MS = 600_000;
const NEVER = new AbortController().signal;

/** Ten seconds pass with each look at the uptime, so that every position is saved. */
function scheduleOf(disk: Disk, timeMs = 0): ScrubSchedule {
  let monotonicMs = 0;
  const clock = { timeMs: () => timeMs, monotonicMs: () => (monotonicMs += 10_000) };
  return new ScrubSchedule(
    { ...clock, notes: cursorStoreOn(disk, toNobody) },
    "store",
    () => PERIOD_MS,
  );
}

test("every row is rechecked once after a failed write, and none otherwise", async () => {
  await using disk = await opened();
  expect(await recheckStore(dir, disk, toNobody)).toBe(null);
  markForRecheck(dir, "planted");
  expect(await recheckStore(dir, disk, toNobody)).toBe(ROWS + 3);
  expect(await recheckStore(dir, disk, toNobody)).toBe(null);
});

test("progress is reported after many rows or a few long ones", async () => {
  await using disk = await opened();
  await disk.write({
    db: "small",
    batch: Array.from({ length: 20 }, (_, at) => ({
      op: "put",
      key: utf8(`long/${at + 10}`),
      value: new Uint8Array(2 ** 20),
    })),
  });
  markForRecheck(dir, "planted");
  const told = new Set<number>();
  await recheckStore(dir, disk, (rows) => told.add(rows));
  expect([...told]).toEqual([4_096, 8_192, ROWS, ROWS + 3, ROWS + 19, ROWS + 23]);
});

test("a damaged row is found at each start until it is repaired", async () => {
  markForRecheck(dir, "planted");
  damage("value-7777-");
  for (const _ of [1, 2]) {
    await using disk = await opened();
    await expect(recheckStore(dir, disk, toNobody)).rejects.toMatchObject({
      code: "STORE_CORRUPT",
      message: expect.stringContaining("key row/7777"),
    });
    expect(existsSync(join(dir, "recheck"))).toBe(true);
  }
});

test("a partial copy is checked when it ends, so a damaged row does not stop the node from resuming it", async () => {
  {
    await using disk = await opened();
    const flag = {
      provider: nodeId("b"),
      transfer: new Uint8Array(8),
      isForced: false,
      isCleared: true,
    };
    await disk.write({ db: "local", batch: [syncRows.putFlag(flag)] });
  }
  markForRecheck(dir, "planted");
  damage("value-10-");
  await using disk = await opened();
  expect(await recheckStore(dir, disk, toNobody)).toBe(1 + 3);
  // It reads the flag and its own note.
  expect(await scrubStoreRows(dir, disk, scheduleOf(disk), NEVER)).toBe(2);
});

test("a running node finds a damaged row by itself, and rechecks the store before it serves from it again", async () => {
  const stop = new AbortController();
  {
    await using disk = await opened();
    const running = scrubStoreRows(dir, disk, scheduleOf(disk), stop.signal);
    expect(await Promise.race([running, Bun.sleep(300).then(() => "goes on")])).toBe("goes on");
    stop.abort();
    await running;
    expect(existsSync(join(dir, "recheck"))).toBe(false);
  }
  damage("value-10-"); // in the first page
  await using disk = await opened();
  const schedule = scheduleOf(disk);
  await toPromise(schedule.begin());
  await expect(scrubStoreRows(dir, disk, schedule, NEVER)).rejects.toMatchObject({
    code: "STORE_CORRUPT",
    message: expect.stringContaining("key row/10"),
  });
  await expect(recheckStore(dir, disk, toNobody)).rejects.toMatchObject({ code: "STORE_CORRUPT" });
});

test("a scrub goes on after a restart, and the next one finds damage behind its position", async () => {
  {
    await using disk = await opened();
    await disk.write({
      db: "replicated",
      batch: [{ op: "delRange", key: utf8("row/13"), end: utf8("rox") }],
    });
    const [schedule, stop] = [scheduleOf(disk), new AbortController()];
    const reached = schedule.reached.bind(schedule);
    schedule.reached = (position) => {
      stop.abort();
      return reached(position);
    };
    expect(await scrubStoreRows(dir, disk, schedule, stop.signal)).toBe(null);
    expect(schedule.ageMs).toBe(null);
  }
  damage("value-10-");
  {
    await using disk = await opened();
    // Of 335 rows, the first page had 128. The note is a row too.
    expect(await scrubStoreRows(dir, disk, scheduleOf(disk, 5), NEVER)).toBe(335 - 128 + 1);
  }
  await using disk = await opened();
  const early = scheduleOf(disk, PERIOD_MS - 1);
  expect([await scrubStoreRows(dir, disk, early, NEVER), early.ageMs]).toEqual([
    null,
    PERIOD_MS - 6,
  ]);
  await expect(scrubStoreRows(dir, disk, scheduleOf(disk, PERIOD_MS), NEVER)).rejects.toMatchObject(
    {
      code: "STORE_CORRUPT",
      message: expect.stringContaining("key row/10"),
    },
  );
});
