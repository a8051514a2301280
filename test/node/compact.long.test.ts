/** A compaction of a real disk, beside writes and readers. */

import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { type Disk, openDisk } from "../../src/engine/node/store/disk.ts";
import { canMount, UNSHARE } from "../faults/small-disk.ts";

const ROWS = 200;
const keyOf = (number: number): Uint8Array => utf8(`kv/${String(number).padStart(4, "0")}`);
const put = (number: number, bytes: number): Op => ({
  op: "put",
  key: keyOf(number),
  value: new Uint8Array(bytes).fill(number),
});

async function filled(): Promise<{ disk: Disk } & AsyncDisposable> {
  const dir = mkdtempSync(join(tmpdir(), "cairn-compact-"));
  const disk = await openDisk(dir);
  const batch = Array.from({ length: ROWS }, (_, number) => put(number, 50_000));
  await disk.write({ db: "replicated", batch, wroteAt: 1 });
  return {
    disk,
    async [Symbol.asyncDispose]() {
      await disk.close();
      rmSync(dir, { recursive: true });
    },
  };
}

/** The `step`th write: puts, deletes, a range with a put inside it, and a local row. */
function write(disk: Disk, step: number): Promise<void> {
  const at = (step * 7) % ROWS;
  const batch: Op[] = [
    { op: "delRange", key: keyOf(at), end: keyOf(at + 3) },
    put(at + 1, step),
    { op: "del", key: keyOf(at + 4) },
    put(ROWS + step, 10),
  ];
  return disk.write({ db: "replicated", batch, local: [put(step, 1)], wroteAt: step + 2 });
}

function rowsOf(disk: Disk): string[] {
  using snap = disk.snapshot();
  return (["replicated", "local"] as const).flatMap((db) =>
    [...snap.range(db, keyOf(0), keyOf(9_999))].map(
      ([key, value]) => `${db} ${key.toHex()} ${Bun.hash(value)} ${snap.wroteAt(db, key)}`,
    ),
  );
}

test("writes go on during a compaction, and the new file has them all", async () => {
  await using compacted = await filled();
  await using plain = await filled();
  const { disk } = compacted;
  let isOver = false;
  const compaction = disk.compact().finally(() => {
    isOver = true;
  });
  let [steps, endedMeanwhile] = [0, 0];
  // Several writers, so that some write is in flight or held at every moment.
  const writer = async (): Promise<void> => {
    for (; !isOver; endedMeanwhile += Number(disk.switching === null && !isOver))
      await write(disk, steps++);
  };
  await Promise.all([compaction, writer(), writer(), writer()]);
  for (let step = 0; step < steps; step++) await write(plain.disk, step);
  expect(rowsOf(disk)).toEqual(rowsOf(plain.disk));
  expect(endedMeanwhile).toBeGreaterThan(3);
});

test("writes do not wait for a long reader that keeps a compaction from switching files", async () => {
  await using compacted = await filled();
  const { disk } = compacted;
  const views = disk.views();
  const view = views.open();
  const compaction = disk.compact();
  while (disk.switching === null) await Bun.sleep(1);
  await write(disk, 0);
  views.close(view);
  expect(await compaction).toMatchObject([{ file: "store/data.mdb", rows: ROWS - 1 }]);
});

test.skipIf(!canMount)("a compaction gives up before it takes the last of the disk", async () => {
  const dir = mkdtempSync(join(tmpdir(), "cairn-compact-"));
  using _dir = { [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
  const script = 'mount -t tmpfs -o size=128m none "$2" && exec "$0" "$@"';
  const program = join(import.meta.dir, "child-compaction.ts");
  const ran = await Bun.$`${UNSHARE} sh -c ${script} ${process.execPath} ${program} ${dir}`.json();
  expect(ran.code).toBe("STORE_FULL");
  expect(ran.leastFreeMib).toBeGreaterThan(8);
});
