/** The snapshots of volumes in backups: what is read, stored and restored. One node serves all tests. */
import { afterAll, beforeAll, beforeEach, expect, setDefaultTimeout, test } from "bun:test";
import { join } from "node:path";
import { compareVolume, DrillFindings } from "../../src/engine/backup/drill/compare.ts";
import { RepositoryKeys } from "../../src/engine/backup/repository/keys.ts";
import {
  encodeManifest,
  imagesOf,
  type Manifest,
  type SavedVolume,
} from "../../src/engine/backup/repository/manifest.ts";
import { Repository } from "../../src/engine/backup/repository/repository.ts";
import { restoreVolumeLive } from "../../src/engine/backup/restore/volume.ts";
import { saveRows } from "../../src/engine/backup/rows.ts";
import { BackupSource } from "../../src/engine/backup/source.ts";
import { beginVolumeBackup } from "../../src/engine/backup/volumes.ts";
import { resolveCluster } from "../../src/engine/client/cluster.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { eventually } from "../cluster/eventually.ts";
import { randomBytes } from "../s3/cluster.ts";
import { BLOCK, CMD, MIB } from "../volume/raw-nbd.ts";
import { PASSPHRASE, quickRepository } from "./backups.ts";
import { MemoryTarget } from "./memory-target.ts";
import { command, InnerCluster, quiet, TIMEOUT_MS } from "./model-cluster.ts";

setDefaultTimeout(120_000);
const folder = await emptyFolder();
const live = new InnerCluster(join(folder.path, "cluster"));
const keys = new RepositoryKeys(new Uint8Array(32));
const stored = await Repository.withKeys(new MemoryTarget(), keys, "create");
const blobs = await stored.openBlobs();

beforeAll(async () => {
  process.env["XDG_STATE_HOME"] = join(folder.path, "state");
  process.env["CAIRN_BACKUP_PASSPHRASE"] = PASSPHRASE;
  await createCluster(live.dir, { nodeCount: 1, knobs: {} });
  await live.start();
}, 120_000);
afterAll(async () => {
  await live.stop();
  await stored[Symbol.asyncDispose]();
  await folder[Symbol.asyncDispose]();
});

type Listed = {
  name: string;
  takenAt: string;
  sizeBytes: number;
  isScheduled: boolean;
  heldBytes: number;
};
const volume = <T>(line: string): Promise<T> => live.run<T>("volume", ...line.split(" "));
const snapshotsOf = (name: string): Promise<Listed[]> => volume(`snapshot list ${name}`);

// In this order a clone goes before its origin.
beforeEach(async () => {
  for (const { name } of (await volume<{ name: string }[]>("list")).sort((a, b) =>
    a.name.localeCompare(b.name),
  ))
    await volume(`delete ${name} --snapshots`);
}, 120_000);

async function write(name: string, first: number, count: number, isTrim = false): Promise<void> {
  using disk = await live.attach(name);
  if (isTrim) await disk.ask({ type: CMD.trim, offset: first * BLOCK, length: count * BLOCK });
  else await disk.write(first * BLOCK, randomBytes(count * BLOCK));
  await disk.flush();
  disk.wire.endWriting?.();
  await disk.closed;
}

/** A volume of 64 blocks of data, whose snapshots `s1` to `s3` and whose head each add 2 more. */
async function createWithHistory(name: string): Promise<void> {
  await volume(`create ${name} --size 2M`);
  await write(name, 0, 64);
  for (const number of [1, 2, 3]) {
    await volume(`snapshot create ${name} s${number}`);
    await write(name, 250 + 2 * number, 2);
  }
}

/** What a client sees of a volume and its snapshots. */
async function contentsOf(name: string): Promise<object[]> {
  const contents = [];
  for (const each of [...(await snapshotsOf(name)), null]) {
    using disk = await live.attach(each === null ? name : `${name}:${each.name}`);
    const hash = Bun.hash(await disk.read(0, disk.sizeBytes));
    contents.push({
      hash,
      name: each?.name,
      takenAt: each?.takenAt,
      isScheduled: each?.isScheduled,
    });
    disk.wire.endWriting?.();
    await disk.closed;
  }
  return contents;
}

async function save(name: string, before?: SavedVolume, meanwhile = async (): Promise<void> => {}) {
  const notes: string[] = [];
  const logLine = (text: string): void => void notes.push(text);
  await using source = await BackupSource.open({
    cluster: live.dir,
    timeoutMs: TIMEOUT_MS,
    logLine,
  });
  const { volumes } = await saveRows(source, blobs, () => quiet, quiet);
  const saveVolumes = await beginVolumeBackup(
    source,
    volumes.filter((map) => map.name === name),
  );
  await meanwhile();
  let readBlocks = 0;
  const progress = () => (bytes: number) => {
    readBlocks += bytes / BLOCK;
  };
  const [saved] = await saveVolumes(blobs, {
    previous: before ? [before] : [],
    recheck: null,
    progress,
    logLine,
  });
  return { saved: saved!, readBlocks, notes };
}

