/**
 * `fixtures/formats/volume-v1/` is the folder of a mirror as a stopped node left it. Six blocks were
 * written, one of them zeroed, and all checkpointed; three more writes and a trim are in the journal.
 * `volume-v2/` has blocks in both layers, before and after a checkpoint, and one in the journal.
 * `volume-maps-v2/` is the store of a node with an exclusive volume, a plain one and a retired name.
 * `volume-v3/` and `volume-maps-v3/` are a mirror with two snapshots, and its store with a clone.
 * `volume-maps-v4/` has maps with plans: a default volume with a snapshot, a shared one that wants one
 * mirror, and a claimed one that has had two assignments.
 * `volume-maps-v5/` has a volume with a schedule, a scheduled snapshot and a user's, and one without.
 * `volume-trail-v1/` is a mirror with two transactions in the trail of its state files, and a third in its journal.
 */
import { expect, test } from "bun:test";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { readU32be } from "../../src/engine/base/bytes.ts";
import { mirrorRecords } from "../../src/engine/capture/mirror-part.ts";
import { standInFiles } from "../../src/engine/capture/stand-in-files.ts";
import { TaskScope, toPromise, until } from "../../src/engine/host/task.ts";
import { DiskFiles } from "../../src/engine/node/host/files.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import { checkFormats } from "../../src/engine/paxos/services/formats.ts";
import { storedView } from "../../src/engine/paxos/services/view.ts";
import { VOLUME_LIMITS, type VolumeHost } from "../../src/engine/volume/host.ts";
import { LaneContext } from "../../src/engine/volume/lanes.ts";
import { isScheduledId } from "../../src/engine/volume/layers/identity.ts";
import { readMirrorTree } from "../../src/engine/volume/layers/record.ts";
import { areaStart, headChain } from "../../src/engine/volume/layers/tree.ts";
import { MirrorBudget } from "../../src/engine/volume/mirror/budget.ts";
import { openStore } from "../../src/engine/volume/mirror/open-store.ts";
import { extentsOf, readBlockRuns } from "../../src/engine/volume/mirror/queries.ts";
import { appliedStampOf, readMirrorState } from "../../src/engine/volume/mirror/state-file.ts";
import type { BlockStore } from "../../src/engine/volume/mirror/store.ts";
import { HASH_BYTES, hashTxn } from "../../src/engine/volume/mirror/trail.ts";
import { WriteQueue } from "../../src/engine/volume/mirror/write-queue.ts";
import type { BlockRange } from "../../src/engine/volume/runs.ts";
import { allMaps, volumeService } from "../../src/engine/volume/service.ts";
import { AREA_BLOCKS, END_BLOCK } from "../../src/engine/wire/volume-layers.ts";
import { DATA, HOLE, type VolumeMap, ZERO } from "../../src/engine/wire/volume-messages.ts";
import { BLOCK } from "./raw-nbd.ts";

const FIXTURE = join(import.meta.dir, "../../fixtures/formats/volume-v1");
const SECOND_EXTENT = 262_144;
const WRITTEN = {
  checkpointed: [0, 3, SECOND_EXTENT],
  journalled: [1, 6, SECOND_EXTENT + 1],
};

function blockOf(store: BlockStore, block: number): Buffer {
  const bytes = Buffer.alloc(BLOCK, 1);
  expect(store.read(block, 1, bytes, 0)).toBeNull();
  return bytes;
}

/** `change` gets the unpacked folder before it is opened. */
async function openFixture(
  fixture: string,
  undo: AsyncDisposableStack,
  change?: (folder: string) => Promise<void>,
): Promise<BlockStore> {
  const dir = await mkdtemp(join(tmpdir(), "cairn-format-"));
  undo.defer(() => rm(dir, { recursive: true }));
  mkdirSync(join(dir, "volumes/disk"), { recursive: true });
  for (const name of readdirSync(fixture))
    writeFileSync(
      join(dir, "volumes/disk", basename(name, ".gz")),
      Bun.gunzipSync(readFileSync(join(fixture, name))),
    );
  await change?.(join(dir, "volumes/disk"));
  const opened = Promise.withResolvers<{ store: BlockStore; isDamaged: boolean }>();
  const files = new DiskFiles(dir, "volumes", opened.reject);
  undo.defer(() => files.close());
  const host: Pick<VolumeHost, "files" | "lane" | "limits" | "timer" | "mark"> = {
    files,
    limits: VOLUME_LIMITS,
    lane: new LaneContext(),
    timer: (ms, _, work) => {
      const timer = setTimeout(work, ms);
      return () => clearTimeout(timer);
    },
    mark: (_, text) => opened.reject(new Error(text)),
  };
  const { volume: id, sizeBytes } = readMirrorState(files, "disk")!;
  const writes = new WriteQueue(files, opened.reject);
  const budget = new MirrorBudget(host as VolumeHost);
  new TaskScope().run(
    openStore(
      { host: host as VolumeHost, budget, writes, folder: "disk" },
      { id, name: "disk", sizeBytes },
    ),
    opened.resolve,
  );
  const { store, isDamaged } = await opened.promise;
  expect(isDamaged).toBe(false);
  return store;
}

