/** The experiment `aged`: runs each of `cairn debug bench` on a new and on an aged cluster, and compares the rates. */
import { join } from "node:path";
import { KV_WORKLOADS } from "../../src/cmd/bench/kv-load.ts";
import { WORKLOAD_NAMES } from "../../src/cmd/bench/volume-load.ts";
import type { Json } from "../kv/etcd/client.ts";
import { COMPILED, UpBench } from "../node/up-bench.ts";
import { tool } from "../volume/volume-cluster.ts";
import { makeAgedCluster } from "./fixture.ts";

/** The share of a new cluster's rate that an aged one must reach. */
const RATIO_MIN = 0.8;

type Rates = [name: string, perSecond: number][];
type Benchmark = { readonly words: string; ratesIn(rows: Json[]): Rates };

function benchmarksAt(scale: number): Record<string, Benchmark> {
  const scaled = (count: number): number => Math.ceil(count * scale);
  const totalIn = (rows: Json[]): Json => rows.at(-1)!["cairn"];
  return {
    kv: {
      words: `--rounds 1 --seconds ${scaled(4)}`,
      ratesIn: (rows) => KV_WORKLOADS.map((name) => [name, totalIn(rows)[name].median]),
    },
    s3: {
      words: `--sizes 4K,32K,1M --keys ${Math.max(1_000, scaled(10_000))} --time ${scaled(3_000)}ms`,
      ratesIn: (rows) => rows.map(({ load, perSecond }) => [load, perSecond]),
    },
    volume: {
      words: `--size ${scaled(256)}M --seconds ${scaled(3)}`,
      ratesIn: (rows) => WORKLOAD_NAMES.map((name) => [name, totalIn(rows)[name]]),
    },
    // The quorums must be those of the aged cluster.
    merge: {
      words: `--rounds 1 --entries ${scaled(300_000)} --warm-up ${scaled(100_000)} --k 1 --storagequorum 2`,
      ratesIn: (rows) => [["entries", totalIn(rows)["entriesPerSecond"].median]],
    },
    // This rate counts only the benchmark's own values, though the older rows are copied too.
    sync: {
      words: `--keys ${scaled(150_000)} --seconds 1`,
      ratesIn: (rows) => [["MiB", rows.at(-1)!["payloadMiBPerSecond"]]],
    },
  };
}

export async function runAgedBenchmarks(scale: number): Promise<{ isOk: boolean; says: string[] }> {
  await using bench = await UpBench.open();
  const aged = join(bench.folder, "aged");
  await makeAgedCluster(aged, scale);
  const says: string[] = [];
  let isOk = true;
  for (const [name, { words, ratesIn }] of Object.entries(benchmarksAt(scale))) {
    const command = [...COMPILED, "debug", "bench", name, ...words.split(" "), "--json"];
    const measure = async (...more: string[]): Promise<Rates> =>
      ratesIn(Bun.JSONL.parse(await tool(...command, ...more)) as Json[]);
    const [young, old] = [await measure(), new Map(await measure("--from", aged))];
    for (const [row, rate] of young) {
      const ratio = old.get(row)! / rate;
      says.push(`${name} ${row}: new ${rate}/s, aged ${old.get(row)}/s, ratio ${ratio.toFixed(2)}`);
      console.error(says.at(-1));
      isOk &&= ratio >= RATIO_MIN;
    }
  }
  return { isOk, says };
}
