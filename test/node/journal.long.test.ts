/** The journal: the store contract, and what a crash or damage leaves of its two files. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import {
  existsSync,
  ftruncateSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as fc from "fast-check";
import type { WriteBatch } from "../../src/engine/base/effects.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import {
  type JournalCalls,
  journalCalls,
  makeJournal,
  openJournal,
} from "../../src/engine/node/store/journal.ts";
import { journalExists } from "../../src/engine/node/store/journal-files.ts";
import { BATCH_OPS_MAX, encodeBatch } from "../../src/engine/store/batch.ts";
import {
  decodeRecord,
  encodeRecord,
  hasLaterRecord,
} from "../../src/engine/store/journal-record.ts";
import type { Store } from "../../src/engine/store/types.ts";
import { delRange, hexRows, put, SortedArray, storeContract } from "../contract/store.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

let folder = "";
let taken = 0;
beforeAll(() => {
  folder = mkdtempSync(join(tmpdir(), "journal-"));
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

async function fresh(): Promise<string> {
  const path = join(folder, `j${taken++}`);
  await makeJournal(path);
  return path;
}

storeContract("journal", async () => {
  const path = await fresh();
  return { open: async () => openJournal(path), async [Symbol.asyncDispose]() {} };
});

const throughCache = (path: string): number => openSync(path, "r+");

storeContract("journal where nothing is written past the cache", async () => {
  const path = await fresh();
  return {
    open: async () => openJournal(path, { ...journalCalls, open: throughCache }),
    async [Symbol.asyncDispose]() {},
  };
});

function rowsOf(store: Store): string[] {
  using snap = store.snapshot();
  return hexRows(snap.iterate());
}

async function reopened(path: string): Promise<string[]> {
  const store = openJournal(path);
  const rows = rowsOf(store);
  await store.close();
  return rows;
}

/** Entries come and go as an acceptor's do: the files take turns many times. */
async function churn(store: Store, from: number, to: number, bytes = 40_000): Promise<void> {
  for (let n = from; n < to; n++)
    await store.commit([
      delRange("v/", `v/${String(n - 3).padStart(6, "0")}`),
      put(`v/${String(n).padStart(6, "0")}`, new Uint8Array(bytes).fill(n)),
    ]);
}

describe("the files rotate", () => {
  test("and keep their rows, within bounded sizes", async () => {
    const path = await fresh();
    const store = openJournal(path);
    await store.commit([put("stays", "here")]);
    await churn(store, 0, 400);
    const rows = rowsOf(store);
    expect(rows.length).toBe(5);
    expect(store.stat().fileBytes).toBeLessThan(12 * 2 ** 20);
    await store.close();
    expect(journalExists(`${path}`)).toBe(true);
    expect(await reopened(path)).toEqual(rows);
  });

  test("not while many new rows would be carried over, but after they are erased, or at twice the length", async () => {
    const many = Array.from({ length: 300 }, (_, n) => put(`v/${n}`, "entry"));
    const mebibyte = put("long", new Uint8Array(2 ** 20));
    for (const [erasedAt, turnsAt] of [
      [5, 6],
      [99, 8],
    ]) {
      const path = await fresh();
      const store = openJournal(path);
      await store.commit(many);
      let n = 0;
      for (; n < 20 && !existsSync(`${path}.1`); n++)
        await store.commit([n === erasedAt ? delRange("v/", "v0") : mebibyte]);
      const rows = rowsOf(store);
      await store.close();
      expect([n - 1, await reopened(path)]).toEqual([turnsAt!, rows]);
    }
  });

  test("with more short rows than one batch may have", async () => {
    const path = await fresh();
    const store = openJournal(path);
    await store.commit(Array.from({ length: BATCH_OPS_MAX }, (_, n) => put(String(n), "")));
    for (let n = 0; !existsSync(`${path}.1`); n++) await churn(store, n, n + 1, 1_000_000);
    const rows = rowsOf(store);
    await store.close();
    expect(rows.length).toBeGreaterThan(BATCH_OPS_MAX);
    expect(await reopened(path)).toEqual(rows);
  });

  test("a torn first record leaves the other file current, and commits go on", async () => {
    const path = await fresh();
    const store = openJournal(path);
    await churn(store, 0, 104); // one short of the turn
    const rows = rowsOf(store);
    await store.close();
    writeFileSync(`${path}.1`, new Uint8Array(4_096).fill(0x43));
    expect(await reopened(path)).toEqual(rows);
    const again = openJournal(path);
    await churn(again, 104, 250);
    const later = rowsOf(again);
    await again.close();
    expect(await reopened(path)).toEqual(later);
  });
});

