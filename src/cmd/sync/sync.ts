/**
 * `cairn debug sync`: shows the nodes that are copying another node's store, and the Paxos versions kept from
 * trimming for them (docs/design/store-sync.md). It asks every node for its own view, so each row is as
 * of that node's reply.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import {
  fetchStatuses,
  type NodeAnswer,
  namedNode,
  throwIfAllFailed,
} from "../../engine/client/cluster.ts";
import { discoverCluster, listedCluster } from "../../engine/client/discover.ts";
import { pauseText } from "../../engine/sync/pause.ts";
import { POLL_TIMEOUT_MS, pollAndDisplay } from "../cli/live-block.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { syncForce, syncTrace } from "./live.ts";
import { syncOffline } from "./offline.ts";
import { syncPause, syncResume } from "./pause.ts";
import { leaderLimitText } from "./paxos.ts";

const status = command({
  name: "debug sync status",
  summary: "Show the progress of store syncs and the versions held for them",
  args: [],
  options: [
    {
      name: "watch",
      type: "flag",
      description: "redraw every half second until interrupted; in a pipe, print only changes",
    },
  ],
  errors: ["UNAVAILABLE", "NOT_FOUND"],
  examples: [
    "cairn debug sync status",
    "cairn debug sync status --watch",
    "cairn debug sync status --json",
  ],
  async run(ctx) {
    const cluster = await listedCluster(ctx.cluster);
    if (!ctx.options.watch) {
      const answers = await fetchStatuses(cluster, ctx.timeoutMs, ctx.logLine);
      await ctx.answer(statusRows(answers), statusTable(answers));
      return throwIfAllFailed(answers);
    }
    await pollAndDisplay(ctx, WATCH_EVERY_MS, async () => {
      const answers = await fetchStatuses(cluster, Math.min(ctx.timeoutMs, POLL_TIMEOUT_MS));
      const text = statusTable(answers);
      return { lines: text.trimEnd().split("\n"), row: statusRows(answers), text, state: text };
    });
  },
});

const WATCH_EVERY_MS = 500;

const statusRows = (answers: readonly NodeAnswer[]): readonly object[] =>
  answers.map(({ node: { id }, value, error }) =>
    error === null
      ? { id, ...value.sync, explain: undefined }
      : { id, error: { code: error.code, message: error.message } },
  );

const HEAD = [
  "NODE",
  "PHASE",
  "FROM",
  "VERSION",
  "CHUNKS",
  "DONE",
  "RATE",
  "LIMIT",
  "ETA",
  "FLOOR",
  "PROVIDES",
  "HOLDS",
];
const statusTable = (answers: readonly NodeAnswer[]): string =>
  [formatTable([HEAD, ...answers.map(rowOf)]), ...answers.flatMap(servedLines)].join("\n");

const explain = command({
  name: "debug sync explain",
  summary: "Explain a node's sync and choice of provider, or what blocks trimming",
  args: [{ name: "node", optional: true, description: "the node's name" }],
  options: [
    {
      name: "trim",
      type: "flag",
      description: "instead of a node, show who is holding back trimming and until when",
    },
  ],
  errors: ["UNAVAILABLE", "NOT_FOUND", "UNKNOWN_NODE", "PAXOS_NO_QUORUM"],
  examples: ["cairn debug sync explain c", "cairn debug sync explain --trim"],
  async run(ctx) {
    const cluster = await discoverCluster(ctx.cluster);
    if ((ctx.args.node === undefined) !== ctx.options.trim)
      throw new EngineError("USAGE", "pass either a node or --trim");
    if (ctx.args.node === undefined)
      return explainTrim(ctx, await fetchStatuses(cluster, ctx.timeoutMs));
    const node = namedNode(cluster, ctx.args.node);
    const { sync } = await callAdminPort(node, "GET /status", ctx.timeoutMs);
    const lines = sync?.explain ?? [`${node.id} gave no reason`];
    await ctx.answer({ id: node.id, explain: lines }, lines.join("\n"));
  },
});

/** Explains trimming from the status of the leader, which alone decides it. */
async function explainTrim(
  ctx: Pick<Context, "answer">,
  answers: readonly NodeAnswer[],
): Promise<void> {
  throwIfAllFailed(answers);
  const leader = answers.find(({ value }) => value?.paxos?.trim)?.value;
  if (leader?.paxos?.trim == null)
    throw new EngineError(
      "PAXOS_NO_QUORUM",
      `none of ${answers.map(({ node }) => node.id).join(", ")} is a leader with leases from a majority`,
    );
  const { trim, last } = leader.paxos;
  const { first, next } = trim;
  const reason = leaderLimitText(trim, leader);
  const due =
    next > first ? `versions ${first} to ${next - 1} can be trimmed` : "nothing can be trimmed";
  const grownBytes = answers
    .flatMap(({ value }) => value?.sync?.provides ?? [])
    .reduce((sum, { fileGrowthBytes }) => sum + (fileGrowthBytes ?? 0), 0);
  const cost =
    grownBytes === 0
      ? ""
      : `; files grew by ${sizeText(grownBytes)} under the snapshots that are copied`;
  await ctx.answer(
    { ...trim, last, holds: leader.sync?.holds, fileGrowthBytes: grownBytes, reason },
    `${due} (stored: ${first} to ${last}): ${reason}${cost}`,
  );
}

