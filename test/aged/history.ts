/**
 * Gives a cluster of three real nodes the history of years within a minute or two. It is a program, which
 * `fixture.ts` runs in a mount namespace, since it resizes the file system that the nodes share.
 */
import { mkdirSync, statfsSync } from "node:fs";
import { encodeBundle } from "../../src/engine/log/format/entry.ts";
import { ANCESTORS_MAX } from "../../src/engine/volume/layers/operator.ts";
import { eventually } from "../cluster/eventually.ts";
import { must } from "../cluster/members.ts";
import { NodeClients } from "../cluster/service-load.ts";
import { Client, prefix } from "../kv/etcd/client.ts";
import { UpBench } from "../node/up-bench.ts";
import { BlockLoad } from "../volume/block-load.ts";
import { BLOCK, MIB } from "../volume/raw-nbd.ts";
import { tool, VolumeCluster } from "../volume/volume-cluster.ts";

/** What remains of the history, for a drill to read. */
export const AGED = {
  bucket: "aged",
  /** The last clone of the chain. Its content is that of a new `BlockLoad`, and every ancestor has a part of it. */
  volume: `clone${ANCESTORS_MAX}`,
  volumeBytes: 4 * MIB,
  keyCount: 1_000,
  objectCount: 30,
};
export const agedObject = (number: number): Buffer =>
  Buffer.alloc([1_000, 20_000, MIB][number % 3]!, `object ${number} `);

/** The amounts at the scale 1. */
const FULL_SIZE = { revisions: 200_000, objectRounds: 30, snapshots: 100, entries: 50_000 };
/** The space for new data while the disk is small, beyond the 64 MiB that S3 leaves free. */
const ROOM_MIB = 64 + 96;
const GIVE_UP_MS = 120_000;

/** Runs `work` for each number below `count`, with several clients that are spread over the nodes. */
async function inParallel(
  cluster: VolumeCluster,
  { count, clientCount }: { count: number; clientCount: number },
  work: (clients: NodeClients, number: number) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  const client = async (_: unknown, at: number): Promise<void> => {
    using clients = new NodeClients(cluster, cluster.ids[at % cluster.ids.length]!);
    while (next < count) await work(clients, next++);
  };
  await Promise.all(Array.from({ length: clientCount }, client));
}

/** Whether the request succeeds. It may only fail for lack of space. */
const fits = (request: Promise<unknown>): Promise<boolean> =>
  request.then(
    () => true,
    (error: Error) => (error.message.includes(": 507 ") ? false : Promise.reject(error)),
  );

/** Overwrites the same keys until the store has this many revisions, deletes some, and compacts half. */
async function reviseKeys(cluster: VolumeCluster, count: number): Promise<void> {
  using etcd = new Client(cluster.node(0).etcd);
  await eventually(
    () => etcd.put("aged"),
    (answer) => "header" in answer,
  );
  await inParallel(cluster, { count, clientCount: 96 }, (clients, number) => {
    const folder = number % 2 === 0 ? "kept" : "gone";
    const key = `${folder}/${Math.floor(number / 2) % AGED.keyCount}`;
    return clients.admin("PUT", `/kv/${key}`, key.padEnd(100));
  });
  const { header } = await etcd.call("delete", prefix("gone/"));
  const compacted = await etcd.call("compact", { revision: Math.floor(header.revision / 2) });
  if (!("header" in compacted)) throw new Error(`compact: ${JSON.stringify(compacted)}`);
}

/** Deletes and writes every object again and again, waiting for space if necessary. */
async function rewriteObjects(cluster: VolumeCluster, rounds: number): Promise<void> {
  for (let round = 0; round < rounds; round++)
    await inParallel(cluster, { count: AGED.objectCount, clientCount: 6 }, async (clients, at) => {
      const path = `/${AGED.bucket}/${at}`;
      await clients.s3("DELETE", path);
      await eventually(() => fits(clients.s3("PUT", path, agedObject(at))), Boolean, GIVE_UP_MS);
    });
}

/** Shrinks the disk, fills it until an upload is refused, and deletes those uploads. */
async function fillDisk(cluster: VolumeCluster): Promise<void> {
  const { blocks, bfree, bsize } = statfsSync(cluster.bench.data);
  const sizeMib = Math.ceil(((blocks - bfree) * bsize) / MIB) + ROOM_MIB;
  await tool("mount", "-o", `remount,size=${sizeMib}m`, cluster.bench.data);
  using clients = new NodeClients(cluster, "a");
  let count = 0;
  while (await fits(clients.s3("PUT", `/${AGED.bucket}/filler${count}`, Buffer.alloc(MIB))))
    count++;
  while (count > 0) await clients.s3("DELETE", `/${AGED.bucket}/filler${--count}`);
  await rewriteObjects(cluster, 2);
  await tool("mount", "-o", "remount,size=8g", cluster.bench.data);
}

