/**
 * `cairn sync`: shows the nodes that are copying another node's store, and the versions held for
 * them (docs/design/store-sync.md). It asks every node for its own view, so each row is as of that
 * node's reply.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import {
  askNodes,
  mustHaveAnswered,
  type NodeAnswer,
  namedNode,
  resolveCluster,
} from "../../engine/client/cluster.ts";
import { wholeCluster } from "../../engine/client/discover.ts";
import { type Fields, fieldsOf } from "../../engine/client/http-answer.ts";
import { LOOK_MS, watchAnswer } from "../cli/live-block.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { syncForce, syncTrace } from "./live.ts";
import { syncOffline } from "./offline.ts";
import { reasonOf } from "./paxos.ts";

const status = command({
  name: "sync status",
  summary: "Show the progress of store syncs and the versions held for them",
  args: [],
  options: [
    {
      name: "watch",
      form: "flag",
      means: "redraw every half second until interrupted; in a pipe, print only changes",
    },
  ],
  errors: ["UNAVAILABLE", "NOT_FOUND"],
  examples: ["cairn sync status", "cairn sync status --watch", "cairn sync status --json"],
  async run(ctx) {
    const cluster = await resolveCluster(ctx.cluster);
    if (!ctx.options.watch) {
      const answers = await askNodes(cluster, "/status", ctx.timeoutMs, ctx.note);
      await ctx.answer(statusRows(answers), statusTable(answers));
      return mustHaveAnswered(answers);
    }
    await watchAnswer(ctx, WATCH_EVERY_MS, async () => {
      const answers = await askNodes(cluster, "/status", Math.min(ctx.timeoutMs, LOOK_MS));
      const text = statusTable(answers);
      return { lines: text.trimEnd().split("\n"), row: statusRows(answers), text, state: text };
    });
  },
});

const WATCH_EVERY_MS = 500;

const statusRows = (answers: readonly NodeAnswer[]): readonly object[] =>
  answers.map((answer) => ({
    id: answer.node.id,
    ...(answer.error === null ? withoutReasons(syncOf(answer)) : failureOf(answer)),
  }));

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
  name: "sync explain",
  summary: "Explain a node's sync and choice of provider, or what blocks trimming",
  args: [{ name: "node", optional: true, means: "the node's name" }],
  options: [
    {
      name: "trim",
      form: "flag",
      means: "instead of a node, show who is holding back trimming and until when",
    },
  ],
  errors: ["UNAVAILABLE", "NOT_FOUND", "UNKNOWN_NODE", "PAXOS_NO_QUORUM"],
  examples: ["cairn sync explain c", "cairn sync explain --trim"],
  async run(ctx) {
    const cluster = await wholeCluster(ctx.cluster);
    if ((ctx.args.node === undefined) !== ctx.options.trim)
      throw new EngineError("USAGE", "pass either a node or --trim");
    if (ctx.args.node === undefined)
      return explainTrim(ctx, await askNodes(cluster, "/status", ctx.timeoutMs));
    const node = namedNode(cluster, ctx.args.node);
    const [answer] = await askNodes({ ...cluster, nodes: [node] }, "/status", ctx.timeoutMs);
    if (answer === undefined || answer.error !== null)
      throw answer?.error ?? new EngineError("UNAVAILABLE", `${node.id} did not answer`);
    const reasons = syncOf(answer)["explain"];
    const lines = Array.isArray(reasons) ? reasons.map(String) : [`${node.id} gave no reason`];
    await ctx.answer({ id: node.id, explain: lines }, lines.join("\n"));
  },
});

/** Only the leader decides trimming. */
async function explainTrim(
  ctx: Pick<Context, "answer">,
  answers: readonly NodeAnswer[],
): Promise<void> {
  mustHaveAnswered(answers);
  const leader = answers.find(
    ({ value }) => fieldsOf(fieldsOf(value?.["paxos"])["trim"])["by"] !== undefined,
  )?.value;
  if (leader == null)
    throw new EngineError(
      "PAXOS_NO_QUORUM",
      `none of ${answers.map(({ node }) => node.id).join(", ")} is a leader with leases from a majority`,
    );
  const { trim, last } = fieldsOf(leader["paxos"]);
  const { first, next } = fieldsOf(trim);
  const reason = reasonOf(fieldsOf(trim), leader);
  const due =
    Number(next) > Number(first)
      ? `versions ${first} to ${Number(next) - 1} can be trimmed`
      : "nothing can be trimmed";
  const { holds } = fieldsOf(leader["sync"]);
  const grownBytes = answers.reduce((sum, answer) => sum + grownUnderCopies(answer), 0);
  const cost =
    grownBytes === 0
      ? ""
      : `; files grew by ${sizeText(Number(grownBytes))} under the snapshots that are copied`;
  await ctx.answer(
    { ...fieldsOf(trim), last, holds, fileGrowthBytes: grownBytes, reason },
    `${due} (stored: ${first} to ${last}): ${reason}${cost}`,
  );
}

