/** The experiments for snapshots on real nodes: ext4 in a snapshot, and what snapshots cost writers. */
import { randomBytes } from "node:crypto";
import { open, readFile } from "node:fs/promises";
import { join } from "node:path";
import { median } from "../../src/cmd/bench/statistics.ts";
import { exportAsFile, mount } from "./ext4-run.ts";
import { BLOCK, MIB } from "./raw-nbd.ts";
import { tool, VolumeCluster } from "./volume-cluster.ts";

const SIZE_BYTES = 256 * MIB;
const SNAPSHOTS = 10;

async function take(cluster: VolumeCluster, volume: string, name: string): Promise<void> {
  const url = `${cluster.admin("a")}/volumes/${volume}/snapshots`;
  const answer = await fetch(url, { method: "POST", body: JSON.stringify({ name }) });
  if (!answer.ok) throw new Error(await answer.text());
}

/** Throws unless each snapshot is a sound file system with every file that was synced before it. */
export async function runSnapshotExt4(): Promise<string[]> {
  await using cluster = await VolumeCluster.open();
  const path = (...names: string[]): string => join(cluster.bench.folder, ...names);
  await cluster.create("fs", SIZE_BYTES, "abc");
  const synced = new Map<string, Buffer>();
  const before: string[][] = [];
  {
    await using undo = new AsyncDisposableStack();
    const file = await exportAsFile(undo, path("live"), cluster.uri("b", "fs"));
    await tool("mkfs.ext4", "-q", "-F", file);
    await mount(undo, file, path("mnt"));
    const writers = [1, 2, 3, 4].map(async (writer) => {
      for (let at = 0; before.length < SNAPSHOTS; at++) {
        const bytes = randomBytes(1 + Math.floor(Math.random() * 40_000));
        await using written = await open(path("mnt", `${writer}-${at}`), "w");
        await written.writeFile(bytes);
        await written.sync();
        synced.set(`${writer}-${at}`, bytes);
      }
    });
    for (let at = 0; at < SNAPSHOTS; at++) {
      await Bun.sleep(300);
      const names = [...synced.keys()];
      await take(cluster, "fs", `s${at}`);
      before.push(names);
    }
    await Promise.all(writers);
  }
  let replayed = 0;
  for (const [at, names] of before.entries()) {
    await using undo = new AsyncDisposableStack();
    await cluster.run("volume", "clone", `fs:s${at}`, `c${at}`);
    const file = await exportAsFile(undo, path(`clone${at}`), cluster.uri("c", `c${at}`));
    if ((await tool("e2fsck", "-p", "-E", "journal_only", file)).includes("recovering")) replayed++;
    await tool("e2fsck", "-fn", file);
    await mount(undo, file, path("mnt"));
    for (const name of names)
      if (!(await readFile(path("mnt", name))).equals(synced.get(name)!))
        throw new Error(`${name} has changed in s${at}`);
  }
  return [
    `${SNAPSHOTS} snapshots under fsync load pass e2fsck -fn; ${replayed} had a journal to replay`,
    `they have all of the ${before.map(({ length }) => length).join(", ")} files that were synced before`,
  ];
}

/** The longest write while `work` runs, in ms. */
async function longestWrite(cluster: VolumeCluster, name: string, work: () => Promise<unknown>) {
  using client = await cluster.attach("b", name);
  const block = randomBytes(BLOCK);
  await client.write(0, block);
  let [longestMs, isOver] = [0, false];
  const ended = work().finally(() => {
    isOver = true;
  });
  while (!isOver) {
    const startMs = performance.now();
    await client.write(BLOCK * Math.floor((Math.random() * SIZE_BYTES) / BLOCK), block);
    longestMs = Math.max(longestMs, performance.now() - startMs);
  }
  await ended;
  return Math.round(longestMs);
}

export async function runSnapshotSpeed(rounds: number): Promise<string[]> {
  await using cluster = await VolumeCluster.open();
  const fio = async (name: string, job: string): Promise<number> => {
    const fixed = [
      "--name=x",
      "--ioengine=nbd",
      `--uri=${cluster.uri("a", name)}`,
      "--end_fsync=1",
    ];
    const text = await tool(
      "fio",
      ...fixed,
      `--size=${SIZE_BYTES}`,
      "--output-format=json",
      ...job.split(" "),
    );
    const { read, write } = JSON.parse(text.slice(text.indexOf("{"))).jobs[0];
    return Math.round(Math.max(read.iops, write.iops));
  };
  const pauses: Record<string, number[]> = { none: [], ten: [] };
  for (const name of ["none", "ten"]) {
    await cluster.create(name, SIZE_BYTES, "abc");
    await fio(name, "--rw=write --bs=128k --iodepth=8");
    for (let at = 0; at < SNAPSHOTS; at++) {
      const work = () =>
        Promise.all([Bun.sleep(300), name === "ten" && take(cluster, name, `s${at}`)]);
      pauses[name]!.push(await longestWrite(cluster, name, work));
    }
  }
  const says = Object.entries(pauses).map(
    ([name, found]) =>
      `longest write ${name === "ten" ? "around a snapshot" : "in as long without one"}: median ${median(found)} ms, at most ${Math.max(...found)}`,
  );
  for (const job of ["randread --iodepth=32", "randwrite --iodepth=1", "randwrite --iodepth=32"]) {
    const rates: Record<string, number[]> = { none: [], ten: [] };
    for (let round = 0; round < rounds; round++)
      for (const [name, found] of Object.entries(rates))
        found.push(
          await fio(name, `--rw=${job} --bs=4k --time_based --runtime=2 --randseed=${round}`),
        );
    const [none, ten] = [median(rates["none"]!), median(rates["ten"]!)];
    says.push(
      `4 KiB ${job}: ${none}/s, and ${ten}/s with ten snapshots (${Math.round((100 * ten) / none)} %)`,
    );
  }
  return says;
}
