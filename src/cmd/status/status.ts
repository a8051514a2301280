/**
 * `cairn status`: the nodes and all four services on one screen (docs/operations.md). It asks the
 * nodes that it knows. If the cluster has more members, one of those nodes asks the rest.
 */

import type { OverviewAnswer } from "../../engine/admin/answers.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { callAdminPort, catchEngineError } from "../../engine/calls/admin-client.ts";
import { type ClientCluster, noNodeAnswered, resolveCluster } from "../../engine/client/cluster.ts";
import { withAllMembers } from "../../engine/client/discover.ts";
import { gatherNodeReports } from "../../engine/client/health.ts";
import { assessHealth } from "../../engine/health/assess.ts";
import type { HealthState } from "../../engine/health/overview.ts";
import { isAccessError, isOldRelease } from "../../engine/health/reports.ts";
import { type PollResult, pollAndDisplay } from "../cli/live-block.ts";
import { type Context, command } from "../cli/spec.ts";
import { statusLines } from "./screen.ts";

const EXIT: Readonly<Record<HealthState, number>> = { healthy: 0, degraded: 8, unavailable: 6 };
const EXIT_LOG_HELD = 9;
const exitStatusFor = ({ state, isOnlyLogHeld }: OverviewAnswer): number =>
  state === "degraded" && isOnlyLogHeld === true ? EXIT_LOG_HELD : EXIT[state];
const WATCH_EVERY_MS = 1_000;

export const statusCommand = command({
  name: "status",
  summary: "Show the nodes and all four services on one screen",
  details:
    "Exits with 0 if the cluster is healthy, 8 if it is degraded, and 6 if it has no quorum or no node answers. It exits with 9 if its only problem is that a restored log waits for `log resume`.",
  args: [],
  options: [
    { name: "watch", type: "flag", description: "keep the screen up to date until Ctrl-C" },
    {
      name: "quiet",
      short: "q",
      type: "flag",
      description: "print nothing, and give only the exit status",
    },
  ],
  errors: ["UNAVAILABLE", "NOT_ALLOWED", "NOT_FOUND"],
  hints: {
    UNAVAILABLE: "start the nodes, or check their addresses; a new cluster needs every node",
    TIMEOUT: "check that the nodes run, or raise --timeout",
  },
  examples: ["cairn status", "cairn status --watch", "cairn status --quiet", "cairn status --json"],
  async run(ctx) {
    if (ctx.options.quiet && (ctx.options.watch || ctx.json))
      throw new EngineError("USAGE", "--quiet prints nothing, so it excludes --watch and --json");
    if (ctx.options.quiet) return ctx.exitWith(await exitStatusOf(ctx));
    const cluster = await resolveCluster(ctx.cluster);
    if (ctx.options.watch)
      return pollAndDisplay(ctx, WATCH_EVERY_MS, () => poll(cluster, ctx.timeoutMs));
    const overview = await overviewOf(cluster, ctx.timeoutMs);
    ctx.exitWith(exitStatusFor(overview));
    await ctx.answer(overview, statusLines(overview).join("\n"));
    if (overview.problems.length > 0 && !ctx.json)
      ctx.logLine("`cairn doctor` looks for the causes, and says how to repair them");
  },
});

/** The status with which `cairn status` would exit. */
async function exitStatusOf({
  cluster,
  timeoutMs,
}: Pick<Context, "cluster" | "timeoutMs">): Promise<number> {
  try {
    return exitStatusFor(await overviewOf(await resolveCluster(cluster), timeoutMs));
  } catch (error) {
    if (error instanceof EngineError && ["UNAVAILABLE", "NOT_READY"].includes(error.code))
      return error.row.exit;
    throw error; // A wrong token or address is a mistake in the line, which the user must see.
  }
}

/** Fetches the cluster's overview. If no node answers, throws a node's own error or UNAVAILABLE. */
async function overviewOf(cluster: ClientCluster, timeoutMs: number): Promise<OverviewAnswer> {
  const { nodes } = cluster;
  const gathered = await gatherNodeReports(cluster, timeoutMs);
  const errors = gathered.reports.flatMap(({ error }) => error ?? []);
  if (errors.length === nodes.length)
    throw errors.find(isAccessError) ?? errors.find(isOldRelease) ?? noNodeAnswered(errors);
  const own = assessHealth(gathered, new Date());
  if (own.nodes.every(({ admin }) => admin !== null)) return own;
  if (cluster.login !== undefined) await withAllMembers(cluster); // this updates the login
  const answered = nodes.filter((_, at) => gathered.reports[at]?.error === null);
  for (const node of answered) {
    const overview = await callAdminPort(node, "GET /overview", timeoutMs).catch(catchEngineError);
    if (!(overview instanceof EngineError)) return overview;
  }
  return own;
}

/** One poll of `--watch`, which continues even while no node answers. */
async function poll(cluster: ClientCluster, timeoutMs: number): Promise<PollResult> {
  try {
    const overview = await overviewOf(cluster, timeoutMs);
    const lines = statusLines(overview);
    const { state, services, problems, nodes } = overview;
    const slow = overview.slow?.map(({ kind, node, name }) => [kind, node, name]);
    const shown = [state, services, problems, slow, nodes.map((node) => node.state)];
    // A block that is taller than the terminal cannot be redrawn.
    const fitting = lines.slice(0, (process.stdout.rows || lines.length + 1) - 1);
    return {
      lines: fitting,
      row: overview,
      text: `${lines.join("\n")}\n\n`,
      state: JSON.stringify(shown),
    };
  } catch (error) {
    if (!(error instanceof EngineError) || error.code !== "UNAVAILABLE") throw error;
    const text = `cluster: unavailable; ${error.message}`;
    const row = { state: "unavailable", time: new Date().toISOString(), problems: [error.message] };
    return { lines: [text], row, text, state: "unavailable" };
  }
}
