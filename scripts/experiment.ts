/**
 * `npm run experiment -- list | NAME`: runs that are too long for CI: all seeds, the full crash grid, many
 * real kills, the benchmarks. Prints the result with its date, commit and machine, and exits with 8 if the run failed.
 * Only `compare` writes files. Other figures are copied into docs/design/measurements.md.
 */

import { randomInt } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { cpus, loadavg, tmpdir, totalmem } from "node:os";
import { join } from "node:path";
import { PROCESS_LAYOUTS, type ProcessLayout } from "../src/engine/config/process-layout.ts";
import { runAgedBenchmarks } from "../test/aged/bench-run.ts";
import { backupExperiments } from "../test/backup/experiments.ts";
import { plansExperiment } from "../test/capture/plans-run.ts";
import { writeReport } from "../test/compare/report.ts";
import { runCompare } from "../test/compare/run.ts";
import { containersExperiment } from "../test/containers/lab/experiment.ts";
import { csiExperiment } from "../test/csi/figures-run.ts";
import { runCsiGuest } from "../test/csi/guest/run.ts";
import { flipExperiment } from "../test/faults/flip-experiment.ts";
import { type KillPoint, KillRun, planKills, pointText } from "../test/faults/kill-run.ts";
import { runPromotions } from "../test/faults/promotion-run.ts";
import { runSyncKills } from "../test/faults/sync-kill-run.ts";
import { runTrimReal } from "../test/faults/trim-run.ts";
import { runMinio } from "../test/interop/minio-run.ts";
import { etcdExperiments } from "../test/kv/etcd/experiments.ts";
import { labExperiments } from "../test/lab/experiments.ts";
import { livesExperiment } from "../test/lives/experiment.ts";
import { runArm64 } from "../test/node/arm64-run.ts";
import { runInstall } from "../test/node/install/guest-run.ts";
import { runLanes } from "../test/node/lanes-run.ts";
import { runLeaderRestarts, runUpgrade } from "../test/node/rolling.ts";
import { auditSpeed } from "../test/s3/audit/speed-run.ts";
import { runErasureSpeed } from "../test/s3/erasure/speed-run.ts";
import { feedSpeed } from "../test/s3/feed/speed-run.ts";
import { runScale } from "../test/s3/scale-run.ts";
import { runS3Speed } from "../test/s3/speed-run.ts";
import { runDetection } from "../test/sim/detection-run.ts";
import { runGatewayDetection } from "../test/sim/gateway-detection.ts";
import { SAMPLES } from "../test/sim/samples.ts";
import { travelExperiment, undoExperiment } from "../test/sim/travel-run.ts";
import { runTrimLong } from "../test/sync/trim-long.ts";
import { volumeExperiments } from "../test/volume/experiments.ts";

const BINARY = "dist/cairn";
const SEEDS = 2_000;
/** `new-seeds` runs this many times the seeds of a landing, from a random one in this range on. */
const NEW_SEEDS = { factor: 10, from: 1_000_000, to: 1_000_000_000 };
const SYNC_SEEDS = 10_000;
const SYNC_KILLS = 40;
const TRIM_MINUTES = 10;
const TRIM_VIRTUAL_MS = 3_600_000;
/** Provider's growth in a sync, and what commits wait beside it. */
const SYNC_GROWTH_MIB_MAX = 32;
const SYNC_P99_RATIO_MAX = 3;
const KV_MEASURED = ["put1", "put64", "read1", "read64"];
/** Throughput of the store against etcd's. */
const KV_RATIO = 2;
/** What a client may wait during a planned restart. */
const PAUSE_MS_MAX = 100;
/** The CPU time of one turn of a main thread's event loop. */
const TURN_MS_MAX = 50;
/** The load has no warm-up, since Tessera's fsck would read those entries while its clock runs. */
const MERGE_LOAD = {
  "--entries": 500_000,
  "--warm-up": 0,
  "--storagequorum": 2,
  "--k": 2,
  "--receipts": "entry",
  "--rounds": 3,
};
const KILLS = 100;
const FLIPS = 200;
/** Another seed is another experiment: it draws other points. */
const KILL_SEED = 2_026;

type Outcome = {
  readonly isOk: boolean;
  /** Lines of the result. */
  readonly says: readonly string[];
};
type Experiment = {
  readonly name: string;
  readonly description: string;
  run(words: readonly string[]): Promise<Outcome>;
};
type Row = Readonly<Record<string, unknown>>;