const storedBlocks = (saved: SavedVolume): number[] =>
  imagesOf(saved).map(({ layers }) => layers.reduce((sum, { bytes }) => sum + bytes / BLOCK, 0));

async function restore(saved: SavedVolume, name: string, advance: (bytes: number) => void = quiet) {
  const into = { cluster: await resolveCluster(live.dir), timeoutMs: TIMEOUT_MS, logLine: quiet };
  await restoreVolumeLive(blobs, { ...saved, name }, { ...into, progress: () => advance });
  return contentsOf(name);
}

test("snapshots return through trims, growth and rollbacks, and share their blocks as before", async () => {
  await createWithHistory("tree");
  await write("tree", 8, 8, true);
  await volume("resize tree --size 3M");
  await write("tree", 700, 1);
  await volume("snapshot create tree grown");
  await volume("rollback tree:s1");
  await write("tree", 0, 3);
  await volume("snapshot create tree branch");
  await volume("rollback tree:grown");
  await write("tree", 701, 1);
  const { saved, readBlocks } = await save("tree");
  expect([storedBlocks(saved), readBlocks]).toEqual([[64, 2, 2, 11, 3, 1], 83]);
  // Earlier releases keep the blobs that a stored manifest names in its volumes' layers.
  const { volumes } = JSON.parse(
    encodeManifest({ volumes: [saved] } as unknown as Manifest),
  ) as Manifest;
  expect(volumes.flatMap(({ layers }) => layers)).toEqual(
    expect.arrayContaining(imagesOf(saved).flatMap(({ layers }) => layers)),
  );
  expect(await restore(saved, "tree-2")).toEqual(await contentsOf("tree"));
  const held = async (name: string) => (await snapshotsOf(name)).map(({ heldBytes }) => heldBytes);
  const allocated = async (name: string) =>
    (await volume<{ allocatedBytes: number }>(`status ${name}`)).allocatedBytes;
  expect(await held("tree-2")).toEqual(await held("tree"));
  expect(await allocated("tree-2")).toBeLessThanOrEqual(await allocated("tree"));

  // The two branches have no snapshot in common any more.
  await volume("delete tree:s1");
  const later = await save("tree", saved);
  expect(await restore(later.saved, "tree-3")).toEqual(await contentsOf("tree"));
});

test("a later backup reads no saved snapshot again, also after those below it are deleted", async () => {
  await createWithHistory("rolling");
  const first = await save("rolling");
  await volume("snapshot create rolling s4");
  await write("rolling", 100, 1);
  await volume("delete rolling:s1");
  await volume("delete rolling:s3");
  const second = await save("rolling", first.saved);
  // Only s4 is read, as far as it differs from s2, and the volume.
  expect([storedBlocks(second.saved), second.readBlocks]).toEqual([[66, 4, 1], 5]);
  const third = await save("rolling", second.saved);
  expect(third.saved.snapshots).toEqual(second.saved.snapshots);
  expect(third.readBlocks).toBeLessThanOrEqual(1);
  expect(await restore(third.saved, "rolling-2")).toEqual(await contentsOf("rolling"));
});

test("saved snapshots are not trusted after another history, and a large change is found in the data", async () => {
  await createWithHistory("doubted");
  const { saved } = await save("doubted");
  const [s1, s2, s3] = saved.snapshots!;
  const snapshots = [s1!, { ...s2!, layers: s3!.layers }, s3!];
  await write("doubted", 4, 500, true);
  const later = await save("doubted", { ...saved, snapshots, mark: `${2 ** 49 + 1}.0.1.1` });
  // Of the trimmed blocks, only those that had data are stored.
  expect(storedBlocks(later.saved)).toEqual([64, 2, 2, 64]);
  expect(await restore(later.saved, "doubted-2")).toEqual(await contentsOf("doubted"));
});

test("a snapshot that is deleted or replaced during a backup is left out, as are temporary ones", async () => {
  await createWithHistory("busy");
  await volume("snapshot create busy csi-cloning.1");
  const [, , s3, , head] = await contentsOf("busy");
  const { saved, notes } = await save("busy", undefined, async () => {
    for (const line of ["delete busy:s1", "delete busy:s2", "snapshot create busy s2"])
      await volume(line);
  });
  expect(notes).toEqual(
    ["s1", "s2"].map(
      (name) => `the snapshot busy:${name} was deleted meanwhile, and is not in this backup`,
    ),
  );
  expect(await restore(saved, "busy-2")).toEqual([s3!, head!]);
});

