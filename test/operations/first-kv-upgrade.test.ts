/** Which members a cluster needs for its first lock, lease or etcd request. */
import { expect, test } from "bun:test";
import { toPromise } from "../../src/engine/host/task.ts";
import { KV_FORMAT } from "../../src/engine/kv/schema.ts";
import { Finalizer } from "../../src/engine/operations/finalize.ts";
import { FINALIZE_OPS, PUT_FINALIZED } from "../../src/engine/paxos/cluster/finalized.ts";

/** The first upgrade on a cluster with these rows, in which `doubt` is what asking the members gives. */
function firstUpgrade(rows: readonly { key: Uint8Array }[], doubt: string | null) {
  const view = {
    get: (key: Uint8Array) => rows.find((row) => Bun.deepEquals(row.key, key)) ?? null,
  };
  const replica = {
    map: () => ({ members: [{ id: "a" }, { id: "b" }, { id: "c" }], learners: [] }),
    chosen: (read: (from: unknown) => unknown) => read(view),
  };
  function* asked() {
    yield* [];
    return doubt;
  }
  return toPromise(new Finalizer({ replica, inS3: asked } as never).firstKvUpgrade());
}

test("a cluster whose format locks out older releases needs no member that is down", async () => {
  expect(await firstUpgrade(FINALIZE_OPS, "c does not answer")).toMatchObject({
    format: KV_FORMAT,
  });
});

test("a member that is down may run an older release while the cluster's format allows one", async () => {
  for (const rows of [[], [PUT_FINALIZED]])
    await expect(firstUpgrade(rows, "c does not answer")).rejects.toThrow("c does not answer");
});

test("an upgraded cluster keeps the older format until it is finalized", async () => {
  expect(await firstUpgrade([], null)).toMatchObject({ readers: ["a", "b", "c"], format: null });
});
