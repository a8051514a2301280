/**
 * What background work touches in a cluster of three, with few and with ten times as many objects. Their
 * rows and chunks are written straight into the stopped nodes. Every tenth chunk is a file.
 */
import { mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import { makeBlock } from "../../src/engine/s3/chunks/blocks.ts";
import { chunkPath } from "../../src/engine/s3/chunks/storage/chunks.ts";
import {
  bucketRow,
  chunkIdOf,
  chunkRow,
  objectRow,
  rowKeys,
} from "../../src/engine/s3/metadata/schema.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { must } from "../cluster/members.ts";
import { NodeClients } from "../cluster/service-load.ts";

const BATCH_OBJECTS = 10_000;
const MISSED_COUNT = 1_500;
const WAIT_MS = 1_800_000;
const RATIO_MAX = 2;
const TICKS_PER_SECOND = 100;

type Cost = { rows: number; files: number; cpuSeconds: number };

async function seed(dir: string, count: number, holders: readonly string[]): Promise<void> {
  const disk = await openDisk(dir);
  const stored = () => {
    using snap = disk.snapshot();
    const bucket = bucketRow.decode(snap.get("replicated", rowKeys.bucket("data"))!);
    const first = objectRow.decode(snap.get("replicated", rowKeys.current(bucket.id, "first"))!);
    return { bucket, first };
  };
  const { bucket, first } = stored();
  for (let from = 0; from < count; from += BATCH_OBJECTS) {
    const [rows, small] = [[] as Op[], [] as Op[]];
    for (let at = from; at < Math.min(count, from + BATCH_OBJECTS); at++) {
      const key = `photos/${String(at).padStart(12, "0")}.jpg`;
      const [data, chunk] = [utf8(key), chunkIdOf(1, at + 1)];
      const size = data.length;
      const object = objectRow.encode({ ...first, size, chunk, etag: Bun.MD5.hash(data, "hex") });
      const placed = chunkRow.encode({
        size,
        holders: holders.map(nodeId),
        shards: [],
        isReduced: false,
        isUnconverted: false,
      });
      rows.push({ op: "put", key: rowKeys.current(bucket.id, key), value: object, wroteAt: 1 });
      rows.push({ op: "put", key: rowKeys.chunk(chunk), value: placed, wroteAt: 1 });
      const [value, path] = [
        makeBlock(chunk, 0, [data], size),
        join(dir, "chunks", chunkPath(chunk)),
      ];
      if (at % 10 > 0) small.push({ op: "put", key: Uint8Array.fromHex(chunk), value });
      else {
        mkdirSync(dirname(path), { recursive: true });
        writeFileSync(path, value);
      }
    }
    await disk.write({ db: "replicated", batch: rows });
    await disk.write({ db: "small", batch: small });
  }
  await disk.close();
}

/** The node `c` runs under strace, which lists the files that it names. */
class Seeded extends Cluster {
  async prepare(count: number): Promise<void> {
    await this.open();
    await must(this, "volume", "delete", "vol0", "--yes");
    await must(this, "s3", "bucket", "create", "data");
    await must(this, "s3", "put", "/dev/null", "data/first");
    await this.settled();
    await this.stopUp();
    for (const id of this.ids) await seed(this.path(id), count, this.ids);
    await this.startAll();
    await this.readyAt(...this.ids);
    // The walk and the sweep after it are then not due for a week.
    await must(this, "s3", "scrub");
  }

  async restartC(whileAway = async (): Promise<void> => {}): Promise<Cost> {
    await this.stop("c");
    await whileAway();
    const strace = ["strace", "-f", "--seccomp-bpf", "-e", "trace=%file", "-o", this.trace];
    this.launch("c", [...strace, ...this.bench.program]);
    await this.readyAt("c");
    return this.cost();
  }

  async missWrites(): Promise<void> {
    using clients = new NodeClients(this, "a");
    await this.serves("a", "b");
    for (let at = 0; at < MISSED_COUNT; at++)
      await clients.s3("PUT", `/data/missed${at}`, Buffer.alloc(5_000, at));
  }

  async idle(ms: number): Promise<Cost> {
    const before = await this.cost();
    await Bun.sleep(ms);
    const { rows, files, cpuSeconds } = await this.cost();
    const used = { cpuSeconds: cpuSeconds - before.cpuSeconds };
    return { rows: rows - before.rows, files: files - before.files, ...used };
  }

  /** Until the sweep that follows the scrub has ended. */
  async swept(): Promise<void> {
    await eventually(
      () => this.metrics(),
      (text) => text.includes("cairn_chunk_bytes{"),
      WAIT_MS,
    );
  }

  private get trace(): string {
    return join(this.bench.folder, "trace");
  }

  private async metrics(): Promise<string> {
    return (await fetch(`${this.admin("c")}/metrics`)).text();
  }

  private async cost(): Promise<Cost> {
    const fields = readFileSync(`/proc/${await this.pidOf("c")}/stat`, "utf8")
      .split(") ")[1]!
      .split(" ");
    return {
      cpuSeconds: (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SECOND,
      rows: Number(/^cairn_s3_rows_read_total (\d+)/m.exec(await this.metrics())![1]),
      files: readFileSync(this.trace, "latin1").split("/chunks/v1").length - 1,
    };
  }

  private async readyAt(...ids: string[]): Promise<void> {
    const statusOf = (id: string) =>
      fetch(`${this.admin(id)}/readyz`).then(
        ({ status }) => status,
        () => 0,
      );
    for (const id of ids)
      await eventually(
        () => statusOf(id),
        (status) => status === 200,
        WAIT_MS,
      );
  }
}

export async function runScale(count: number, idleMinutes: number) {
  await using few = new Seeded();
  await using many = new Seeded();
  await few.prepare(count / 10);
  await many.prepare(count);
  const missing = (cluster: Seeded) => cluster.restartC(() => cluster.missWrites());
  const costs: Record<string, Cost[]> = {
    "a restart": [await few.restartC(), await many.restartC()],
    [`a return after ${MISSED_COUNT} PUTs`]: [await missing(few), await missing(many)],
  };
  if (idleMinutes > 0) {
    await Promise.all([few.swept(), many.swept()]);
    const idling = [few, many].map((cluster) => cluster.idle(idleMinutes * 60_000));
    costs[`${idleMinutes} idle minutes`] = await Promise.all(idling);
  }
  const says = Object.entries(costs).map(([what, both]) => {
    const pair = (name: keyof Cost) =>
      both.map((cost) => Number(cost[name].toFixed(2))).join(" and ");
    return `${what}: ${pair("rows")} rows, ${pair("files")} files, ${pair("cpuSeconds")} s of CPU time`;
  });
  const isFlat = ([small, large]: Cost[]): boolean =>
    large!.rows <= RATIO_MAX * small!.rows && large!.files <= RATIO_MAX * small!.files;
  const bytesEach = Math.round(statSync(many.path("c", "store", "data.mdb")).size / count);
  const head = `${count / 10} and ${count} objects; the store takes ${bytesEach} bytes for each`;
  return { isOk: Object.values(costs).every(isFlat), says: [head, ...says] };
}
