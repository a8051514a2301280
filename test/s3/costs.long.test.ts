/** The leader's commands at their limits. Cost is counted in rows read and bytes written, never in time. */
import { expect, test } from "bun:test";
import { PROPOSAL_BYTES_MAX } from "../../src/engine/paxos/services/services.ts";
import { FREED_CHUNKS_MAX } from "../../src/engine/s3/metadata/change.ts";
import { commands, type Deletion, deletionOf } from "../../src/engine/s3/metadata/commands.ts";
import { PartList } from "../../src/engine/s3/metadata/manifest.ts";
import { keyParts, PART_COUNT_MAX, prefixes } from "../../src/engine/s3/metadata/schema.ts";
import { s3Service } from "../../src/engine/s3/metadata/service.ts";
import { usageOf } from "../../src/engine/s3/metadata/usage.ts";
import { checkReferences } from "../../src/engine/sim/s3/checkers.ts";
import { DELETE_COUNT_MAX } from "../../src/engine/wire/s3-messages.ts";
import { onlyComputes } from "../only-computes.ts";
import { DELETE, inBucket, Master, PLAIN } from "./master.ts";

onlyComputes();

const ITEMS = Array.from({ length: DELETE_COUNT_MAX }, (_, at) => at);
const READS_PER_KEY = 12;
const READS_PER_PART = 1.5;
/** Every node has to apply each of them. */
const OPS_MAX = 2 * FREED_CHUNKS_MAX + 20;
/** The leader proposes a larger version only while no other is in flight. */
const BYTES_MAX = 2 * PROPOSAL_BYTES_MAX;
const LARGEST = {
  headers: [{ name: "content-type", value: "x".repeat(8_180) }],
  tags: ITEMS.slice(0, 10).map((at) => ({
    name: `${at}`.padEnd(128, "€"),
    value: "€".repeat(256),
  })),
};

function versioned(): Master {
  const master = new Master();
  master.setVersioning("Enabled");
  return master;
}

/** As the gateway does. Returns how many commands it took. */
function deleteAll(master: Master, items: Deletion[]): number {
  let [commandCount, reads] = [0, 0];
  for (; items.length > 0; commandCount++) {
    const done = master.run({ ...DELETE, items });
    expect(done.items.length).toBeGreaterThan(0);
    expect(master.cost.bytes).toBeLessThan(BYTES_MAX);
    items.splice(0, done.items.length);
    reads += master.cost.reads;
  }
  expect(reads).toBeLessThan(READS_PER_KEY * DELETE_COUNT_MAX);
  return commandCount;
}

const leftIn = ({ rows }: Master): number =>
  [prefixes.current, prefixes.older, prefixes.tail].flatMap((prefix) => [...rows.scan(prefix)])
    .length;

for (const key of ["k", "k".repeat(1_024)])
  for (const order of ["newest first", "oldest first"])
    test(`1,000 versions and markers of a key of ${key.length} bytes are deleted ${order} in linear time`, () => {
      const master = versioned();
      const ids = ITEMS.map(
        (at) => (at % 3 === 0 ? master.put(key) : master.delete(key).items[0]!).versionId,
      );
      if (order === "newest first") ids.reverse();
      expect(
        deleteAll(
          master,
          ids.map((id) => deletionOf(key, id)),
        ),
      ).toBe(1);
      expect(leftIn(master)).toBe(0);
    });

test("deletes by version that alternate with deletes of the same key stay linear", () => {
  const master = versioned();
  const ids = ITEMS.slice(0, 500)
    .map(() => master.put("k").versionId)
    .reverse();
  deleteAll(
    master,
    ids.flatMap((id) => [deletionOf("k", id), { ...deletionOf("k"), ifMatch: "other" }]),
  );
  expect(leftIn(master)).toBe(0);
});

test("1,000 long keys with one beginning are deleted in linear time", () => {
  const master = new Master();
  const keys = ITEMS.map((at) => `${at}`.padStart(1_024, "0"));
  for (const key of keys) master.put(key);
  deleteAll(
    master,
    keys.map((key) => deletionOf(key)),
  );
  expect(leftIn(master)).toBe(0);
});

test("the largest rows are replaced by markers, and come back, in proposals of bounded size", () => {
  const master = versioned();
  const keys = ITEMS.slice(0, 300).map((at) => `${at}`.padEnd(900, "k"));
  for (const key of keys) master.put(key, LARGEST);
  deleteAll(
    master,
    keys.map((key) => deletionOf(key)),
  );
  for (const key of keys) master.put(key, LARGEST);
  deleteAll(
    master,
    keys.map((key) => deletionOf(key, master.put(key).versionId)),
  );
  expect([...master.rows.scan(prefixes.current)]).toHaveLength(keys.length);
});

