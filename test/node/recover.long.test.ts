/** `cairn node recover` beside another survivor's disk that says more, or other things, than the one that is to go on. */
import { expect, test } from "bun:test";
import { rmSync, truncateSync } from "node:fs";
import { join } from "node:path";
import { u64be, utf8 } from "../../src/engine/base/bytes.ts";
import type { Db, Op } from "../../src/engine/base/effects.ts";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { initialVoters, loadNode } from "../../src/engine/config/config.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { openRecovery } from "../../src/engine/node/directory/recover.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import {
  decodeMap,
  initialMap,
  type PaxosMember,
  putMap,
} from "../../src/engine/paxos/cluster/cluster-map.ts";
import { CLOCK_VERSIONS_FROM } from "../../src/engine/paxos/cluster/version-jump.ts";
import { paxosEntry, putAccepted } from "../../src/engine/paxos/records.ts";
import { storedView } from "../../src/engine/paxos/services/view.ts";
import {
  changesFrom,
  currentSubscriber,
  subscribersIn,
} from "../../src/engine/s3/metadata/feed/read.ts";
import { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import { versionOf } from "../../src/engine/s3/metadata/schema.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { acceptsKeys, localKeys, replicatedKeys } from "../../src/engine/store/keys.ts";
import { batchHash, putLastVersion, versionOps } from "../../src/engine/store/versions.ts";
import { inBucket, Master } from "../s3/master.ts";
import { UpBench } from "./up-bench.ts";

type Survivor = {
  readonly accepts: string;
  readonly round: number;
  readonly chose?: boolean;
  readonly isTorn?: boolean;
  readonly alsoAccepts?: number;
};

/** The survivor as a command names it. */
const byName = (data: string): string[] => ["a", "--cluster", data];

/** Of five members b, c and d lost their disks; a accepted a version 2 that was never chosen. What does recovering a say? */
async function recovered(
  e: Survivor,
  wordsFor = byName,
): Promise<{ status: number; stderr: string }> {
  await using bench = await UpBench.open();
  const { nodes } = await createCluster(bench.data, { nodeCount: 5, knobs: {} });
  const dirOf = (id: string): string => join(bench.data, id);
  const first: Op[] = [
    putMap({ ...initialMap(initialVoters(await loadNode(dirOf("a")))), version: 1 }),
  ];
  const firstBatch = encodeBatch(first, null);
  const second = (text: string): Op[] => [
    { op: "put", key: replicatedKeys.kv(utf8("balance")), value: utf8(text) },
  ];
  for (const { id } of nodes) {
    if (id !== "a" && id !== "e") {
      for (const lost of ["store", "accepts.0", "accepts.1", "log"])
        rmSync(join(dirOf(id), lost), { recursive: true, force: true });
      continue;
    }
    const {
      accepts,
      round,
      chose = false,
      isTorn = false,
      alsoAccepts,
    }: Survivor = id === "a" ? { accepts: "of a", round: 1 } : e;
    const ops = second(accepts);
    const batch = encodeBatch(ops, batchHash(firstBatch));
    const disk = await openDisk(dirOf(id), { create: false });
    await disk.write({
      db: "replicated",
      batch: [...versionOps(1, firstBatch, first), putLastVersion(1)],
    });
    await disk.write({
      db: "accepts",
      batch: [putAccepted(paxosEntry(2, { round, member: 1 }, batch))],
    });
    if (alsoAccepts !== undefined)
      await disk.write({
        db: "accepts",
        batch: [
          putAccepted(
            paxosEntry(alsoAccepts, { round, member: 1 }, encodeBatch(ops, batchHash(batch))),
          ),
        ],
      });
    if (chose)
      await disk.write({
        db: "replicated",
        batch: [...versionOps(2, batch, ops), putLastVersion(2)],
      });
    await disk.close();
    if (isTorn) truncateSync(join(dirOf(id), "accepts.0"), 10);
  }
  return await bench.run("node", "recover", ...wordsFor(bench.data));
}

const isContested = {
  status: 5,
  stderr: expect.stringContaining(
    "e has a different version 2 than a, committed later: recover that node instead",
  ),
};

test("a version that another disk holds as chosen, or accepted later, is not replaced by one that this disk accepted", async () => {
  expect(await recovered({ accepts: "of e", round: 2, chose: true })).toMatchObject(isContested);
  expect(await recovered({ accepts: "of e", round: 2 })).toMatchObject(isContested);
});

test("the other disk is also inspected if the survivor is named only by its path", async () => {
  expect(
    await recovered({ accepts: "of e", round: 2, chose: true }, (data) => [join(data, "a")]),
  ).toMatchObject(isContested);
});

test("nor where the other disk's votes are damaged and its store is whole", async () => {
  expect(await recovered({ accepts: "of e", round: 2, chose: true, isTorn: true })).toMatchObject(
    isContested,
  );
});

test("another disk counts as ahead by its next accepted version, not by versions after a gap", async () => {
  const { stderr } = await recovered({ accepts: "of a", round: 1, alsoAccepts: 3 });
  expect(stderr).toContain("e has version 3, a only 2: recover that node instead");
  expect((await recovered({ accepts: "of a", round: 1, alsoAccepts: 4 })).stderr).toContain(
    "NEEDS_ANSWER",
  );
});

test("a version that was accepted earlier, or is equal, does not block the recovery", async () => {
  const wantsAnswer = { status: 2, stderr: expect.stringContaining("NEEDS_ANSWER") };
  expect(await recovered({ accepts: "of e", round: 0 })).toMatchObject(wantsAnswer);
  expect(await recovered({ accepts: "of a", round: 2, chose: true })).toMatchObject(wantsAnswer);
});

test("nor by versions that follow a different one, which this disk's version outranks", async () => {
  expect((await recovered({ accepts: "of e", round: 0, alsoAccepts: 3 })).stderr).toContain(
    "NEEDS_ANSWER",
  );
});

/** Of three members a lost its disk, and c has version 1 as b has. */
async function recoveredBeside(spoil: (dir: string, hash: Uint8Array) => unknown): Promise<string> {
  await using bench = await UpBench.open();
  await createCluster(bench.data, { nodeCount: 3, knobs: {} });
  const first: Op[] = [
    putMap({ ...initialMap(initialVoters(await loadNode(join(bench.data, "b")))), version: 1 }),
  ];
  for (const id of ["b", "c"])
    await writeTo(join(bench.data, id), "replicated", [
      ...versionOps(1, encodeBatch(first, null), first),
      putLastVersion(1),
    ]);
  rmSync(join(bench.data, "a"), { recursive: true });
  await spoil(join(bench.data, "c"), batchHash(encodeBatch(first, null)));
  return (await bench.run("node", "recover", "b", "--cluster", bench.data)).stderr;
}

async function writeTo(dir: string, db: Db, batch: readonly Op[]): Promise<void> {
  const disk = await openDisk(dir, { create: false });
  await disk.write({ db, batch });
  await disk.close();
}

test("a disk that would vote makes a majority with the survivor; a damaged one, an old copy and another one do not", async () => {
  expect(await recoveredBeside(() => {})).toContain("the disks of c and b are intact, 2 of 3");
  expect(await recoveredBeside((dir) => truncateSync(join(dir, "accepts.0"), 10))).toContain(
    "NEEDS_ANSWER",
  );
  expect(
    await recoveredBeside((dir) =>
      writeTo(dir, "accepts", [{ op: "put", key: acceptsKeys.applied(), value: u64be(9) }]),
    ),
  ).toContain("NEEDS_ANSWER");
  expect(
    await recoveredBeside((dir) =>
      writeTo(dir, "local", [{ op: "put", key: localKeys.birth(), value: NEW_DISK }]),
    ),
  ).toContain("NEEDS_ANSWER");
});

test("a journal whose store is lost is not discarded silently", async () => {
  const said = await recoveredBeside(async (dir, hash) => {
    await writeTo(dir, "accepts", [
      putAccepted(paxosEntry(2, { round: 1, member: 1 }, encodeBatch([], hash))),
    ]);
    rmSync(join(dir, "store"), { recursive: true });
  });
  expect(said).toContain("c has accepted version 2, b only 1, but cannot be recovered");
});

const NEW_DISK = new Uint8Array(8).fill(7);
const changes: [string, (members: readonly PaxosMember[]) => PaxosMember[]][] = [
  [
    "replaces",
    (members) =>
      members.map((member) => (member.id === "c" ? { ...member, birth: NEW_DISK } : member)),
  ], // seed 9253
  ["removes", (members) => members.filter(({ id }) => id !== "c")],
  ["removes it as", (members) => members.filter(({ id }) => id !== "b")],
  ["adds", (members) => [...members, { id: "d" as NodeId, number: 4, rank: 3, birth: NEW_DISK }]],
];

test.each(changes)(
  "a survivor that has only accepted the version that %s a member decides alone afterwards",
  async (_, change) => {
    await using bench = await UpBench.open();
    await createCluster(bench.data, { nodeCount: 3, knobs: {} });
    const node = await loadNode(join(bench.data, "b"));
    const map = { ...initialMap(initialVoters(node)), version: 1 };
    const members = change(map.members);
    const first = encodeBatch([putMap(map)], null);
    const second = encodeBatch(
      [putMap({ version: 2, lastNumber: Math.max(3, members.length), members })],
      batchHash(first),
    );
    await writeTo(node.dir, "replicated", [
      ...versionOps(1, first, [putMap(map)]),
      putLastVersion(1),
    ]);
    await writeTo(node.dir, "accepts", [
      putAccepted(paxosEntry(2, { round: 1, member: 1 }, second)),
    ]);
    {
      await using recovery = await openRecovery(node);
      await recovery.run();
      expect<string[]>(recovery.voters.map(({ id }) => id)).toEqual(["a", "c"]);
      expect(recovery.plan.leaving).toEqual(members.map(({ id }) => id).filter((id) => id !== "b"));
    }
    const after = await openDisk(node.dir, { create: false });
    {
      using snap = after.snapshot();
      expect(
        decodeMap(snap.get("replicated", replicatedKeys.clusterMap()) as Uint8Array).members,
      ).toMatchObject([{ id: "b" }]);
    }
    await after.close();
  },
);

test("a recovery ends each feed with a gap, after the changes that the survivor only accepted", async () => {
  await using bench = await UpBench.open();
  await createCluster(bench.data, { nodeCount: 3, knobs: {} });
  const node = await loadNode(join(bench.data, "b"));
  const master = new Master();
  master.upgrade();
  master.run({ kind: "subscribe", ...inBucket, type: "subscription", name: "copy" });
  master.put("a");
  const [before] = subscribersIn(master.rows, null);
  const map = putMap({ ...initialMap(initialVoters(node)), version: 1 });
  const first = encodeBatch([map], null);
  const puts = Array.from(master.storedRows(), ({ key, value }): Op => ({ op: "put", key, value }));
  const second = encodeBatch([...puts, map], batchHash(first));
  await writeTo(node.dir, "replicated", [...versionOps(1, first, [map]), putLastVersion(1)]);
  await writeTo(node.dir, "accepts", [putAccepted(paxosEntry(2, { round: 1, member: 1 }, second))]);
  {
    await using recovery = await openRecovery(node);
    await recovery.run();
  }
  const disk = await openDisk(node.dir, { create: false });
  await using _ = { [Symbol.asyncDispose]: () => disk.close() };
  using snap = disk.snapshot();
  const rows = new S3Rows(storedView(snap), 0);
  const [put, gap] = changesFrom(rows, inBucket.bucketId, 0);
  expect([put?.key, gap?.event]).toEqual(["a", "cairn:Gap"]);
  // The gap sorts after every lost change, and no position from before it can be acknowledged.
  expect(versionOf(gap!.stamp)).toBeGreaterThan(CLOCK_VERSIONS_FROM);
  expect(currentSubscriber(rows, before!)).toBeNull();
});
