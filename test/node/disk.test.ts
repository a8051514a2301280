/** The real disk behind the effects: one batch, then files in order, each durable (base/effects.ts duties 3, 4, 5, 9). */
import { afterAll, expect, test } from "bun:test";
import {
  appendFileSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { FileChange } from "../../src/engine/base/effects.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import { type FileCalls, fileCalls } from "../../src/engine/node/store/file-changes.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { put } from "../contract/store.ts";

const folders: string[] = [];
const folder = (): string => {
  const path = mkdtempSync(join(tmpdir(), "cairn-disk-"));
  folders.push(path);
  return path;
};
afterAll(() => {
  for (const path of folders) rmSync(path, { recursive: true, force: true });
});

const append = (file: string, at: number, text: string): FileChange => ({
  change: "append",
  file,
  at,
  bytes: utf8(text),
});
const replace = (file: string, text: string): FileChange => ({
  change: "replace",
  file,
  bytes: utf8(text),
});
const rename = (file: string, to: string): FileChange => ({ change: "rename", file, to });
const text = (dir: string, file: string): string | null =>
  existsSync(join(dir, file)) ? readFileSync(join(dir, file), "utf8") : null;

/** The real calls, each told to `see` before it is made; what `see` throws is what the system answers. */
function watched(see: (call: string) => void): FileCalls {
  const names = new Map<number, string>();
  const of = (file: { fd: number }): string => names.get(file.fd) ?? "?";
  return {
    async open(path, flags, mode) {
      see(`open ${flags} ${basename(path)}`);
      const file = await fileCalls.open(path, flags, mode);
      names.set(file.fd, basename(path));
      return file;
    },
    async write(file, bytes, at) {
      see(`write ${of(file)} ${bytes.length} at ${at}`);
      await fileCalls.write(file, bytes, at);
    },
    async truncate(file, length) {
      see(`truncate ${of(file)} ${length}`);
      await fileCalls.truncate(file, length);
    },
    async datasync(file) {
      see(`datasync ${of(file)}`);
      await fileCalls.datasync(file);
    },
    async sync(file) {
      see(`sync ${of(file)}`);
      await fileCalls.sync(file);
    },
    async syncFolder(path) {
      see(`open r ${basename(path)}`);
      see(`sync ${basename(path)}`);
      await fileCalls.syncFolder(path);
    },
    async rename(from, to) {
      see(`rename ${basename(from)} ${basename(to)}`);
      await fileCalls.rename(from, to);
    },
  };
}

const systemError = (code: string): Error =>
  Object.assign(new Error(`${code}: injected`), { code });

test("a write is seen whole by the next snapshot, and by the next process", async () => {
  const dir = folder();
  const disk = await openDisk(dir);
  await disk.write({
    db: "local",
    batch: [put("k", "v")],
    wroteAt: 4,
    files: [append("merge/queue.a", 0, "one\n"), replace("merge/currentsize", "5\n")],
  });
  const check = (other: typeof disk): void => {
    using snap = other.snapshot();
    expect(snap.get("local", utf8("k"))).toEqual(utf8("v"));
    expect(snap.get("replicated", utf8("k"))).toBeUndefined();
    expect([...snap.range("local", utf8("a"), utf8("z"))]).toEqual([[utf8("k"), utf8("v")]]);
    expect(readdirSync(join(dir, "merge")).sort()).toEqual(["currentsize", "queue.a"]);
    expect([
      snap.fileSize("merge/queue.a"),
      snap.fileSize("merge/none"),
      snap.fileSize("none/none"),
    ]).toEqual([4, null, null]);
    expect(snap.fileRead("merge/queue.a", 1, 3)).toEqual(utf8("ne"));
    expect(snap.fileRead("merge/queue.a", 2, 99)).toEqual(utf8("e\n"));
    expect(snap.fileRead("merge/queue.a", 9, 99)).toEqual(new Uint8Array());
    expect(snap.fileRead("merge/none", 0, 9)).toBeNull();
  };
  check(disk);
  await disk.close();
  const again = await openDisk(dir, { create: false });
  check(again);
  await again.close();
});

test("the batch comes before the files, and the files come in the order listed", async () => {
  const dir = folder();
  const calls: string[] = [];
  const disk = await openDisk(dir, {
    calls: watched((call) => {
      using snap = disk.snapshot();
      if (calls.length === 0) expect(snap.get("log", utf8("k"))).toEqual(utf8("v"));
      calls.push(call);
    }),
  });
  const files = [
    append("merge/q", 0, "line\n"),
    replace("merge/size", "1"),
    append("merge/q", 5, "x"),
    rename("merge/size", "old"),
  ];
  await disk.write({ db: "log", batch: [put("k", "v")], files });
  const node = basename(dir);
  expect(calls).toEqual([
    ...[
      "open r+ q",
      "open r merge",
      "sync merge",
      `open r ${node}`,
      `sync ${node}`,
      "open wx+ q",
      "open r merge",
      "sync merge",
      "write q 5 at 0",
      "datasync q",
    ],
    ...[
      "open w .size.tmp",
      "write .size.tmp 1 at 0",
      "sync .size.tmp",
      "rename .size.tmp size",
      "open r merge",
      "sync merge",
    ],
    ...["open r+ q", "write q 1 at 5", "datasync q"],
    ...["rename size old", "open r merge", "sync merge", `open r ${node}`, `sync ${node}`],
  ]);
  expect([text(dir, "merge/q"), text(dir, "merge/size"), text(dir, "old")]).toEqual([
    "line\nx",
    null,
    "1",
  ]);
  await disk.close();
});

test("an append cuts a torn tail, and refuses a file that has become shorter", async () => {
  const dir = folder();
  const disk = await openDisk(dir);
  await disk.write({ db: "log", batch: [], files: [append("q", 0, "whole\n")] });
  appendFileSync(join(dir, "q"), "torn and very lo");
  await disk.write({ db: "log", batch: [], files: [append("q", 6, "next\n")] });
  expect(text(dir, "q")).toBe("whole\nnext\n");
  await expect(
    disk.write({ db: "log", batch: [], files: [append("q", 12, "gap")] }),
  ).rejects.toMatchObject({ code: "STORE_SYNC_FAILED" });
  await disk.close();
});

test("paths that leave the folder or enter a store are refused before anything is written", async () => {
  const dir = folder();
  const disk = await openDisk(dir);
  using snap = disk.snapshot();
  for (const file of [
    "../x",
    "/etc/x",
    "merge/../../x",
    "",
    "merge//x",
    "./x",
    "store/data.mdb",
    "identity",
    "a\0b",
  ]) {
    await expect(
      disk.write({
        db: "log",
        batch: [put("k", "v")],
        files: [replace("ok", "1"), replace(file, "x")],
      }),
    ).rejects.toThrow("stays inside");
    expect(() => snap.fileRead(file, 0, 1)).toThrow("stays inside");
  }
  await expect(
    disk.write({ db: "log", batch: [], files: [replace("ok", "1"), rename("ok", "../x")] }),
  ).rejects.toThrow("stays inside");
  expect(snap.get("log", utf8("k"))).toBeUndefined();
  expect(text(dir, "ok")).toBeNull();
  await disk.close();
});

test("`small` is opened when first used, and read as empty before", async () => {
  const dir = folder();
  const disk = await openDisk(dir);
  {
    using snap = disk.snapshot();
    expect(snap.get("small", utf8("k"))).toBeUndefined();
    expect([...snap.range("small", utf8("a"), utf8("z"))]).toEqual([]);
  }
  expect(existsSync(join(dir, "small"))).toBe(false);
  await disk.write({ db: "small", batch: [put("k", "v")] });
  using snap = disk.snapshot();
  expect(snap.get("small", utf8("k"))).toEqual(utf8("v"));
  expect(Object.keys(disk.environmentStat()).sort()).toEqual(["log", "small", "store"]);
  expect(disk.freeBytes()).toBeGreaterThan(0);
  await disk.close();
});

test("a read that outlasts the disk is refused, and breaks no invariant", async () => {
  const disk = await openDisk(folder());
  await disk.close();
  expect(() => disk.snapshot()).toThrow(expect.objectContaining({ code: "NOT_READY" }));
});

test("a folder without a store is NOT_FOUND unless one is to be created", async () => {
  await expect(openDisk(folder(), { create: false })).rejects.toMatchObject({ code: "NOT_FOUND" });
});

/** One write with all three changes, on a folder that holds their first versions. */
async function faultRun(failing: number, code: string, batch: boolean) {
  const dir = folder();
  let armed = false;
  let count = 0;
  const disk = await openDisk(dir, {
    calls: watched(() => {
      if (armed && ++count === failing) throw systemError(code);
    }),
  });
  await disk.write({
    db: "local",
    batch: [],
    files: [append("m/q", 0, "one\n"), replace("m/r", "old"), replace("m/s", "side")],
  });
  armed = true;
  const files = [append("m/q", 4, "two\n"), replace("m/r", "new"), rename("m/s", "m/t")];
  const outcome = await disk
    .write({ db: "local", batch: batch ? [put("k", "v")] : [], files })
    .then(
      () => null,
      (error: unknown) => error,
    );
  armed = false;
  return { dir, disk, outcome };
}

test("the n-th system call fails with EIO: the disk is dead, and each file is old or new", async () => {
  let failing = 1;
  for (; ; failing++) {
    const { dir, disk, outcome } = await faultRun(failing, "EIO", true);
    const seen = [
      text(dir, "m/r"),
      text(dir, "m/s") ?? text(dir, "m/t"),
      text(dir, "m/q")?.slice(0, 4),
    ];
    expect(["old", "new"]).toContain(seen[0] as string);
    expect(seen.slice(1)).toEqual(["side", "one\n"]);
    if (outcome === null) break;
    expect(outcome).toMatchObject({ code: "STORE_SYNC_FAILED" });
    await expect(disk.write({ db: "local", batch: [put("later", "v")] })).rejects.toMatchObject({
      code: "STORE_SYNC_FAILED",
    });
    await expect(
      disk.write({ db: "log", batch: [], files: [replace("m/r", "later")] }),
    ).rejects.toMatchObject({ code: "STORE_SYNC_FAILED" });
    using snap = disk.snapshot();
    expect(snap.get("local", utf8("k"))).toEqual(utf8("v")); // the batch was stored before
    expect(snap.get("local", utf8("later"))).toBeUndefined();
    await disk.close();
  }
  expect(failing).toBeGreaterThan(8);
});

test("the n-th system call fails with ENOSPC: a write of files alone is STORE_FULL and can be retried", async () => {
  let failing = 1;
  for (; ; failing++) {
    const { dir, disk, outcome } = await faultRun(failing, "ENOSPC", false);
    if (outcome === null) break;
    expect(outcome).toMatchObject({ code: "STORE_FULL" });
    expect(
      readdirSync(join(dir, "m")).filter((name) => name.endsWith(".tmp") && failing < 6),
    ).toEqual([]);
    await disk.write({
      db: "local",
      batch: [],
      files: [append("m/q", 4, "two\n"), replace("m/r", "new")],
    });
    expect([text(dir, "m/q"), text(dir, "m/r")]).toEqual(["one\ntwo\n", "new"]);
    await disk.close();
  }
  expect(failing).toBeGreaterThan(8);
});

test("a first append that finds no room leaves an empty file, whose name is durable before it has bytes", async () => {
  for (const failing of ["open r ", "write", "datasync"]) {
    const dir = folder();
    const calls: string[] = [];
    let isFull = true;
    const disk = await openDisk(dir, {
      calls: watched((call) => {
        if (isFull && call.startsWith(failing)) throw systemError("ENOSPC");
        calls.push(call);
      }),
    });
    const write = (): Promise<void> =>
      disk.write({ db: "log", batch: [], files: [append("q", 0, "line\n")] });
    await expect(write()).rejects.toMatchObject({ code: "STORE_FULL" });
    expect(text(dir, "q")).toBe("");
    isFull = false;
    calls.length = 0;
    await write();
    const node = basename(dir);
    expect(calls).toEqual([
      "open r+ q",
      `open r ${node}`,
      `sync ${node}`,
      "write q 5 at 0",
      "datasync q",
    ]);
    await disk.close();
  }
});

test("without room for both batch and files, neither is stored and the node goes on", async () => {
  const disk = await openDisk(folder());
  const bytes = { length: 2 ** 52 } as Uint8Array; // nobody has so much
  const both = disk.write({
    db: "small",
    batch: [put("k", "v")],
    files: [{ change: "replace", file: "f", bytes }],
  });
  await expect(both).rejects.toMatchObject({ code: "STORE_FULL" });
  {
    using snap = disk.snapshot();
    expect(snap.get("small", utf8("k"))).toBeUndefined();
  }
  await disk.write({ db: "small", batch: [put("k", "v")] });
  await disk.close();
});

test("a stored batch whose file finds no space is fatal, because `full` would mean that nothing was stored", async () => {
  const { disk, outcome } = await faultRun(2, "ENOSPC", true);
  expect(outcome).toMatchObject({ code: "STORE_SYNC_FAILED" });
  await disk.close();
});

test("a batch that is copied over several turns is stored whole, and before the next", async () => {
  const disk = await openDisk(folder());
  const batch = Array.from({ length: 7 }, (_, at) => ({
    op: "put" as const,
    key: Uint8Array.of(1, at),
    value: new Uint8Array(1_000_000).fill(at + 1),
  }));
  const later = { op: "put", key: Uint8Array.of(1, 6), value: utf8("later") } as const;
  await Promise.all([disk.write({ db: "log", batch }), disk.write({ db: "log", batch: [later] })]);
  {
    using snap = disk.snapshot();
    for (const { key, value } of [...batch.slice(0, 6), later])
      expect(Buffer.compare(snap.get("log", key) ?? utf8(""), value)).toBe(0);
  }
  await disk.close();
});

test("a trim reads only the versions at its ends", async () => {
  const dir = folder();
  const keyOf = replicatedKeys.version;
  const textOf = (version: number): string => `the batch of version ${version};`.repeat(1_000);
  const written = await openDisk(dir);
  const batch = [1, 2, 3, 4].map((version) => ({
    op: "put" as const,
    key: keyOf(version),
    value: utf8(textOf(version)),
  }));
  await written.write({ db: "replicated", batch });
  await written.close();
  const path = join(dir, "store", "data.mdb");
  const file = readFileSync(path);
  file[file.indexOf(textOf(2))] = 0;
  writeFileSync(path, file);
  const disk = await openDisk(dir);
  const trim = (...versions: number[]): Promise<void> =>
    disk.write({
      db: "replicated",
      batch: versions.map((version) => ({ op: "del", key: keyOf(version) })),
    });
  await expect(trim(1, 2)).rejects.toMatchObject({ code: "STORE_CORRUPT" });
  await trim(1, 2, 3);
  await disk.close();
});

test("a trim does not pass over a version in its middle whose key is damaged", async () => {
  const dir = folder();
  const keys = [10, 20, 30].map(replicatedKeys.version);
  const written = await openDisk(dir);
  const value = utf8("a batch");
  await written.write({ db: "replicated", batch: keys.map((key) => ({ op: "put", key, value })) });
  await written.close();
  const path = join(dir, "store", "data.mdb");
  const file = readFileSync(path);
  file.set(replicatedKeys.version(21), file.indexOf(keys[1]));
  writeFileSync(path, file);
  const disk = await openDisk(dir);
  await expect(
    disk.write({ db: "replicated", batch: keys.map((key) => ({ op: "del", key })) }),
  ).rejects.toMatchObject({ code: "STORE_CORRUPT" });
  await disk.close();
});
