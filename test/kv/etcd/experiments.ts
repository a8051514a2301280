/** The experiments of the etcd API, for `scripts/experiment.ts`. */
import { dirname, join } from "node:path";
import { BINARY, emptyFolder } from "../../cli/run-cairn.ts";
import { fuzzHttp2 } from "../../http/http2-fuzz.ts";
import { runDifferential } from "./differential-run.ts";
import { runHistory } from "./history-run.ts";
import { runKubernetes } from "./kubernetes-run.ts";
import { runPatroni } from "./patroni-run.ts";
import { runRestoreSeeds } from "./restore-seeds.ts";
import { runRollback } from "./rollback-run.ts";
import { runRevisionSeeds } from "./seed-run.ts";
import { runLists, runSizes } from "./sizes-run.ts";
import { runSnapshots } from "./snapshot-run.ts";
import { runBesideEarlier, runBesideEtcd } from "./speed-run.ts";
import { runVault } from "./vault-run.ts";

type Outcome = { readonly isOk: boolean; readonly says: readonly string[] };
type Experiment = {
  name: string;
  description: string;
  run(words: readonly string[]): Promise<Outcome>;
};

async function runRecipes(): Promise<Outcome> {
  const go = "cd test/interop/etcd && go run ./recipes $ETCDCTL_ENDPOINTS";
  await using data = await emptyFolder();
  const child = Bun.spawn([BINARY, "up", "--data", data.path, "--run", go], { stdout: "pipe" });
  const says = (await child.stdout.text()).trim().split("\n");
  return { isOk: (await child.exited) === 0, says };
}

/** `besideEtcd` builds the program that loads both stores, with etcd beside it. */
export const etcdExperiments = (
  outcomeOf: (run: Promise<readonly string[]>) => Promise<Outcome>,
  besideEtcd: (run: (peer: string) => Promise<Outcome>) => Promise<Outcome>,
): Experiment[] => [
  {
    name: "etcd-kubernetes",
    description:
      "kube-apiserver with 10,000 Pods and 1,000 Secrets moves from etcd to three nodes, whose leader is then killed (etcd-kubernetes [PROGRAM] [PODS])",
    run: ([program = "kube-apiserver", pods]) =>
      besideEtcd((peer) =>
        runKubernetes(program, join(dirname(peer), "etcd"), Number(pods ?? 10_000)),
      ),
  },
  {
    name: "etcd-rollback",
    description:
      "a deleted namespace returns under kube-apiserver and kube-controller-manager; wants qemu-io (etcd-rollback [DIRECTORY-OF-BOTH])",
    run: ([programs]) => runRollback(programs ?? dirname(Bun.which("kube-apiserver") ?? "")),
  },
  {
    name: "etcd-snapshots",
    description:
      "a seeded store goes from etcd to Cairn and back; each directory has one release's etcd and etcdutl (etcd-snapshots [DIRECTORY…])",
    run: (all) => runSnapshots(all.length > 0 ? all : [dirname(Bun.which("etcd") ?? "")]),
  },
  {
    name: "restore-seeds",
    description:
      "200 seeds of restores of keys through simulated faults and store syncs (restore-seeds [N|A..B])",
    async run([seeds = "200"]) {
      const [last = 0, first] = seeds.split("..").map(Number).reverse();
      return runRestoreSeeds(last, first);
    },
  },
  {
    name: "etcd-vault",
    description: "Vault makes 200,000 leases, and is started again (etcd-vault [PROGRAM] [LEASES])",
    run: ([program = "vault", count]) => runVault(program, null, Number(count ?? 200_000)),
  },
  {
    name: "etcd-vault-move",
    description: "the same, with leases that are imported from etcd, which wants Go",
    run: ([program = "vault", count]) =>
      besideEtcd((peer) =>
        runVault(program, join(dirname(peer), "etcd"), Number(count ?? 200_000)),
      ),
  },
  {
    name: "etcd-lists",
    description: "eight clients list 200 MB each at once, which wants Go",
    run: runLists,
  },
  {
    name: "etcd-sizes",
    description:
      "the CPU time of a large range, a wide delete and puts beside idle watchers, beside etcd's (etcd-sizes [ROUNDS])",
    run: ([rounds]) =>
      besideEtcd((peer) => outcomeOf(runSizes(join(dirname(peer), "etcd"), Number(rounds ?? 3)))),
  },
  {
    name: "etcd-patroni",
    description:
      "Patroni fails a PostgreSQL primary over; wants patroni, initdb and psql on the path",
    run: () => outcomeOf(runPatroni()),
  },
  {
    name: "etcd-history",
    description:
      "transactions, watches and locks through 40 kills, pauses and partitions, which wants Go (etcd-history [FAULTS])",
    run: ([count]) => outcomeOf(runHistory(Number(count ?? 40))),
  },
  {
    name: "etcd-seeds",
    description:
      "1000 seeds of transactions and leases through simulated faults (etcd-seeds [N|A..B])",
    async run([seeds = "1000"]) {
      const [last = 0, first] = seeds.split("..").map(Number).reverse();
      return runRevisionSeeds(last, first);
    },
  },
  {
    name: "http2-seeds",
    description: "50,000 seeds of split and mutated frames of HTTP/2 (http2-seeds [N|A..B])",
    async run([seeds = "50000"]) {
      const [last = 0, first = 1] = seeds.split("..").map(Number).reverse();
      const says: string[] = [];
      for (let seed = first; seed <= last && says.length < 10; seed++)
        try {
          fuzzHttp2(seed);
        } catch (error) {
          says.push(`seed ${seed}: ${error}`);
        }
      return {
        isOk: says.length === 0,
        says: says.length > 0 ? says : [`seeds ${first} to ${last} passed`],
      };
    },
  },
  {
    name: "etcd-recipes",
    description:
      "the locks, elections and transactions of etcd's Go client on three nodes, which wants Go",
    run: runRecipes,
  },
  {
    name: "etcd-differential",
    description:
      "the same seeded requests to etcd and to Cairn, which wants Go (etcd-differential [SEEDS] [REQUESTS] [EARLIER-BINARY])",
    run: ([seeds, count, earlier]) =>
      besideEtcd((peer) =>
        runDifferential(
          join(dirname(peer), "etcd"),
          Number(seeds ?? 10),
          Number(count ?? 5_000),
          earlier,
        ),
      ),
  },
  {
    name: "etcd-speed",
    description:
      "puts, reads and 1,000 watchers beside etcd, by etcd's Go client (etcd-speed [ROUNDS] [SECONDS])",
    run: ([rounds, seconds]) =>
      besideEtcd((peer) =>
        outcomeOf(runBesideEtcd(peer, { rounds: Number(rounds ?? 3), seconds: seconds ?? "4" })),
      ),
  },
  {
    name: "kv-earlier",
    description:
      "puts on /kv/ beside an earlier release, without and with revisions (kv-earlier BINARY [ROUNDS] [SECONDS])",
    run: ([earlier = "cairn", rounds, seconds]) =>
      besideEtcd((peer) =>
        outcomeOf(runBesideEarlier(peer, earlier, Number(rounds ?? 3), seconds ?? "4")),
      ),
  },
];
