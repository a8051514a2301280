/** A read whose client has left while it waited for its turn. */
import { expect, test } from "bun:test";
import { RevisionStore } from "../../src/engine/kv/etcd/store.ts";

test("reads that were cancelled before their turn are not computed", async () => {
  const turn = Promise.withResolvers<void>();
  const store = new RevisionStore({ turn: () => turn.promise } as never);
  const client = new AbortController();
  let count = 0;
  const reads = Array.from({ length: 1_000 }, () =>
    store.tryShortRead({ signal: client.signal } as never, (meter) => {
      meter.spend(meter.rows, meter.bytes);
      return ++count;
    }),
  );
  const countBefore = count;
  client.abort();
  turn.resolve();
  await Promise.allSettled(reads);
  expect(countBefore).toBeLessThan(reads.length);
  expect(count).toBe(countBefore);
});
