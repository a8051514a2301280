/** Queue lines that name a bundle: how they are written, pulled and given up. */
import { expect, test } from "bun:test";
import { CLIENT } from "../../../src/engine/base/ids.ts";
import { encodeBundle } from "../../../src/engine/log/format/entry.ts";
import { readCursor } from "../../../src/engine/log/merge/cursor.ts";
import { SOURCE_BUDGET_MS } from "../../../src/engine/log/merge/queue/pull.ts";
import { HASHES_ONLY_AGE_MS } from "../../../src/engine/log/merge/storage/reads.ts";
import { applyFlush, flipBit } from "../../../src/engine/sim/world/disk.ts";
import { logKeys } from "../../../src/engine/store/keys.ts";
import { newDisk } from "./core-bench.ts";
import { A, B, bundle, configOf, hashesOf, hexes, P, range } from "./fixture.ts";
import { QueueCluster } from "./queue-cluster.ts";

const { log } = configOf(A);
const ordered = (...numbers) => hexes(hashesOf(...numbers));
const cursorOf = (cluster) => readCursor(cluster.snap, log, "a");
const textOf = (cluster) =>
  new TextDecoder().decode(cluster.snap.fileRead("merge/queue.a", 0, 1e9));
const linesOf = (cluster) =>
  textOf(cluster)
    .trimEnd()
    .split("\n")
    .slice(1)
    .map((line) => JSON.parse(line));
const answersOf = (cluster) => [...cluster.storage(A).answers.values()].map(({ kind }) => kind);

/** Each list of numbers is added to a and fetched. */
function fetched(...adds) {
  const cluster = new QueueCluster().raiseFormat();
  for (const numbers of adds) {
    cluster.add(A, ...numbers);
    cluster.fetchAll();
  }
  return cluster;
}

function damage(cluster, ...firstSeqs) {
  const { disk } = cluster.storage(A);
  for (const seq of firstSeqs)
    disk.image = flipBit(disk.image, "log", logKeys.pending(log, seq), 400);
}

function settle(cluster, settledSeq) {
  cluster.storage(A).request(P, { kind: "storage.settle", log, epoch: 1, born: "a.1", settledSeq });
  cluster.storage(A).storeAll();
}

test("bundles and single lines keep their node's order, and repeats are dropped", () => {
  const cluster = fetched([0], range(1, 301), [301], range(302, 402));
  expect(linesOf(cluster).map(({ count }) => count)).toEqual([undefined, 300, undefined, 100]);
  cluster.round();
  cluster.add(B, ...range(350, 450));
  expect(cluster.round().counts).toMatchObject({ sequenced: 48, repeats: 52 });
  expect(cluster.order()).toEqual(ordered(...range(0, 450)));
});

test("long entries are cut into several bundles", () => {
  const cluster = fetched();
  const entries = range(0, 64).map((at) => new Uint8Array(8_400).fill(at));
  cluster.storage(A).request(CLIENT, { kind: "add", bundle: encodeBundle(entries) });
  cluster.storage(A).storeAll();
  expect(cluster.round().counts.sequenced).toBe(64);
  expect(linesOf(cluster).map(({ count }) => count)).toEqual([31, 31, 2]);
});

test("bundles never make a batch longer than recovery expects", () => {
  const cluster = fetched(...range(0, 5).map((n) => range(4_000 * n, 4_000 * (n + 1))));
  const queue = cluster.queue();
  while (queue.state.size === 0 && (cluster.deliver(queue) || queue.storeNext()));
  expect(queue.state.size).toBe(16_000);
  expect(cluster.finish(queue).counts.size).toBe(20_000);
});

test("a damaged row holds only its own entries, until another node lists them", () => {
  const cluster = fetched(range(0, 600));
  damage(cluster, 256);
  expect(cluster.round().counts).toMatchObject({ sequenced: 344, held: 256 });
  cluster.add(B, ...range(0, 600));
  expect(cluster.round().counts.size).toBe(600);
  expect(cluster.round().counts.held).toBe(0);
});

test("other entries than the line names are not ordered", () => {
  const cluster = fetched(range(0, 100));
  const { disk } = cluster.storage(A);
  const batch = [{ op: "put", key: logKeys.pending(log, 0), value: bundle(...range(0, 99), 59) }];
  disk.image = applyFlush(disk.image, { change: "commit", db: "log", batch });
  expect(cluster.round().counts).toMatchObject({ sequenced: 99, held: 1 });
});

