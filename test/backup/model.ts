/**
 * What a cluster should hold, and the writes that change both it and the cluster. The generator chooses only
 * the shape of a write. Its content is always new, so the same seed gives other bytes of the same shape.
 */
import { nextBelow, nextChance, type Prng, pickRandom } from "../../src/engine/base/prng.ts";
import { BLOCK, CMD, MIB } from "../volume/raw-nbd.ts";
import type { InnerCluster } from "./model-cluster.ts";

const KEYS = ["k0", "k1", "k2"];
const BUCKETS = ["plain", "versioned"];
const OBJECTS = BUCKETS.flatMap((bucket) => ["o0", "o1", "o2"].map((key) => `/${bucket}/${key}`));
/** One is inline. There are few, so that a chunk ID which is given out again often has the same size. */
const OBJECT_SIZES = [100, 9_000, 9_000, 9_000, 70_000];
const VOLUMES = ["v0", "v1", "v2"];
const VOLUME_BLOCKS = MIB / BLOCK + 32;
/** Writes fall on both sides of the edge between a backup's first two windows. */
const FIRST_BLOCK = VOLUME_BLOCKS - 64;
const MARKER = "delete marker";

/** For each block, the number that fills it. */
type Blocks = number[];
export type Volume = {
  /** Tells it from an earlier volume of the same name. */
  readonly birth: number;
  blocks: Blocks;
  snapshots: Record<string, Blocks>;
  /** `VOLUME:SNAPSHOT` of a clone. */
  origin: string | null;
};
export type Model = {
  readonly keys: Record<string, string>;
  /** The hashes of each object's versions, newest first. */
  readonly objects: Record<string, string[]>;
  readonly volumes: Record<string, Volume>;
  log: { readonly size: number; readonly head: string } | null;
};
export type Simulation = {
  readonly cluster: InnerCluster;
  readonly model: Model;
  readonly rng: Prng;
  /** A number that it has never returned before. */
  fresh(): number;
};
/** Returns what it did, or null if the model has nothing to do it to. */
export type Write = (sim: Simulation) => Promise<string | null>;

const hashOf = (text: string): string => `${text.length} bytes ${Bun.hash(text).toString(36)}`;
const textOf = ({ fresh }: Simulation, size: number): string => "".padEnd(size, `${fresh()} `);
const anyOf = <T>(rng: Prng, list: readonly T[]): T | null =>
  list.length === 0 ? null : pickRandom(rng, list);
const volumesOf = ({ volumes }: Model): [string, Volume][] =>
  Object.entries(volumes).sort(([a], [b]) => a.localeCompare(b));
const snapshotsOf = (model: Model) =>
  volumesOf(model).flatMap(([name, volume]) =>
    Object.entries(volume.snapshots).map(([snapshot, blocks]) => {
      return { volume, snapshot, blocks, path: `${name}:${snapshot}` };
    }),
  );
export const originsOf = (model: Model): string[] =>
  volumesOf(model).flatMap(([, { origin }]) => origin ?? []);

export async function furnish(sim: Simulation, hasLog: boolean): Promise<void> {
  const { cluster, model } = sim;
  for (const bucket of BUCKETS) await cluster.s3({ method: "PUT", path: `/${bucket}` });
  const body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
  await cluster.s3({ method: "PUT", path: "/versioned?versioning", body });
  await createVolume(sim, "v0");
  if (!hasLog) return;
  await cluster.beginLog();
  model.log = { size: 0, head: await cluster.sign(0) };
}

const writeKey: Write = async (sim) => {
  const { cluster, model, rng } = sim;
  const key = pickRandom(rng, KEYS);
  if (nextChance(rng, 0.3) && key in model.keys) {
    await cluster.admin("DELETE", `/kv/${key}`);
    delete model.keys[key];
    return `delete ${key}`;
  }
  const value = textOf(sim, pickRandom(rng, [10, 5_000]));
  await cluster.admin("PUT", `/kv/${key}`, value);
  model.keys[key] = hashOf(value);
  return `put ${key}`;
};