/** Replaces a mirror with what a capture makes of it. */
async function captureInPlace(folder: string): Promise<void> {
  const records = await Array.fromAsync(mirrorRecords("disk", folder));
  for (const name of readdirSync(folder)) await rm(join(folder, name));
  for (const [path, file] of standInFiles(records, BLOCK)) {
    const content = new Uint8Array(file.size);
    file.read(0, content);
    writeFileSync(join(folder, basename(path)), content);
  }
}

test.each(["v1", "v2", "v3", "trail-v1"])(
  "the capture of volume-%s has its position and stamps, and other data",
  async (name) => {
    await using undo = new AsyncDisposableStack();
    const real = await openFixture(join(FIXTURE, `../volume-${name}`), undo);
    const captured = await openFixture(join(FIXTURE, `../volume-${name}`), undo, captureInPlace);
    expect(captured.position).toEqual(real.position);
    const runsIn = (store: BlockStore) =>
      [...store.table.extents.keys()].flatMap((extent) =>
        readBlockRuns(store, { first: extent * SECOND_EXTENT, count: 64 }),
      );
    const shapeOf = (store: BlockStore) =>
      runsIn(store).map((run) => ({ ...run, body: run.body.length }));
    expect(shapeOf(captured)).toEqual(shapeOf(real));
    const written = runsIn(real).filter(({ kind }) => kind === DATA);
    expect(written.length).toBeGreaterThan(0);
    // The last area has the volume's tree, which stays.
    for (const { first } of written)
      expect(blockOf(captured, first).equals(blockOf(real, first))).toBe(
        first >= END_BLOCK - AREA_BLOCKS,
      );
  },
);

test("a mirror of format 2 opens with the blocks of both layers and of its journal", async () => {
  await using undo = new AsyncDisposableStack();
  const store = await openFixture(join(FIXTURE, "../volume-v2"), undo);
  const rows = [
    [0, "checkpointed", "extent.0.1"],
    [1, "journalled", "journal.1"],
    [8, "placed", "extent.0"],
    [16, "checkpointed", "extent.0.1"],
    [31, "placed", "extent.0.1"],
  ] as const;
  for (const [block, how, file] of rows) {
    expect(blockOf(store, block)).toEqual(Buffer.alloc(BLOCK, `${how} ${block};`));
    expect(store.stretchAt(block, block + 1).file).toBe(`disk/${file}`);
  }
});

test("a mirror opens with the hashes of its state files and of its journal", async () => {
  await using undo = new AsyncDisposableStack();
  const store = await openFixture(join(FIXTURE, "../volume-trail-v1"), undo);
  const { epoch, hashes } = store.trail.report(1);
  expect(appliedStampOf(store.state.position)).toEqual({ epoch, seq: 2 });
  for (const [block, text] of ["one", "two", "three"].entries()) {
    expect(blockOf(store, block)).toEqual(Buffer.alloc(BLOCK, text));
    const [run] = readBlockRuns(store, { first: block, count: 1 });
    expect(readU32be(hashes, block * HASH_BYTES)).toBe(hashTxn(run!));
  }
});

test("a mirror of format 1 opens with its checkpointed and its journalled blocks", async () => {
  await using undo = new AsyncDisposableStack();
  const store = await openFixture(FIXTURE, undo);
  expect(store.state.sizeBytes).toBe(2 ** 30 + 2 ** 20);
  expect(appliedStampOf(store.state.position)).toEqual({ epoch: 1, seq: 7 });
  expect(appliedStampOf(store.position)).toEqual({ epoch: 1, seq: 11 });
  for (const [how, blocks] of Object.entries(WRITTEN))
    for (const block of blocks)
      expect(blockOf(store, block)).toEqual(Buffer.alloc(BLOCK, `${how} ${block};`));
  for (const block of [2, 4, 5]) expect(blockOf(store, block)).toEqual(Buffer.alloc(BLOCK));
  expect(extentsOf(store, { first: 1, count: 6 }).map(({ kind }) => kind)).toEqual([
    ...[DATA, HOLE, DATA, ZERO, HOLE, DATA],
  ]);
});