const experiments: readonly Experiment[] = [
  {
    name: "tests",
    description: "the tests that are too slow for CI, with the tools that CI installs",
    async run() {
      const child = Bun.spawn([".ci/run", "campaign"], { stdio: ["ignore", "inherit", "inherit"] });
      return { isOk: (await child.exited) === 0, says: [] };
    },
  },
  {
    name: "turns",
    description: `requests at their limits hold no main thread for more than ${TURN_MS_MAX} ms`,
    async run() {
      const child = Bun.spawn(["bun", "scripts/run-tests.ts", "--tier", "campaign", "limits/"], {
        env: { ...process.env, TURN_MS_MAX: String(TURN_MS_MAX) },
        stdio: ["ignore", "inherit", "inherit"],
      });
      return { isOk: (await child.exited) === 0, says: [] };
    },
  },
  {
    name: "new-seeds",
    description: `${NEW_SEEDS.factor} times a landing's seeds of every area, from a random seed on (or: new-seeds FACTOR FIRST)`,
    run: ([factor, first]) =>
      runNewSeeds(
        Number(factor ?? NEW_SEEDS.factor),
        Number(first ?? randomInt(NEW_SEEDS.from, NEW_SEEDS.to)),
      ),
  },
  {
    name: "detection",
    description:
      "how many deliberate bugs a fresh range of a landing's size catches (or: detection FIRST)",
    run: ([first]) =>
      outcomeOf(runDetection(Number(first ?? randomInt(NEW_SEEDS.from, NEW_SEEDS.to)))),
  },
  {
    name: "gateway-detection",
    description:
      "how many deliberate bugs of the S3 gateway 100 fresh seeds catch (or: gateway-detection FIRST)",
    run: ([first]) =>
      outcomeOf(runGatewayDetection(Number(first ?? randomInt(NEW_SEEDS.from, NEW_SEEDS.to)))),
  },
  {
    name: "merge-seeds",
    description: `${SEEDS} seeds of the merge (or: merge-seeds N|A..B)`,
    run: ([seeds]) => runSeeds("merge", seeds ?? String(SEEDS)),
  },
  {
    name: "merge-grid",
    description: "a crash at every boundary of a merge, of the node and of the cluster",
    run: mergeGrid,
  },
  {
    name: "merge-kill",
    description: `${KILLS} kill -9 of real processes under load, in each process layout (or: merge-kill COUNT SEED LAYOUT)`,
    run: mergeKill,
  },
  {
    name: "leader-restart",
    description: "20 planned restarts of the leader under load (or: leader-restart COUNT)",
    async run([count = "20"]) {
      const pausesMs = (await runLeaderRestarts(Number(count))).sort((a, b) => a - b);
      const [medianMs = 0, longestMs = 0] = [pausesMs[pausesMs.length >> 1], pausesMs.at(-1)];
      const text = `longest KV or S3 request of each restart: median ${medianMs.toFixed(0)} ms, at most ${longestMs.toFixed(0)} ms`;
      return { isOk: longestMs <= PAUSE_MS_MAX, says: [text] };
    },
  },
  {
    name: "upgrade",
    description:
      "the manual's rolling upgrade under load, there and back and there, and its finalizing: upgrade LAST-BINARY",
    async run([earlier]) {
      if (earlier === undefined) return { isOk: false, says: ["name the last release's binary"] };
      return { isOk: true, says: await runUpgrade(earlier) };
    },
  },
  {
    name: "promotion-seeds",
    description: "1000 seeds of promotion (or: promotion-seeds N|A..B)",
    run: ([seeds]) => runSeeds("promotion", seeds ?? "1000"),
  },
  {
    name: "witness-seeds",
    description: "1000 seeds of outside witnesses (or: witness-seeds N|A..B)",
    run: ([seeds]) => runSeeds("witness", seeds ?? "1000"),
  },
  {
    name: "promotion-kill",
    description:
      "20 promotions of real nodes under load, with kill -9, and a failover (or: promotion-kill COUNT)",
    run: ([count]) =>
      outcomeOf(
        runPromotions(BINARY, Number(count ?? 20), (row) =>
          process.stdout.write(`${JSON.stringify(row)}\n`),
        ),
      ),
  },
  {
    name: "sync-seeds",
    description: `${SYNC_SEEDS} seeds of the replicated store (or: sync-seeds N|A..B)`,
    run: ([seeds]) => runSeeds("sync", seeds ?? String(SYNC_SEEDS)),
  },
  {
    name: "founding-seeds",
    description:
      "1000 seeds of founding a cluster and replacing its disks (or: founding-seeds N|A..B)",
    run: ([seeds]) => runSeeds("founding", seeds ?? "1000"),
  },
  {
    name: "intake-seeds",
    description:
      "1000 seeds of the log's adds among operators' actions and accidents (or: intake-seeds N|A..B)",
    run: ([seeds]) => runSeeds("intake", seeds ?? "1000"),
  },
  {
    name: "slow-seeds",
    description: "1000 seeds in which a slow or stuck part stays (or: slow-seeds N|A..B)",
    run: ([seeds]) => runSeeds("slow", seeds ?? "1000"),
  },
  {
    name: "expiry-seeds",
    description: "1000 seeds of S3's expiry with one wrong clock (or: expiry-seeds N|A..B)",
    run: ([seeds]) => runSeeds("expiry", seeds ?? "1000"),
  },
  {
    name: "access-seeds",
    description: "500 seeds of S3's keys, policies and locks (or: access-seeds N|A..B)",
    run: ([seeds]) => runSeeds("access", seeds ?? "500"),
  },
  {
    name: "erasure-seeds",
    description: "1000 seeds of S3 with shards and conversions (or: erasure-seeds N|A..B)",
    run: ([seeds]) => runSeeds("erasure", seeds ?? "1000"),
  },
  {
    name: "healing-seeds",
    description: "500 seeds of S3 with full disks, new and dead members (or: healing-seeds N|A..B)",
    run: ([seeds]) => runSeeds("healing", seeds ?? "500"),
  },
  {
    name: "feed-seeds",
    description: "1000 seeds of S3's feed of changes (or: feed-seeds N|A..B)",
    run: ([seeds]) => runSeeds("feed", seeds ?? "1000"),
  },
  {
    name: "audit-seeds",
    description: "1000 seeds of an audited bucket (or: audit-seeds N|A..B)",
    run: ([seeds]) => runSeeds("audit", seeds ?? "1000"),
  },
  {
    name: "aged",
    description:
      "every benchmark on an aged cluster against a new one (or: aged SCALE, such as 0.1 for a tenth of the work)",
    run: ([scale = "1"]) => runAgedBenchmarks(Number(scale)),
  },
  {
    name: "feed-speed",
    description: "PUTs with and without a subscriber, and the time from a PUT to its webhook",
    run: () => outcomeOf(feedSpeed()),
  },
  {
    name: "audit-speed",
    description: "PUTs to an audited and a plain bucket, and the times of proofs and audits",
    run: () => outcomeOf(auditSpeed()),
  },
  {
    name: "snapshot-seeds",
    description: "1000 seeds of snapshots and clones (or: snapshot-seeds N|A..B)",
    run: ([seeds]) => runSeeds("snapshot", seeds ?? "1000"),
  },
  {
    name: "attach-seeds",
    description: "1000 seeds with a client of volume attach (or: attach-seeds N|A..B)",
    run: ([seeds]) => runSeeds("attach", seeds ?? "1000"),
  },
  {
    name: "assign-seeds",
    description: "1000 seeds of machines that take a claimed volume (or: assign-seeds N|A..B)",
    run: ([seeds]) => runSeeds("assign", seeds ?? "1000"),
  },
  {
    name: "node-seeds",
    description: "1000 seeds of whole nodes with every service (or: node-seeds N|A..B)",
    run: ([seeds]) => runSeeds("node", seeds ?? "1000"),
  },
  {
    name: "life-seeds",
    description: "1000 simulated lives of a cluster (or: life-seeds N|A..B)",
    run: ([seeds]) => runSeeds("life", seeds ?? "1000"),
  },
  {
    name: "sync-kill",
    description: `${SYNC_KILLS} kill -9 at the steps of a synchronisation (or: sync-kill COUNT SEED)`,
    run: syncKill,
  },
  {
    name: "flips",
    description: `${FLIPS} flipped bits in the store, log and journal of a stopped node, and a quarter as many in its mirror (or: flips COUNT SEED PART)`,
    run: ([count, seed, part]) =>
      flipExperiment(BINARY, {
        count: Number(count ?? FLIPS),
        seed: Number(seed ?? KILL_SEED),
        part,
      }),
  },
  {
    name: "sync-trim",
    description: `an hour of virtual time, and ${TRIM_MINUTES} minutes of real processes (or: sync-trim MINUTES), with nodes away in turn`,
    run: syncTrim,
  },
  {
    name: "s3-scale",
    description:
      "what a restart, a return and an idle hour touch with 100,000 and a million objects (or: s3-scale COUNT MINUTES)",
    run: ([count = "1000000", minutes = "60"]) => runScale(Number(count), Number(minutes)),
  },
  ...volumeExperiments(outcomeOf),
  ...backupExperiments(outcomeOf),
  ...labExperiments(outcomeOf),
  containersExperiment,
  livesExperiment,
  csiExperiment,
  {
    name: "csi-guest",
    description:
      "the CSI driver on nbd, under a kubelet in a Debian guest; needs root, qemu, mmdebstrap, nbdcopy, Go and micromamba: csi-guest [DIR], where DIR keeps the download",
    run: ([root]) => outcomeOf(runCsiGuest(root)),
  },
  {
    name: "arm64",
    description:
      "a linux-arm64 node under QEMU serves KV, S3, NBD and the log; needs qemu-user and libstdc++6-arm64-cross",
    run: () => outcomeOf(runArm64()),
  },
  {
    name: "node-install",
    description:
      "node install under systemd in a Debian guest; needs root, qemu and mmdebstrap: node-install LAST-BINARY [DIR], where DIR keeps the download",
    async run([earlier, root]) {
      if (earlier === undefined) return { isOk: false, says: ["name the last release's binary"] };
      return outcomeOf(runInstall(earlier, root));
    },
  },
  {
    name: "s3-load",
    description:
      "60 s of PUTs and GETs from 48 clients, which must cause no election (or: s3-load SECONDS)",
    run: s3Load,
  },
  {
    name: "rehearsals",
    description:
      "30 drawn plans, rehearsed and then done on real nodes (or: rehearsals COUNT [FIRST-SEED])",
    run: ([count, first]) => plansExperiment(Number(count ?? 30), Number(first ?? 1)),
  },
  {
    name: "repl-travel",
    description:
      "100 random sessions of each kind, with checkpoints and without (or: repl-travel COUNT)",
    run: async ([count]) => travelExperiment(Number(count ?? 100)),
  },
  {
    name: "repl-undo",
    description: "the CPU time of undo after 20, 200 and 2,000 commands (or: repl-undo COUNT…)",
    run: async (counts) =>
      undoExperiment(counts.length === 0 ? [20, 200, 2_000] : counts.map(Number)),
  },
  {
    name: "lanes",
    description:
      "the CPU time of requests, and the main threads' share ([LOADS=PATTERN] lanes [ROUNDS] [BINARY])",
    run: ([rounds, ...others]) => outcomeOf(runLanes(Number(rounds ?? 8), others)),
  },
  {
    name: "s3-speed",
    description:
      "PUT and GET rates, flushes, memory and KV latency in alternating rounds (s3-speed [ROUNDS] [BINARY] [minio] [garage])",
    run: ([rounds, ...others]) =>
      outcomeOf(
        runS3Speed(Number(rounds ?? 3), others, (row) =>
          process.stdout.write(`${JSON.stringify(row)}\n`),
        ),
      ),
  },
  {
    name: "erasure-speed",
    description:
      "rates, disk use, reads without a node and a rebuild beside MinIO with the same code (erasure-speed [ROUNDS] [3|6] [BINARY])",
    run: ([rounds, nodeCount, ...others]) =>
      outcomeOf(runErasureSpeed(Number(rounds ?? 3), Number(nodeCount ?? 3), others)),
  },
  {
    name: "publish-minio",
    description:
      "a log of 70,000 entries published to MinIO and verified, which wants Go and minio",
    run: runMinio,
  },
  {
    name: "merge-bench",
    description:
      "three rounds of 500,000 entries beside Tessera, which wants Go (or: merge-bench --entries N …)",
    run: (options) => mergeBench(options),
  },
  {
    name: "sync-bench",
    description:
      "a node copies 200,000 values while clients write, five rounds (or: sync-bench --rounds N …)",
    run: syncBench,
  },
  {
    name: "kv-bench",
    description:
      "puts and reads of the replicated store beside etcd, which wants Go (or: kv-bench --lean --rounds N …)",
    run: kvBench,
  },
  {
    name: "compare",
    description:
      "the main loads beside Tessera, etcd, qemu, MinIO and Garage; writes the tables and chart of docs/performance.md (compare [ROUNDS])",
    run: ([rounds = "3"]) => besideEtcd((etcd) => outcomeOf(compare(etcd, rounds))),
  },
  {
    name: "sweep",
    description:
      "the cost of each feature through each interface, at two sizes and beside a peer (or: sweep SUITE… --binary=PATH)",
    async run(words) {
      const line = 'ip link set lo up && exec bun test/sweep/bench.ts "$@"';
      const child = Bun.spawn(["unshare", "-n", "sh", "-c", line, "sweep", ...words], {
        stdio: ["ignore", "inherit", "inherit"],
      });
      return { isOk: (await child.exited) === 0, says: [] };
    },
  },
  ...etcdExperiments(outcomeOf, besideEtcd),
];

