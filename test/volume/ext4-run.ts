/**
 * An ext4 file system on a volume, through nbdfuse and a loop device, while a mirror is killed.
 * It needs root, FUSE and a free loop device, so it is an experiment and not a test.
 */

import { createHash, randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdir, open, readFile } from "node:fs/promises";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { MIB } from "./raw-nbd.ts";
import { tool, VolumeCluster } from "./volume-cluster.ts";

const SIZE_BYTES = 256 * MIB;
const FILES_PER_PHASE = 100;

const digestOf = (bytes: Uint8Array): string => createHash("sha256").update(bytes).digest("hex");

/** Returns the path of a file that shows the export. `undo` takes it away again. */
export async function exportAsFile(
  undo: AsyncDisposableStack,
  dir: string,
  uri: string,
): Promise<string> {
  await mkdir(dir);
  const child = Bun.spawn(["nbdfuse", dir, uri], { stdin: "ignore" });
  undo.defer(async () => {
    if (child.exitCode === null)
      await eventually(() => Bun.spawnSync(["fusermount3", "-u", dir]).success, Boolean);
    await child.exited;
  });
  await eventually(() => existsSync(join(dir, "nbd")), Boolean);
  return join(dir, "nbd");
}

export async function mount(undo: AsyncDisposableStack, file: string, dir: string): Promise<void> {
  const device = (await tool("losetup", "--find", "--show", file)).trim();
  undo.defer(async () => void (await tool("losetup", "--detach", device)));
  await mkdir(dir, { recursive: true });
  await tool("mount", "-t", "ext4", device, dir);
  undo.defer(async () => void (await tool("umount", dir)));
}

/** Throws if a write fails, e2fsck finds anything, a file has changed or the mirrors differ. */
export async function runExt4(): Promise<string[]> {
  await using cluster = await VolumeCluster.open();
  const path = (...names: string[]): string => join(cluster.bench.folder, ...names);
  const digests = new Map<string, string>();
  const writeFiles = async (phase: string): Promise<void> => {
    for (let at = 0; at < FILES_PER_PHASE; at++) {
      const bytes = randomBytes(1 + Math.floor(Math.random() * 400_000));
      await using file = await open(path("mnt", `${phase}-${at}`), "w");
      await file.writeFile(bytes);
      await file.sync();
      digests.set(`${phase}-${at}`, digestOf(bytes));
    }
  };
  const { owner } = await cluster.create("fs", SIZE_BYTES, "abc");
  const victim = cluster.ids.findLast((id) => id !== owner)!;
  {
    await using undo = new AsyncDisposableStack();
    const file = await exportAsFile(undo, path("first"), cluster.uri(owner, "fs"));
    await tool("mkfs.ext4", "-q", "-F", file);
    await mount(undo, file, path("mnt"));
    await writeFiles("before");
    await Promise.all([writeFiles("kill"), Bun.sleep(100).then(() => cluster.kill(victim))]);
    await writeFiles("degraded");
    await Promise.all([writeFiles("resync"), cluster.start(victim)]);
  }
  await cluster.whole("fs");
  await using undo = new AsyncDisposableStack();
  const mirror = await exportAsFile(undo, path("mirror"), cluster.uri(victim, `fs@${victim}`));
  await tool("e2fsck", "-fn", mirror);
  const file = await exportAsFile(undo, path("second"), cluster.uri(victim, "fs"));
  const checked = await tool("e2fsck", "-fn", file);
  await mount(undo, file, path("mnt"));
  for (const [name, digest] of digests)
    if (digestOf(await readFile(path("mnt", name))) !== digest) throw new Error(`${name} changed`);
  const verified = await cluster.run("volume", "verify", "fs", "--deep");
  if (verified.status !== 0) throw new Error(verified.stdout + verified.stderr);
  return [
    `${digests.size} fsynced files are intact after kill -9 of mirror ${victim}`,
    `e2fsck -fn is clean on the volume and on that mirror:${checked.trimEnd().split(":").at(-1)}`,
    verified.stdout.trim(),
  ];
}
