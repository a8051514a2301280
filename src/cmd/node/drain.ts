/**
 * `cairn node drain`: waits until the cluster can do without a node, reserves it, and has it hand over
 * its duties (docs/operations.md). It never stops the node.
 */

import type { AnswerTo } from "../../engine/admin/table.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import {
  askEach,
  type ClientNode,
  type NodeAnswer,
  namedNode,
} from "../../engine/client/cluster.ts";
import { wholeCluster } from "../../engine/client/discover.ts";
import { gatherFrom } from "../../engine/client/health.ts";
import { type Assessment, examine } from "../../engine/health/assess.ts";
import { isSet } from "../../engine/health/members.ts";
import { reservedText } from "../../engine/health/overview.ts";
import { LOG_PRIMARY } from "../../engine/health/quorums.ts";
import { METRICS } from "../../engine/http/metrics.ts";
import { askNode } from "../../engine/node/http/ask-node.ts";
import { OlderRelease } from "../../engine/operations/admin-calls.ts";
import { MAYBE_DONE } from "../../engine/operations/ask-in-turn.ts";
import { ASK_MS } from "../../engine/operations/gather.ts";
import { command } from "../cli/spec.ts";
import { Reserver } from "./reserve.ts";

const POLL_MS = 250;
/** A node votes in no election for 1.1 s after its start. */
const STARTING_MS = 2_000;
/** The node's own deadlines for its volumes, the log and the leadership add up to less. */
const HAND_OVER_MS = 15_000;
/** More reasons than this are counted, not named. */
const REASONS_MAX = 5;

export const nodeDrain = command({
  name: "node drain",
  summary: "Prepare a node for a stop, and wait until the others can do without it",
  details:
    "Exits with 0 once every service and every volume would keep its quorum without the node. Until then it reports what it waits for, and exits with 6 at the timeout.\nThe node hands over the leadership, its volumes and, with automatic failover, the log. It keeps serving, and avoids the leadership for ten minutes.\nThe node is reserved until it has restarted and serves, or is removed or replaced. Meanwhile a drain of another node waits.",
  args: [{ name: "node", means: "the node that is to be stopped" }],
  options: [
    {
      name: "cancel",
      form: "flag",
      means: "end the reservation of a node that will not be restarted",
    },
  ],
  errors: ["UNKNOWN_NODE", "TIMEOUT", "NOT_ALLOWED", "NOT_FOUND", "PAXOS_NO_QUORUM", "UNAVAILABLE"],
  examples: [
    "cairn node drain b",
    "cairn node drain b --timeout 10m",
    "cairn node drain b --cancel",
  ],
  async run(ctx) {
    const cluster = await wholeCluster(ctx.cluster);
    const node = namedNode(cluster, ctx.args.node);
    const { id } = node;
    const reserver = new Reserver(cluster, id);
    const assessed = async (): Promise<Assessment> =>
      examine(await gatherFrom(cluster, ASK_MS), new Date());
    if (ctx.options.cancel) {
      const wasReserved = await reserver.cancel((await assessed()).nodes, ctx.timeoutMs);
      return ctx.answer(
        { id, wasReserved },
        wasReserved ? `the drain of ${id} is cancelled` : `${id} is not drained`,
      );
    }
    const untilMs = performance.now() + ctx.timeoutMs;
    let told = "";
    const obstaclesIn = async (health: Assessment): Promise<string[]> => {
      const others = cluster.nodes.filter((each) => isOther(health, id, each.id));
      const stores = await askEach(others, (each) => askNode(each, "GET /s3/status", ASK_MS));
      const reasons = [...obstacles(health, id), ...avoidedStores(health, id, stores)];
      const { nodes } = health;
      const asking = reasons.length === 0 ? reserver.reserve(nodes) : reserver.obstacle(nodes);
      const reserved = await asking.catch(asObstacle);
      return reserved === null ? reasons : [reserved, ...reasons];
    };
    const awaitSpare = async (): Promise<Assessment> => {
      for (; ; await Bun.sleep(POLL_MS)) {
        const wasHeld = reserver.isHeld;
        const health = await assessed();
        const reasons = await obstaclesIn(health);
        // Reports from before the reservation may still count on the node of the drain before.
        if (reasons.length === 0 && reserver.isHeld && !wasHeld) continue;
        if (reasons.length === 0) return health;
        const more = reasons.length > REASONS_MAX ? [`${reasons.length - REASONS_MAX} more`] : [];
        const text = [...reasons.slice(0, REASONS_MAX), ...more].join("; ");
        if (performance.now() >= untilMs || ctx.signal.aborted)
          throw new EngineError("TIMEOUT", `${id} cannot be stopped yet: ${text}`);
        if (text !== told) ctx.note(escapeLine(`waiting: ${text}`));
        told = text;
      }
    };
    const drain = async (): Promise<Assessment> => {
      const before = await awaitSpare();
      const isDown = before.overview.nodes.some((each) => each.id === id && each.state === "down");
      if (!isDown && !(await handOverDuties(node)))
        ctx.note(`${id} runs an older release, which hands nothing over: clients will see a pause`);
      // The log's roles may have changed.
      return awaitSpare();
    };
    const { overview } = await drain().catch(async (error: unknown) => {
      await reserver.undo().catch(() => ctx.note(reservedText(id)));
      throw error;
    });
    if (!reserver.isHeld)
      ctx.note(
        `the leader runs an older release, so ${id} is not reserved: drain no other node until it is back`,
      );
    const isPrimary = overview.log?.primary === id;
    if (isPrimary)
      ctx.note(
        `${id} is the log's primary: while it is down, entries get receipts but are not signed`,
      );
    await ctx.answer(
      { id, leader: overview.leader, isPrimary, isReserved: reserver.isHeld },
      `${id} can be stopped`,
    );
  },
});