const [name = "list", ...words] = process.argv.slice(2);
const experiment = experiments.find((each) => each.name === name);
if (name === "list")
  for (const each of experiments)
    process.stdout.write(`${each.name.padEnd(15)} ${each.description}\n`);
else if (experiment === undefined) {
  process.stderr.write(
    `no experiment is called ${name}: \`npm run experiment -- list\` names them\n`,
  );
  process.exitCode = 2;
} else if (!existsSync(BINARY)) {
  process.stderr.write(`there is no ${BINARY}: \`npm run build\` makes it\n`);
  process.exitCode = 1;
} else await perform(experiment);

async function perform({ name: title, run }: Experiment): Promise<void> {
  const startedMs = performance.now();
  const started = new Date();
  const [load] = loadavg();
  const { isOk, says } = await run(words);
  const seconds = Math.round((performance.now() - startedMs) / 1_000);
  const cpu = cpus();
  const machine = `${cpu.length} × ${cpu[0]?.model ?? "unknown"}, ${Math.round(totalmem() / 1_024 ** 3)} GiB, load ${load?.toFixed(1)} before`;
  const head = [
    `## ${started.toISOString().slice(0, 16).replace("T", " ")} ${[title, ...words].join(" ")}: ${isOk ? "ok" : "FAILED"}`,
    "",
  ];
  const facts = [`commit ${await commit()}`, machine, `${seconds} s`].map((fact) => `- ${fact}`);
  const text = [...head, ...facts, ...says.map((line) => `- ${line}`)].join("\n");
  process.stdout.write(`${text}\n`);
  process.exitCode = isOk ? 0 : 8;
}

