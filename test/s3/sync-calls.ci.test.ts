/** The system calls that make chunk files durable on a real disk, as strace sees them. */
import { expect, test } from "bun:test";
import { readFileSync, realpathSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { canSyncFileSystem } from "../../src/engine/node/host/syncfs.ts";
import { chunkPath } from "../../src/engine/s3/chunks/storage/chunks.ts";
import { chunkIdOf } from "../../src/engine/s3/metadata/schema.ts";
import { emptyFolder } from "../cli/run-cairn.ts";

const hasStrace = Bun.which("strace") !== null;

/** Runs code that has `chunks` and `files`. Returns its calls after the start, as `call path`. */
async function callsOf(code: string): Promise<string[]> {
  await using folder = await emptyFolder();
  const [dir, log] = [realpathSync(folder.path), join(folder.path, "calls")];
  const script = `
    const { toPromise } = await import("${import.meta.dir}/../../src/engine/host/task.ts");
    const { openChunks } = await import("${import.meta.dir}/disk-chunks.ts");
    const opened = await openChunks("${dir}");
    const { chunks, files } = opened;
    ${code}
    await opened[Symbol.asyncDispose]();`;
  const traced = "trace=fsync,fdatasync,syncfs,rename,renameat,renameat2";
  const strace = ["strace", "-f", "-qq", "-y", "-z", "-o", log, "-e", traced];
  expect(await Bun.spawn([...strace, process.execPath, "-e", script]).exited).toBe(0);
  const found = readFileSync(log, "utf8").replaceAll(dir, "DIR");
  const calls = found.matchAll(/(fsync|fdatasync|syncfs|rename)\w*\(.*?(DIR[^>"]*)/g);
  const all = Array.from(calls, ([, call, path]) => `${call} ${path}`);
  return all.slice(all.findIndex((call) => call.includes("DIR/chunks")));
}

test.skipIf(!hasStrace)(
  "a chunk is synced, renamed, and then each folder with a new name is synced once (strace)",
  async () => {
    const ids = [chunkIdOf(1, 1), chunkIdOf(1, 2)] as const;
    const shardOf = (id: string): string => `fsync DIR/chunks/${chunkPath(id).slice(0, 5)}`;
    const sealing = (id: string, draft: number): string[] =>
      ["fdatasync", "rename"].map((call) => `${call} DIR/chunks/tmp/${id}.${draft}`);
    const calls = await callsOf(`for (const id of ${JSON.stringify([...ids, ids[0]])})
      await toPromise(chunks.stage(id).seal(0, new Uint8Array(100_000)));`);
    // The folders of one chunk are synced side by side.
    const next = (count: number): string[] => calls.splice(0, count);
    expect([next(2), next(4).sort(), next(2), next(2).sort(), next(2), next(1)]).toEqual([
      sealing(ids[0], 1),
      ["fsync DIR", "fsync DIR/chunks", "fsync DIR/chunks/v1", shardOf(ids[0])],
      sealing(ids[1], 2),
      ["fsync DIR/chunks/v1", shardOf(ids[1])],
      sealing(ids[0], 3),
      [shardOf(ids[0])],
    ]);
    expect(calls.filter((call) => call.includes("chunks"))).toEqual([]);
  },
);

test.skipIf(!hasStrace || !canSyncFileSystem(tmpdir()))(
  "a group of chunks is renamed between two syncs of the file system (strace)",
  async () => {
    const ids = [1, 2, 3, 4].map((at) => chunkIdOf(1, at));
    const calls = await callsOf(`files.canSyncAtOnce = () => true; // however busy the machine is
      const drafts = ${JSON.stringify(ids)}.map((id) => chunks.stage(id));
      chunks.deps.monotonicMs = () => 0;
      chunks.deps.timer = () => () => {};
      await Promise.all(drafts.map((draft) => toPromise(draft.seal(0, new Uint8Array(100_000)))));`);
    const flush = ["syncfs DIR/chunks", "fsync DIR/chunks"];
    const inChunks = calls.filter((call) => call.includes("chunks"));
    expect(inChunks.map((call) => call.replace(/^rename .*/, "rename"))).toEqual([
      ...flush,
      ...ids.map(() => "rename"),
      ...flush,
    ]);
  },
);

test.skipIf(!hasStrace || !canSyncFileSystem(tmpdir()))(
  "a sync of the whole file system ends with a flush of the drive (strace)",
  async () => {
    const calls = await callsOf(`const names = Array.from({ length: 100 }, (_, at) => "f" + at);
      for (const name of names) files.writeNow(name, 0, new Uint8Array(1));
      files.canSyncAtOnce = () => true;
      await toPromise(files.syncAll(names));`);
    expect(calls.slice(0, 2)).toEqual(["syncfs DIR/chunks", "fsync DIR/chunks"]);
  },
);

test.skipIf(!hasStrace)(
  "many files are synced one by one while other programs have much unwritten data (strace)",
  async () => {
    const calls = await callsOf(`const names = Array.from({ length: 64 }, (_, at) => "f" + at);
      for (const name of names) files.writeNow(name, 0, new Uint8Array(1));
      files.canSyncAtOnce = () => false;
      await toPromise(files.syncAll(names));`);
    const countOf = (name: string): number => calls.filter((call) => call.startsWith(name)).length;
    expect([countOf("syncfs"), countOf("fdatasync DIR/chunks/f")]).toEqual([0, 64]);
  },
);