test("values crafted to look like records are never parsed as records", async () => {
  const path = await fresh();
  const store = openJournal(path);
  const records = [...Array(300).keys()].flatMap((n) => [
    encodeRecord(n, false, [encodeBatch([put("forged", "row")], null)]),
    encodeRecord(Number.MAX_SAFE_INTEGER - n, n % 2 === 0, [new Uint8Array(3)]),
  ]);
  for (let n = 0; n < 500; n++) {
    const value = Buffer.concat([new Uint8Array(n % 8), ...records]); // at each place that a record may have
    await store.commit([put("value", value)]);
  }
  await store.commit([put("value", "")]);
  const rows = rowsOf(store);
  await store.close();
  expect(readFileSync(`${path}.1`).length).toBeGreaterThan(4 * 2 ** 20); // both files were written over
  expect(await reopened(path)).toEqual(rows);
});

test("a value full of headers is scanned once, not once for each header", () => {
  const bytes = new Uint8Array(2 ** 20);
  const header = encodeRecord(7, false, []).subarray(0, 24);
  new DataView(header.buffer).setUint32(16, 2 ** 19); // says that half a MiB belongs to it
  for (let at = 0; at + header.length <= bytes.length; at += header.length) bytes.set(header, at);
  let seenBytes = 0;
  const subarray = bytes.subarray.bind(bytes);
  bytes.subarray = (from = 0, to = bytes.length) => {
    seenBytes += to - from;
    return subarray(from, to);
  };
  expect(hasLaterRecord(bytes, 0, 1_000_000)).toBe(false);
  expect(seenBytes).toBeLessThanOrEqual(bytes.length);
});

describe("a crash", () => {
  test("in the middle of the last record, at any byte, leaves all before it", async () => {
    const path = await fresh();
    const store = openJournal(path);
    await store.commit([put("a", "1")]);
    const before = rowsOf(store);
    const end = lastEnd(`${path}.0`);
    await store.commit([put("a", "2"), put("b", "3")]);
    const after = rowsOf(store);
    await store.close();
    const whole = new Uint8Array(readFileSync(`${path}.0`));
    const length = lastEnd(`${path}.0`) - end;
    for (let kept = 0; kept <= length; kept++) {
      const torn = whole.slice();
      torn.fill(0, end + kept);
      writeFileSync(`${path}.0`, torn);
      const rows = await reopened(path);
      expect([before.join(), after.join()]).toContain(rows.join());
      if (kept < length - 8) expect(rows).toEqual(before);
    }
    expect(await reopened(path)).toEqual(after);
  });

  test("any bit that flips in an acknowledged record before the last is found, or changes nothing", async () => {
    const path = await fresh();
    const store = openJournal(path);
    for (let n = 0; n < 5; n++) await store.commit([put(`k${n}`, `value ${n}`)]);
    const rows = rowsOf(store);
    const end = lastEnd(`${path}.0`);
    await store.commit([put("last", "one")]);
    await store.close();
    const whole = new Uint8Array(readFileSync(`${path}.0`));
    for (let bit = 24 * 8; bit < end * 8; bit += 7) {
      const damaged = whole.slice();
      damaged[bit >> 3] = (damaged[bit >> 3] as number) ^ (1 << (bit & 7));
      writeFileSync(`${path}.0`, damaged);
      const found = await reopened(path).catch((error: unknown) =>
        error instanceof EngineError ? error.code : String(error),
      );
      if (found !== "STORE_CORRUPT")
        expect((found as string[]).slice(0, rows.length)).toEqual(rows); // what fills up to the next record
    }
  });
});