function addVersion({ objects }: Model, path: string, version: string): void {
  if (path.startsWith("/versioned/")) objects[path] = [version, ...(objects[path] ?? [])];
  else if (version === MARKER) delete objects[path];
  else objects[path] = [version];
}

const encryptionBy = (rng: Prng): Record<string, string> =>
  nextChance(rng, 0.3) ? { "x-amz-server-side-encryption": "AES256" } : {};

const putObject: Write = async (sim) => {
  const { cluster, model, rng } = sim;
  const path = pickRandom(rng, OBJECTS);
  const body = textOf(sim, nextChance(rng, 0.03) ? MIB + 9_000 : pickRandom(rng, OBJECT_SIZES));
  await cluster.s3({ method: "PUT", path, body, headers: encryptionBy(rng) });
  addVersion(model, path, hashOf(body));
  return `put ${path} of ${body.length}`;
};

const uploadObject: Write = async (sim) => {
  const { cluster, model, rng } = sim;
  const path = pickRandom(rng, OBJECTS);
  const headers = encryptionBy(rng);
  const begun = await cluster.s3({ method: "POST", path: `${path}?uploads`, headers });
  const upload = `${path}?uploadId=${/<UploadId>(.*?)</.exec(begun.text)?.[1]}`;
  const sizes = nextChance(rng, 0.05) ? [5 * MIB, 9_000] : [9_000];
  const bodies = sizes.map((size) => textOf(sim, size));
  let parts = "";
  for (const [at, body] of bodies.entries()) {
    const part = await cluster.s3({ method: "PUT", path: `${upload}&partNumber=${at + 1}`, body });
    parts += `<Part><PartNumber>${at + 1}</PartNumber><ETag>${part.headers.get("etag")}</ETag></Part>`;
  }
  if (nextChance(rng, 0.2)) return `leave an upload of ${path} open`;
  const body = `<CompleteMultipartUpload>${parts}</CompleteMultipartUpload>`;
  await cluster.s3({ method: "POST", path: upload, body });
  addVersion(model, path, hashOf(bodies.join("")));
  return `upload ${path} in ${sizes.length} parts`;
};

const copyOrDeleteObject: Write = async ({ cluster, model, rng }) => {
  const present = OBJECTS.filter((path) => (model.objects[path]?.[0] ?? MARKER) !== MARKER);
  const source = anyOf(rng, present);
  if (source === null) return null;
  const path = pickRandom(rng, OBJECTS);
  if (path === source || nextChance(rng, 0.4)) {
    await cluster.s3({ method: "DELETE", path: source });
    addVersion(model, source, MARKER);
    return `delete ${source}`;
  }
  const headers = { "x-amz-copy-source": source, ...encryptionBy(rng) };
  await cluster.s3({ method: "PUT", path, headers });
  addVersion(model, path, model.objects[source]?.[0] ?? "");
  return `copy ${source} to ${path}`;
};

/** A fill of 0 trims. */
async function fillBlocks(
  sim: Simulation,
  name: string,
  first: number,
  count: number,
  fill: number,
) {
  using disk = await sim.cluster.attach(name);
  const offset = first * BLOCK;
  const length = count * BLOCK;
  if (fill === 0) await disk.ask({ type: CMD.trim, offset, length });
  else await disk.write(offset, new Uint8Array(new Uint32Array(length / 4).fill(fill).buffer));
  await disk.flush();
  // A rollback is refused until the node has seen the client leave.
  disk.wire.endWriting?.();
  await disk.closed;
  sim.model.volumes[name]?.blocks.fill(fill, first, first + count);
}

export async function writeBlocksOf(sim: Simulation, name: string): Promise<string> {
  const { rng } = sim;
  const count = pickRandom(rng, [1, 2, 5]);
  const first = FIRST_BLOCK + nextBelow(rng, VOLUME_BLOCKS - FIRST_BLOCK - count + 1);
  const isTrim = nextChance(rng, 0.25);
  await fillBlocks(sim, name, first, count, isTrim ? 0 : sim.fresh());
  return `${isTrim ? "trim" : "write"} ${name} ${first}+${count}`;
}

