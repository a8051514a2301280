/** A store that outgrows its mapping, in one process and in several, and opens and mappings that fail. */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { mappingsOf } from "../../src/engine/node/store/mapped-pages.ts";
import { openEnvironment } from "../../src/engine/store/lmdb/store.ts";
import { put } from "../contract/store.ts";
import { GROWTH, lines, startChild } from "./children.ts";

const onLinux = test.skipIf(process.platform !== "linux");

let dir = "";
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "cairn-map-"));
});
afterEach(() => rmSync(dir, { recursive: true, force: true }));

onLinux(
  "a process reads and commits while another grows the file past its mapping",
  async () => {
    const { stores, close } = await openEnvironment(dir, ["a"], {
      create: true,
      mapBytes: GROWTH.mapBytes,
    });
    await stores.a.commit([put("first", "1")]);
    const before = stores.a.snapshot();
    const child = startChild("grow", dir);
    let count = 0;
    for await (const { n } of lines<{ n: number }>(child)) {
      const committed = stores.a.commit([put(`mine/${n}`, "2")]);
      using snap = stores.a.snapshot();
      expect(snap.get(utf8(`big/${n}`))).toEqual(new Uint8Array(GROWTH.rowBytes).fill(n));
      expect([before.get(utf8("first")), before.get(utf8(`big/${n}`))]).toEqual([
        utf8("1"),
        undefined,
      ]);
      await committed;
      count++;
      await child.stdin.write("next\n");
    }
    expect([await child.exited, count]).toEqual([0, GROWTH.rows]);
    expect(stores.a.stat().keyCount).toBe(1 + 2 * GROWTH.rows);
    expect(mappingsOf(join(dir, "data.mdb")).length).toBeGreaterThan(3);
    await close();
    expect(mappingsOf(join(dir, "data.mdb"))).toEqual([]);
  },
  30_000,
);

onLinux("a mapping that cannot be made is an error, and leaves no store behind", async () => {
  await expect(openEnvironment(dir, ["a"], { create: true, mapBytes: 2 ** 60 })).rejects.toThrow(
    "GiB of address space",
  );
  expect(readdirSync(dir)).toEqual([]);
});

onLinux(
  "a commit that would outgrow the address space is refused, and succeeds later",
  async () => {
    const said = await Array.fromAsync(lines(startChild("cramped", dir)));
    expect(said).toEqual([
      { code: "STORE_FULL", message: expect.stringContaining("address space") },
      { isStored: true },
    ]);
  },
  30_000,
);

test("a store that has no room for its first pages is STORE_FULL", async () => {
  const said = await Array.fromAsync(lines(startChild("open", dir, { fileKiBMax: 4 })));
  expect(said).toEqual([{ code: "STORE_FULL" }]);
}, 30_000);
