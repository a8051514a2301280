/**
 * The experiment `etcd-snapshots`: a seeded store goes from etcd to three nodes and back, through the files
 * of `etcdctl snapshot save`. Each of the three must serve the same keys, values, revisions and leases.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { nextBelow, nextChance, pickRandom, prng } from "../../../src/engine/base/prng.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { b64, Client, type Json } from "./client.ts";
import { startEtcd } from "./real-etcd.ts";

const EVERY_KEY = { key: b64("\0"), range_end: b64("\0") };

async function must(client: Client, ...call: Parameters<Client["call"]>): Promise<Json> {
  const answer = await client.call(...call);
  if ("code" in answer) throw new Error(`${call[0]}: ${answer["message"]}`);
  return answer;
}

/** Writes binary keys and values of all sizes, with leases, transactions, deletes and a compaction. */
export async function fillBySeed(client: Client, seed: number, count: number): Promise<void> {
  const random = prng(seed);
  const bytes = (length: number): string =>
    Uint8Array.from({ length }, () => nextBelow(random, 256)).toBase64();
  const keys = Array.from({ length: count / 2 }, (_, at) =>
    at % 9 === 0 ? bytes(pickRandom(random, [1, 30, count > 500 ? 1_000 : 50])) : b64(`/k/${at}`),
  );
  const leases = Array.from({ length: 6 }, (_, at) => `${BigInt(at + 1) ** 24n + 5n}`);
  for (const [at, ID] of leases.entries()) await must(client, "grant", { ID, TTL: 3_600 + at });
  const putOf = (key: string): Json => {
    const size = nextChance(random, 0.01) ? 100 * count : pickRandom(random, [0, 9, count / 2]);
    const lease = nextChance(random, 0.2) ? pickRandom(random, leases.slice(1)) : 0;
    return { key, value: bytes(size), lease };
  };
  for (let step = 0; step < count; step++) {
    const [at, choice] = [nextBelow(random, keys.length - 3), nextBelow(random, 10)];
    const success = [...new Set(keys.slice(at, at + 3))].map((key) => ({
      request_put: putOf(key),
    }));
    const { header } = await (choice === 0
      ? must(client, "delete", { key: keys[at] })
      : must(client, "txn", { success: choice === 1 ? success : success.slice(0, 1) }));
    if (step === count / 2)
      await must(client, "compact", { revision: header.revision, physical: true });
  }
  await must(client, "revoke", { ID: leases.at(-1) });
  await must(client, "delete", { key: b64("/k/2"), range_end: b64("/k/23") });
}

export async function contentsOf(
  client: Client,
): Promise<{ kvs: Json[]; leases: Json[]; revision: number }> {
  const { kvs, header } = await must(client, "range", EVERY_KEY);
  const ids: string[] = (await must(client, "leases"))["leases"].map(({ ID }: Json) => ID);
  const leases: Json[] = [];
  for (const ID of ids.sort()) {
    const { grantedTTL, keys = [] } = await must(client, "timeToLive", { ID, keys: true });
    leases.push({ ID, grantedTTL, keys: keys.sort() });
  }
  return { kvs, leases, revision: Number(header.revision) };
}

async function run(...words: string[]): Promise<string> {
  const child = Bun.spawn(words, { env: { ETCDCTL_API: "3" }, stdout: "pipe", stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  if ((await child.exited) !== 0) throw new Error(`${words.join(" ")}: ${stderr}`);
  return stdout;
}

/** `programs` is a directory with `etcd` and, from 3.5 on, `etcdutl`. */
async function roundTrip(programs: string, seed: number): Promise<{ isOk: boolean; line: string }> {
  const etcd = join(programs, "etcd");
  const own = (name: string): string | undefined =>
    [join(programs, name)].find((path) => existsSync(path));
  const etcdctl = own("etcdctl") ?? Bun.which("etcdctl") ?? "etcdctl";
  const etcdutl = own("etcdutl") ?? etcdctl;
  await using live = await new Cluster().open();
  const { folder } = live.bench;
  const [there, back] = [join(folder, "there.db"), join(folder, "back.db")];
  await using first = await startEtcd(etcd, join(folder, "first"), 1);
  using source = new Client(first.urls[0]!);
  await fillBySeed(source, seed, 2_000);
  const wanted = await contentsOf(source);
  await run(etcdctl, "--endpoints", source.url, "snapshot", "save", there);

  await live.run("kv", "put", "replaced", "by the import");
  const imported = await live.run("kv", "import", "--from-snapshot", there, "--yes");
  if (imported.status !== 0) throw new Error(imported.stderr);
  using cairn = new Client(live.node(1).etcd);
  const between = await contentsOf(cairn);
  await run(etcdctl, "--endpoints", cairn.url, "snapshot", "save", back);
  const status = JSON.parse(await run(etcdutl, "snapshot", "status", back, "-w", "json"));

  await run(etcdutl, "snapshot", "restore", back, "--data-dir", join(folder, "second/n0"));
  await using second = await startEtcd(etcd, join(folder, "second"), 1);
  using target = new Client(second.urls[0]!);
  const last = await contentsOf(target);
  // etcd must also be able to change and compact the pages that Cairn has laid out.
  const { header } = await must(target, "delete", { ...EVERY_KEY, range_end: b64("/k/5") });
  await must(target, "compact", { revision: header.revision, physical: true });
  await must(target, "defragment");
  const isEqual = [between, last].every(({ kvs, leases }) =>
    Bun.deepEquals([kvs, leases], [wanted.kvs, wanted.leases]),
  );
  const revisions = [status.revision, last.revision, Number(header.revision) - 1];
  const isOk =
    isEqual &&
    between.revision > wanted.revision &&
    revisions.every((each) => each === between.revision);
  const [version] = (await run(etcd, "--version")).split("\n");
  const counts = `${wanted.kvs.length} keys and ${wanted.leases.length} leases`;
  return {
    isOk,
    line: `${version}, seed ${seed}: ${counts} are ${isEqual ? "equal" : "DIFFERENT"} at revisions ${wanted.revision}, ${between.revision} and ${last.revision}`,
  };
}

export async function runSnapshots(
  all: readonly string[],
): Promise<{ isOk: boolean; says: string[] }> {
  const trips = [];
  for (const [at, programs] of all.entries()) trips.push(await roundTrip(programs, at + 1));
  return {
    isOk: trips.length > 0 && trips.every(({ isOk }) => isOk),
    says: trips.map(({ line }) => line),
  };
}
