/**
 * The provider alone: whom it refuses and why, what it agrees to, and what it keeps to, whatever
 * the requester says: its own limits, one transfer to one node, and an end.
 */
import { describe, expect, test } from "bun:test";
import { concatBytes, u64be } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { acceptsKeys, replicatedKeys } from "../../src/engine/store/keys.ts";
import { applyBatch } from "../../src/engine/store/memory.ts";
import { batchHash } from "../../src/engine/store/versions.ts";
import { MIB, SYNC_TIMING, type Transfer } from "../../src/engine/sync/state.ts";
import type { Answer, RequestOf, WireRequest } from "../../src/engine/wire/messages.ts";
import { CLUSTER, SyncCluster } from "./sync-cluster.ts";

const [B, C, D] = [nodeId("b"), nodeId("c"), nodeId("d")];
const scope = { cluster: CLUSTER, epoch: 2, birth: CLUSTER };

/** b provides, and c asks by hand. */
class Asking {
  readonly cluster = new SyncCluster({ keys: 30 });

  constructor() {
    this.cluster.begin();
  }

  ask(body: WireRequest, from = C): Answer | null {
    const call = this.cluster.world.request(B, body, undefined, from);
    this.cluster.runFor(10);
    return call.body;
  }

  request(changes: Partial<RequestOf<"sync.req">>): Answer | null {
    const limits = { chunkBytes: MIB, chunkKeys: 6, windowChunks: 3, windowBytes: 8 * MIB };
    return this.ask({
      kind: "sync.req",
      ...scope,
      mode: 0,
      last: 4,
      floor: 4,
      resume: null,
      limits,
      ...changes,
    });
  }

  get transfer(): Transfer | undefined {
    return [...this.cluster.state(B).transfers.values()][0];
  }
}

describe("a provider refuses", () => {
  const wrong: readonly (readonly [string, Partial<RequestOf<"sync.req">>, string])[] = [
    ["who is of another cluster", { cluster: new Uint8Array(8) }, "foreign"],
    ["a mode of later builds", { mode: 2 }, "mode"],
    ["who has served more than is here", { floor: 21 }, "behind"],
  ];
  test.each(wrong)("%s", (_, changes, reason) =>
    expect(new Asking().request(changes)).toMatchObject({ kind: "sync.aborted", reason }),
  );
});

test("a provider whose disk is full refuses", () => {
  const asking = new Asking();
  asking.cluster.beliefs.set(B, { isFull: true });
  expect(asking.request({})).toMatchObject({ kind: "sync.aborted", reason: "busy" });
});

test("a copy resumes only if its rows are complete and of the same history", () => {
  const { model } = new Asking().cluster;
  const point = {
    oldest: 18,
    oldestHash: batchHash(model.batches[18]!),
    version: 19,
    cursor: new Uint8Array(0),
  };
  const resumes = (changes: Partial<typeof point>): Answer | null =>
    new Asking().request({ resume: { ...point, ...changes } });
  expect(resumes({})).toMatchObject({ kind: "sync.grant", resumes: true });
  expect(resumes({ oldestHash: new Uint8Array(32) })).toMatchObject({
    kind: "sync.grant",
    resumes: false,
  });
  expect(resumes({ version: 21 })).toMatchObject({ kind: "sync.grant", resumes: false });
});

test("the smaller of two limits applies, and an absent one is ignored", () => {
  const own = { chunkBytes: MIB, chunkKeys: 6, windowChunks: 3, windowBytes: 8 * MIB };
  expect(
    new Asking().request({
      limits: { chunkBytes: 9 * MIB, chunkKeys: 9, windowChunks: 9, windowBytes: 9 * MIB },
    }),
  ).toMatchObject({ limits: own });
  const small = { chunkBytes: 1, chunkKeys: 0, windowChunks: 0, windowBytes: 1 };
  expect(new Asking().request({ limits: small })).toMatchObject({
    limits: { ...small, chunkKeys: 1, windowChunks: 1 },
  });
});

test("only its requester can use or end a transfer", () => {
  const asking = new Asking();
  asking.request({});
  const { id: transfer } = asking.transfer!;
  expect(asking.ask({ kind: "sync.recent-req", ...scope, transfer, from: 16 }, D)).toMatchObject({
    kind: "sync.no-transfer",
  });
  asking.ask({ kind: "sync.abort", ...scope, transfer, reason: "expired" }, D);
  expect(asking.transfer?.id).toEqual(transfer);
});

test.each([
  [500, 3],
  [1, 1],
])("a window of %i bytes allows this many chunks of 200 in flight: %i", (windowBytes, chunks) => {
  const cluster = new SyncCluster({
    keys: 90,
    limits: { chunkBytes: 200, chunkKeys: 6, windowChunks: 9, windowBytes },
  });
  cluster.begin();
  cluster.start("c");
  let most = 0;
  const isDone = (): boolean => {
    for (const { inFlight: flying } of cluster.state(B).transfers.values())
      most = Math.max(most, flying.size);
    return cluster.isJoined(C);
  };
  expect(cluster.runUntil(isDone, 60_000)).toBe(true);
  expect(most).toBe(chunks);
});

test("a laggard that never finishes does not hold back trimming for ever", () => {
  const cluster = new SyncCluster({ keys: 30 });
  cluster.begin();
  cluster.start("c");
  expect(cluster.runUntil(() => cluster.markCount("sync.draining") > 0, 60_000)).toBe(true);
  for (
    let monotonicMs = 0;
    monotonicMs < SYNC_TIMING.drainMaxMs + 2 * SYNC_TIMING.drainMs;
    monotonicMs += 10_000
  ) {
    cluster.report(B, { kind: "sync.recent-asked", peer: C });
    cluster.runFor(10_000);
  }
  expect(cluster.state(B).transfers.size).toBe(0);
});

test.each([
  [null, true],
  [6, false],
])(
  "after a recovery that skipped 5 to 9, a disk at 4 that accepted %p is copied to: %p",
  (version, isCopied) => {
    const cluster = new SyncCluster({ keys: 30 });
    cluster.begin();
    cluster.restarts = false;
    cluster.decide([
      { op: "put", key: replicatedKeys.passedOver(), value: concatBytes(u64be(5), u64be(10)) },
    ]);
    const accepted: Op[] =
      version === null ? [] : [{ op: "put", key: acceptsKeys.accepted(version), value: u64be(0) }];
    cluster.world.changeDisk(C, (disk) => ({
      ...disk,
      dbs: { ...disk.dbs, accepts: applyBatch(disk.dbs.accepts, accepted, 0) },
    }));
    cluster.start("c");
    cluster.runFor(10_000);
    expect([cluster.isUp(C), cluster.history(C).last]).toEqual([
      isCopied,
      isCopied ? cluster.last : 4,
    ]);
  },
);