async function commit(): Promise<string> {
  const git = Bun.spawn(["git", "describe", "--always", "--dirty"], {
    stdout: "pipe",
    stderr: "ignore",
  });
  return (await git.stdout.text()).trim() || "unknown";
}

/** Rows of a command of ours; what it says on stderr passes through. */
async function rowsOf(command: readonly string[], onRow: (row: Row) => void): Promise<number> {
  const child = Bun.spawn([...command], { stdin: "ignore", stdout: "pipe", stderr: "inherit" });
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of child.stdout) {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) if (line.startsWith("{")) onRow(JSON.parse(line) as Row);
  }
  return child.exited;
}

async function runNewSeeds(factor: number, first: number): Promise<Outcome> {
  const says: string[] = [];
  let isOk = true;
  for (const counts of Object.values(SAMPLES))
    for (const [area, count] of Object.entries<number>(counts)) {
      const seeds = `${first}..${first + Math.ceil(factor * count) - 1}`;
      const outcome = await runSeeds(area, seeds);
      says.push(...outcome.says.map((line) => `${area} ${seeds}: ${line}`));
      isOk &&= outcome.isOk;
    }
  return { isOk, says };
}

async function runSeeds(area: string, seeds: string): Promise<Outcome> {
  let row: Row = {};
  const status = await rowsOf(
    [BINARY, "debug", "sim", "run", "--area", area, "--seeds", seeds, "--json"],
    (each) => {
      row = each;
    },
  );
  const violations = (row["violations"] ?? []) as readonly {
    reproduce: string;
    invariant: string;
  }[];
  const summary = `${row["seeds"]} seeds, ${row["events"]} events, ${row["eventsPerSecond"]} events/s, ${violations.length} violations, trace ${row["traceHash"]}`;
  return {
    isOk: status === 0,
    says: [
      summary,
      ...violations.map(({ invariant, reproduce }) => `${invariant}: \`${reproduce}\``),
    ],
  };
}