function grownUnderCopies(answer: NodeAnswer): number {
  const { provides } = answer.error === null ? syncOf(answer) : {};
  return Array.isArray(provides)
    ? provides.reduce((sum, each) => sum + Number(fieldsOf(each)["fileGrowthBytes"] ?? 0), 0)
    : 0;
}

const syncOf = ({ value }: NodeAnswer): Fields => fieldsOf(value?.["sync"]);
const withoutReasons = ({ explain: _, ...rest }: Fields): Fields => rest;
const failureOf = ({ error }: NodeAnswer): Fields => ({
  error: { code: error?.code ?? "FAILED", message: error?.message ?? "" },
});
const countOf = (list: unknown): string =>
  Array.isArray(list) && list.length > 0 ? String(list.length) : "-";

function rowOf(answer: NodeAnswer): string[] {
  if (answer.error !== null) return [answer.node.id, answer.error.code];
  const sync = syncOf(answer);
  const copy = fieldsOf(sync["copy"]);
  const cell = (value: unknown): string => String(value ?? "-");
  const phase = sync["synchronizing"] === true ? cell(sync["phase"]) : "-";
  return [
    answer.node.id,
    phase === "-" || copy["mode"] === undefined ? phase : `${phase} ${copy["mode"]}`,
    phase === "-" ? "-" : cell(sync["provider"]),
    cell(copy["version"]),
    cell(copy["chunks"]),
    ...progressCells(fieldsOf(copy["progress"])),
    cell(sync["floor"]),
    countOf(sync["provides"]),
    countOf(sync["holds"]),
  ];
}

/**
 * The transfers and holds that a node provides, one per line. Shown below the table, since most
 * nodes have none.
 */
function servedLines(answer: NodeAnswer): string[] {
  const { provides, holds } = answer.error === null ? syncOf(answer) : {};
  const listOf = (value: unknown): Fields[] => (Array.isArray(value) ? value.map(fieldsOf) : []);
  const { id } = answer.node;
  const seconds = (ms: unknown): string => `${Math.round(Number(ms) / 1_000)} s`;
  return [
    ...listOf(provides).map(
      ({
        to,
        phase,
        version,
        chunksSent,
        chunksAcknowledged,
        bytesSent,
        limitedBy,
        snapshotAgeMs,
        fileGrowthBytes,
      }) => {
        const snapshot =
          snapshotAgeMs === null
            ? ""
            : `; its snapshot is ${seconds(snapshotAgeMs)} old, under which the file grew by ${sizeText(Number(fileGrowthBytes))}`;
        const limit = limitedBy === null ? "" : `, limited by ${limitedBy}`;
        return `${id} sends version ${version} to ${to}: ${phase}, ${chunksAcknowledged} of ${chunksSent} chunks acknowledged, ${sizeText(Number(bytesSent))}${limit}${snapshot}`;
      },
    ),
    ...listOf(holds).map(
      ({ for: provider, phase, lowest, leftMs }) =>
        `${id} keeps versions from ${lowest} on for ${provider}: ${phase}, ${seconds(leftMs)} left unless renewed`,
    ),
  ];
}

/** Estimates of the progress, rate, bottleneck and time left. */
function progressCells({
  percent,
  bytesDone,
  bytes,
  bytesPerS,
  limitedBy,
  etaMs,
}: Fields): string[] {
  if (typeof percent !== "number") return ["-", "-", "-", "-"];
  const done = `${percent} %, ${sizeText(Number(bytesDone))} of ${sizeText(Number(bytes))}`;
  return [
    done,
    `${sizeText(Number(bytesPerS))}/s`,
    String(limitedBy),
    typeof etaMs === "number" ? `${Math.ceil(etaMs / 1_000)} s` : "-",
  ];
}

export const syncCommands = [status, explain, syncForce, syncTrace, syncOffline];