function asObstacle(error: unknown): string {
  if (!(error instanceof EngineError) || !MAYBE_DONE.includes(error.code)) throw error;
  return `the reservation cannot be changed: ${error.message}`;
}

/** False if the node's release cannot. */
export async function handOverDuties(node: ClientNode): Promise<boolean> {
  try {
    await askNode(node, "POST /drain", HAND_OVER_MS);
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    if (error.code === "NOT_FOUND") return false;
    // A node that is starting or stopping has no duties to hand over.
    if (error.code !== "NOT_READY") throw error;
  }
  return true;
}

/** Why the others cannot do without the node now. */
export function obstacles(health: Assessment, id: string): string[] {
  const { nodes, quorums, brokenLinks, isS3Unknown } = health;
  const { leader, volumes, s3 } = health.overview;
  if (nodes.length === 0) return ["no node answers"];
  if (leader === null) return ["the cluster has no leader"];
  const reasons = quorums.flatMap(({ name, members, available, needed }) => {
    const left = available.filter((each) => each !== id).length;
    if (name === LOG_PRIMARY || !members.includes(id) || left >= needed) return [];
    const missing = members.filter((each) => each !== id && !available.includes(each));
    const why =
      missing.length === 0 ? "it has no other member" : `${missing.join(", ")} not available`;
    return `${name} needs ${needed} and would have ${left} (${why})`;
  });
  for (const node of nodes.filter(({ isReached }) => isReached)) {
    // The node itself may be on its way down. If it is only `up`, another node has its address.
    if (node.gap !== null && (node.id !== id || node.state === "ready" || node.state === "up"))
      reasons.push(
        node.state === "unreachable"
          ? `${node.id} gives no report: ${node.detail}`
          : `the state of ${node.id} is unknown: ${node.gap}`,
      );
    if (node.id !== id && (node.uptimeMs ?? STARTING_MS) < STARTING_MS)
      reasons.push(`${node.id} has just started`);
    const mayLackChunks =
      isSet(node, METRICS.chunksRefilling) || isSet(node, METRICS.chunksUnchecked);
    if (node.id !== id && mayLackChunks)
      reasons.push(`${node.id} is checking and refilling its disks`);
  }
  for (const { from, to } of brokenLinks)
    if (from !== id && to !== id) reasons.push(`${from} cannot reach ${to}`);
  if (volumes === null) reasons.push("no node could list the volumes");
  if (isS3Unknown) reasons.push("no node could count the chunks of S3");
  // The copies that a node lacks while it is down cannot be made before it returns.
  const isUp = nodes.some((node) => node.id === id && node.isReached);
  if (isUp && (s3?.underReplicated ?? 0) + (s3?.missingCopies ?? 0) > 0)
    reasons.push("S3 has chunks with too few copies");
  return reasons;
}

const isOther = ({ nodes }: Assessment, id: string, other: string): boolean =>
  other !== id && nodes.some((node) => node.id === other && node.isReached);

/** A gateway avoids a chunk store that has failed until its next probe, even if the node is back. */
export const avoidedStores = (
  health: Assessment,
  id: string,
  answers: readonly NodeAnswer<AnswerTo<"GET /s3/status">>[],
): string[] =>
  answers.flatMap(({ node, value, error }) => {
    if (error instanceof OlderRelease) return [];
    if (error !== null)
      return `${node.id} does not say which chunk stores it uses: ${error.message}`;
    return value.down
      .filter((other) => isOther(health, id, other))
      .map((other) => `${node.id} does not use the chunk store of ${other} yet`);
  });