async function mergeGrid(): Promise<Outcome> {
  const broken: string[] = [];
  let summary: Row = {};
  const status = await rowsOf([BINARY, "debug", "sim", "grid", "merge", "--json"], (row) => {
    if (row["event"] === "grid") summary = row;
    else if (row["violation"] !== null || row["outcome"] !== "ok")
      broken.push(`${row["at"]}: ${JSON.stringify(row["violation"])}: \`${row["reproduce"]}\``);
  });
  const { boundaries, cells, points, ok, violations } = summary;
  const says = [
    `${cells} cells: a crash at each of ${boundaries} boundaries (${points} kinds of point), ${ok} ok, ${violations} violations`,
    ...broken,
  ];
  return { isOk: status === 0 && broken.length === 0, says };
}

async function mergeKill(words: readonly string[]): Promise<Outcome> {
  const layouts = PROCESS_LAYOUTS.filter((each) => each === (words[2] ?? each));
  const says = layouts.length === 0 ? [`the layouts are ${PROCESS_LAYOUTS.join(" and ")}`] : [];
  let isOk = layouts.length > 0;
  for (const layout of layouts) {
    const outcome = await mergeKillIn(layout, words);
    says.push(...outcome.says.map((line) => `${layout}: ${line}`));
    isOk &&= outcome.isOk;
  }
  return { isOk, says };
}

