/** What a start checks of the chain of versions: its end, and no more than one step may read. */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import type { Hash } from "../../src/engine/base/ids.ts";
import { loadReplica } from "../../src/engine/paxos/records.ts";
import { initialPaxos } from "../../src/engine/paxos/state.ts";
import { applyFlush, DiskSnapshot, emptyDisk } from "../../src/engine/sim/world/disk.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { batchHash, putLastVersion, versionOps } from "../../src/engine/store/versions.ts";
import { config } from "./replica-bench.ts";

const LAST = 12;

/** Reads a store of versions of one size, of which one is missing; gives its last version. */
function started({ valueBytes, missing }: { valueBytes: number; missing: number }): number {
  const batch: Op[] = [putLastVersion(LAST)];
  let prev: Hash | null = null;
  for (let version = 1; version <= LAST; version++) {
    const encoded = encodeBatch(
      [{ op: "put", key: utf8("kv/key/k"), value: new Uint8Array(valueBytes) }],
      prev,
    );
    if (version !== missing) batch.push(...versionOps(version, encoded, []));
    prev = batchHash(encoded);
  }
  const state = initialPaxos(config);
  loadReplica(
    state,
    new DiskSnapshot(applyFlush(emptyDisk, { change: "commit", db: "replicated", batch }), "a"),
  );
  return state.last;
}

test("large versions are followed back until 8 MiB are read, small ones further", () => {
  expect(() => started({ valueBytes: 1_000_000, missing: 3 })).toThrow("3 is missing"); // the ninth before the last
  expect(started({ valueBytes: 1_000_000, missing: 2 })).toBe(LAST);
  expect(() => started({ valueBytes: 1, missing: 2 })).toThrow("2 is missing");
});
