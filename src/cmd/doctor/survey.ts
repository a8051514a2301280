/**
 * Collects what `cairn doctor` judges: each node's `/status` and `/doctor`, and the health
 * model that `cairn status` shows too.
 */

import type { NodeStatus } from "../../engine/admin/answers.ts";
import type { AnswerTo } from "../../engine/admin/table.ts";
import { EngineError } from "../../engine/base/errors.ts";
import type { ClientCluster, ClientNode } from "../../engine/client/cluster.ts";
import { gatherFrom } from "../../engine/client/health.ts";
import { type Assessment, examine } from "../../engine/health/assess.ts";
import type { Gathered } from "../../engine/health/reports.ts";
import { asFailure, askNode } from "../../engine/node/http/ask-node.ts";

export type Surveyed = {
  readonly id: string;
  readonly admin: string;
  /** Its directory, if that is on this machine. */
  readonly dir: string | null;
  /** Null if it did not answer, and then `error` says why. */
  readonly status: NodeStatus | null;
  /** Null if it did not answer, or is too old to have the route (`error` is NOT_FOUND). */
  readonly facts: AnswerTo<"GET /doctor"> | null;
  readonly error: EngineError | null;
  /** How far its clock is ahead of this machine's, give or take `errorMs`. */
  readonly clock: { readonly aheadMs: number; readonly errorMs: number } | null;
};

export type Survey = Gathered & {
  readonly nodes: readonly Surveyed[];
  readonly health: Assessment;
};

export type Finding = {
  readonly check: string;
  /** Null for the cluster as a whole. */
  readonly node: string | null;
  readonly problem: string;
  readonly fix: string;
};

export async function survey(cluster: ClientCluster, timeoutMs: number): Promise<Survey> {
  const [nodes, gathered] = await Promise.all([
    Promise.all(cluster.nodes.map((node) => surveyNode(node, timeoutMs))),
    gatherFrom(cluster, timeoutMs),
  ]);
  return { ...gathered, nodes, health: examine(gathered, new Date()) };
}

async function surveyNode(node: ClientNode, timeoutMs: number): Promise<Surveyed> {
  const { id, admin, dir } = node;
  const unknown = { id, admin, dir, status: null, facts: null, clock: null };
  const status = await askNode(node, "GET /status", timeoutMs).catch(asFailure);
  if (status instanceof EngineError) return { ...unknown, error: status };
  const sentMs = Date.now();
  const facts = await askNode(node, "GET /doctor", timeoutMs).catch(asFailure);
  if (facts instanceof EngineError) return { ...unknown, status, error: facts };
  const thereMs = facts.receivedMs - sentMs;
  const backMs = Date.now() - facts.answeredMs;
  const clock = { aheadMs: (thereMs - backMs) / 2, errorMs: Math.abs(thereMs + backMs) / 2 };
  return { ...unknown, status, facts, error: null, clock };
}