async function mergeKillIn(
  processes: ProcessLayout,
  [count, seed]: readonly string[],
): Promise<Outcome> {
  const points = planKills(Number(count ?? KILLS), Number(seed ?? KILL_SEED));
  const tally = new Map<string, number>();
  let [point, done, slowestMs]: [KillPoint | null, number, number] = [null, 0, 0];
  await using run = await KillRun.open(BINARY, Number(seed ?? KILL_SEED), { processes });
  try {
    for (point of points) {
      const row = await run.kill(point);
      process.stdout.write(`${JSON.stringify(row)}\n`);
      for (const key of [
        `by a ${row.died}`,
        `of ${point.victim.kind === "node" ? `node ${point.victim.name}` : `the ${point.victim.kind}`}`,
        `with the ${row.scope}`,
      ])
        tally.set(key, (tally.get(key) ?? 0) + 1);
      slowestMs = Math.max(slowestMs, row.settledMs);
      done += 1;
    }
    point = null;
    const { entries, acknowledged, largeAdds, heads } = await run.finish();
    const each = [...tally].sort().map(([key, times]) => `${times} ${key}`);
    const held = `${acknowledged} acknowledged entries, with ${largeAdds} large adds, all in a log of ${entries} that verifies on every node; ${heads} heads seen, all of one log`;
    return {
      isOk: true,
      says: [
        `${done} kills: ${each.join(", ")}`,
        held,
        `slowest return to a signed head: ${slowestMs} ms`,
      ],
    };
  } catch (error) {
    const where = point === null ? "at the end" : `at ${pointText(point)} (${point.scope})`;
    return {
      isOk: false,
      says: [
        `after ${done} kills, ${where}: ${error instanceof Error ? error.message : String(error)}`,
      ],
    };
  }
}

async function syncKill([count, seed]: readonly string[]): Promise<Outcome> {
  const tally = new Map<string, number>();
  let [done, slowestMs] = [0, 0];
  const one = (key: string): void => void tally.set(key, (tally.get(key) ?? 0) + 1);
  const says = (): string =>
    `${done} kills: ${[...tally]
      .sort()
      .map(([key, times]) => `${times} ${key}`)
      .join(", ")}; slowest return of all three ${slowestMs} ms`;
  try {
    const { writes } = await runSyncKills(
      BINARY,
      Number(count ?? SYNC_KILLS),
      Number(seed ?? KILL_SEED),
      (row) => {
        process.stdout.write(`${JSON.stringify(row)}\n`);
        done += 1;
        slowestMs = Math.max(slowestMs, row.backMs);
        one(`of the ${row.who}`);
        one(row.phase === null ? "before or behind it" : `while it was ${row.phase}`);
      },
    );
    return {
      isOk: true,
      says: [says(), `${writes} keys as they were acknowledged, on every node; all stores equal`],
    };
  } catch (error) {
    return { isOk: false, says: [says(), error instanceof Error ? error.message : String(error)] };
  }
}

async function syncTrim([minutes]: readonly string[]): Promise<Outcome> {
  const says: string[] = [];
  try {
    for (const nodes of [3, 5] as const) {
      const { versions, first, copies, turns } = runTrimLong(nodes, TRIM_VIRTUAL_MS, KILL_SEED);
      says.push(
        `an hour of virtual time, ${nodes} nodes: ${versions} versions, trimmed below ${first}; away in ${turns} turns, ${copies} copies, stores equal after each`,
      );
    }
    const { writes, versions, first, turns } = await runTrimReal(
      BINARY,
      Number(minutes ?? TRIM_MINUTES),
      (turn) => process.stdout.write(`${JSON.stringify(turn)}\n`),
    );
    says.push(
      `real processes: ${writes} writes, ${versions} versions, trimmed below ${first}; stores equal after each of ${turns.length} turns`,
    );
    for (const { node, by, behind, backMs, fileBytes } of turns)
      says.push(
        `${node} by ${by}: ${behind} versions beyond its reach, ready ${backMs} ms after its start, largest store ${Math.round(fileBytes / 2 ** 20)} MiB`,
      );
    return { isOk: true, says };
  } catch (error) {
    return { isOk: false, says: [...says, error instanceof Error ? error.message : String(error)] };
  }
}

async function s3Load([seconds = "60"]: readonly string[]): Promise<Outcome> {
  const words = [process.execPath, "test", "./test/s3/faults.ci.test.ts", "-t", "full load"];
  const env = { ...process.env, S3_LOAD_SECONDS: seconds };
  const isOk = (await Bun.spawn(words, { env, stdout: "inherit", stderr: "inherit" }).exited) === 0;
  return { isOk, says: [isOk ? `no election in ${seconds} s` : "the test failed; see above"] };
}

function outcomeOf(run: Promise<readonly string[]>): Promise<Outcome> {
  return run.then(
    (says) => ({ isOk: true, says }),
    (error) => ({ isOk: false, says: [error instanceof Error ? error.message : String(error)] }),
  );
}

