/**
 * `cairn s3 status`, `gc` and `scrub`: the commands that use the nodes' admin ports. `gc` and
 * `scrub` start a job on every node and poll it.
 */

import type { JobReport } from "../../engine/admin/job-answers.ts";
import { EngineError, errorTable } from "../../engine/base/errors.ts";
import { escapeLine, sizeText } from "../../engine/base/text.ts";
import { formatDuration } from "../../engine/base/units.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { requestEach, throwIfAllFailed } from "../../engine/client/cluster.ts";
import { discoverCluster, listedCluster } from "../../engine/client/discover.ts";
import type { AdminNode } from "../../engine/operations/admin-calls.ts";
import { type NodeJobResult, runJob } from "../../engine/operations/s3-jobs.ts";
import { chunkShortageOf } from "../../engine/s3/admin/shortage.ts";
import { runOperation } from "../cli/operate.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { quoteIfUnsafe } from "./address.ts";

const errors = ["NOT_READY", "UNAVAILABLE", "TIMEOUT", "PAXOS_NO_QUORUM"] as const;

export const s3Status = command({
  name: "s3 status",
  summary: "Show each node's S3 gateway and chunk store, and the subscribers",
  details:
    "Buckets and open uploads are counted up to 10,000. A chunk is under-replicated if a copy or a shard of it is missing, was found damaged, or lies on a node that does not answer. That count is the whole cluster's, and warnings name its causes.",
  args: [],
  options: [],
  errors: ["UNAVAILABLE"],
  examples: ["cairn s3 status"],
  async run(ctx) {
    const cluster = await listedCluster(ctx.cluster);
    const answers = await requestEach(
      cluster.nodes,
      (node) => callAdminPort(node, "GET /s3/status", ctx.timeoutMs),
      ctx.logLine,
    );
    const columns = [
      "version",
      "buckets",
      "uploads",
      "underReplicated",
      "transfers",
      "url",
    ] as const;
    const { chunkCount, causes } = chunkShortageOf(
      answers.flatMap(({ value }) => value ?? []),
      answers.filter(({ value }) => value === null).map(({ node }) => node.id),
    );
    for (const { value } of answers)
      if (value?.underReplicated !== undefined)
        Object.assign(value, { underReplicated: chunkCount });
    for (const cause of causes) ctx.logLine(`warning: ${cause}`);
    const rows = answers.map(({ node, value, error }) =>
      value === null
        ? [node.id, "-", error.code]
        : [
            value.id,
            value.isMaster ? "leader" : "follower",
            value.gate,
            ...columns.map((name) => value[name] ?? "-"),
          ],
    );
    const header = "NODE ROLE GATE VERSION BUCKETS UPLOADS UNDER-REPLICATED TRANSFERS ENDPOINT";
    const values = answers.map(({ node, value, error }) => value ?? failureOf(node, error));
    const lags = answers.find(({ value }) => value?.subscribers)?.value?.subscribers ?? [];
    const lagRows = lags.map(({ type, bucket, name, backlog, failure, key }) => [
      name,
      type,
      bucket,
      backlog,
      failure ?? "-",
      key ? quoteIfUnsafe(key) : "-",
    ]);
    const lagHeader = ["SUBSCRIBER", "TYPE", "BUCKET", "WAITING", "FAILURE", "KEY"];
    const tables = [
      [header.split(" "), ...rows],
      ...(lags.length > 0 ? [[lagHeader, ...lagRows]] : []),
    ];
    await ctx.answer(values, tables.map((table) => formatTable(table)).join("\n\n"));
    throwIfAllFailed(answers);
  },
});

const failureOf = ({ id }: AdminNode, { code, message }: EngineError): object => ({
  id,
  error: { code, message },
});

/** Prints one row per node. A node that failed decides the exit status. */
async function answerJobs<Report extends object>(
  ctx: Pick<Context, "answer">,
  ran: readonly NodeJobResult<Report>[],
  header: readonly string[],
  cells: (report: Report) => readonly unknown[],
): Promise<void> {
  const values = ran.map(({ node, result }) =>
    result instanceof EngineError ? failureOf(node, result) : { id: node.id, ...result },
  );
  const rows = ran.map(({ node, result }) => [
    node.id,
    ...(result instanceof EngineError ? [result.code] : cells(result)),
  ]);
  await ctx.answer(values, formatTable([["NODE", ...header], ...rows]));
  for (const { result } of ran) if (result instanceof EngineError) throw result;
}

const tallyText = ({ chunks, bytes }: JobReport<"collect">["live"]): string =>
  chunks === 0 ? "0" : `${chunks} (${sizeText(bytes)})`;

