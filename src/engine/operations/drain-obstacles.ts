/**
 * Lists the reasons why a node cannot be stopped safely now (docs/operations.md). It does no I/O.
 */
import type { AnswerTo } from "../admin/table.ts";
import { EngineError } from "../base/errors.ts";
import { pluralized } from "../base/text.ts";
import type { Assessment } from "../health/assess.ts";
import { fewCopiesAdvice } from "../health/coding.ts";
import { isGaugeSet } from "../health/members.ts";
import { countChunksNeeding, LOG_PRIMARY, LOG_SECONDARIES } from "../health/quorums.ts";
import { narrowLinkText, narrowPeersOf } from "../health/reachability.ts";
import { METRICS } from "../http/metrics.ts";

/** A node with less uptime counts as just started. It votes in no election for its first 1.1 s. */
const STARTING_MS = 2_000;

/** Whether a node's whole chunk store is stalled. With a working separate disk, it may still serve chunks. */
const isChunkStoreStalled = (node: Assessment["nodes"][number]): boolean =>
  isGaugeSet(node, METRICS.dataDiskStalled, "chunks") &&
  node.disks.every(({ isSeparate, freeBytes }) => !isSeparate || freeBytes === null);

/** Counts the chunks that hold up a drain, since they could not be read without the node. */
export function countChunksHoldingUp({ nodes, quorums, spreads }: Assessment, id: string): number {
  // A drain before a stop has no quorum of S3 where no wait could give that a margin.
  const isS3Judged = spreads !== null && quorums.some(({ service }) => service === "s3");
  return isS3Judged ? countChunksNeeding(nodes, spreads, [id]) : 0;
}

/** Lists the reasons why the cluster cannot spare this node now. */
export function drainObstacles(health: Assessment, id: string): string[] {
  const { nodes, quorums, brokenLinks, isS3Unknown } = health;
  const { leader, volumes, s3 } = health.overview;
  if (nodes.length === 0) return ["no node answers"];
  if (leader === null) return ["the cluster has no leader"];
  const lacksPrimary = quorums.some(({ name, margin }) => name === LOG_PRIMARY && margin < 0);
  const reasons = quorums.flatMap(({ name, members, available, needed }) => {
    const left = available.filter((each) => each !== id).length;
    if (name === LOG_PRIMARY || !members.includes(id)) return [];
    // The node that takes over may be promoted already, and still be listed as a secondary.
    if (name === LOG_SECONDARIES && lacksPrimary && left === needed)
      return `${name} needs ${needed} and would have ${left - 1} once one of them replaces the primary`;
    if (left >= needed) return [];
    const missing = members.filter((each) => each !== id && !available.includes(each));
    const why =
      missing.length === 0 ? "it has no other member" : `${missing.join(", ")} not available`;
    return `${name} needs ${needed} and would have ${left} (${why})`;
  });
  for (const node of nodes.filter(({ isReached }) => isReached)) {
    // An incomplete report blocks the drain, unless it is from the drained node and that node is going
    // down.
    if (node.gap !== null && (node.id !== id || node.state === "ready" || node.state === "up"))
      reasons.push(
        node.state === "unreachable"
          ? `${node.id} gives no report: ${node.detail}`
          : `the state of ${node.id} is unknown: ${node.gap}`,
      );
    if (node.id !== id && (node.uptimeMs ?? STARTING_MS) < STARTING_MS)
      reasons.push(`${node.id} has just started`);
    const mayLackChunks =
      isGaugeSet(node, METRICS.chunksRefilling) || isGaugeSet(node, METRICS.chunksUnchecked);
    if (node.id !== id && mayLackChunks)
      reasons.push(`${node.id} is checking and refilling its disks`);
  }
  for (const { from, to } of brokenLinks)
    if (from !== id && to !== id) reasons.push(`${from} cannot reach ${to}`);
  if (volumes === null) reasons.push("no node could list the volumes");
  if (isS3Unknown) reasons.push("no node could count the chunks of S3");
  // Missing S3 copies do not block the drain of a down or stalled node, since only its return can
  // restore them.
  const isUp = nodes.some((node) => node.id === id && node.isReached && !isChunkStoreStalled(node));
  const needingCount = countChunksHoldingUp(health, id);
  if (needingCount > 0)
    reasons.push(`${pluralized(needingCount, "S3 chunk")} could not be read without ${id}`);
  if (isUp && (s3?.lostChunks ?? 0) > 0)
    reasons.push("S3 has lost objects, which `cairn s3 scrub` names: restore or delete them");
  else if (isUp && (s3?.underReplicated ?? 0) + (s3?.missingCopies ?? 0) > 0)
    reasons.push(`S3 has chunks with too few copies: ${fewCopiesAdvice(nodes)}`);
  return reasons;
}

/** The advice for a quorum that needs this node even when all its members work, or null if there is none. */
export function noSpareHint({ quorums }: Assessment, id: string): string | null {
  const tight = quorums.find(
    ({ name, members, needed }) =>
      name !== LOG_PRIMARY && members.includes(id) && members.length <= needed,
  );
  if (tight === undefined) return null;
  return `waiting cannot help: ${tight.grow}, or stop ${id} without a drain, and accept the outage`;
}

export const isReachedPeer = ({ nodes }: Assessment, id: string, other: string): boolean =>
  other !== id && nodes.some((node) => node.id === other && node.isReached);

/** Lists the links between the remaining nodes that drop large packets. Like broken ones, they carry no quorum. */
export const narrowLinkObstacles = (
  id: string,
  node: string,
  facts: AnswerTo<"GET /doctor"> | EngineError,
): string[] => {
  if (facts instanceof EngineError)
    return [`${node} does not say whether its links carry large packets: ${facts.message}`];
  return narrowPeersOf(facts)
    .filter((to) => to !== id)
    .map((to) => narrowLinkText(node, to));
};

/** Lists the S3 gateways that still avoid a running node's chunk store, as they do until their next probe. */
export const gatewayObstacles = (
  health: Assessment,
  id: string,
  answers: readonly {
    readonly node: string;
    readonly answer: AnswerTo<"GET /s3/status"> | EngineError;
  }[],
): string[] =>
  answers.flatMap(({ node, answer }) => {
    if (answer instanceof EngineError)
      return `${node} does not say which chunk stores it uses: ${answer.message}`;
    return answer.down
      .filter((other) => isReachedPeer(health, id, other))
      .map((other) => `${node} does not use the chunk store of ${other} yet`);
  });
