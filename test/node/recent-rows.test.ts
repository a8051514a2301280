import { expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import { withRowCache } from "../../src/engine/node/replica/recent-rows.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";

test("a remembered row, or a missing one, never outlives a commit", async () => {
  const dir = await mkdtemp(join(tmpdir(), "cairn-recent-"));
  const real = await openDisk(dir);
  const disk = withRowCache(real, utf8("table/"));
  const key = utf8("table/k");
  const read = () => {
    using snap = disk.snapshot();
    return snap.row("replicated", key)?.value;
  };
  try {
    expect(read()).toBeUndefined();
    for (const text of ["one", "two"]) {
      const done = disk.write({ db: "replicated", batch: [{ op: "put", key, value: utf8(text) }] });
      read(); // during the commit
      await done;
      for (let count = 0; count < 3; count++) {
        const value = read()!;
        expect(fromUtf8(value)).toBe(text);
        value.fill(0); // the caller's own copy
      }
    }
    await disk.write({ db: "replicated", batch: [{ op: "del", key }] });
    expect(read()).toBeUndefined();
  } finally {
    await real.close();
    await rm(dir, { recursive: true });
  }
});