const writeBlocks: Write = async (sim) => {
  const [name] = anyOf(sim.rng, volumesOf(sim.model)) ?? [];
  return name === undefined ? null : writeBlocksOf(sim, name);
};

/** Most get much data at once, because a backup adds layers only while they are smaller than the first. */
async function createVolume(sim: Simulation, name: string): Promise<void> {
  const size = String(VOLUME_BLOCKS * BLOCK);
  await sim.cluster.run("volume", "create", name, "--size", size, "--reuse-name");
  const blocks = new Array<number>(VOLUME_BLOCKS).fill(0);
  sim.model.volumes[name] = { birth: sim.fresh(), blocks, snapshots: {}, origin: null };
  if (nextChance(sim.rng, 0.9)) await fillBlocks(sim, name, FIRST_BLOCK, 48, sim.fresh());
}

const replaceVolume: Write = async (sim) => {
  const { cluster, model, rng } = sim;
  const name = pickRandom(rng, VOLUMES);
  if (originsOf(model).some((origin) => origin.startsWith(`${name}:`))) return null;
  const existed = name in model.volumes;
  if (existed) await cluster.run("volume", "delete", name, "--snapshots");
  delete model.volumes[name];
  if (existed && nextChance(rng, 0.3)) return `delete ${name}`;
  await createVolume(sim, name);
  return `${existed ? "recreate" : "create"} ${name}`;
};

const takeSnapshot: Write = async ({ cluster, model, rng, fresh }) => {
  const [name, volume] = anyOf(rng, volumesOf(model)) ?? [];
  if (name === undefined || volume === undefined) return null;
  const snapshot = `s${fresh()}`;
  await cluster.run("volume", "snapshot", "create", name, snapshot);
  volume.snapshots[snapshot] = [...volume.blocks];
  return `snapshot ${name}:${snapshot}`;
};

const rollBack: Write = async ({ cluster, model, rng }) => {
  const found = anyOf(rng, snapshotsOf(model));
  if (found === null) return null;
  await cluster.run("volume", "rollback", found.path);
  found.volume.blocks = [...found.blocks];
  return `rollback ${found.path}`;
};

const deleteSnapshot: Write = async ({ cluster, model, rng }) => {
  const found = anyOf(rng, snapshotsOf(model));
  if (found === null || originsOf(model).includes(found.path)) return null;
  await cluster.run("volume", "delete", found.path);
  delete found.volume.snapshots[found.snapshot];
  return `delete ${found.path}`;
};

const clone: Write = async ({ cluster, model, rng, fresh }) => {
  const found = anyOf(rng, snapshotsOf(model));
  const name = VOLUMES.find((each) => !(each in model.volumes));
  if (found === null || name === undefined) return null;
  await cluster.run("volume", "clone", found.path, name, "--reuse-name");
  const blocks = [...found.blocks];
  model.volumes[name] = { birth: fresh(), blocks, snapshots: {}, origin: found.path };
  return `clone ${found.path} as ${name}`;
};

const flatten: Write = async ({ cluster, model, rng }) => {
  const clones = volumesOf(model).filter(([, { origin }]) => origin !== null);
  const [name, volume] = anyOf(rng, clones) ?? [];
  if (name === undefined || volume === undefined) return null;
  await cluster.run("volume", "flatten", name);
  volume.origin = null;
  return `flatten ${name}`;
};

const addEntries: Write = async ({ cluster, model, rng, fresh }) => {
  if (model.log === null) return null;
  // The larger number fills a bundle, which a backup does not read again.
  const count = nextChance(rng, 0.15) ? 256 : 2;
  for (let left = count; left > 0; left -= 32) {
    const entries = Array.from({ length: Math.min(left, 32) }, () => `entry ${fresh()}`);
    await Promise.all(entries.map((entry) => cluster.log("POST", "/add", entry)));
  }
  const size = model.log.size + count;
  model.log = { size, head: await cluster.sign(size) };
  return `add ${count} entries`;
};

