/** The experiments `etcd-speed` and `kv-earlier`. The sides take turns, each on a fresh cluster, and `kvpeer` loads them all. */
import { median } from "../../../src/cmd/bench/statistics.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { InstalledCluster } from "../../compare/installed-cluster.ts";
import { COMPILED, statusOf } from "../../node/up-bench.ts";

type Rates = Record<string, { readonly perSecond: number; readonly p99Ms: number }>;
type Plan = { rounds: number; seconds: string; loads?: string[]; nodes?: number };

const ETCD_LOADS = ["put1", "put64", "read1", "read64", "watchOne", "watchEach"];
const KV_LOADS = ["put1", "put64"];

/** Each side's median, and its ratio to that of the first side. */
async function compare(
  sides: Record<string, () => Promise<Rates>>,
  loads: readonly string[],
  rounds: number,
  print = (row: object): unknown => process.stdout.write(`${JSON.stringify(row)}\n`),
): Promise<string[]> {
  const found = new Map(Object.keys(sides).map((name) => [name, [] as Rates[]]));
  for (let round = 1; round <= rounds; round++)
    for (const [name, run] of Object.entries(sides)) {
      const rates = await run();
      print({ round, name, ...rates });
      found.get(name)!.push(rates);
    }
  return loads.map((load) => {
    let first: number | undefined;
    const figures = [...found].map(([name, all]) => {
      const rates = all.map((each) => Math.round(each[load]!.perSecond));
      first ??= median(rates);
      const p99Ms = median(all.map((each) => each[load]!.p99Ms));
      const spread = `${Math.min(...rates)} to ${Math.max(...rates)}`;
      return `${name} ${median(rates)}/s (${spread}, p99 ${p99Ms} ms, ${(median(rates) / first).toFixed(2)} ×)`;
    });
    return `${load}: ${figures.join("; ")}`;
  });
}

export function runBesideEtcd(
  peer: string,
  { rounds, seconds, loads = ETCD_LOADS, nodes = 3 }: Plan,
  print?: (row: object) => void,
): Promise<string[]> {
  const words = [peer, "-tls", "-seconds", seconds, "-watchers", "1000", "-only", loads.join()];
  async function cairn(): Promise<Rates> {
    await using live = await InstalledCluster.start(nodes);
    const endpoints = live.urls("etcd").join();
    return await Bun.$`BENCH_PASSWORD=${live.token} ${words} -endpoints ${endpoints}`.json();
  }
  return compare(
    { etcd: () => Bun.$`${words} -nodes ${nodes}`.json(), cairn },
    loads,
    rounds,
    print,
  );
}

export function runBesideEarlier(peer: string, earlier: string, rounds: number, seconds: string) {
  const side = (program: readonly string[], hasRevisions: boolean) => async (): Promise<Rates> => {
    await using live = await new Cluster().open([], program);
    if (hasRevisions) await Bun.$`${program} kv txn --put a=1 --cluster ${live.bench.data}`.quiet();
    const leader = (await statusOf(live.node(0)))?.paxos.leader ?? "a";
    return await Bun.$`BENCH_NODES=${live.admin(leader)} ${peer} -seconds ${seconds} -only ${KV_LOADS.join()}`.json();
  };
  const [now, revisions] = [side(COMPILED, false), side(COMPILED, true)];
  return compare({ earlier: side([earlier], false), now, revisions }, KV_LOADS, rounds);
}
