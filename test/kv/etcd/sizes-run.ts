/** The experiments `etcd-sizes` and `etcd-lists`: large requests from etcd's Go client. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { median } from "../../../src/cmd/bench/statistics.ts";
import { emptyFolder } from "../../cli/run-cairn.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { statusOf } from "../../node/up-bench.ts";
import { Client } from "./client.ts";
import { startEtcd } from "./real-etcd.ts";

const MEMORY_MIB_MAX = 600;
type Costs = Record<string, { readonly cpuMs: number; readonly ms: number }>;

async function built(folder: string): Promise<string> {
  const program = join(folder, "sizes");
  await Bun.$`go build -o ${program} ./sizes`.cwd(join(import.meta.dir, "../../interop/etcd"));
  return program;
}

/** The leader's comes first. */
async function inOrder(urls: readonly string[]): Promise<string> {
  for (const url of urls) {
    using client = new Client(url);
    const { header, leader } = await client.call("status");
    if (header.member_id === leader) return [url, ...urls.filter((it) => it !== url)].join();
  }
  throw new Error("there is no leader");
}

const pidsOf = (live: Cluster): Promise<number[]> =>
  Promise.all(live.ids.map((id) => live.pidOf(id)));

export async function runSizes(etcd: string, rounds: number): Promise<string[]> {
  await using folder = await emptyFolder();
  const program = await built(folder.path);
  const costsOf = async (urls: string[], pids: number[]): Promise<Costs> =>
    Bun.$`${program} figures ${await inOrder(urls)} ${pids.join()}`.json();
  const found: { etcd: Costs; cairn: Costs }[] = [];
  for (let round = 0; round < rounds; round++) {
    const ofEtcd = async (): Promise<Costs> => {
      await using peer = await startEtcd(etcd, join(folder.path, `etcd${round}`), 3);
      return await costsOf(peer.urls, peer.pids);
    };
    const ofCairn = async (): Promise<Costs> => {
      await using live = await new Cluster().open();
      return await costsOf(
        live.ready.nodes.map(({ etcd }) => etcd),
        await pidsOf(live),
      );
    };
    found.push({ etcd: await ofEtcd(), cairn: await ofCairn() });
  }
  return Object.keys(found[0]!.etcd).map((work) => {
    const figures = (["etcd", "cairn"] as const).map((side) => {
      const [cpuMs, ms] = (["cpuMs", "ms"] as const).map((name) =>
        median(found.map((it) => it[side][work]![name])).toFixed(2),
      );
      return `${side} ${cpuMs} ms of CPU time, answered in ${ms} ms`;
    });
    return `${work}: ${figures.join("; ")}`;
  });
}

export async function runLists() {
  await using live = await new Cluster().open();
  const program = await built(live.bench.folder);
  const pids = await pidsOf(live);
  const termNow = async (): Promise<string> => {
    const { leader, epoch } = (await statusOf(live.node(0)))!.paxos;
    return `${leader} in epoch ${epoch}`;
  };
  const urls = await inOrder(live.ready.nodes.map(({ etcd }) => etcd));
  const before = await termNow();
  const { longestPutMs } = await Bun.$`${program} lists ${urls}`.json();
  // The peak of the resident set, so it includes the store's mapped pages.
  const peaks = pids.map((pid) =>
    Math.round(
      Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]) / 1_024,
    ),
  );
  const after = await termNow();
  return {
    isOk: before === after && Math.max(...peaks) <= MEMORY_MIB_MAX,
    says: [
      `eight clients listed 200 MB each from the leader, in 2,000 keys and then in 200,000; the longest put beside them took ${longestPutMs} ms`,
      `the nodes had at most ${peaks.join(", ")} MiB; the leader was ${before}, and is ${after}`,
    ],
  };
}