/** Each appears as often as it should be drawn. */
export const WRITES: readonly Write[] = (
  [
    [2, writeKey],
    [5, putObject],
    [2, uploadObject],
    [2, copyOrDeleteObject],
    [8, writeBlocks],
    [1, replaceVolume],
    [3, takeSnapshot],
    [2, rollBack],
    [1, deleteSnapshot],
    [3, clone],
    [2, flatten],
    [2, addEntries],
  ] as const
).flatMap(([weight, write]) => new Array<Write>(weight).fill(write));

/** A block that is not filled with one number counts as -1. */
async function blocksIn(cluster: InnerCluster, name: string): Promise<Blocks> {
  using disk = await cluster.attach(name);
  const data = await disk.read(0, disk.sizeBytes);
  disk.wire.endWriting?.();
  await disk.closed;
  return Array.from({ length: data.length / BLOCK }, (_, at) => {
    const block = data.subarray(at * BLOCK, (at + 1) * BLOCK);
    return block.subarray(4).equals(block.subarray(0, -4)) ? block.readUInt32LE() : -1;
  });
}

/** A recovery may lose writes and snapshots, so afterwards the model takes the cluster's word. */
export async function relearnVolumes({ cluster, model }: Omit<Simulation, "rng" | "fresh">) {
  for (const [name, volume] of volumesOf(model)) {
    volume.blocks = await blocksIn(cluster, name);
    volume.snapshots = {};
    for (const snapshot of await cluster.run<{ name: string }[]>(
      "volume",
      "snapshot",
      "list",
      name,
    ))
      volume.snapshots[snapshot.name] = await blocksIn(cluster, `${name}:${snapshot.name}`);
  }
}

/** What a backup must bring back. */
export type Contents = Pick<Model, "keys" | "objects"> & {
  /** The volumes, and their snapshots as `VOLUME:SNAPSHOT`. */
  readonly volumes: Record<string, Blocks>;
  readonly log: string | null;
};

export const expectedOf = (model: Model): Contents =>
  structuredClone({
    keys: model.keys,
    objects: model.objects,
    volumes: Object.fromEntries([
      ...volumesOf(model).map(([name, { blocks }]) => [name, blocks]),
      ...snapshotsOf(model).map(({ path, blocks }) => [path, blocks]),
    ]),
    log: model.log?.head ?? null,
  });

/** Reads it as clients do. */
export async function contentsIn(cluster: InnerCluster, hasLog: boolean): Promise<Contents> {
  const log = hasLog ? await cluster.sign(0) : null;
  const found: Contents = { keys: {}, objects: {}, volumes: {}, log };
  for (const key of KEYS)
    await cluster.admin("GET", `/kv/${key}`).then(
      (value) => Object.assign(found.keys, { [key]: hashOf(value) }),
      (error: Error) => error.message.includes(": 404 ") || Promise.reject(error),
    );
  for (const bucket of BUCKETS) {
    const { text } = await cluster.s3({ method: "GET", path: `/${bucket}?versions` });
    const listed = /<(Version|DeleteMarker)>.*?<Key>(.*?)<.*?<VersionId>(.*?)</gs;
    for (const [, kind, key, id] of text.matchAll(listed)) {
      const path = `/${bucket}/${key}`;
      const read = () => cluster.s3({ method: "GET", path: `${path}?versionId=${id}` });
      const version = kind === "Version" ? hashOf((await read()).text) : MARKER;
      found.objects[path] = [...(found.objects[path] ?? []), version];
    }
  }
  for (const { name } of await cluster.run<{ name: string }[]>("volume", "list")) {
    const snapshots = await cluster.run<{ name: string }[]>("volume", "snapshot", "list", name);
    for (const path of [name, ...snapshots.map((each) => `${name}:${each.name}`)])
      found.volumes[path] = await blocksIn(cluster, path);
  }
  return found;
}
