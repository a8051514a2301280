/**
 * `cairn rehearse PLAN`: the REPL's `rehearse` command, for scripts. It simulates a fixture, a capture,
 * stopped nodes, or a new capture of the running cluster, which is only read.
 */

import { existsSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { ClusterImage } from "../../engine/assembly/image.ts";
import { EngineError, errorTable } from "../../engine/base/errors.ts";
import { decodeText, shellQuote } from "../../engine/base/text.ts";
import type { CaptureOptions } from "../../engine/capture/take.ts";
import { readBytes, readStream, SCENARIO_LIMIT } from "../../engine/os/read-whole.ts";
import { fileError } from "../../engine/os/write-file.ts";
import { command } from "../cli/spec.ts";

export const rehearse = command({
  name: "rehearse",
  summary:
    "Try a plan in a simulation of the cluster, and report refusals, outages and lost writes",
  details:
    "Without --fixture or --from it captures the running cluster, which it never changes. --timeout limits only the waits of that capture, and not the runs. The plan runs under many schedules, while clients write to every service. The outcome is the worst of ok, unknown (a step depends on something that was not captured), refused, outage (a service stays down) and loss, and the exit status is 8 unless it is ok. Besides commands such as `node drain b`, a plan can say `stop b`, `start b`, `restart b`, `crash b`, `lose-disk b`, `data-disk b DIR replace`, `sleep 10s` and `wait healthy`.",
  args: [
    {
      name: "plan",
      description: "verbs of the REPL with `; ` between them, a file of such lines, or - for stdin",
    },
  ],
  options: [
    {
      name: "fixture",
      type: "string",
      value: "NAME",
      description:
        "rehearse on a built-in cluster with all four services (node-three), or on a fixture file",
    },
    {
      name: "from",
      type: "string",
      value: "DIR|FILE",
      many: true,
      description: "rehearse on a file of `debug capture`, or on the directories of stopped nodes",
    },
    {
      name: "runs",
      type: "count",
      value: "N",
      default: "20",
      description: "how many schedules to try",
    },
    {
      name: "faults",
      type: ["0", "1"],
      value: "0|1",
      default: "0",
      description: "with 1, each run has one more fault: a crash, cut links or a stalled disk",
    },
    {
      name: "max-outage",
      type: "duration",
      value: "TIME",
      description:
        "count a longer pause of any service as an outage (default: only one that stays down)",
    },
  ],
  errors: ["PARSE", "BAD_OPTION", "NOT_FOUND", "UNKNOWN_NODE", "UNAVAILABLE", "CAPTURE_DAMAGED"],
  examples: [
    'cairn rehearse "node drain b; restart b; wait healthy" --max-outage 30s',
    'cairn rehearse "crash a" --fixture node-three --runs 5 --faults 1',
  ],
  finishesUnread: true,
  async run(ctx) {
    const { areas, realWorldLine } = await import("../../repl/areas.ts");
    const { readFixture } = await import("../../repl/fixtures.ts");
    const { replHost } = await import("../../repl/host.ts");
    const { CommandWatch } = await import("../../repl/control.ts");
    const { realArea } = await import("../../engine/debugger/real/area.ts");
    const { reportLines } = await import("../../engine/debugger/rehearse/report.ts");
    const { parseCalls } = await import("../../engine/debugger/grammar/grammar.ts");
    const { Scenario } = await import("../../engine/debugger/scenario/script.ts");
    const { fixture, from, runs, faults } = ctx.options;
    if (fixture !== undefined && from.length > 0)
      throw new EngineError("USAGE", "--fixture and --from both name a cluster; give one of them");
    const plan = await planText(ctx.args.plan);
    const isLive = fixture === undefined && from.length === 0;
    const image = isLive ? await liveImage(ctx.cluster, ctx) : undefined;
    if (image === null) return ctx.logLine("interrupted: nothing was rehearsed");

    const known = image === undefined ? areas : [realArea(() => image)];
    const scenario = new Scenario(known, { ...(await replHost()), keepsCheckpoints: true });
    const worldLine =
      fixture === undefined
        ? realWorldLine(isLive ? ["capture"] : from)
        : (await readFixture(fixture, areas)).worldLine;
    for (const call of parseCalls(worldLine)) scenario.mustPerform(call);
    const report = (() => {
      using watch = new CommandWatch({ isInteractive: false, timeoutMs: null, onTimeout() {} });
      const options = {
        runCount: runs,
        hasFault: faults === "1",
        outageMsMax: ctx.options["max-outage"],
      };
      return scenario.directorOfWorld().rehearse(plan, options, (text) => watch.shouldStop(text));
    })();
    if (report === null) return;
    if (report.outcome !== "ok") ctx.exitWith(errorTable.DIFFERENCES.exit);
    await ctx.answer(report, reportLines(report).join("\n"));
    if (report.outcome === "ok" || ctx.json) return;
    const source = fixture === undefined ? from.flatMap((path) => ["--from", path]) : [fixture];
    const start = isLive
      ? "cairn debug capture --to FILE, then cairn repl --from FILE"
      : `cairn repl ${source.map(shellQuote).join(" ")}`;
    ctx.logLine(
      `To look into a run: ${start}; there, \`rehearse\` the plan, and \`rehearse open RUN\``,
    );
  },
});

/** Reads the plan from stdin, a file or the argument itself. A file's name must have a dot or a slash. */
async function planText(given: string): Promise<string> {
  if (given === "-") return decodeText(await readStream(process.stdin, "stdin", SCENARIO_LIMIT));
  const isPath = /[./]/.test(given) && (!/\s/.test(given) || existsSync(given));
  if (!isPath) return given;
  const bytes = await readBytes(given, SCENARIO_LIMIT).catch((cause: unknown) => {
    throw cause instanceof EngineError ? cause : fileError(given, cause);
  });
  return decodeText(bytes);
}

/** Captures the running cluster through a temporary file. Returns null if interrupted. */
async function liveImage(
  name: string | undefined,
  taking: CaptureOptions,
): Promise<ClusterImage | null> {
  const { discoverCluster } = await import("../../engine/client/discover.ts");
  const { readCapture } = await import("../../engine/capture/read.ts");
  const { takeCapture } = await import("../../engine/capture/take.ts");
  const cluster = await discoverCluster(name);
  const folder = await mkdtemp(join(tmpdir(), "cairn-rehearse-"));
  try {
    const path = join(folder, "capture");
    const taken = await takeCapture(cluster, path, taking);
    for (const { id, problems } of taken?.nodes ?? [])
      for (const problem of problems) taking.logLine(`${id}: ${problem}`);
    return taken && readCapture(path);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}