async function openMaps(fixture: string, undo: AsyncDisposableStack) {
  const dir = await mkdtemp(join(tmpdir(), "cairn-format-"));
  undo.defer(() => rm(dir, { recursive: true }));
  mkdirSync(join(dir, "store"));
  const stored = readFileSync(join(FIXTURE, "..", fixture, "store/data.mdb.gz"));
  writeFileSync(join(dir, "store/data.mdb"), Bun.gunzipSync(stored));
  const disk = await openDisk(dir);
  undo.defer(() => disk.close());
  const snap = undo.use(disk.snapshot());
  return { snap, view: storedView(snap) };
}

test("maps of format 2 open beside those of format 1, and stop a build that reads only format 1", async () => {
  await using undo = new AsyncDisposableStack();
  const { snap, view } = await openMaps("volume-maps-v2", undo);
  expect(
    volumeService.read({ kind: "volume.list", local: true, stored: [] }, view, 0),
  ).toMatchObject({
    maps: [
      { name: "one", epoch: 1, exclusive: { holder: "", detached: ["192.0.2.1"] } },
      { name: "plain", epoch: 0, answer: "applied" },
    ],
  });
  const asked = { kind: "volume.name-req", local: true, name: "gone" } as const;
  expect(volumeService.read(asked, view, 0)).toEqual({ kind: "volume.name", isRetired: true });
  checkFormats([volumeService], snap);
  expect(() => checkFormats([{ ...volumeService, format: 1 }], snap)).toThrow("have format 2");
});

test("maps of format 3 open with their layers, and the mirror has those and the same tree", async () => {
  await using undo = new AsyncDisposableStack();
  const { snap, view } = await openMaps("volume-maps-v3", undo);
  const listed = volumeService.read({ kind: "volume.list", local: true, stored: [] }, view, 0);
  const [clone, disk] = (listed as unknown as { maps: VolumeMap[] }).maps as [VolumeMap, VolumeMap];
  expect(clone.tree?.origin).toMatchObject({ volumeName: "disk", snapshotName: "one" });
  expect(() => checkFormats([{ ...volumeService, format: 2 }], snap)).toThrow("have format 3");
  const tree = disk.tree!;
  expect(tree.snapshots.map(({ name }) => name)).toEqual(["one", "two"]);
  const store = await openFixture(join(FIXTURE, "../volume-v3"), undo);
  const firstBytes = headChain(tree).map((layer) => blockOf(store, areaStart(layer))[0]);
  expect(firstBytes).toEqual([3, 2, 1]);
  const calls = {
    reply: (_: string, { ranges }: { ranges: BlockRange[] }) =>
      until<object>((done) =>
        done({ kind: "volume.data", runs: readBlockRuns(store, ranges[0]!) }),
      ),
  };
  const recorded = readMirrorTree(calls as never, "a" as never, 0, { ...disk, tree: undefined });
  expect((await toPromise(recorded))?.tree).toEqual(tree);
});

test("maps of format 4 open with their plans and claims, and stop a build that reads only format 3", async () => {
  await using undo = new AsyncDisposableStack();
  const { snap, view } = await openMaps("volume-maps-v4", undo);
  expect(
    volumeService.read({ kind: "volume.list", local: true, stored: [] }, view, 0),
  ).toMatchObject({
    maps: [
      {
        name: "disk",
        exclusive: { holder: "", detached: [] },
        tree: { snapshots: [{ name: "one" }] },
        plan: { mirrors: 3, writeQuorum: 0 },
      },
      { name: "lone", exclusive: undefined, tree: undefined, plan: { mirrors: 1, writeQuorum: 0 } },
      {
        name: "pvc",
        claim: {
          name: "shop/db",
          origin: "empty",
          isNew: true,
          blankSnapshots: [],
          assignment: { attachment: "two", machine: "m2" },
          former: ["7692c3ad3540bb80"],
          fence: { epoch: 1, seq: 7 },
        },
      },
    ],
  });
  checkFormats([volumeService], snap);
  expect(() => checkFormats([{ ...volumeService, format: 3 }], snap)).toThrow("have format 4");
});

test("maps of format 5 open with their schedules, and stop a build that reads only format 4", async () => {
  await using undo = new AsyncDisposableStack();
  const { snap, view } = await openMaps("volume-maps-v5", undo);
  const [disk, plain] = allMaps(view) as [VolumeMap, VolumeMap];
  expect([disk.schedule, plain.schedule]).toEqual([{ everyMs: 21_600_000, keep: 28 }, undefined]);
  expect(disk.tree?.snapshots.map(({ name, id }) => [name.slice(0, 5), isScheduledId(id)])).toEqual(
    [
      ["auto-", true],
      ["auto-", false],
    ],
  );
  checkFormats([volumeService], snap);
  expect(() => checkFormats([{ ...volumeService, format: 4 }], snap)).toThrow("have format 5");
});
