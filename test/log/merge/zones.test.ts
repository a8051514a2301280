/** Receipts and signatures wait for a copy in another zone, for as long as a node works there. */
import { expect, test } from "bun:test";
import { utf8 } from "../../../src/engine/base/bytes.ts";
import { CLIENT, type NodeId } from "../../../src/engine/base/ids.ts";
import { ZONE_STALL_MS } from "../../../src/engine/base/zones.ts";
import { growTreeOps, putLeafHashOps } from "../../../src/engine/log/format/append.ts";
import { EMPTY_EDGE, merkleRoot } from "../../../src/engine/log/format/merkle.ts";
import {
  currentSizeFile,
  otherZonesLine,
  positionFile,
} from "../../../src/engine/log/merge/files.ts";
import { chooseSignSize, quorumFormula } from "../../../src/engine/log/merge/publish/choose.ts";
import { StalledSecondaries } from "../../../src/engine/log/merge/publish/laggards.ts";
import { putEdge } from "../../../src/engine/log/merge/records.ts";
import { initialStorage, stepStorage } from "../../../src/engine/log/merge/storage/storage.ts";
import {
  applyFlush,
  DiskSnapshot,
  emptyDisk,
  flushesOf,
  setFile,
} from "../../../src/engine/sim/world/disk.ts";
import { CoreBench } from "./core-bench.ts";
import { bundle, configOf, hashesOf, names, P, range } from "./fixture.ts";

const [A, B, C, D] = names("a,b,c,d") as [NodeId, NodeId, NodeId, NodeId];

/** a and b are in one zone. An entry has been added at a. */
function added(elsewhere: NodeId[]) {
  const config = configOf(A, { storages: [A, B, C, D], storagequorum: 2, elsewhere });
  const bench = new CoreBench(stepStorage, initialStorage(config)).start();
  const id = bench.request(CLIENT, { kind: "add", bundle: bundle(1) });
  bench.storeAll();
  const puts = () => bench.sent.filter(({ body }) => body.kind === "storage.put");
  return {
    bench,
    asked: () =>
      puts()
        .map(({ to }) => to)
        .join(""),
    keep: (node: NodeId) =>
      bench.message(node, puts().find(({ to }) => to === node)!.requestId, {
        kind: "storage.kept",
        count: 1,
      }),
    answer: () => bench.answers.get(id)?.kind,
  };
}

test("an entry is copied to another zone, and to its own only once every node there has failed", () => {
  const { bench, asked, keep, answer } = added([C, D]);
  expect(asked()).toBe("c");
  bench.lost(C);
  expect(asked()).toBe("cd");
  bench.lost(D);
  expect([asked(), answer()]).toEqual(["cdb", undefined]);
  keep(B);
  expect(answer()).toBe("added");
});

test("a receipt waits for a zone that has come back meanwhile, until that keeps the entry or fails", () => {
  for (const isKept of [true, false]) {
    const { bench, asked, keep, answer } = added([]);
    Object.assign(bench.state.config, { elsewhere: [D] });
    keep(B);
    expect([asked(), answer()]).toEqual(["bd", undefined]);
    if (isKept) keep(D);
    else bench.lost(D);
    expect(answer()).toBe("added");
  }
});

test("a receipt waits longer for the last node in another zone, until that is silent or has stalled", () => {
  const { bench, asked, keep, answer } = added([C, D]);
  bench.fire("put.1");
  for (let round = 0; round < 4; round++) bench.fire("put.2");
  expect([asked(), answer()]).toEqual(["cd", undefined]);
  keep(D);
  expect(answer()).toBe("added");

  const stalled = added([D]);
  const startMs = stalled.bench.timeMs;
  for (let round = 0; round < 9; round++) stalled.bench.fire("put.1");
  expect([stalled.asked(), stalled.bench.timeMs - startMs]).toEqual(["db", ZONE_STALL_MS]);
  stalled.bench.request(CLIENT, { kind: "add", bundle: bundle(2) });
  stalled.bench.storeAll();
  stalled.bench.fire("put.4");
  expect(stalled.asked()).toBe("dbdb");

  const silent = added([D]);
  Object.assign(silent.bench.state.config, { elsewhere: [] });
  silent.bench.fire("put.1");
  expect(silent.asked()).toBe("db");
});

test("no more is signed than a secondary in another zone has verified", () => {
  const config = configOf(P, { secondaries: [B, C, D], backupquorum: 1 });
  const { log } = config;
  const hashes = hashesOf(...range(0, 5));
  const empty = new DiskSnapshot(emptyDisk, "bench");
  const tiles = growTreeOps(empty, log, EMPTY_EDGE, hashes);
  const at = (size: number) => ({
    epoch: 1,
    size,
    root: merkleRoot(hashesOf(...range(0, size))),
    timeMs: 1,
  });
  const files = [
    currentSizeFile(config, { ...at(5), last: { index: 4, hash: hashesOf(4) } }),
    ...[5, 3, 2].map((size, index) =>
      positionFile(config, { ...at(size), secondary: "bcd"[index]! }),
    ),
  ];
  const batch = [...putLeafHashOps(empty, log, 0, hashes), ...tiles.ops, putEdge(log, tiles.edge)];
  const image = flushesOf({ db: "log", batch, files }).reduce(
    (each, flush) => applyFlush(each, flush),
    emptyDisk,
  );
  const chosen = (elsewhere: string[]) =>
    chooseSignSize(
      new DiskSnapshot(setFile(image, "merge/elsewhere", utf8(otherZonesLine(elsewhere))), "bench"),
      config,
    );
  expect([[], ["c", "d"], ["d"], ["frontend"]].map((each) => chosen(each).size)).toEqual([
    5, 3, 2, 5,
  ]);
  expect(quorumFormula(chosen(["c", "d"]))).toBe(
    "desc([5, 5, 3, 2])[1] = 5, but 3 in another zone (c or d)",
  );
});

test("a secondary is given up once it has stood behind for too long, and counts again when it moves", () => {
  const laggards = new StalledSecondaries();
  expect(laggards.among({ b: 5, c: 5 }, 5, 0)).toEqual([]);
  expect(laggards.among({ b: 5, c: 5 }, 9, 10 * ZONE_STALL_MS)).toEqual([]);
  expect(laggards.among({ b: 7, c: 5 }, 9, 11 * ZONE_STALL_MS)).toEqual(["c"]);
  expect(laggards.among({ b: 9, c: 6 }, 9, 12 * ZONE_STALL_MS)).toEqual([]);
});
