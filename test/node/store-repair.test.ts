/** A damaged store on one disk: applying a version finds it, and its replacement keeps every promise. */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { u64be, utf8 } from "../../src/engine/base/bytes.ts";
import { birthOf, ensureBirth } from "../../src/engine/node/store/birth.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import {
  damagedFile,
  hasDamage,
  resetStoreForSync,
  salvageState,
  storeFile,
} from "../../src/engine/node/store/store-repair.ts";
import { acceptsKeys } from "../../src/engine/store/keys.ts";
import { putLastVersion } from "../../src/engine/store/versions.ts";
import { hasSyncFlag, syncRows } from "../../src/engine/sync/records.ts";
import { del, put } from "../contract/store.ts";

let dir: string;
let birth: Uint8Array;
beforeEach(async () => {
  dir = mkdtempSync(join(tmpdir(), "cairn-repair-"));
  const disk = await openDisk(dir);
  birth = await ensureBirth(disk);
  const rows = ["kv/key/a", "kv/key/lock-x", "kv/key/z"].map((key) => put(key, "held"));
  await disk.write({ db: "replicated", batch: [...rows, putLastVersion(42)] });
  await disk.write({ db: "log", batch: rows });
  await disk.write({
    db: "accepts",
    batch: [put(acceptsKeys.vote(), "a promise"), put(acceptsKeys.applied(), u64be(40))],
  });
  await disk.close();
});
afterEach(() => rmSync(dir, { recursive: true, force: true }));

/** The last byte of the text, wherever it is. */
function flip(text: string, path = storeFile(dir)): void {
  const bytes = readFileSync(path);
  for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1))
    bytes[at + text.length - 1] = (bytes[at + text.length - 1] as number) ^ 1;
  writeFileSync(path, bytes);
}

test("a flipped key is not absent in either environment, and no version is applied over it", async () => {
  flip("lock-x");
  flip("lock-x", join(dir, "log", "data.mdb"));
  const told: string[] = [];
  const disk = await openDisk(dir, { onStoreDamage: ({ code }) => told.push(code) });
  for (const db of ["replicated", "log"] as const) {
    using snap = disk.snapshot();
    expect(() => snap.get(db, utf8("kv/key/lock-x"))).toThrow("key kv/key/lock-y: checksum");
  }
  const { lastCommit } = disk.environmentStat().store ?? {};
  for (const op of [del("kv/key/lock-x"), put("kv/key/lock-y", "new")])
    await expect(disk.write({ db: "replicated", batch: [op] })).rejects.toMatchObject({
      code: "STORE_CORRUPT",
    });
  expect(disk.environmentStat().store?.lastCommit).toBe(lastCommit as number);
  expect(told).toEqual(["STORE_CORRUPT", "STORE_CORRUPT", "STORE_CORRUPT"]);
  await disk.close();
});

test("the floor comes from the journal if the store's last version is unreadable", async () => {
  expect([await hasDamage(dir), salvageState(dir)]).toEqual([false, { birth, floor: 42 }]);
  flip("paxos/last");
  expect([await hasDamage(dir), salvageState(dir)]).toEqual([true, { birth, floor: 40 }]);
  flip("node/birth");
  expect(salvageState(dir).birth).toBeNull();
});

test("the fresh store abstains, with the same disk ID and votes, and the old file is kept", async () => {
  flip("lock-x");
  const damaged = readFileSync(storeFile(dir));
  await resetStoreForSync(dir, birth, 42);
  await resetStoreForSync(dir, birth, 42); // as when the partial copy is damaged too
  expect(readFileSync(damagedFile(dir)).equals(damaged)).toBe(true);
  const disk = await openDisk(dir, { create: false });
  {
    using snap = disk.snapshot();
    expect([hasSyncFlag(snap), syncRows.floor(snap), birthOf(disk, dir)]).toEqual([
      true,
      42,
      birth,
    ]);
    expect(snap.get("accepts", acceptsKeys.vote())).toEqual(utf8("a promise"));
  }
  await disk.close();
});

test("a node that has stopped takes a flip in its last vote for damage", async () => {
  flip("a promise", join(dir, "accepts.0"));
  expect(await hasDamage(dir)).toBe(true);
  expect(() => salvageState(dir)).toThrow("is damaged");
});