function fullUpload(master: Master, key: string): { upload: number; parts: PartList } {
  const upload = master.run({ kind: "begin", ...PLAIN, key }).stamp;
  const [etag, checksum] = ["e".repeat(32), { algorithm: "SHA256", value: "s".repeat(44) }];
  const parts = Array.from({ length: PART_COUNT_MAX }, (_, at) => {
    const [number, chunk] = [at + 1, master.newChunk(1)];
    master.run({ kind: "part", ...PLAIN, key, upload, number, etag, checksum, chunk });
    return { number, size: 1, etag, checksum, chunk: chunk.id };
  });
  expect(master.cost.reads).toBeLessThan(20);
  return { upload, parts: PartList.of(parts) };
}

test("uploads of 10,000 parts are completed, copied, replaced, deleted and aborted at a bounded cost", () => {
  const master = new Master();
  master.upgrade();
  const expectBounded = (): void => {
    expect(master.cost.reads).toBeLessThan(READS_PER_PART * PART_COUNT_MAX);
    expect(master.cost.bytes).toBeLessThan(BYTES_MAX);
    expect(master.cost.ops).toBeLessThan(OPS_MAX);
  };
  let stamp = 0;
  for (const key of ["one", "one", "two"]) {
    const command = { kind: "complete", ...PLAIN, key, ...fullUpload(master, key) } as const;
    expect(s3Service.isAlone({ kind: "table.command", body: commands.encode(command) })).toBe(true);
    stamp = master.run(command).stamp;
    expectBounded();
  }
  const source = {
    bucket: "docs",
    key: "two",
    versionId: null,
    stamp,
    isShared: true,
    keepsTags: true,
  };
  expect(master.put("copy", { source }).error).toBe("");
  expect(master.cost.reads).toBeLessThan(20);
  master.run({
    ...DELETE,
    items: ["one", "two", "copy"].map((key) => deletionOf(key)),
  });
  expectBounded();
  expect(checkReferences(master.rows)).toBeNull();
  master.run({ kind: "abort", ...inBucket, key: "x", upload: fullUpload(master, "x").upload });
  expectBounded();
  const { upload, parts } = fullUpload(master, "y");
  master.run({ kind: "complete", ...PLAIN, key: "y", upload, parts: parts.slice(5_000, 5_001) });
  expectBounded();
  expect(checkReferences(master.rows)).toBeNull();
  master.delete("y");
  for (const prefix of [prefixes.dropped, prefixes.part])
    for (let row = master.rows.first(prefix); row !== null; row = master.rows.first(prefix)) {
      master.run({ kind: "drop-manifest", upload: keyParts.number(row.key) });
      expectBounded();
    }
  expect(master.rows.first(prefixes.manifest)).toBeNull();
  expect(master.rows.first(prefixes.chunk)).toBeNull();
});

test("a large bucket is counted in bounded steps, exactly, while it changes on both sides of the count", () => {
  const master = versioned();
  master.upgrade();
  const keyOf = (at: number): string => `${at}`.padStart(5, "0");
  const put = (at: number): string =>
    master.put(keyOf(at), { chunk: master.newChunk(10) }).versionId;
  const ids = Array.from({ length: 9_000 }, (_, at) => put(at));
  let steps = 0;
  for (; usageOf(master.rows, inBucket.bucketId)?.countedTo !== null; steps++) {
    master.run({ kind: "count", ...inBucket });
    expect(master.cost.reads).toBeLessThan(1_250);
    for (const at of [3 * steps, 4_096 + 3 * steps, 8_990 - 3 * steps]) {
      put(at);
      master.delete(keyOf(at + 1));
      master.delete(keyOf(at + 2), ids[at + 2]!);
    }
  }
  const [current, older] = [9_000 - 6 * steps, 6 * steps];
  expect(steps).toBe(9);
  expect(usageOf(master.rows, inBucket.bucketId)).toMatchObject({
    current: { count: current, bytes: 10 * current },
    older: { count: older, bytes: 10 * older },
  });
});

test("an audited bucket completes 10,000 parts and deletes 1,000 long keys at a bounded cost", () => {
  const master = new Master();
  master.upgrade();
  const id = "1".repeat(64);
  const sealedSeed = new Uint8Array(60);
  master.run({
    kind: "audit-start",
    ...inBucket,
    id,
    sealedSeed,
    saltKey: id,
    replaces: null,
    isKeyLost: null,
  });
  const upload = fullUpload(master, "large");
  const digests = Array.from(upload.parts, ({ size }) => ({ size, sha256: id }));
  expect(master.run({ kind: "complete", ...PLAIN, key: "large", ...upload, digests }).error).toBe(
    "",
  );
  expect(master.cost.reads).toBeLessThan(READS_PER_PART * PART_COUNT_MAX);
  expect(master.cost.bytes).toBeLessThan(BYTES_MAX);
  // JSON spells each of these characters with six.
  const keys = ITEMS.map((at) => `${at}`.padEnd(1_024, "\u0001"));
  for (const key of keys) master.put(key, { digests: digests.slice(0, 1) });
  expect(
    deleteAll(
      master,
      keys.map((key) => deletionOf(key)),
    ),
  ).toBeGreaterThan(1);
});
