/** The cores on real disks with the real driver: a copy over LMDB is the store it was copied from, row for row. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { digestSnapshot } from "../../src/engine/store/diff.ts";
import { acceptsKeys, localKeys } from "../../src/engine/store/keys.ts";
import { mustAbstain } from "../../src/engine/sync/sync.ts";
import { hexRows } from "../contract/store.ts";
import { RealPair } from "./real-pair.ts";

const PAGE_BYTES = 4_096;
/** What a page of rows says of itself. */
const LEAF = 2;

for (const paranoid of [false, true])
  test(`a store is copied over LMDB${paranoid ? ", both sides mirrored in memory" : ""}`, async () => {
    await using pair = await RealPair.make(paranoid);
    await pair.fill(12_000, 200);
    await pair.run(20_000);
    const { x, y, close } = pair.views();
    expect(hexRows(x.stored())).toEqual(hexRows(y.stored()));
    expect(digestSnapshot(x)).toEqual(digestSnapshot(y));
    close();
    using snap = pair.node("x").disk.snapshot();
    expect(snap.get("local", localKeys.synchronizing())).toBeUndefined();
    expect(snap.get("accepts", acceptsKeys.vote())).toBeDefined();
    expect(pair.node("x").marks).toContain("sync.cleared");
  }, 60_000);

test("a page that lost a row ends its provider: a store that lacks rows is not copied", async () => {
  await using pair = await RealPair.make();
  await pair.fill(2_000, 200);
  const path = join(pair.folder, "y", "store", "data.mdb");
  const bytes = readFileSync(path);
  let damagedCount = 0;
  for (let page = 0; page < bytes.length; page += PAGE_BYTES)
    if (
      bytes.readUInt16LE(page + 18) === LEAF &&
      bytes.subarray(page, page + PAGE_BYTES).includes("kv/key/000001234")
    ) {
      bytes.writeUInt16LE(bytes.readUInt16LE(page + 20) - 2, page + 20); // one place less among those of its rows
      damagedCount++;
    }
  expect(damagedCount).toBeGreaterThan(0);
  writeFileSync(path, bytes);
  pair.run(2_000).catch(() => {});
  expect(await pair.node("y").driver.ended).toMatchObject({
    kind: "halt",
    code: "STORE_CORRUPT",
    detail: expect.stringContaining("its rows do not fill it"),
  });
  expect(mustAbstain(pair.node("x").state)).toBe(true);
}, 60_000);

test("one row in a hundred is older: at most 3 % of a full copy's bytes cross the wire", async () => {
  const [rows, bytes] = [20_000, 1_024];
  await using pair = await RealPair.make(false, "delta");
  await pair.fillAlike(rows, bytes, 0.01);
  await pair.run(20_000);
  const { x, y, close } = pair.views();
  expect(digestSnapshot(x)).toEqual(digestSnapshot(y));
  close();
  expect(pair.node("x").marks).toContain("sync.walked");
  expect(pair.node("x").marks).not.toContain("sync.cleared");
  expect(pair.wireBytes / (rows * bytes)).toBeLessThan(0.03);
}, 60_000);
