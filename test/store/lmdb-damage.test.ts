/** Flipped bits in a data file: no read gives a wrong answer, and the audit finds what a read could meet. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { unlessDamaged } from "../../src/engine/base/errors.ts";
import { nextBelow, prng } from "../../src/engine/base/prng.ts";
import { auditDataFile, isDamage } from "../../src/engine/store/lmdb/audit.ts";
import { intactRows } from "../../src/engine/store/lmdb/salvage.ts";
import { type Environment, openEnvironment } from "../../src/engine/store/lmdb/store.ts";
import { del, put } from "../contract/store.ts";
import { liveBytesOf, type Span } from "../faults/live-bytes.ts";

const dir = mkdtempSync(join(tmpdir(), "cairn-damage-"));
const path = join(dir, "data.mdb");
const ROWS = 120;
const nameOf = (n: number): string => `key-${1_000 + 2 * n}`;
const NAMES = Array.from({ length: ROWS }, (_, n) => nameOf(n));
const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);
let env: Environment<"rows">;
let whole: Buffer;
let spans: Span[];

beforeAll(async () => {
  env = await openEnvironment(dir, ["rows"], { create: true });
  for (const round of [1, 2, 3])
    await env.commit({
      rows: NAMES.map((name, n) => put(name, new Uint8Array(n % 50 ? 100 : 5_000).fill(round))),
    });
  whole = readFileSync(path);
  spans = liveBytesOf(whole);
});
afterAll(async () => {
  await env.close();
  rmSync(dir, { recursive: true, force: true });
});

/** The file has the bit flipped while `work` runs. */
function flipped<T>(at: number, bit: number, work: () => T): T {
  return overwritten(at, (whole[at] as number) ^ (1 << bit), work);
}

function overwritten<T>(at: number, byte: number, work: () => T): T {
  const file = openSync(path, "r+");
  writeSync(file, Uint8Array.of(byte), 0, 1, at);
  try {
    return work();
  } finally {
    writeSync(file, whole, at, 1, at);
    closeSync(file);
  }
}

function isFound(): boolean {
  try {
    auditDataFile(path, ["rows"], "values");
    return false;
  } catch (error) {
    if (!isDamage(error)) throw error;
    return true;
  }
}

const keyAt = (name: string): number =>
  spans.find(({ kind, from, to }) => kind === "key" && text(whole.subarray(from, to)) === name)
    ?.from ?? Number.NaN;

/** Each range with the keys that it holds. */
const RANGES = [10, 31, 58, 90].map((n) => NAMES.slice(n, n + 21));

function mustScanRight(): void {
  using snap = env.stores.rows.snapshot();
  for (const names of RANGES)
    for (const reverse of [false, true]) {
      const rows = snap.iterate(utf8(`${names[0]}`), utf8(`${names.at(-1)}!`), { reverse });
      const found = unlessDamaged(() => Array.from(rows, ([key]) => text(key)));
      if (found !== undefined) expect(found).toEqual(reverse ? names.toReversed() : names);
    }
}

test("an intact file passes, and keys between its rows are absent", () => {
  expect(isFound()).toBe(false);
  using snap = env.stores.rows.snapshot();
  for (const name of ["a", "z", ...NAMES.map((each) => `${each}!`)])
    expect(snap.get(utf8(name))).toBeUndefined();
});

test("with any bit of any key flipped, no key reads as absent and no scan skips a row", () => {
  const rng = prng(1);
  for (const { from, to } of spans.filter(({ kind }) => kind === "key" || kind === "branch key"))
    for (const at of [to - 1, to - 2, from + nextBelow(rng, to - from)])
      flipped(at, nextBelow(rng, 8), () => {
        using snap = env.stores.rows.snapshot();
        const absent = NAMES.filter((name) => unlessDamaged(() => !snap.get(utf8(name))));
        expect(absent).toEqual([]);
        mustScanRight();
      });
});

test("a leaf that has lost a row from its count or its offsets fails the scan", () => {
  const leaf = keyAt(nameOf(40)) & ~4_095;
  for (let at = leaf + 20; at < leaf + 44; at++)
    for (let bit = 0; bit < 8; bit++)
      flipped(at, bit, () => {
        expect(isFound()).toBe(true);
        using snap = env.stores.rows.snapshot();
        expect(unlessDamaged(() => [...snap.iterate()])).toBeUndefined();
      });
});

test("a batch is refused if it would miss a damaged row, or overwrite it under another name", () => {
  const damaged = nameOf(20); // key-1040 becomes key-1041
  flipped(keyAt(damaged) + damaged.length - 1, 0, () => {
    const range = { op: "delRange", key: utf8(nameOf(5)), end: utf8("key-1041") } as const;
    for (const op of [del(damaged), put("key-1041", utf8("x")), range])
      expect(() => env.checkPlaces("rows", [op])).toThrow("key key-1041: checksum");
    env.checkPlaces("rows", [del(nameOf(100)), put("key-1201", utf8("x"))]);
    expect(Array.from(intactRows(path, "rows"), ([key]) => text(key))).toEqual(
      NAMES.filter((name) => name !== damaged),
    );
  });
});

test("a flip in LMDB's own structure is found by the audit, or changes no row", () => {
  const rng = prng(2);
  const rowsNow = (): string[] => Array.from(intactRows(path, "rows"), (row) => row.join());
  const rows = rowsNow();
  const found = new Set<string>();
  for (const kind of ["meta", "header", "node", "database", "free", "branch key"]) {
    const some = spans.filter((span) => span.kind === kind);
    for (let n = 0; n < 60; n++) {
      const { from, to } = some[nextBelow(rng, some.length)] as Span;
      flipped(from + nextBelow(rng, to - from), nextBelow(rng, 8), () => {
        if (isFound()) found.add(kind);
        else expect(rowsNow()).toEqual(rows);
      });
    }
  }
  expect(found.size).toBe(6);
});

test("the audit finds a flipped sign bit in the last entry of a free list's row", () => {
  const lists = spans.filter(({ kind, from, to }) => kind === "free" && to - from > 8);
  expect(lists).not.toBeEmpty();
  for (const { from } of lists)
    expect(flipped(from + 8 * whole.readUInt32LE(from) + 7, 7, isFound)).toBe(true);
});

test("the audit finds a free list's row whose commit number has become zero", () => {
  const { from } = spans.find(({ kind }) => kind === "free") as Span;
  expect(overwritten(from, 0, isFound)).toBe(true);
});

test("a damaged name is refused at the open, and no empty database is made in its place", async () => {
  const { from } = spans.find(({ kind }) => kind === "database") as Span;
  await expect(flipped(from + 1, 0, () => openEnvironment(dir, ["rows"]))).rejects.toThrow(
    "the database rows is not in the table of databases",
  );
  expect(readFileSync(path).equals(whole)).toBe(true);
});