test("after a seal, a flipped bit in the last vote is damage and not a torn write", async () => {
  const path = await fresh();
  const store = openJournal(path);
  await store.commit([put("vote", "the last")]);
  await store.seal();
  await store.seal();
  const rows = rowsOf(store);
  await store.close();
  expect([recordEnds(`${path}.0`).length, await reopened(path)]).toEqual([3, rows]);
  flipIn(`${path}.0`, "the last");
  await expect(reopened(path)).rejects.toMatchObject({ code: "STORE_CORRUPT" });
});

test("an open journal finds damage in its file, and writes its rows again from memory", async () => {
  for (const text of ["CJRN", "a promise"]) {
    const path = await fresh();
    const store = openJournal(path);
    await store.commit([put("vote", "a promise")]);
    await store.commit([put("later", "one")]);
    expect(store.faultOnDisk()).toBeNull();
    flipIn(`${path}.0`, text);
    expect(store.faultOnDisk()).toMatch(/\.0: the record at \d+ is damaged/);
    await store.rewrite();
    expect(store.faultOnDisk()).toBeNull();
    await churn(store, 0, 11, 400_000); // until the files are about to take turns
    const rows = rowsOf(store);
    await store.close();
    expect(await reopened(path)).toEqual(rows);
  }
});

test("after an erase, neither file has a deleted row, and the others are still there", async () => {
  const path = await fresh();
  const store = openJournal(path);
  const hasSecret = (): boolean[] =>
    [0, 1].map((number) => readFileSync(`${path}.${number}`).includes("a secret"));
  await store.commit([put("kept", "a promise"), put("vote", "a secret".repeat(10_000))]);
  await store.rewrite();
  await store.commit([delRange("v", "w")]);
  expect(hasSecret()).toEqual([true, true]);
  await Promise.all([store.erase(), store.commit([put("later", "one")])]);
  expect(hasSecret()).toEqual([false, false]);
  const rows = rowsOf(store);
  await store.close();
  expect([rows.length, await reopened(path)]).toEqual([2, rows]);
});

function flipIn(file: string, text: string): void {
  const bytes = readFileSync(file);
  const at = bytes.indexOf(text);
  bytes[at] = (bytes[at] as number) ^ 1;
  writeFileSync(file, bytes, { flag: "r+" });
}

function recordEnds(file: string): number[] {
  const bytes = new Uint8Array(readFileSync(file));
  const ends: number[] = [];
  for (
    let record = decodeRecord(bytes, 0);
    record !== null;
    record = decodeRecord(bytes, record.end)
  )
    ends.push(record.end);
  return ends;
}
const lastEnd = (file: string): number => recordEnds(file).at(-1) ?? 0;

test("a truncated file is refused, but one that a crash left half grown is not", async () => {
  const path = await fresh();
  const store = openJournal(path);
  for (let n = 0; n < 6; n++) await store.commit([put(`k${n}`, `value ${n}`)]);
  const rows = rowsOf(store);
  await store.close();
  const whole = new Uint8Array(readFileSync(`${path}.0`));
  for (const size of [lastEnd(`${path}.0`), 4_096, whole.length - 1]) {
    writeFileSync(`${path}.0`, whole.subarray(0, size));
    expect(() => openJournal(path)).toThrow(
      `${path}.0: ${size} bytes, and it was ${whole.length} at least`,
    );
  }
  writeFileSync(`${path}.0`, whole);
  expect(await reopened(path)).toEqual(rows);

  // a crash while it grew further: what is there already is whole, and the next commit completes the growth
  writeFileSync(`${path}.0`, Buffer.concat([whole, new Uint8Array(5_000)]));
  const again = openJournal(path);
  await again.commit([put("next", "one")]);
  const later = rowsOf(again);
  await again.close();
  expect(readFileSync(`${path}.0`).length).toBe(2 * whole.length);
  expect([later.length, await reopened(path)]).toEqual([rows.length + 1, later]);
});