function rowOf({ node, value, error }: NodeAnswer): unknown[] {
  if (error !== null) return [node.id, error.code];
  const { synchronizing, phase, provider, copy, floor, provides, holds } = value.sync ?? {};
  const progress = copy?.progress;
  const cells = [
    synchronizing ? `${phase}${copy ? ` ${copy.mode}` : ""}` : null,
    synchronizing ? provider : null,
    copy?.version,
    copy?.chunks,
    progress &&
      `${progress.percent} %, ${sizeText(progress.bytesDone)} of ${sizeText(progress.bytes)}`,
    progress && `${sizeText(progress.bytesPerS)}/s`,
    progress?.limitedBy,
    progress?.etaMs == null ? null : `${Math.ceil(progress.etaMs / 1_000)} s`,
    floor,
    provides?.length || null,
    holds?.length || null,
  ];
  return [node.id, ...cells.map((cell) => cell ?? "-")];
}

/** One line for a node's pause, for each transfer that it sends, and for each hold on trimming that it has granted. */
function servedLines({ node: { id }, value }: NodeAnswer): string[] {
  const { pause, synchronizing = false, provides = [], holds = [] } = value?.sync ?? {};
  const seconds = (ms: number): string => `${Math.round(ms / 1_000)} s`;
  return [
    ...(pause == null ? [] : [pauseText(id, pause, synchronizing)]),
    ...provides.map((sent) => {
      const { to, phase, version, chunksSent, chunksAcknowledged, limitedBy, snapshotAgeMs } = sent;
      const snapshot =
        snapshotAgeMs === null
          ? ""
          : `; its snapshot is ${seconds(snapshotAgeMs)} old, under which the file grew by ${sizeText(sent.fileGrowthBytes ?? 0)}`;
      const limit = limitedBy === null ? "" : `, limited by ${limitedBy}`;
      return `${id} sends version ${version} to ${to}: ${phase}, ${chunksAcknowledged} of ${chunksSent} chunks acknowledged, ${sizeText(sent.bytesSent)}${limit}${snapshot}`;
    }),
    ...holds.map(
      ({ for: provider, phase, lowest, leftMs }) =>
        `${id} keeps versions from ${lowest} on for ${provider}: ${phase}, ${seconds(leftMs)} left unless renewed`,
    ),
  ];
}

export const syncCommands = [
  status,
  explain,
  syncForce,
  syncPause,
  syncResume,
  syncTrace,
  syncOffline,
];
