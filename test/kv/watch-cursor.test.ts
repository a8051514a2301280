/** When a watch that has nothing to tell goes on, and when it sends its client elsewhere. */
import { expect, test } from "bun:test";
import { fromUtf8 } from "../../src/engine/base/bytes.ts";
import { type AppliedStore, nextWatchPage, watchLines } from "../../src/engine/kv/api/watch.ts";
import { DiskSnapshot, emptyDisk } from "../../src/engine/sim/world/disk.ts";

test("a node that receives no changes reports that, instead of reporting that there are none", async () => {
  const reasons = [null, "its store is full"];
  const store: AppliedStore = {
    read: (work) => work(new DiskSnapshot(emptyDisk, "a")),
    moved: async () => {},
    stuck: () => reasons.shift() ?? null,
  };
  const lines = watchLines(
    store,
    nextWatchPage(store, { prefix: new Uint8Array(0), after: 0 }),
    new AbortController().signal,
  );
  const next = async (): Promise<unknown> => JSON.parse(fromUtf8((await lines.next()).value));
  expect([await next(), await next()]).toEqual([{ upTo: 0 }, { upTo: 0 }]);
  expect(await next()).toMatchObject({
    error: { code: "NOT_READY", message: expect.stringContaining("its store is full") },
  });
  expect((await lines.next()).done).toBe(true);
});