test("a newer file that is truncated at its start or missing is refused, because the older one lacks the later records", async () => {
  const path = await fresh();
  const store = openJournal(path);
  await churn(store, 0, 250); // two turns: the newer file is the first one again
  const rows = rowsOf(store);
  await store.close();
  const whole = new Uint8Array(readFileSync(`${path}.0`));
  for (const size of [0, 100, 30_000]) {
    writeFileSync(`${path}.0`, whole.subarray(0, size));
    expect(() => openJournal(path)).toThrow(
      `${path}.0: ${size} bytes, and it was 4194304 at least`,
    );
  }
  const damaged = whole.slice();
  damaged[30] = (damaged[30] as number) ^ 1;
  writeFileSync(`${path}.0`, damaged);
  expect(() => openJournal(path)).toThrow(`${path}.0: its first record is damaged`);
  rmSync(`${path}.0`);
  expect(() => openJournal(path)).toThrow(`${path}.0: 0 bytes`);
  writeFileSync(`${path}.0`, whole);
  writeFileSync(`${path}.1`, ""); // the older one is of no use any more
  expect(await reopened(path)).toEqual(rows);
});

test("that also holds at the first rotation, from the first commit in the new file on", async () => {
  const path = await fresh();
  const store = openJournal(path);
  for (let n = 0; !existsSync(`${path}.1`); n++) await churn(store, n, n + 1);
  const rows = rowsOf(store);
  await store.close();
  expect(await reopened(path)).toEqual(rows);
  const whole = readFileSync(`${path}.1`);
  for (const size of [0, 100, 30_000]) {
    writeFileSync(`${path}.1`, whole.subarray(0, size));
    expect(() => openJournal(path)).toThrow(
      `${path}.1 has only ${size} bytes, although writing had moved to it from ${path}.0`,
    );
  }
  rmSync(`${path}.1`);
  expect(() => openJournal(path)).toThrow(`${path}.1 has only 0 bytes`);
});

test("the journal opens after repeated power cuts during flushes that follow a partial growth", async () => {
  const path = await fresh();
  const cut: JournalCalls = {
    ...journalCalls,
    async datasync(fd) {
      ftruncateSync(fd, 65_536); // as far as the machine came
      throw new Error("power cut");
    },
  };
  for (let round = 0; round < 4; round++) {
    const store = openJournal(path, cut);
    await expect(store.commit([put(`round ${round}`, "value")])).rejects.toThrow("power cut");
    await store.close();
  }
  const store = openJournal(path);
  await store.commit([put("last", "one")]);
  const rows = rowsOf(store);
  await store.close();
  expect(await reopened(path)).toEqual(rows);
});

test("growth that a killed process left unsynced is synced before a record is written there", async () => {
  const path = await fresh();
  const large = [put("large", new Uint8Array(1_500_000))];
  const store = openJournal(path);
  for (let n = 0; n < 3; n++) await store.commit(large); // one short of the turn
  const rows = rowsOf(store);
  await store.close();
  writeFileSync(`${path}.1`, new Uint8Array(3 * 2 ** 20));
  let isFlushed = false;
  const cut: JournalCalls = {
    ...journalCalls,
    open: throughCache, // where a record lies in the file before its flush
    async datasync(fd) {
      const isEmpty = readFileSync(`${path}.1`).every((byte) => byte === 0);
      if (!isEmpty && !isFlushed) ftruncateSync(fd, 3_050_000); // as far as the machine came
      if (!isEmpty) throw new Error("power cut");
      isFlushed = true;
    },
  };
  const again = openJournal(path, cut);
  await expect(again.commit(large)).rejects.toThrow("power cut");
  await again.close();
  expect(await reopened(path)).toEqual(rows);
});

test("after a slow flush, commits that come a moment apart share one record", async () => {
  const path = await fresh();
  const store = openJournal(path, { ...journalCalls, datasync: () => Bun.sleep(220) });
  await store.commit([put("slow", "value")]);
  const countBefore = recordEnds(`${path}.0`).length;
  const first = store.commit([put("first", "value")]);
  for (let hop = 0; hop < 100; hop++) await null;
  await Promise.all([first, store.commit([put("second", "value")])]);
  expect(recordEnds(`${path}.0`).length).toBe(countBefore + 1);
  await store.close();
});

