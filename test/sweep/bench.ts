/**
 * The experiment `sweep`: the CPU time, peak memory and bytes on the wire of each job in `suites.ts`, at
 * a usual size and at ten times that, beside a peer. It runs in a network namespace of its own, so that
 * loopback carries nothing else. Its words name suites, and `--binary=PATH` another build.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { cpuMsOf, peakMibOf } from "../s3/speed-run.ts";
import { PEERS, type Side, startCairn } from "./sides.ts";
import type { Step, Suite } from "./steps.ts";
import { SUITES } from "./suites.ts";

const FACTOR = 10;
const RATIO_MAX = 2;
const GROWTH_MAX = 12;
/** A server's CPU time is counted in ticks of 10 ms, so a smaller cost counts as this much. */
const CPU_MS_MIN = 20;
/** What a server does this soon after its answer belongs to the job. */
const AFTERMATH_MS = 150;
const STEP_MS_MAX = 300_000;
const LOAD = join(import.meta.dir, "child-load.ts");

type Cost = { readonly cpuMs: number; readonly peakMib: number; readonly wireBytes: number };
type Costs = Map<Step, Cost>;

const words = process.argv.slice(2);
const binary = resolve(
  words.find((word) => word.startsWith("--binary="))?.slice(9) ?? "dist/cairn",
);
const names = words.filter((word) => !word.startsWith("--"));

const wireBytes = (): number =>
  Number(/lo:\s*(\d+)/.exec(readFileSync("/proc/net/dev", "utf8"))?.[1]);

async function costOf(
  side: Side,
  folder: string,
  size: number,
  line: string,
  step: Step,
): Promise<Cost> {
  const serverMs = (): number => side.pids.reduce((sum, pid) => sum + cpuMsOf(pid), 0);
  for (const pid of side.pids) writeFileSync(`/proc/${pid}/clear_refs`, "5");
  const [msBefore, bytesBefore] = [serverMs(), wireBytes()];
  const load = `load() { '${process.execPath}' '${LOAD}' "$@"; }`;
  const child = Bun.spawn(["bash", "-eo", "pipefail", "-c", `${side.setting}\n${load}\n${line}`], {
    cwd: folder,
    env: {
      ...{ PATH: process.env["PATH"], HOME: folder, N: String(size) },
      ...{ MC_UPDATE: "off", ETCDCTL_COMMAND_TIMEOUT: "120s" },
    },
    stdout: Bun.file(join(folder, "output")),
    stderr: "pipe",
    timeout: STEP_MS_MAX,
  });
  const errors = await child.stderr.text();
  if ((await child.exited) !== 0) throw new Error(`${line} failed: ${errors.slice(-500)}`);
  await Bun.sleep(AFTERMATH_MS);
  const { cpuTime, maxRSS } = child.resourceUsage()!;
  const [clientMs, clientMib] = step.countsClient
    ? [Number(cpuTime.total) / 1_000, maxRSS / 2 ** 20]
    : [0, 0];
  return {
    cpuMs: Math.max(CPU_MS_MIN, serverMs() - msBefore + clientMs),
    peakMib: clientMib + Math.max(0, ...side.pids.map(peakMibOf)),
    wireBytes: wireBytes() - bytesBefore,
  };
}

async function runSide(suite: Suite, who: "ours" | "theirs", size: number): Promise<Costs> {
  const costs: Costs = new Map();
  if (who === "theirs" && suite.peer === null) return costs;
  const folder = mkdtempSync(join(tmpdir(), "cairn-sweep-"));
  try {
    await using side = await (who === "ours"
      ? startCairn(binary, suite, size)
      : PEERS[suite.peer!](folder, size));
    for (const step of suite.steps) {
      const line = step[who];
      if (line === null) continue;
      await costOf(side, folder, size, line, step).then(
        (cost) => costs.set(step, cost),
        (error) => {
          console.error(error.message);
          process.exitCode = 1;
        },
      );
    }
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
  return costs;
}

async function rowsOf(suite: Suite) {
  const sizes = [suite.size, FACTOR * suite.size];
  const runs: Costs[] = [];
  for (const size of sizes)
    for (const who of ["ours", "theirs"] as const) runs.push(await runSide(suite, who, size));
  console.log(
    `${suite.name}: ${sizes.join(" and ")} ${suite.unit}, beside ${suite.peer ?? "no peer"}`,
  );
  return suite.steps.flatMap((step) => {
    const [usual, theirUsual, large, theirLarge] = runs.map((costs) => costs.get(step));
    if (step.title === null || usual === undefined || large === undefined) return [];
    const ratios =
      theirUsual && theirLarge
        ? [usual.cpuMs / theirUsual.cpuMs, large.cpuMs / theirLarge.cpuMs]
        : [];
    const growth = large.cpuMs / usual.cpuMs;
    const both = (figureOf: (cost: Cost) => string): string =>
      [large, theirLarge].flatMap((cost) => (cost ? figureOf(cost) : [])).join(" / ");
    const cells = [
      `${suite.name}: ${step.title}`,
      ratios.map((ratio) => ratio.toFixed(2)).join(", "),
      growth.toFixed(1),
      both(({ cpuMs }) => cpuMs.toFixed(0)),
      both(({ peakMib }) => peakMib.toFixed(0)),
      both((cost) => (cost.wireBytes / 2 ** 20).toFixed(2)),
    ];
    return {
      cells,
      excess: Math.max(growth / GROWTH_MAX, ...ratios.map((ratio) => ratio / RATIO_MAX)),
    };
  });
}

const rows = [];
for (const suite of SUITES)
  if (names.length === 0 || names.includes(suite.name)) rows.push(...(await rowsOf(suite)));
rows.sort((a, b) => b.excess - a.excess);
console.log(
  "Job | CPU against the peer, at each size | Growth | At the large size, ours / theirs: CPU ms | Peak MiB | MiB on the wire",
);
for (const { cells } of rows) console.log(cells.join(" | "));
const overCount = rows.filter(({ excess }) => excess > 1).length;
console.log(
  `${overCount} of ${rows.length} rows cost over ${RATIO_MAX} times their peer, or grow over ${GROWTH_MAX} times`,
);
