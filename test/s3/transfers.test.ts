/** The gateway's limits on data in flight. */

import { expect, test } from "bun:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { toPromise } from "../../src/engine/host/task.ts";
import { TransferSlots } from "../../src/engine/s3/api/data/transfers.ts";

test("when many commit slots come free at once, their waiters go on over several turns", async () => {
  const timer = (_afterMs: number, _name: string, fire: () => void) => {
    const handle = setImmediate(fire);
    return () => clearImmediate(handle);
  };
  const transfers = new TransferSlots({ transferCount: 600, deps: { timer } });
  const held = await Promise.all(
    Array.from({ length: 256 }, () => toPromise(transfers.takeCommit())),
  );
  let count = 0;
  const waiting = held.map(() => toPromise(transfers.takeCommit()).then(() => count++));
  await nextTurn();
  expect(count).toBe(0);
  for (const release of held) release();
  await nextTurn();
  expect(count).toBeLessThanOrEqual(16);
  await Promise.all(waiting);
});
