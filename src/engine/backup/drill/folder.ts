/**
 * The private folder of a drill. It holds the cluster's secrets, so it never outlasts the next drill.
 */
import { existsSync } from "node:fs";
import { lstat, mkdtemp, readdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { isLocked, lockFile } from "../../os/lock.ts";
import { makeDurableFolder } from "../../os/make-folder.ts";

const NAME_START = "cairn-drill-";
/** The file that marks a folder as a drill's. It is written once the lock is held. */
const MARK_FILE = "made-by-a-drill";
const LOCK_FILE = "lock.drill";
const CLUSTER_FOLDER = "cluster";

export type DrillFolder = AsyncDisposable & { readonly clusterDir: string };

/** Deletes the folders that killed drills have left in `parent`, and makes a new one. Disposing deletes that. */
export async function openDrillFolder(
  parent: string,
  logLine: (text: string) => void,
): Promise<DrillFolder> {
  await makeDurableFolder(parent, 0o700);
  for (const name of await readdir(parent)) {
    const path = join(parent, name);
    if (!name.startsWith(NAME_START) || !(await isAbandoned(path))) continue;
    logLine(`deleting ${path}, which an interrupted drill has left`);
    await deleteFolder(path);
  }
  await using closers = new AsyncDisposableStack();
  const path = closers.adopt(await mkdtemp(join(parent, NAME_START)), deleteFolder);
  const lock = await lockFile(join(path, LOCK_FILE), { busy: "NODE_RUNNING" });
  await writeFile(join(path, MARK_FILE), "");
  const kept = closers.move();
  return {
    clusterDir: join(path, CLUSTER_FOLDER),
    [Symbol.asyncDispose]: () => kept.disposeAsync().finally(() => lock.release()),
  };
}

async function isAbandoned(path: string): Promise<boolean> {
  const found = await lstat(path).catch(() => null);
  const isOwn = found?.isDirectory() === true && found.uid === process.geteuid?.();
  return isOwn && existsSync(join(path, MARK_FILE)) && !(await isLocked(join(path, LOCK_FILE)));
}

/** The mark goes last, so that the next drill finishes an interrupted deletion. */
async function deleteFolder(path: string): Promise<void> {
  await rm(join(path, CLUSTER_FOLDER), { recursive: true, force: true });
  await rm(path, { recursive: true, force: true });
}
