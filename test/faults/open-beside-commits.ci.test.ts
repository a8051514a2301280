/** A store is opened by another process, slowly, while this one commits (`store/lmdb/lock.ts`). */
import { expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { u64be } from "../../src/engine/base/bytes.ts";
import { openEnvironment } from "../../src/engine/store/lmdb/store.ts";
import { straceInject } from "./strace.ts";

const LMDB = join(import.meta.dir, "../../src/engine/store/lmdb/store.ts");

test.each([
  ["between pauses", { pause: () => Bun.sleep(1) }],
  ["with its process", {}],
])(
  "an opening undoes no commit, which waits for it %s",
  async (_, waiting) => {
    const dir = await mkdtemp(join(tmpdir(), "cairn-opened-"));
    const environment = await openEnvironment(dir, ["rows"], { create: true, ...waiting });
    const script = `const { openEnvironment } = await import(${JSON.stringify(LMDB)});
    for (let i = 0; i < 60; i++, await Bun.sleep(5)) await (await openEnvironment(${JSON.stringify(dir)}, ["rows"])).close();`;
    // between reading the newest commit's number and telling it to all
    const opener = Bun.spawn(
      [...straceInject("pread64", "delay_exit=3000"), process.execPath, "-e", script],
      { stderr: "inherit" },
    );
    let count = 0;
    while (opener.exitCode === null && opener.signalCode === null) {
      await environment.stores.rows.commit([
        { op: "put", key: u64be(++count), value: u64be(count) },
      ]);
      await Bun.sleep(1); // what is told during a commit does no harm
    }
    const { keyCount } = environment.stores.rows.stat();
    await environment.close();
    await rm(dir, { recursive: true });
    expect([keyCount, opener.exitCode]).toEqual([count, 0]);
    expect(count).toBeGreaterThan(20);
  },
  120_000,
);
