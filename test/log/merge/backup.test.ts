/** The backup step beside a queue step that commits in another process. */
import { expect, test } from "bun:test";
import { growTreeOps, putLeafHashOps } from "../../../src/engine/log/format/append.ts";
import { EMPTY_EDGE, merkleRoot } from "../../../src/engine/log/format/merkle.ts";
import { initialBackup, stepBackup } from "../../../src/engine/log/merge/copy/backup.ts";
import { currentSizeFile } from "../../../src/engine/log/merge/files.ts";
import { putEdge } from "../../../src/engine/log/merge/records.ts";
import { applyFlush, flushesOf } from "../../../src/engine/sim/world/disk.ts";
import { CoreBench } from "./core-bench.ts";
import { B, configOf, hashesOf, P, range } from "./fixture.ts";

const config = configOf(P, { secondaries: [B], backupquorum: 1 });
const hashes = hashesOf(...range(0, 5));

function write(bench, change) {
  for (const flush of flushesOf({ db: "log", batch: [], ...change }))
    bench.disk.image = applyFlush(bench.disk.image, flush);
}

/** The step has started, and has seen a `currentsize` of five entries beside rows that have none. */
function startedOnOlderRows() {
  const bench = new CoreBench(stepBackup, initialBackup(config, B));
  const last = { index: 4, hash: hashes.subarray(4 * 32) };
  const current = { size: 5, last, root: merkleRoot(hashes), epoch: 1, timeMs: 0 };
  write(bench, { files: [currentSizeFile(config, current)] });
  return bench.start();
}

test("a currentsize that is newer than the step's snapshot is no foreign file", () => {
  const bench = startedOnOlderRows();
  const { ops, edge } = growTreeOps(bench.snap, config.log, EMPTY_EDGE, hashes);
  const order = putLeafHashOps(bench.snap, config.log, 0, hashes);
  write(bench, { batch: [...order, ...ops, putEdge(config.log, edge)] });
  bench.fire("newer-rows");
  expect(bench.done).toBeNull();
  expect(bench.sent.map(({ to }) => to)).toEqual([B]);
});

test("a currentsize that is still ahead of newer rows is foreign, and nothing is sent", () => {
  const bench = startedOnOlderRows();
  bench.fire("newer-rows");
  expect(bench.done?.error?.code).toBe("MERGE_FILE_FOREIGN");
  expect(bench.sent).toEqual([]);
});
