/** Backups in a directory, on a simulated disk that loses what was not synced. */
import { expect, test } from "bun:test";
import { KEY_FILE, RepositoryKeys } from "../../src/engine/backup/repository/keys.ts";
import { BACKUP_FILES, Repository } from "../../src/engine/backup/repository/repository.ts";
import { verifyRepository } from "../../src/engine/backup/repository/verify.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { DirTarget } from "../../src/engine/client/target/dir-target.ts";
import { randomBytes } from "../s3/cluster.ts";
import { pruneAllBut, pruneThese, readBlobs, saveBlobs } from "./memory-target.ts";
import { VolatileDisk } from "./volatile-disk.ts";

const keys = new RepositoryKeys(new Uint8Array(32));
const targetOn = (disk: VolatileDisk): DirTarget =>
  new DirTarget({ name: "dir", path: "/mnt/new/backups" }, BACKUP_FILES, { timeoutMs: 1 }, disk);
const blobsOf = (count: number): Uint8Array[] =>
  Array.from({ length: count }, () => randomBytes(200));

const FIRST = blobsOf(6);
/** Backups from the third on need a part of the first, so a prune rewrites its pack. */
const LATER = [...FIRST.slice(0, 2), ...blobsOf(1)];
const CONTENTS = [FIRST, blobsOf(1), LATER];

/** A disk may write the names of one folder before those of another. */
const CUTS: readonly ((folder: string) => boolean)[] = [
  () => false,
  () => true,
  (folder) => folder.includes("/packs"),
  (folder) => !folder.includes("/packs"),
];

type Command = (disk: VolatileDisk) => Promise<void>;

const creating =
  (data: readonly Uint8Array[]): Command =>
  async (disk) => {
    await using repository = await Repository.withKeys(targetOn(disk), keys, "create");
    await saveBlobs(repository, data);
  };

const pruning: Command = async (disk) => {
  await using repository = await Repository.withKeys(targetOn(disk), keys, "prune");
  await pruneAllBut(repository, 1);
};

async function diskWith(contents: readonly Uint8Array[][]): Promise<VolatileDisk> {
  const disk = new VolatileDisk();
  for (const data of contents) await creating(data)(disk);
  return disk;
}

/** The disk after each step of the command, and whether the command reported success. */
async function* stopped(before: VolatileDisk, command: Command) {
  for (let steps = 0; ; steps++) {
    const disk = Object.assign(before.afterKill(), { stepsLeft: steps });
    const isFinished = await command(disk).then(
      () => true,
      (error: unknown) =>
        error instanceof EngineError && disk.isStopped ? false : Promise.reject(error),
    );
    yield { disk, isFinished };
    if (disk.isStopped) continue;
    expect(steps).toBeGreaterThan(15);
    return;
  }
}

/** Every backup that is listed must be whole. Returns their numbers. */
async function wholeBackups(
  disk: VolatileDisk,
  contents: readonly Uint8Array[][],
): Promise<readonly number[]> {
  const repository = await Repository.withKeys(targetOn(disk), keys, null);
  expect((await verifyRepository(repository, () => () => {})).faults).toEqual([]);
  for (const number of repository.numbers)
    expect(await readBlobs(repository, number)).toEqual(contents[number - 1] ?? contents.at(-1)!);
  return repository.numbers;
}

test("a power cut at any step of a backup loses no finished backup, and the next one succeeds", async () => {
  for (const contents of [[FIRST], CONTENTS]) {
    const create = creating(contents.at(-1)!);
    for await (const { disk, isFinished } of stopped(await diskWith(contents.slice(0, -1)), create))
      for (const keepsNames of CUTS) {
        const left = disk.afterPowerCut(keepsNames);
        const { length } = await wholeBackups(left, contents);
        expect(length).toBeGreaterThanOrEqual(contents.length - (isFinished ? 0 : 1));
        await create(left);
        expect(await wholeBackups(left, contents)).toHaveLength(length + 1);
      }
  }
});

test("a power cut at any step of a prune harms no backup that is listed, and the next one succeeds", async () => {
  for await (const { disk, isFinished } of stopped(await diskWith(CONTENTS), pruning))
    for (const keepsNames of CUTS) {
      const left = disk.afterPowerCut(keepsNames);
      const numbers = await wholeBackups(left, CONTENTS);
      expect(isFinished ? numbers : numbers.slice(-1)).toEqual([3]);
      await pruning(left);
      expect(await wholeBackups(left, CONTENTS)).toEqual([3]);
    }
});

test("a power cut in a prune from between two backups leaves no gap that counts as damage", async () => {
  const thinning: Command = async (disk) => {
    await using repository = await Repository.withKeys(targetOn(disk), keys, "prune");
    await pruneThese(repository, [2, 3]);
  };
  for await (const { disk } of stopped(await diskWith([...CONTENTS, LATER]), thinning)) {
    const numbers = await wholeBackups(
      disk.afterPowerCut(() => false),
      CONTENTS,
    );
    expect([numbers[0], numbers.at(-1)]).toEqual([1, 4]);
  }
});

test("a file system that cannot sync a directory is used with one warning, and a failed sync is an error", async () => {
  const disk = new VolatileDisk();
  const notes: string[] = [];
  const targetOptions = { timeoutMs: 1, logLine: (text: string) => notes.push(text) };
  const target = new DirTarget({ name: "dir", path: "/mnt" }, BACKUP_FILES, targetOptions, disk);
  disk.folderSyncError = "EINVAL";
  await saveBlobs(await Repository.withKeys(target, keys, "create"), FIRST);
  expect(await readBlobs(await Repository.withKeys(target, keys, null), 1)).toEqual(FIRST);
  expect(notes).toEqual([expect.stringContaining("dir cannot sync a directory")]);
  disk.folderSyncError = "EIO";
  await expect(target.write("file", [])).rejects.toMatchObject({ code: "FAILED" });
});

test("a command that builds on the files of a killed one survives a power cut", async () => {
  for (const [before, command] of [
    [[], creating(FIRST)],
    [CONTENTS, pruning],
  ] as const) {
    const contents = before.length === 0 ? [FIRST] : CONTENTS;
    for await (const { disk } of stopped(await diskWith(before), command)) {
      const next = disk.afterKill();
      await command(next);
      const numbers = await wholeBackups(next, contents);
      expect(
        await wholeBackups(
          next.afterPowerCut(() => false),
          contents,
        ),
      ).toEqual(numbers);
    }
  }
});

test("a file in new folders survives a power cut as soon as it is written", async () => {
  const disk = new VolatileDisk();
  await targetOn(disk).write(KEY_FILE, FIRST.slice(0, 1));
  expect(await targetOn(disk.afterPowerCut(() => false)).read(KEY_FILE)).toEqual(FIRST[0]!);
});