test("a cursor stops inside a bundle with too many lost entries, and goes on from there", () => {
  const cluster = fetched(range(0, 1_400));
  damage(cluster, 0, 256, 512, 768, 1_024);
  expect(cluster.round().counts).toMatchObject({ sequenced: 120, held: 1_024 });
  expect(cursorOf(cluster).seq).toBe(1_024);
  const givenUp = new Set(ordered(...range(0, 1_024)));
  cluster.finish(cluster.queue(givenUp));
  expect(cluster.round().counts.held).toBe(256);
  expect(cursorOf(cluster).seq).toBe(1_400);
});

test("the cursor waits at a silent node's bundle, and no later run does", () => {
  const cluster = fetched(range(0, 100));
  cluster.silent.add(A);
  cluster.finish(cluster.queue());
  expect(cursorOf(cluster).seq).toBe(0);
  cluster.fetchAll();
  expect(cluster.queue().sent).toBeEmpty();
  cluster.silent.clear();
  cluster.round();
  expect(cluster.order()).toEqual(ordered(...range(0, 100)));
});

test("a slow node gives one bundle in each run, and the others' entries do not wait for the rest", () => {
  const cluster = fetched();
  const entries = range(0, 64).map((at) => new Uint8Array(8_400).fill(at));
  cluster.round(); // so that the next runs begin with their pulls
  cluster.storage(A).request(CLIENT, { kind: "add", bundle: encodeBundle(entries) });
  cluster.storage(A).storeAll();
  cluster.add(B, 1);
  cluster.fetchAll();
  const results = range(0, 3).map(() => {
    const queue = cluster.queue();
    queue.timeMs += SOURCE_BUDGET_MS + 1;
    return cluster.finish(queue);
  });
  expect(results.map(({ counts }) => counts.sequenced)).toEqual([32, 31, 2]);
  expect(results.map(({ notes }) => notes.length)).toEqual([1, 1, 0]);
});

test("a slow node's old entries come one message in each run too", () => {
  const cluster = fetched();
  const entries = range(0, 64).map((at) => new Uint8Array(8_400).fill(at));
  cluster.storage(A).request(CLIENT, { kind: "add", bundle: encodeBundle(entries) });
  cluster.storage(A).storeAll();
  cluster.storage(A).timeMs += HASHES_ONLY_AGE_MS;
  cluster.fetchAll();
  const queue = cluster.queue();
  while (
    queue.sent[0]?.body.kind !== "storage.get" &&
    (cluster.deliver(queue) || queue.storeNext())
  );
  queue.timeMs += SOURCE_BUDGET_MS + 1;
  expect(cluster.finish(queue).counts.size).toBe(31);
  expect(cluster.round().counts.size).toBe(64);
});

test("the entries of another disk do not pass for a bundle", () => {
  const cluster = fetched(range(0, 100));
  cluster.boot(A, newDisk(), "a.2");
  cluster.add(A, ...range(100, 200));
  cluster.finish(cluster.queue());
  expect(cursorOf(cluster)).toMatchObject({ born: "a.1", seq: 0 });
});

test("an old bundle that another node has supplied is not sent again", () => {
  const cluster = fetched();
  cluster.add(B, ...range(0, 100));
  cluster.round();
  cluster.add(A, ...range(0, 100));
  cluster.storage(A).timeMs += HASHES_ONLY_AGE_MS;
  expect(cluster.round().counts.repeats).toBe(100);
  expect(answersOf(cluster)).not.toContain("storage.entries");
});

test("signed entries are listed one by one", () => {
  const cluster = fetched();
  cluster.add(A, ...range(0, 100));
  const [a, fetcher] = [cluster.storage(A), cluster.fetcher(A)];
  const [{ body, requestId }] = fetcher.takeSent();
  fetcher.message(A, requestId, { ...a.answers.get(a.request(P, body)), oldestPendingSeq: 100 });
  cluster.finish(fetcher);
  expect(linesOf(cluster)).toHaveLength(100);
});

test("a bundle whose entries were signed and dropped is passed", () => {
  const cluster = fetched(range(0, 100), range(100, 200));
  settle(cluster, 100);
  while (cluster.storage(A).fire("keep")) cluster.storage(A).storeAll();
  expect(cluster.round().counts).toMatchObject({ sequenced: 100, held: 0 });
  expect(cursorOf(cluster).seq).toBe(200);
});

test("a changed byte anywhere in a bundle's line orders nothing wrong, and loses nothing", () => {
  const cluster = fetched(range(0, 64));
  const [{ image }, text] = [cluster.primary, textOf(cluster)];
  for (const at of range(text.indexOf("\n") + 1, text.length)) {
    const bytes = new TextEncoder().encode(text);
    bytes[at] ^= 1;
    cluster.primary.image = applyFlush(image, { change: "replace", file: "merge/queue.a", bytes });
    expect(cluster.finish(cluster.queue()).counts.size).toBe(0);
    expect(cluster.round().counts.size).toBe(64);
  }
});
