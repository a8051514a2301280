/** Changing the passphrase of a repository, also when the command is cut short or runs twice. */
import { expect, test } from "bun:test";
import { decryptMasterKey, KEY_FILE, newKeyFile } from "../../src/engine/backup/repository/keys.ts";
import { changePassphrase } from "../../src/engine/backup/repository/passphrase.ts";
import { BACKUP_FILES, Repository } from "../../src/engine/backup/repository/repository.ts";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { DirTarget } from "../../src/engine/client/target/dir-target.ts";
import type { StorageTarget } from "../../src/engine/client/target/target.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { faultOf, MemoryTarget, readBlobs, saveBlobs } from "./memory-target.ts";
import { SmallBucket, s3Error } from "./small-bucket.ts";
import { VolatileDisk } from "./volatile-disk.ts";

const CHEAP = { N: 16, r: 1, p: 1 };
/** Its passphrase is "words" and a space. */
const PADDED_KEY_FILE = `cairn backup 1
scrypt 16 1 1
salt 21b0de71da8f65aee6a6210866771eb2
key c38b82600ccf5ab39564388c882dbd5dc1c9feb63ada34c5f9525075bf75e7ac23355ce4a70e51e60f67728450d6a55aec5eb7fd9c641fa1d58dfe5b
sha256 545ea36b3faebbaf9f78d06ccc715df89bc0e4e16ab500ead75edefe57f9dde6
`;
const DATA = [Uint8Array.of(1, 2, 3)];

const change = (target: StorageTarget, old = "old", next = "new"): Promise<boolean> =>
  changePassphrase(target, async (isNew) => (isNew ? next : old), CHEAP);

async function filled<T extends StorageTarget>(target: T): Promise<T> {
  await target.write(KEY_FILE, [(await newKeyFile("old", CHEAP)).file]);
  await using repository = await Repository.open(target, "create", async () => "old");
  await saveBlobs(repository, DATA);
  return target;
}

/** The passphrases with which the backup can be read. */
async function opening(target: StorageTarget): Promise<string[]> {
  const found: string[] = [];
  for (const each of ["old", "new", "other"])
    await Repository.open(target, null, async () => each).then(
      async (repository) => {
        expect(await readBlobs(repository, 1)).toEqual(DATA);
        found.push(each);
      },
      (error: unknown) => expect(error).toMatchObject({ code: "BACKUP_PASSPHRASE" }),
    );
  return found;
}

test("white space around a passphrase is ignored, and one that was stored with it still opens", async () => {
  const { file } = await newKeyFile(" words\n", CHEAP);
  for (const given of ["words", "words "])
    expect(await decryptMasterKey("b", file, async () => given)).toHaveLength(32);
  const stored = utf8(PADDED_KEY_FILE);
  expect(await decryptMasterKey("b", stored, async () => "words ")).toHaveLength(32);
});

test("a wrong, unchanged or invalid passphrase, or a running backup, changes nothing", async () => {
  const target = await filled(new MemoryTarget());
  expect(await faultOf(change(target, "wrong"))).toStartWith("BACKUP_PASSPHRASE");
  expect(await faultOf(change(target, "old", "old"))).toStartWith("USAGE");
  expect(await faultOf(change(target, "old", "\ufffd"))).toStartWith("USAGE");
  expect(await faultOf(change(new MemoryTarget()))).toStartWith("NOT_FOUND");
  await using _running = await Repository.open(target, "create", async () => "old");
  expect(await faultOf(change(target))).toStartWith("BACKUP_LOCKED");
  expect(await opening(target)).toEqual(["old"]);
});

test("after a kill or a power cut at any step one passphrase opens, and a second run ends the change", async () => {
  // The simulated disk has no locks of the system.
  const on = (disk: VolatileDisk): StorageTarget =>
    Object.assign(
      new DirTarget({ name: "dir", path: "/mnt" }, BACKUP_FILES, { timeoutMs: 1 }, disk),
      { lock: async () => null },
    );
  const before = new VolatileDisk();
  await filled(on(before));
  const seen = new Set<string>();
  for (let steps = 0, isStopped = true; isStopped; steps++) {
    const disk = Object.assign(before.afterKill(), { stepsLeft: steps });
    const isFinished = (await faultOf(change(on(disk)))) === "ok";
    isStopped = disk.isStopped;
    for (const left of [
      disk.afterKill(),
      disk.afterPowerCut(() => false),
      disk.afterPowerCut(() => true),
    ]) {
      const found = (await opening(on(left))).join();
      expect(isFinished ? ["new"] : ["old", "new"]).toContain(found);
      seen.add(`${found} ${isFinished}`);
      expect(await change(on(left))).toBe(found === "old");
      expect(await opening(on(left.afterPowerCut(() => false)))).toEqual(["new"]);
    }
  }
  expect(seen).toEqual(new Set(["old false", "new false", "new true"]));
});

test("a change that another one has overtaken fails, and undoes nothing", async () => {
  const target = await filled(new MemoryTarget());
  const slow = changePassphrase(
    target,
    async (isNew) => (isNew ? change(target, "old", "other").then(() => "new") : "old"),
    CHEAP,
  );
  expect(await faultOf(slow)).toStartWith("BACKUP_LOCKED");
  expect(await opening(target)).toEqual(["other"]);
});

test("a paused change keeps others out of a directory, even once it is taken for dead", async () => {
  await using folder = await emptyFolder();
  const open = () => new DirTarget({ name: "dir", ...folder }, BACKUP_FILES, { timeoutMs: 1 });
  const [paused, other] = [await filled(open()), open()];
  let fault = "";
  paused.replace = async (...words) => {
    for await (const { path } of other.list("locks/"))
      if (path.startsWith("locks/create.")) await other.remove(path);
    fault = await faultOf(change(other, "old", "other"));
    return other.replace(...words);
  };
  await change(paused);
  expect(fault).toStartWith("BACKUP_LOCKED");
  expect(await opening(other)).toEqual(["new"]);
});

test("in a bucket a lost answer is no failure, a refused write is one, and old versions stay", async () => {
  for (const mode of ["plain", "versioned", "locked"] as const) {
    await using bucket = Object.assign(new SmallBucket(), { mode });
    const target = await filled(bucket.target());
    const answerPuts = (answer: (serve: () => Promise<Response>) => Promise<Response>): void => {
      bucket.intercept = ({ method }, path, serve) =>
        method === "PUT" && path === KEY_FILE ? answer(serve) : undefined;
    };
    const refusal = async () => s3Error(412, "PreconditionFailed");
    answerPuts(refusal);
    expect(await faultOf(change(target))).toStartWith("BACKUP_LOCKED");
    expect(await opening(target)).toEqual(["old"]);
    answerPuts(async (serve) => {
      await serve();
      answerPuts(refusal);
      return s3Error(500, "InternalError");
    });
    expect([await change(target), await change(target)]).toEqual([true, false]);
    expect(await opening(target)).toEqual(["new"]);
    expect(bucket.versions.get(KEY_FILE)).toHaveLength(mode === "plain" ? 1 : 2);
  }
});