test("a clone has its snapshots without its origin, and a scheduled snapshot stays the schedule's", async () => {
  await createWithHistory("origin");
  await volume("clone origin:s2 clone");
  await volume("snapshot create clone own");
  await write("clone", 1, 1);
  await volume("set clone --snapshot-schedule 1d:2");
  await eventually(
    () => snapshotsOf("clone"),
    ({ length }) => length === 2,
  );
  const { saved } = await save("clone");
  expect(storedBlocks(saved)).toEqual([66, 1, 0]);
  const restored = await restore(saved, "clone-2");
  expect(restored).toEqual(await contentsOf("clone"));
  expect(restored[1]).toMatchObject({ isScheduled: true });
});

test("a volume gets its schedule back, but a copy does not, since it would lose its old snapshots", async () => {
  await volume("create nightly --size 1M --snapshot-schedule 1d:1");
  const from = await quickRepository(join(folder.path, "nightly"));
  await live.run("backup", "create", "--to", from);
  await volume("delete nightly --yes");
  const only = ["backup", "restore", "--from", from, "--only", "volume:nightly"];
  await live.run(...only, "--reuse-name");
  await live.run(...only, "--as", "monday");
  const schedules = ["nightly", "monday"].map(async (name) =>
    JSON.stringify(await live.admin("GET", `/volumes/${name}`)).includes("1d:1"),
  );
  expect(await Promise.all(schedules)).toEqual([true, false]);
});

test("an interrupted restore goes on at its stage, and takes no write of another stage or rollback", async () => {
  await createWithHistory("stopped");
  const { saved } = await save("stopped");
  let writeCount = 0;
  const stop = (): void => {
    if (++writeCount === 3) throw new Error("stopped");
  };
  await expect(restore(saved, "stopped-2", stop)).rejects.toThrow("stopped");
  const post = (path: string, body: object) =>
    live.admin("POST", `/volumes/stopped-2/${path}`, JSON.stringify(body));
  const late = live.admin("PUT", "/volumes/stopped-2/data?offset=0&stage=1", "x".repeat(BLOCK));
  await expect(late).rejects.toThrow("has gone on");
  const end = { stage: 0, takenMs: 0, isScheduled: false, nextBase: "s1" };
  await expect(post("snapshots/s1/restore", end)).rejects.toThrow("has gone on");
  await expect(
    post("snapshots/s3/restore", { ...end, stage: 2, takenMs: 2 ** 53 - 1 }),
  ).rejects.toThrow("must be a time");
  await expect(post("snapshots/s1/rollback", {})).rejects.toThrow("has not finished");
  const deleting = live.admin("DELETE", "/volumes/stopped-2/snapshots/s1");
  await expect(deleting).rejects.toThrow("has not finished");
  let writtenBlocks = 0;
  const restored = await restore(saved, "stopped-2", (bytes) => {
    writtenBlocks += bytes / BLOCK;
  });
  expect(restored).toEqual(await contentsOf("stopped"));
  expect(writtenBlocks).toBe(4);
});

test("a prune keeps what only a snapshot has, and a drill finds a snapshot that differs", async () => {
  await createWithHistory("kept");
  await write("kept", 300, 64);
  await volume("snapshot create kept aside");
  await volume("rollback kept:s3");
  const from = await quickRepository(join(folder.path, "backups"));
  await live.run("backup", "create", "--to", from);
  expect(await live.run("backup", "create", "--to", from, "--full")).toMatchObject({
    checked: { wrongPieces: 0 },
  });
  await command("backup", "prune", "--from", from, "--keep", "1");
  await live.run("backup", "restore", "--from", from, "--only", "volume:kept", "--as", "kept-2");
  expect(await contentsOf("kept-2")).toEqual(await contentsOf("kept"));

  const { saved } = await save("kept");
  const [s1, s2, s3, aside] = saved.snapshots!;
  const differences = async (snapshots: SavedVolume["snapshots"]): Promise<string[]> => {
    const findings = new DrillFindings();
    const trial = {
      cluster: await resolveCluster(live.dir),
      timeoutMs: TIMEOUT_MS,
      logLine: quiet,
      progress: () => quiet,
    };
    await compareVolume(blobs, { ...saved, name: "kept-2", snapshots }, trial, findings);
    return findings.differences.map(({ text }) => text);
  };
  expect(await differences(saved.snapshots)).toEqual([]);
  expect(await differences([s1!, s2!, s3!, { ...aside!, layers: s2!.layers }])).toEqual([
    "kept-2:aside differs in the MiB from offset 0",
    `kept-2:aside differs in the MiB from offset ${MIB}`,
  ]);
  await volume("delete kept-2:aside");
  expect(await differences(saved.snapshots)).toEqual([
    "kept-2:aside is missing, or has another size",
  ]);
});
