/**
 * The experiment `volume-attach`: ext4 on `cairn volume attach` is written all the time, while each node is
 * restarted, then killed, then paused, and then all are away. It needs root, nbdfuse and a loop device.
 */
import { randomBytes } from "node:crypto";
import { open, readFile } from "node:fs/promises";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { attachTo } from "./attached.ts";
import { exportAsFile, mount } from "./ext4-run.ts";
import { MIB } from "./raw-nbd.ts";
import { tool, VolumeCluster } from "./volume-cluster.ts";

const FILE_COUNT = 300;
const FILES_BETWEEN = 20;
const WAIT_MS = 120_000;

/** Throws at an I/O error, if e2fsck finds anything, or if a synced file has changed. */
export async function runAttach(awayMs: number): Promise<string[]> {
  await using cluster = await VolumeCluster.open();
  const path = (...names: string[]): string => join(cluster.bench.folder, ...names);
  const hashes = new Map<string, bigint>();
  const pauses: string[] = [];
  await cluster.create("fs", 256 * MIB, "abc", { exclusive: true });
  let count = 0;
  {
    await using attached = await attachTo(cluster, "fs");
    await using undo = new AsyncDisposableStack();
    const file = await exportAsFile(undo, path("fuse"), attached.uri);
    await tool("mkfs.ext4", "-q", "-F", file);
    await mount(undo, file, path("mnt"));
    let [isOver, longestMs] = [false, 0];
    const writing = (async () => {
      for (; !isOver; count++) {
        const [name, startMs] = [`${count % FILE_COUNT}`, performance.now()];
        const bytes = randomBytes(1 + ((count * 7_919) % 400_000));
        await using written = await open(path("mnt", name), "w");
        await written.writeFile(bytes);
        await written.sync();
        hashes.set(name, Bun.hash.xxHash3(bytes));
        longestMs = Math.max(longestMs, performance.now() - startMs);
      }
    })();
    undo.defer(() => {
      isOver = true;
      return writing;
    });
    const advance = async (): Promise<void> => {
      const goal = count + FILES_BETWEEN;
      await Promise.race([writing, eventually(() => count >= goal, Boolean, WAIT_MS)]);
    };
    for (const signal of ["SIGTERM", "SIGKILL", "SIGSTOP"] as const) {
      const each: number[] = [];
      for (const id of cluster.ids) {
        await advance();
        await cluster.until("fs", ({ state }) => state === "ok");
        const pid = await cluster.pidOf(id);
        longestMs = 0;
        await cluster.signal(id, signal);
        await advance();
        each.push(Math.round(longestMs));
        if (signal === "SIGSTOP") process.kill(pid, "SIGCONT");
        else await cluster.start(id);
      }
      pauses.push(`the longest write and sync at a ${signal} of each node: ${each.join(", ")} ms`);
    }
    await cluster.kill(...cluster.ids);
    await Bun.sleep(awayMs);
    await cluster.startAll();
    await advance();
    pauses.push(`attach left its node ${attached.notes().match(/ leaves /g)?.length} times`);
  }
  await using undo = new AsyncDisposableStack();
  const file = await exportAsFile(undo, path("direct"), cluster.uri("a", "fs"));
  const checked = await tool("e2fsck", "-fn", file);
  await mount(undo, file, path("mnt"));
  for (const [name, hash] of hashes)
    if (Bun.hash.xxHash3(await readFile(path("mnt", name))) !== hash)
      throw new Error(`${name} changed`);
  return [
    `${count} files were written and synced without an error, also through ${awayMs / 1_000} s without any node`,
    ...pauses,
    `the last ${hashes.size} are right, and e2fsck -fn is clean:${checked.trimEnd().split(":").at(-1)}`,
  ];
}