/** The options given, and those that were not. */
function withDefaults(
  options: readonly string[],
  defaults: Readonly<Record<string, number | string>>,
): string[] {
  return [
    ...options,
    ...Object.entries(defaults).flatMap(([name, value]) =>
      options.includes(name) ? [] : [name, String(value)],
    ),
  ];
}

/** Beside Tessera; fails where its entries a second are not reached at the median. */
async function mergeBench(
  options: readonly string[],
  onRound = (_: Row): void => {},
): Promise<Outcome> {
  const folder = await mkdtemp(join(tmpdir(), "cairn-peer-"));
  const peer = join(folder, "peer");
  const says: string[] = [];
  let ratio = 0;
  try {
    const built = await Bun.spawn(["go", "build", "-o", peer, "./cmd/peer"], {
      cwd: "test/interop",
      stdin: "ignore",
      stdout: "inherit",
      stderr: "inherit",
    }).exited;
    if (built !== 0)
      return { isOk: false, says: [`the peer could not be built: go build ended with ${built}`] };
    const words = [
      "debug",
      "bench",
      "merge",
      "--beside",
      `${peer} -singles 30`,
      ...withDefaults(options, MERGE_LOAD),
    ];
    const status = await rowsOf([BINARY, ...words, "--json"], (row) => {
      says.push(benchLine(row));
      if (row["event"] === "round") onRound(row);
      if (row["event"] === "total")
        ratio = (row as BenchTotal).ratios?.["entriesPerSecond"]?.median ?? 0;
    });
    return { isOk: status === 0 && ratio >= 1, says };
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

async function compare(etcd: string, rounds: string): Promise<string[]> {
  const report = await runCompare(Number(rounds), { etcd, mergeRounds: mergeBench });
  const { rows } = report;
  if (
    rows.some(({ ours, theirs }) => [ours, theirs].some(({ length }) => length !== Number(rounds)))
  )
    throw new Error("a benchmark ended before its last round");
  const cpu = cpus();
  const machine = `${cpu.length} ${cpu[0]?.model} cores with ${Math.round(totalmem() / 1_024 ** 3)} GiB of memory`;
  return [`wrote ${writeReport(".", report, machine).join(", ")}`];
}

/** Builds etcd and the program that loads it, and runs ours beside them; the folder is removed afterwards. */
async function besideEtcd(bench: (peer: string) => Promise<Outcome>): Promise<Outcome> {
  const folder = await mkdtemp(join(tmpdir(), "cairn-peer-"));
  try {
    const peer = ["go", "build", "-o", `${folder}/`, "./kvpeer"];
    const etcd = ["go", "build", "-o", join(folder, "etcd"), "go.etcd.io/etcd/server/v3"];
    for (const build of [peer, etcd]) {
      const built = await Bun.spawn(build, {
        cwd: "test/interop/etcd",
        stdin: "ignore",
        stdout: "inherit",
        stderr: "inherit",
      }).exited;
      if (built !== 0)
        return {
          isOk: false,
          says: [`the peer could not be built: ${build.join(" ")} ended with ${built}`],
        };
    }
    return await bench(join(folder, "kvpeer"));
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

/** With one client program for both; fails where a ratio is not the one asked for. */
function kvBench(options: readonly string[]): Promise<Outcome> {
  return besideEtcd(async (peer) => {
    const says: string[] = [];
    let ratios: Readonly<Record<string, number>> = {};
    const own = options.filter((word) => word !== "--lean");
    const beside = own.length < options.length ? `${peer} -lean` : peer; // clients of both that write to the socket themselves
    const words = [
      "debug",
      "bench",
      "kv",
      "--beside",
      beside,
      ...withDefaults(own, { "--seconds": 16, "--rounds": 5, "--kills": 20 }),
    ];
    const status = await rowsOf([BINARY, ...words, "--json"], (row) => {
      says.push(...kvLines(row));
      ratios = (row as KvTotal).ratios ?? {};
    });
    return {
      isOk:
        status === 0 &&
        Object.values(ratios).length > 0 &&
        Object.values(ratios).every((ratio) => ratio >= KV_RATIO),
      says,
    };
  });
}

/** Fails where the copy is slower than etcd's, its provider grows or others wait longer than they may. */
function syncBench(options: readonly string[]): Promise<Outcome> {
  return besideEtcd(async (peer) => {
    const says: string[] = [];
    let total: Row = {};
    const words = [
      "debug",
      "bench",
      "sync",
      "--beside",
      peer,
      ...withDefaults(options, { "--rounds": 5 }),
    ];
    const status = await rowsOf([BINARY, ...words, "--json"], (row) => {
      if (row["event"] === "total") total = row;
      says.push(syncLine(row));
    });
    const isWithin =
      Number(total["payloadRatio"]) >= 1 &&
      Number(total["providerGrowthMiB"]) <= SYNC_GROWTH_MIB_MAX &&
      Number(total["p99Ratio"]) <= SYNC_P99_RATIO_MAX;
    return { isOk: status === 0 && isWithin, says };
  });
}

function syncLine(row: Row): string {
  if (row["event"] !== "round")
    return `median: ${row["payloadMiBPerSecond"]} MiB/s of payload, ${row["payloadRatio"]} of the peer's; provider grew by ${row["providerGrowthMiB"]} MiB, writes wait p99 ${row["duringP99Ms"]} ms, ${row["p99Ratio"]} times what they wait without`;
  const [idle, during] = [row["idle"], row["during"]] as readonly { readonly p99Ms: number }[];
  const who =
    row["who"] === "peer"
      ? String(row["peer"])
      : `cairn, provider ${row["provider"]} grew by ${row["providerGrowthMiB"]} MiB`;
  return `round ${row["round"]}: ${Number(row["seconds"]).toFixed(2)} s, ${Number(row["payloadMiBPerSecond"]).toFixed(2)} MiB/s, ${who}, p99 ${during?.p99Ms} ms during, ${idle?.p99Ms} ms without`;
}

type KvTotal = { readonly ratios?: Readonly<Record<string, number>> } & Readonly<
  Record<"cairn" | "peer", KvSide | undefined>
>;
type KvSide = {
  readonly peer: string;
  readonly killed: {
    readonly times: number;
    readonly p50Ms: number;
    readonly p99Ms: number;
  } | null;
};

function kvLines(row: Row): readonly string[] {
  if (row["event"] === "round") {
    const measured = [...KV_MEASURED, ...(row["floor1"] === undefined ? [] : ["floor1"])];
    const rates = measured.map(
      (key) =>
        [
          key,
          row[key] as {
            readonly perSecond: number;
            readonly p50Ms: number;
            readonly p99Ms: number;
          },
        ] as const,
    );
    const figures = rates.map(
      ([key, { perSecond, p50Ms, p99Ms }]) =>
        `${key} ${Math.round(perSecond)}/s (p50 ${p50Ms} ms, p99 ${p99Ms} ms)`,
    );
    return [`round ${row["round"]} ${row["who"]}: ${figures.join(", ")}`];
  }
  if (row["event"] !== "total") return ["it ended with an error, before its last round"];
  const { cairn, peer, ratios } = row as KvTotal;
  const killed = [cairn, peer].flatMap((side) =>
    side === undefined || side.killed === null
      ? []
      : [
          `${side.peer}: leader killed ${side.killed.times} times, a write again after p50 ${side.killed.p50Ms} ms, p99 ${side.killed.p99Ms} ms`,
        ],
  );
  return [
    ...killed,
    `ours ÷ the peer's, at the median: ${KV_MEASURED.map((key) => `${key} ${ratios?.[key]}`).join(", ")}`,
  ];
}

type BenchTotal = {
  readonly ratios?: Readonly<Record<string, { readonly median: number; readonly best: number }>>;
};
type BenchRow = Readonly<
  Record<"entriesPerSecond" | "cpuMicrosPerEntry" | "peakMemoryBytes", number>
> & {
  readonly submitToSignedMs?: { readonly p50Ms: number; readonly p99Ms: number };
  readonly tenths?: readonly { readonly entries: number; readonly peakMemoryBytes: number }[];
};

function benchLine(row: Row): string {
  if (row["event"] === "total") {
    const ratios = Object.entries((row as BenchTotal).ratios ?? {}).map(
      ([what, { median, best }]) => `${what} ${median} (best ${best})`,
    );
    return `ours ÷ the peer's, at the median: ${ratios.join(", ")}`;
  }
  const { entriesPerSecond, cpuMicrosPerEntry, peakMemoryBytes, submitToSignedMs, tenths } =
    row as BenchRow;
  const mebibytes = (bytes: number): number => Math.round(bytes / 2 ** 20);
  const memory =
    tenths === undefined
      ? `${mebibytes(peakMemoryBytes)} MiB`
      : `${tenths.map((each) => mebibytes(each.peakMemoryBytes)).join(" ")} MiB by tenths`;
  const late =
    submitToSignedMs === undefined
      ? ""
      : `, submit to signed p50 ${submitToSignedMs.p50Ms} ms, p99 ${submitToSignedMs.p99Ms} ms`;
  return `round ${row["round"]} ${row["who"]}: ${Math.round(entriesPerSecond)} entries/s, ${cpuMicrosPerEntry.toFixed(1)} µs CPU an entry, ${memory}${late}`;
}