/** Takes snapshots of a volume that is overwritten, deletes every third, and then makes the longest chain of clones. */
async function chainVolumes(cluster: VolumeCluster, snapshotCount: number): Promise<void> {
  using clients = new NodeClients(cluster, "a");
  const post = (path: string, body: object) => clients.admin("POST", path, JSON.stringify(body));
  const blockCount = AGED.volumeBytes / BLOCK;
  await cluster.create("clone0", AGED.volumeBytes, "abc");
  using root = await clients.attach("clone0");
  for (let at = 0; at < snapshotCount; at++) {
    await root.write((at % 16) * (AGED.volumeBytes / 16), Buffer.alloc(256 * 1_024, `${at} `));
    await post("/volumes/clone0/snapshots", { name: `daily${at}` });
    if (at % 3 === 2) await clients.admin("DELETE", `/volumes/clone0/snapshots/daily${at - 1}`);
  }
  const startOf = (depth: number): number => Math.floor((depth * blockCount) / ANCESTORS_MAX);
  for (let depth = 0; depth < ANCESTORS_MAX; depth++) {
    const name = `clone${depth}`;
    using disk = depth === 0 ? null : await clients.attach(name);
    await new BlockLoad(blockCount).fill(disk ?? root, startOf(depth), startOf(depth + 1));
    await post(`/volumes/${name}/snapshots`, { name: "base" });
    const clone = { name: `clone${depth + 1}`, exclusive: false };
    await post(`/volumes/${name}/snapshots/base/clone`, clone);
  }
}

async function addEntries(cluster: VolumeCluster, count: number): Promise<void> {
  await inParallel(cluster, { count: count / 100, clientCount: 3 }, (clients, batch) => {
    const entries = Array.from({ length: 100 }, (_, at) => Buffer.from(`aged ${batch} ${at}`));
    return clients.log("POST", "/add-many", encodeBundle(entries));
  });
  using clients = new NodeClients(cluster, "a");
  await clients.log("POST", "/add?wait=signed", "aged");
}

/** Gives a member an empty disk, and waits until it has its copies again. */
async function replace(cluster: VolumeCluster, id: string): Promise<void> {
  await cluster.kill(id);
  await tool("rm", "-r", cluster.path(id));
  await must(cluster, "node", "replace", id, "--yes", "--timeout", "60s");
  await cluster.start(id);
  await must(cluster, "s3", "scrub", "--timeout", "120s");
  for (let depth = 0; depth <= ANCESTORS_MAX; depth++) await cluster.whole(`clone${depth}`);
}

async function age(target: string, scale: number): Promise<void> {
  const scaled = (count: number, least = 1): number => Math.max(least, Math.ceil(count * scale));
  const bench = await UpBench.open();
  mkdirSync(bench.data);
  await tool("mount", "-t", "tmpfs", "-o", "size=8g,mode=700", "none", bench.data);
  await using cluster = await new VolumeCluster().openIn(bench);
  await using unmount = new AsyncDisposableStack();
  unmount.defer(async () => void (await tool("umount", "-l", bench.data)));
  await cluster.stopUp();
  cluster.runsMerge = true;
  await cluster.startAll();
  using clients = new NodeClients(cluster, "a");
  await clients.s3("PUT", `/${AGED.bucket}`);
  const stages: Record<string, () => Promise<void>> = {
    objects: () => rewriteObjects(cluster, scaled(FULL_SIZE.objectRounds)),
    volumes: () => chainVolumes(cluster, scaled(FULL_SIZE.snapshots)),
    entries: () => addEntries(cluster, scaled(FULL_SIZE.entries)),
    "a new disk for c": () => replace(cluster, "c"),
    revisions: () => reviseKeys(cluster, scaled(FULL_SIZE.revisions, 2 * AGED.keyCount)),
    "a new disk for b": () => replace(cluster, "b"),
    "a full disk": () => fillDisk(cluster),
  };
  for (const [name, run] of Object.entries(stages)) {
    const startMs = performance.now();
    await run();
    console.log(`ageing: ${name} took ${Math.round(performance.now() - startMs)} ms`);
  }
  await cluster.stop(...cluster.ids);
  await tool("cp", "-a", bench.data, target);
}

if (import.meta.main) await age(process.argv[2]!, Number(process.argv[3]));