test("a journal that is gone is never replaced by an empty one", () => {
  expect(() => openJournal(join(folder, "nowhere"))).toThrow(
    /neither \S+nowhere\.0 nor \S+nowhere\.1 is there/,
  );
});

test("opening rewrites the last record before it flushes, because a failed flush leaves its pages marked as clean", async () => {
  const path = await fresh();
  const store = openJournal(path);
  for (const n of [1, 2, 3]) await store.commit([put(`k${n}`, "value")]);
  await store.close();
  const whole = new Uint8Array(readFileSync(`${path}.0`));
  const [from = 0, to = 0] = recordEnds(`${path}.0`).slice(-2);
  const seen: unknown[] = [];
  openJournal(path, {
    ...journalCalls,
    write: (_fd, bytes, at) => void seen.push([at, bytes.slice()]),
    datasyncNow: () => void seen.push("flush"),
  });
  expect(seen).toEqual([[from, whole.slice(from, to)], "flush"]);
  const broken = (): never => {
    throw new Error("planted EIO");
  };
  expect(() => openJournal(path, { ...journalCalls, datasyncNow: broken })).toThrow(
    `${path}.0: planted EIO`,
  );
});

describe("a call that fails", () => {
  /** The n-th write or flush behind the opening fails. */
  function failing(n: number, code: string): { calls: JournalCalls; wasHit: () => boolean } {
    let count = -1; // opening writes once
    const next = (): void => {
      if (++count === n) throw Object.assign(new Error(`planted ${code}`), { code });
    };
    return {
      wasHit: () => count >= n,
      calls: {
        ...journalCalls,
        write(fd, bytes, at) {
          next();
          journalCalls.write(fd, bytes, at);
        },
        async datasync(fd) {
          next();
          await journalCalls.datasync(fd);
        },
      },
    };
  }

  for (const [code, wanted, open] of [
    ["EIO", "STORE_SYNC_FAILED", journalCalls.open],
    ["ENOSPC", "STORE_FULL", journalCalls.open],
    ["EIO", "STORE_SYNC_FAILED", throughCache],
    ["ENOSPC", "STORE_FULL", throughCache],
  ] as const)
    test(`${code} is ${wanted} (${open.name}): what was acknowledged stays, what was refused is not seen`, async () => {
      for (let n = 1; ; n += n < 3 ? 1 : 89) {
        const path = await fresh();
        const { calls, wasHit } = failing(n, code);
        const store = openJournal(path, { ...calls, open });
        const acknowledged = new SortedArray();
        let failures = 0;
        const kept: number[] = [];
        for (let i = 0; i < 5; i++) {
          const batch: WriteBatch = [
            put("turn", String(i)),
            put(`k${i}`, new Uint8Array(i * 300_000)),
          ];
          try {
            await store.commit(batch);
            acknowledged.apply(batch);
            kept.push(i);
          } catch (error) {
            expect((error as EngineError).code).toBe(wanted);
            failures++;
          }
        }
        expect(rowsOf(store)).toEqual(hexRows(acknowledged.rows));
        await store.close();
        if (code === "ENOSPC") expect(await reopened(path)).toEqual(hexRows(acknowledged.rows));
        else expect((await reopened(path)).length).toBeGreaterThanOrEqual(acknowledged.rows.length); // what a failed flush left may be there
        if (!wasHit()) {
          expect([failures, n > 1]).toEqual([0, true]);
          return;
        }
        if (code === "ENOSPC") expect(failures).toBe(1);
        else expect([kept, failures > 0]).toEqual([[...kept.keys()], true]); // and all behind it
      }
    });
});