export const s3Gc = command({
  name: "s3 gc",
  summary: "Apply expiry rules and delete unreferenced chunks now",
  details:
    "Nodes do this on their own too. LIVE chunks are referenced, PENDING ones may still be committed, WAITING ones are garbage within the grace period, and HELD ones are kept because the store was restored or recovered and may be older than they are. No grace period can lose an object, but a short one may break a download of a deleted object. A dry run changes nothing, so recent garbage shows as PENDING.",
  args: [],
  options: [
    {
      name: "grace",
      mayBeZero: true,
      type: "duration",
      value: "TIME",
      description: "keep garbage that was first seen less than this ago (default: s3.gcGraceMs)",
    },
    {
      name: "dry-run",
      type: "flag",
      description: "count what would be deleted, and delete nothing",
    },
    {
      name: "release",
      type: "flag",
      description: "give up the HELD chunks: from now on they are garbage like any other",
    },
  ],
  errors: [...errors, "NEEDS_ANSWER", "LOG_BUSY", "BAD_OPTION"],
  examples: ["cairn s3 gc --dry-run", "cairn s3 gc --grace 0 --yes"],
  async run(ctx) {
    const { grace: graceMs, "dry-run": isDryRun, release } = ctx.options;
    if (release && isDryRun)
      throw new EngineError("BAD_OPTION", "--release cannot be undone, so it has no --dry-run");
    const cluster = await discoverCluster(ctx.cluster);
    let failures: readonly NodeJobResult<unknown>[] = [];
    if (!isDryRun) {
      const grace = graceMs === undefined ? "the grace period" : formatDuration(graceMs);
      const plan = `On ${cluster.nodes.length} nodes: expire objects and uploads that are due, and delete chunks that have been garbage for at least ${grace}.`;
      const released = release
        ? " That includes the chunks that the restored store does not know: a newer store, if one is found, can no longer use them."
        : "";
      if (!(await ctx.confirm(plan + released))) return;
      if (release) await requestCluster(cluster, "POST /s3/release-gc", ctx.timeoutMs);
      const text = ({ versions, uploads }: JobReport<"expire">): string =>
        `${versions} versions and ${uploads} uploads expired`;
      const ran = await runOperation(ctx, cluster, (deps) =>
        runJob(deps, { name: "expire" }, text),
      );
      const total = { versions: 0, uploads: 0 };
      for (const { result } of ran) {
        if (result instanceof EngineError) continue;
        total.versions += result.versions;
        total.uploads += result.uploads;
      }
      if (total.versions + total.uploads > 0) ctx.logLine(text(total));
      failures = ran.filter(({ result }) => result instanceof EngineError);
    }
    const ran = await runOperation(ctx, cluster, (deps) =>
      runJob(
        deps,
        { name: "collect", graceMs, isDryRun },
        ({ live, deleted }) => `${tallyText(live)} live, ${tallyText(deleted)} garbage so far`,
      ),
    );
    // `held` counts chunks that are exempt from GC after a restore.
    const isHeld = ran.some(({ result }) => "live" in result && result.held.chunks);
    const header = ["LIVE", "PENDING", "WAITING", isDryRun ? "WOULD DELETE" : "DELETED"];
    if (isHeld)
      ctx.logLine(
        "the store was restored, and the HELD chunks may belong to a newer one; once you have given that up, run `cairn s3 gc --release`",
      );
    await answerJobs(ctx, ran, isHeld ? [...header, "HELD"] : header, (report) => {
      const { live, pending, waiting, deleted, held } = report;
      return [live, pending, waiting, deleted, ...(isHeld ? [held] : [])].map(tallyText);
    });
    if (failures[0] !== undefined) throw failures[0].result;
  },
});

/** Lists each lost object once, although several nodes report it. */
function lostLines(reports: readonly JobReport<"scrub">[]): string[] {
  const lines = reports
    .flatMap(({ lost = [] }) => lost)
    .map(({ bucket, key, versionId, isCurrent }) =>
      escapeLine(`lost: ${bucket}/${key}${isCurrent ? "" : ` (version ${versionId})`}`),
    );
  const isCut = reports.some(({ lost = [], lostCount = 0 }) => lostCount > lost.length);
  const more = isCut ? ["more objects are lost: delete or replace these, and scrub again"] : [];
  return [...new Set(lines.sort()), ...more];
}

export const s3Scrub = command({
  name: "s3 scrub",
  summary: "Verify every chunk on every node, and repair bad or missing copies",
  details:
    "Names each object that has lost every copy of some part, up to 1,000 for each node, and then exits with 7.",
  args: [],
  options: [],
  errors: [...errors, "CHUNK_UNREADABLE", "LOG_BUSY"],
  hints: {
    CHUNK_UNREADABLE:
      "start the nodes that are down and try again, or restore the object from a backup",
  },
  examples: ["cairn s3 scrub"],
  async run(ctx) {
    const ran = await runOperation(ctx, await discoverCluster(ctx.cluster), (deps) =>
      runJob(
        deps,
        { name: "scrub" },
        (report) => `${tallyText(report)} read, ${report.damaged} damaged so far`,
      ),
    );
    const reports = ran.flatMap(({ result }) => (result instanceof EngineError ? [] : result));
    for (const line of lostLines(reports)) ctx.logLine(line);
    await answerJobs(ctx, ran, ["CHUNKS", "DAMAGED", "REPAIRED", "COPIED", "FAILED"], (report) => [
      tallyText(report),
      report.damaged,
      report.repaired,
      report.copied,
      report.failed,
    ]);
    if (!reports.some(({ failed }) => failed > 0)) return;
    ctx.logLine("some copies could not be made: no intact source was reachable, or a disk is full");
    ctx.exitWith(errorTable.CHUNK_UNREADABLE.exit);
  },
});
