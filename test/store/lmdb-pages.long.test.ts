/** The walk through LMDB's own pages: the rows that its cursor gives, in stores of any shape; a damaged page never hangs or crashes it. */
import { afterAll, expect, test } from "bun:test";
import {
  closeSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { nextBelow, type Prng, prng } from "../../src/engine/base/prng.ts";
import { copiedOps } from "../../src/engine/store/batch.ts";
import { openEnvironment } from "../../src/engine/store/lmdb/store.ts";
import { RowBlock } from "../../src/engine/store/row-block.ts";
import type { StoreSnapshot } from "../../src/engine/store/types.ts";
import { encodeStored } from "../../src/engine/store/value.ts";
import { del, hexRows, put } from "../contract/store.ts";

const folder = mkdtempSync(join(tmpdir(), "cairn-pages-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const PAGE_BYTES = 4_096;
/** Lengths of values around those where one gets pages of its own, and where those are one more. */
const LENGTHS = [0, 1, 100, 1_000, 1_990, 2_010, 2_040, 4_050, 4_075, 8_200, 70_000];

function rowsFrom(
  snap: StoreSnapshot,
  from: Uint8Array,
  limits: { readonly bytes: number; readonly keys: number },
): string[] {
  const block = new RowBlock();
  const rows: string[] = [];
  for (let next: Uint8Array | null = from; next !== null;) {
    next = snap.fill(block, next, limits, () => {});
    for (const op of copiedOps([block.encode()]))
      if (op.op === "put")
        rows.push(...hexRows([[op.key, encodeStored(op.key, op.value, op.wroteAt ?? 0)]]));
  }
  return rows;
}

/** Keys of up to a kilobyte leave little room in a page of branches: the tree is deep. */
const keyFor = (rng: Prng): Uint8Array =>
  utf8(
    String(nextBelow(rng, 100_000)).padStart(5, "0") +
      "k".repeat(nextBelow(rng, 3) === 0 ? nextBelow(rng, 1_000) : 3),
  );

test("equal the rows of LMDB's cursor, from any key and in blocks of any size", async () => {
  const env = await openEnvironment(join(folder, "any"), ["a", "b"], { create: true });
  const rng = prng(7);
  let levels = 0;
  for (let round = 0; round < 12; round++) {
    const batch: Op[] = [];
    for (let n = 0; n < 400; n++) {
      const key = keyFor(rng);
      batch.push(
        nextBelow(rng, 5) === 0
          ? del(key)
          : put(
              key,
              new Uint8Array(
                LENGTHS[nextBelow(rng, n % 40 === 0 ? LENGTHS.length : 5)] as number,
              ).fill(n),
            ),
      );
    }
    await env.commit({ a: batch, b: batch.slice(0, round) }, round);
    using snap = env.stores.a.snapshot();
    for (let n = 0; n < 6; n++) {
      const from = n === 0 ? new Uint8Array(0) : keyFor(rng);
      const limits = { bytes: 1 + nextBelow(rng, 300_000), keys: 1 + nextBelow(rng, 500) };
      expect(rowsFrom(snap, from, limits)).toEqual(hexRows(snap.stored(from)));
    }
    levels = Math.max(levels, env.stores.a.stat().liveBytes / PAGE_BYTES);
  }
  expect(levels).toBeGreaterThan(500);
  await env.close();
});

test("a damaged page gives an error or every row, never too few", async () => {
  const dir = join(folder, "damaged");
  const env = await openEnvironment(dir, ["a"], { create: true });
  const rng = prng(11);
  const rows = Array.from({ length: 300 }, (_, n) =>
    put(
      `${1_000 + n}${"k".repeat(n % 7 === 0 ? 900 : 2)}`,
      new Uint8Array(n % 50 === 0 ? 9_000 : 300),
    ),
  );
  await env.stores.a.commit(rows);
  const path = join(dir, "data.mdb");
  const file = openSync(path, "r+");
  const whole = readFileSync(path);
  const seen = new Set<string>();
  for (let page = 2 * PAGE_BYTES; page < whole.length; page += PAGE_BYTES) {
    // LMDB itself reads the table of databases, and does not survive damage there: its nodes say so (flag 2)
    if (
      whole.readUInt16LE(page + 18) === 2 &&
      (whole.readUInt16LE(page + 24 + whole.readUInt16LE(page + 24) + 4) & 2) !== 0
    )
      continue;
    for (const at of [
      16,
      18,
      20,
      21,
      24,
      25,
      26,
      ...Array.from({ length: 4 }, (_, n) => nextBelow(rng, n === 0 ? 200 : PAGE_BYTES)),
    ]) {
      writeSync(
        file,
        Uint8Array.of((whole[page + at] as number) ^ (1 << nextBelow(rng, 8))),
        0,
        1,
        page + at,
      );
      using snap = env.stores.a.snapshot();
      const from = nextBelow(rng, 3) === 0 ? 0 : nextBelow(rng, 300);
      try {
        const found = rowsFrom(snap, utf8(String(1_000 + from)), {
          bytes: 50_000,
          keys: 50,
        }).length;
        seen.add(found === 300 - from ? "whole" : "short");
      } catch (error) {
        seen.add(error instanceof EngineError ? error.code : String(error));
      }
      expect(snap.rowCount()).toBe(300);
      writeSync(file, whole, page + at, 1, page + at);
    }
  }
  closeSync(file);
  expect([...seen].sort()).toEqual(["STORE_CORRUPT", "whole"]);
  await env.close();
}, 30_000);

test("a branch page that leads back to earlier rows is an error, not an endless walk", async () => {
  const dir = join(folder, "back");
  const env = await openEnvironment(dir, ["a"], { create: true });
  await env.stores.a.commit(
    Array.from({ length: 300 }, (_, n) => put(String(1_000 + n), new Uint8Array(300))),
  );
  const bytes = readFileSync(join(dir, "data.mdb"));
  const branch = Array.from(
    { length: bytes.length / PAGE_BYTES },
    (_, page) => page * PAGE_BYTES,
  ).find((at) => at > PAGE_BYTES && bytes.readUInt16LE(at + 18) === 1);
  if (branch === undefined) throw new Error("a tree of two levels");
  const node = (n: number): number => branch + 24 + bytes.readUInt16LE(branch + 24 + 2 * n);
  bytes.copy(bytes, node(5), node(1), node(1) + 6); // the child's page number
  writeFileSync(join(dir, "data.mdb"), bytes);
  using snap = env.stores.a.snapshot();
  expect(() => void rowsFrom(snap, new Uint8Array(0), { bytes: 1_000_000, keys: 1 })).toThrow(
    "its keys are out of place",
  );
  await env.close();
});