test("a failed flush is also fatal for the file that a rotation leaves", async () => {
  let isLeaving = false;
  const store = openJournal(await fresh(), {
    ...journalCalls,
    write(fd, bytes, at) {
      isLeaving = at > 0 && bytes.length === encodeRecord(0, false, []).length;
      journalCalls.write(fd, bytes, at);
    },
    async datasync(fd) {
      if (isLeaving) throw new Error("planted EIO");
      await journalCalls.datasync(fd);
    },
  });
  await expect(churn(store, 0, 20, 1_000_000)).rejects.toMatchObject({ code: "STORE_SYNC_FAILED" });
  await expect(store.commit([put("k", "v")])).rejects.toMatchObject({ code: "STORE_SYNC_FAILED" });
  await store.close();
});

test("a record that found no room at its flush is not there after the next start either", async () => {
  const path = await fresh();
  let isFull = false;
  const store = openJournal(path, {
    ...journalCalls,
    async datasync(fd) {
      await journalCalls.datasync(fd);
      if (isFull) throw Object.assign(new Error("planted ENOSPC"), { code: "ENOSPC" });
    },
  });
  await store.commit([put("a", "1")]);
  const rows = rowsOf(store);
  isFull = true;
  await expect(store.commit([put("a", "2")])).rejects.toMatchObject({ code: "STORE_FULL" });
  await store.close();
  expect(await reopened(path)).toEqual(rows);
});

test("nor after a power cut: it is durably erased before it is refused", async () => {
  const path = await fresh();
  let isFull = false;
  let onDisk = readFileSync(`${path}.0`);
  const store = openJournal(path, {
    ...journalCalls,
    async datasync(fd) {
      await journalCalls.datasync(fd);
      onDisk = readFileSync(`${path}.0`);
      if (isFull) throw Object.assign(new Error("planted ENOSPC"), { code: "ENOSPC" });
    },
  });
  await store.commit([put("a", "1")]);
  const rows = rowsOf(store);
  isFull = true;
  await expect(store.commit([put("a", "2")])).rejects.toMatchObject({ code: "STORE_FULL" });
  const left = onDisk;
  await store.close();
  writeFileSync(`${path}.0`, left);
  expect(await reopened(path)).toEqual(rows);
});

test("any other flush error while a record is erased is fatal", async () => {
  const codes: string[] = [];
  const store = openJournal(await fresh(), {
    ...journalCalls,
    async datasync(fd) {
      await journalCalls.datasync(fd);
      const code = codes.shift();
      if (code !== undefined) throw Object.assign(new Error(`planted ${code}`), { code });
    },
  });
  await store.commit([put("a", "1")]);
  codes.push("ENOSPC", "EIO");
  await expect(store.commit([put("a", "2")])).rejects.toMatchObject({ code: "STORE_SYNC_FAILED" });
  await store.close();
});

test("records of any batches are read back, and nothing else is", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.uint8Array({ minLength: 1, maxLength: 40 })),
      fc.nat(1_000),
      fc.boolean(),
      fc.uint8Array({ maxLength: 60 }),
      (values, sequence, isWhole, noise) => {
        const batches = values.map((value, at) => [put(`k${at}`, value)]);
        const record = encodeRecord(
          sequence,
          isWhole,
          batches.map((batch) => encodeBatch(batch, null)),
        );
        expect(decodeRecord(record, 0)).toEqual({ sequence, isWhole, batches, end: record.length });
        expect(record.length % 8).toBe(0);
        expect(decodeRecord(noise, 0)).toBeNull();
      },
    ),
  );
});

test("the first write to a page covers all of it, so that the disk need not read it", async () => {
  const path = await fresh();
  const ends: number[] = [];
  const write: JournalCalls["write"] = (fd, bytes, at) => {
    ends.push(at + bytes.length);
    journalCalls.write(fd, bytes, at);
  };
  const store = openJournal(path, { ...journalCalls, write });
  await store.commit([put("grown", "1")]);
  ends.length = 0;
  for (const key of ["a", "b", "c"]) await store.commit([put(key, new Uint8Array(2_500))]);
  const rows = rowsOf(store);
  await store.close();
  expect(ends.map((end) => end % 4_096 === 0)).toEqual([false, true, false]);
  expect(await reopened(path)).toEqual(rows);
});
